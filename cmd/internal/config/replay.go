package config

import (
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/pace"
)

// This file has what is special in the configuration of a replay: how its file differs from that of a capture, where its
// channels are sent, and the options of its player.

// Factor is a multiple of a speed. The word max is +Inf.
type Factor float64

// A Rate is how much a replay sends in a second.
type Rate struct {
	PerSecond float64 // 0 is no limit
	Unit      pace.Unit
}

// rateUnits has the spellings in lower case, because m cannot mean milli here.
var rateUnits = map[string]Rate{
	"":    {1, pace.Messages},
	"pps": {1, pace.Packets}, "kpps": {1e3, pace.Packets}, "mpps": {1e6, pace.Packets},
	"bit": {1, pace.Bits}, "kbit": {1e3, pace.Bits}, "mbit": {1e6, pace.Bits}, "gbit": {1e9, pace.Bits},
	"bps": {1, pace.Bits}, "kbps": {1e3, pace.Bits}, "mbps": {1e6, pace.Bits}, "gbps": {1e9, pace.Bits},
}

func parseRate(s string) (Rate, bool) {
	s = strings.TrimSuffix(s, "/s")
	digits := strings.TrimRightFunc(s, unicode.IsLetter)
	r, isKnown := rateUnits[strings.ToLower(s[len(digits):])]
	n, ok := parseNumber(strings.TrimSpace(digits))
	r.PerSecond *= n
	isInRange := r.PerSecond == 0 || pace.MinRate <= r.PerSecond && r.PerSecond <= pace.MaxRate
	return r, ok && isKnown && isInRange && !strings.HasSuffix(s, "Bps") // Some write MBps for bytes.
}

// Loops is how often a replay plays its recordings. The word forever is replay.Forever.
type Loops int

// init registers the parsers, each with its placeholder for the help and the form that an error names.
func init() {
	addKind("RATE", "messages per second from 0.001 on, or a rate such as 200kpps or 1Gbit, or 0", parseRate)
	addKind("N", "1..999999, or forever", func(s string) (Loops, bool) {
		if s == "forever" {
			return replay.Forever, true
		}
		n, err := strconv.Atoi(s)
		return Loops(n), err == nil && 1 <= n && n <= 999_999
	})
	addKind("X", "0.001..1000, or max", func(s string) (Factor, bool) {
		if s == "max" {
			return Factor(math.Inf(1)), true
		}
		x, ok := parseNumber(s)
		return Factor(x), ok && x >= pace.MinSpeed && x <= pace.MaxSpeed
	})
}

// Player returns the part of a replay's configuration that keys set.
func (c *Config) Player() replay.Config {
	spin := replay.Spin(slices.Index(replay.SpinNames, c.Spin)) // whether the player busy-waits for the time of a packet
	hasServer := len(c.Services()) > 0
	cfg := replay.Config{
		CatchUp: float64(c.CatchUp), MTU: c.MTU, Heartbeat: c.Defaults.HeartbeatInterval, Paused: c.Paused,
		Spin: spin, ReadAhead: int(c.ReadAhead), RequestWindow: c.RequestWindow, Answers: hasServer,
	}
	if c.Packets == "repack" {
		cfg.Packets = replay.Repack
	}
	return cfg
}

// hasChannelsOfReplay reports whether the file describes a replay: no channel has lines (groups to receive), and some have
// a destination or a server. The distinction matters, because a replay must take no group, interface or port from the file
// of a capture. Those belong to production.
func (c *loader) hasChannelsOfReplay() bool {
	receives := slices.ContainsFunc(c.Channels, func(ch Channel) bool { return len(ch.Lines) > 0 })
	sends := slices.ContainsFunc(c.Channels, func(ch Channel) bool { return len(ch.To) > 0 })
	serves := slices.ContainsFunc(c.ChannelServices(), Services.HasAny)
	return !receives && (sends || serves)
}

// ServedChannels returns the names of the channels with their own servers. The empty name stands for the servers at
// the top level of the file, which the other channels share.
func (c *Config) ServedChannels() (names []string) {
	for _, s := range c.Services() {
		names = append(names, s.Channel)
	}
	return names
}

// Targets returns the destinations of the channels that have the key "to".
func (c *Config) Targets() map[string][]netip.AddrPort {
	targets := map[string][]netip.AddrPort{}
	for _, channel := range c.Channels {
		if len(channel.To) > 0 {
			targets[string(channel.Name)] = channel.To
		}
	}
	return targets
}

// checkReplay checks the channels of a replay, as far as that is possible without opening the archive.
func (c checker) checkReplay() Faults {
	faults := append(c.checkNames(), c.checkOwnServers()...)
	for i, channel := range c.Channels {
		if channel.Interface != c.Defaults.Interface {
			faults = append(faults, c.faultf(channelPath(i, "interface"), ": a replay sends all channels on one interface; move it below defaults"))
		}
	}
	return faults
}

// VenueChannelOf returns the options product= and channel= of a channel's request server, or of the shared one for "".
func (c *Config) VenueChannelOf(channel string) (numbers feed.VenueChannel) {
	for _, s := range c.Services() {
		options := s.Requests.Options()
		if s.Channel == channel && options.Product != nil {
			numbers.Product = *options.Product
		}
		if s.Channel == channel && options.Channel != nil {
			numbers.Channel = *options.Channel
		}
	}
	return numbers
}
