package config

import (
	"math"
	"slices"

	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/pace"
)

// Factor is a multiple of a speed. The word max is +Inf.
type Factor float64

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
	cfg := replay.Config{
		CatchUp: float64(c.CatchUp), MTU: c.MTU, Heartbeat: c.Defaults.HeartbeatInterval, Paused: c.Paused,
		Spin: replay.Spin(slices.Index(replay.SpinNames, c.Spin)), RequestWindow: c.RequestWindow, Answers: c.RetransmitListen != "",
	}
	if c.Packets == "repack" {
		cfg.Packets = replay.Repack
	}
	return cfg
}
