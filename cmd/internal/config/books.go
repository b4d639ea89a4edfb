package config

import (
	"slices"

	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// This file looks up the keys about order books for a stored recording. They are those of the listed channel with the
// recording's name, or else the defaults.

// KeepsBooks reports whether any channel has the key books, which stores checkpoints so that its order books open at once.
func (c *Config) KeepsBooks() bool {
	channels := slices.Concat(c.Listed, []Channel{c.Defaults})
	return slices.ContainsFunc(channels, func(channel Channel) bool { return channel.Books })
}

// KeepsBooksOf reports whether the channel of a recording has the key books.
func (c *Config) KeepsBooksOf(i store.Info) bool { return keysOfRecording(c, i).Books }

// keysOfRecording returns the settings of the channel of a recording. Listed has the channels of the configuration file. A
// recording of one unit, such as "cboe.3", uses those of its base channel, "cboe".
func keysOfRecording(c *Config, i store.Info) *Channel {
	name := ChannelName(i.BaseChannel())
	if at := slices.IndexFunc(c.Listed, func(listed Channel) bool { return listed.Name == name }); at >= 0 {
		return &c.Listed[at]
	}
	return &c.Defaults
}

// BookSettings returns the keys schema and market_depth for a recording.
func (c *Config) BookSettings(v *store.View) (books.Settings, error) {
	schemas, err := c.SchemasFor(v, func(string) {}) // No note is needed, because the books report a missing schema.
	return books.Settings{Schemas: schemas, Depth: keysOfRecording(c, v.Info()).MarketDepth}, err
}
