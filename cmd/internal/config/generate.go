package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// "moldtape config generate" writes a configuration for the feeds that it finds in capture files. The result is meant to be
// edited, so it is written as text, with comments and with examples of the keys that packets cannot show.

// Generated is a configuration for the feeds of capture files. It is the result of `config generate --json`.
type Generated struct {
	YAML     string   `json:"yaml"`
	Channels int      `json:"channels"`
	LeftOut  []string `json:"left_out"` // what may be a feed and is not configured, with the reasons
}

// Check returns an error if one node cannot run g.
func (g Generated) Check() error {
	switch {
	case g.Channels == 0:
		return errors.New("the files have no known feed that a capture can receive; name one of `moldtape config feeds` with --feed NAME; --feed raw records any datagrams")
	case g.Channels > maxChannels:
		return fmt.Errorf("the files have %d channels, but a node records at most %d; divide the list among several files", g.Channels, maxChannels)
	}
	return nil
}

// Generate returns a configuration that captures a plant, which is all channels that the importer has found in some files. From
// c it takes only the archive, the interface, and the feeds that its own file describes.
func (c *Config) Generate(plant *importer.Plant) Generated {
	d := draft{leftOut: append([]string{}, plant.Unknown...)} // The list is not nil, so that its JSON is [].
	channels := d.receivable(plant.Channels)
	d.writeNode(c)
	for _, channel := range channels {
		d.writeVenue(venueOf(channel))
	}
	d.linef("\nchannels:")
	for i, name := range shortNames(channels) {
		d.writeChannel(name, channels[i])
	}
	if len(d.leftOut) > 0 {
		d.linef("\n# These may be feeds, but are not recorded. Add each one that you need as a channel, with its feed or with feed: raw.")
	}
	for _, text := range d.leftOut {
		d.linef("#   %s", term.Plain(text))
	}
	return Generated{YAML: d.text.String(), Channels: len(channels), LeftOut: d.leftOut}
}

// A draft is a file that is being generated.
type draft struct {
	text    strings.Builder
	anchors []string // the YAML anchors that are written so far, one for each feed
	leftOut []string
}

func (d *draft) linef(format string, args ...any) { fmt.Fprintf(&d.text, format+"\n", args...) }

// receivable fits the channels to the limits of a capture.
func (d *draft) receivable(found []importer.FoundChannel) (channels []importer.FoundChannel) {
	for _, c := range found {
		var lines []importer.FoundLine
		for _, line := range c.Lines {
			if line.Addr.Addr().Is4() && line.Addr.Port() != 0 {
				lines = append(lines, line)
			} else {
				d.leftOut = append(d.leftOut, fmt.Sprintf("%v: a capture needs an IPv4 address and a port", line.Addr))
			}
		}
		linesPerChannel := capture.MaxLines
		// So many groups are probably not lines of one channel, but different channels whose first messages
		// of the day are equal. Merging those would lose messages, so each becomes a channel.
		if len(lines) > linesPerChannel {
			linesPerChannel = 1
		}
		for part := range slices.Chunk(lines, linesPerChannel) {
			c.Lines = part
			channels = append(channels, c)
		}
	}
	return channels
}

// writeNode writes the beginning of the file: the keys of the node, the defaults, and the described feeds.
func (d *draft) writeNode(c *Config) {
	d.linef("# Start the node with:  moldtape capture --config node.yaml")
	d.linef("# The keys in comments are examples of what a capture file cannot show. Fill them in.")
	if c.Archive != "" {
		d.linef("archive: %q", c.Archive)
	} else {
		d.linef("# archive: /var/lib/moldtape")
	}
	d.linef("# keep: 90d\n# http: 127.0.0.1:8080\n")
	d.linef("# Without an interface, the routing table selects one. A line may name its own with ,interface=NAME.")
	d.linef("# If the packets have a VLAN tag, name the interface of that VLAN, such as eth1.100.")
	if c.Defaults.Interface != "" {
		d.linef("defaults: {interface: %q}", c.Defaults.Interface)
	} else {
		d.linef("# defaults: {interface: eth1}")
	}
	if len(c.Feeds) > 0 {
		d.linef("\nfeeds:")
	}
	for _, f := range c.Feeds {
		d.linef("  - name: %q", f.Properties().Name)
		for setting := range strings.FieldsSeq(f.(*feed.FramingSpec).Keys()) {
			key, value, _ := strings.Cut(setting, "=")
			d.linef("    %s: %q", key, value)
		}
	}
}

// venueOf returns the feed of a channel. A snapshot loop is a group on which a venue repeats its snapshots. For such a channel,
// it returns the feed to which the loop belongs.
func venueOf(c importer.FoundChannel) feed.Properties {
	if loop, isLoop := c.Feed.(feed.Loop); isLoop {
		return loop.Venue.Properties()
	}
	return c.Feed.Properties()
}

func anchorOf(venue feed.Properties) string { return strings.ReplaceAll(venue.Name, ".", "-") }

// writeVenue writes the keys that the channels of a feed share, as a YAML anchor that each of them merges. It does so only once
// for each feed.
func (d *draft) writeVenue(venue feed.Properties) {
	anchor := anchorOf(venue)
	if slices.Contains(d.anchors, anchor) {
		return
	}
	d.anchors = append(d.anchors, anchor)
	d.linef("\nx-%s: &%[1]s\n  feed: %s", anchor, venue.Name)
	d.linef("  # hours: Mon-Fri 09:30-16:00 America/New_York\n  # holidays: [2026-12-25, 2026-12-24 13:00]")
	if venue.Name == recovery.CME {
		d.linef("  # start: live   # Set this with a request server, because the numbers run for a week.")
	}
	if venue.MayBeSBE {
		d.linef("  # schema: [/etc/moldtape/%s.xml]", anchor)
	}
}

func (d *draft) writeChannel(name string, c importer.FoundChannel) {
	venue := venueOf(c)
	d.linef("  - name: %s\n    <<: *%s", name, anchorOf(venue))
	if own := c.Feed.Properties().FullName(); own != venue.Name {
		d.linef("    feed: %s", own)
	}
	if len(c.Units) > 0 {
		d.linef("    units: %v", hours.Units(c.Units))
	}
	d.linef("    lines:")
	for _, line := range c.Lines {
		d.writeLine(line)
	}
	if len(c.Lines) > 2 {
		d.linef("    # These groups had the same messages. Check in the venue's list that all are lines of one channel.")
	}
	if c.MayPair.IsValid() {
		d.linef("    # The files do not prove whether %v is another line of this channel. If it is, list both in one.", c.MayPair)
	}
	if server := exampleServer(c); server != "" {
		d.linef("    # request_server: [%q]", server)
	}
}

// writeLine names the senders only in a comment. A sample lacks the venue's standby hosts, so source= would lose the feed at a failover.
func (d *draft) writeLine(found importer.FoundLine) {
	line := capture.Line{Addr: found.Addr}
	if line.IsUnicast() {
		d.linef("      # This address must be one of the host. On a mirror port, add ,tap.")
	}
	var senders []string
	for _, sender := range found.Senders {
		senders = append(senders, sender.String())
	}
	if len(senders) == 0 {
		d.linef("      - %v", line)
	} else {
		d.linef("      - %v # sent by %s", line, term.Some(senders))
	}
}

// exampleServer returns the form of a channel's request server with what the files show of it, or "" if it can have none.
func exampleServer(c importer.FoundChannel) string {
	props := c.Feed.Properties()
	_, hasVenueProtocol := recovery.Published(props.Name)
	if !hasVenueProtocol && !props.Requests {
		return ""
	}
	host := "HOST"
	var options recovery.Options
	// Answers are the retransmissions in the files. A venue sends them to a group, or else from its server to one client.
	for _, answers := range c.Answers {
		if answers.Addr.Addr().IsMulticast() {
			options.Answers = append(options.Answers, recovery.AnswerGroup{Addr: answers.Addr})
		} else if len(answers.Senders) > 0 {
			host = answers.Senders[0].String()
		}
	}
	return host + ":PORT" + options.String() + options.Missing(props.Name, recovery.Client)
}

// shortFeed matches the first word of the name of a feed, such as "cme" in "cme-mdp3", and "mold" in "moldudp64".
var shortFeed = regexp.MustCompile(`^mold|[a-z0-9]+`)

// shortNames names each channel after its feed and the end of its first group, such as cme-31-11. Only names that
// would be equal get more of the address. A counter would give a name to another feed when the files change.
func shortNames(channels []importer.FoundChannel) (names []string) {
	uses := map[string]int{}
	for _, c := range channels {
		for _, name := range possibleNames(c) {
			uses[name]++
		}
	}
	for _, c := range channels {
		// Of the names that the fewest channels could have, MinFunc returns the first, which is the shortest.
		names = append(names, slices.MinFunc(possibleNames(c), func(a, b string) int { return uses[a] - uses[b] }))
	}
	return names
}

// possibleNames returns three names for a channel, with more and more of its address. The last one is unique.
func possibleNames(c importer.FoundChannel) []string {
	prefix := fmt.Sprintf("%.10s", shortFeed.FindString(venueOf(c).Name))
	if c.Feed.Properties().LoopOf != "" {
		prefix += "-loop"
	}
	group := c.Lines[0].Addr
	ip := group.Addr().As4()
	return []string{
		fmt.Sprintf("%s-%d-%d", prefix, ip[2], ip[3]),
		fmt.Sprintf("%s-%d-%d-%d", prefix, ip[2], ip[3], group.Port()),
		fmt.Sprintf("%s-%d-%d-%d-%d-%d", prefix, ip[0], ip[1], ip[2], ip[3], group.Port()),
	}
}
