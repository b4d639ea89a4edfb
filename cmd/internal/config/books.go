package config

import (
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
