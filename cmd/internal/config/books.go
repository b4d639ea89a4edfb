package config

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/store"
)

// KeptBooks selects the recordings whose channel has the key books. It also reports whether any channel has it.
func (c *Config) KeptBooks() (wants func(store.Info) bool, isUsed bool) {
	channels := slices.Concat(c.Listed, []Channel{c.Defaults})
	wants = func(i store.Info) bool {
		name := ChannelName(i.BaseChannel())
		if at := slices.IndexFunc(c.Listed, func(listed Channel) bool { return listed.Name == name }); at >= 0 {
			return c.Listed[at].Books
		}
		return c.Defaults.Books
	}
	return wants, slices.ContainsFunc(channels, func(channel Channel) bool { return channel.Books })
}

// defaultBooks sets the key books of the channels that serve snapshots, unless the user has.
// Otherwise each start would build their books from the first message.
func (c *Config) defaultBooks() {
	for i, s := range c.ChannelServices() {
		if at := cmp.Or(c.places[s.Path+"books"], c.places["defaults.books"]); at == (place{}) {
			c.Channels[i].Books = s.Snapshots.IsSet()
		}
	}
}
