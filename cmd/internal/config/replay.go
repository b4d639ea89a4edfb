package config

import (
	"math"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/pace"
)

// This file has what is special in the configuration of a replay: how its file differs from that of a capture, where its
// channels are sent, and the options of its player.

// Factor is a multiple of a speed. The word max is +Inf.
type Factor float64

// init registers the parser of a Factor, with its placeholder for the help and the form that an error asks for.
func init() {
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
		Spin: spin, RequestWindow: c.RequestWindow, Answers: hasServer,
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
