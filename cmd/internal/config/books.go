package config

import (
	"slices"

	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// KeptBooks selects the recordings whose channel has the key books. It also reports whether any channel has it.
func (c *Config) KeptBooks() (wants func(store.Info) bool, isUsed bool) {
	channels := slices.Concat(c.Listed, []Channel{c.Defaults})
	wants = func(i store.Info) bool { return keysOfRecording(c, i).Books }
	return wants, slices.ContainsFunc(channels, func(channel Channel) bool { return channel.Books })
}

func keysOfRecording(c *Config, i store.Info) *Channel {
	name := ChannelName(i.BaseChannel())
	if at := slices.IndexFunc(c.Listed, func(listed Channel) bool { return listed.Name == name }); at >= 0 {
		return &c.Listed[at]
	}
	return &c.Defaults
}

func newOpener(c *Config) *books.Opener {
	return books.NewOpener(func(v *store.View) (books.Settings, error) {
		schemas, err := c.SchemasFor(v, func(string) {}) // The books name the schema that they lack.
		return books.Settings{Schemas: schemas, Depth: keysOfRecording(c, v.Info()).MarketDepth}, err
	})
}
