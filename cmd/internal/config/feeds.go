package config

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A framing says how a feed numbers and packs its messages. Besides the built-in ones, a configuration file can describe
// its own under the key feeds. This file reads these descriptions, and finds the framing that each channel names.

// addFeed reads one element of the list feeds, and adds its framing to Config.Feeds.
func (d *decoder) addFeed(n *yaml.Node, path string) {
	var name string
	var text strings.Builder // the other keys, as "KEY=VALUE KEY=VALUE "
	seen := map[string]bool{}
	faultsBefore := len(d.faults)
	for pair := range slices.Chunk(d.pairs(n, path), 2) {
		key, node := pair[0].Value, resolved(pair[1])
		value := strings.ReplaceAll(node.Value, " ", "")
		if seen[key] {
			d.faultf(pair[0], path+"."+key, "%s is set twice", key)
		} else if key == "name" {
			name = node.Value
		} else if err := feed.CheckSpecKey(key, value); err != nil {
			d.faultf(node, path+"."+key, "%v", err)
		} else {
			text.WriteString(fmt.Sprintf("%s=%s ", key, value))
		}
		seen[key] = true
	}
	if len(d.faults) > faultsBefore { // An incomplete description would only cause further faults.
		return
	}
	spec, err := feed.NewFramingSpec(name, text.String())
	if err != nil {
		d.faultf(n, path, "%v", err)
		return
	}
	if _, err := d.config.Framing(name); err == nil {
		d.faultf(n, path, "the feed %s exists already; want another name", name)
	}
	d.config.Feeds = append(d.config.Feeds, spec)
}

// Framing returns a built-in feed, or one of the file. The error lists them all.
func (c *Config) Framing(name string) (feed.Framing, error) { return feed.ByName(name, c.Feeds...) }

// findFramings looks up the feed of each channel.
func (c *loader) findFramings() (faults Faults) {
	find := func(channel *Channel, path string) {
		var err error
		channel.Framing, err = c.Framing(channel.Feed)
		if err != nil {
			faults = append(faults, c.faultf(path, ": %v, or one that feeds: in --config describes", err))
		}
	}
	find(&c.Defaults, "defaults.feed")
	for i := range c.Channels {
		find(&c.Channels[i], channelPath(i, "feed"))
	}
	return faults
}
