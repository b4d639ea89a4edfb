package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store"
)

type replayFlags struct {
	RangeFlags
	Group      []replay.Destination `name:"group" arg:"[CHANNEL=]G:P" help:"A group or unicast IP. Give one for all, or one for each recording or channel."`
	LineB      []replay.Destination `name:"line-b" arg:"[CHANNEL=]G:P" help:"Send a second copy here, as line B."`
	AsReceived bool                 `name:"as-received" help:"Send lines A and B as they arrived, with their losses and delays."`
	As         string               `name:"as" oneof:"moldudp64" help:"Convert the packets of another feed."`
	AsSession  []moldcast.Session   `name:"as-session" help:"Send under this session name. Give one for each recording."`
	Impair     []replay.Impairment  `name:"impair" arg:"LIST" help:"Imitate a bad network: loss=0.01,reorder=0.01,drop=500..600[,line=B]."`
	Speed      config.Factor        `name:"speed" help:"Play X times as fast as recorded: 0.001..1000, or max. The default is 1."`
	Rate       *float64             `name:"rate" range:"0..1e9" help:"Send N messages per second, whatever their times are; 0 is no limit."`
	MaxIdle    time.Duration        `name:"max-idle" help:"Shorten longer pauses to this time."`
	Loop       int                  `name:"loop" default:"1" range:"1.." help:"Play N times, as the sessions NAME1, NAME2 … of --as-session."`
	OnHole     string               `name:"on-hole" default:"skip" oneof:"skip|stop|wait" help:"At a hole, continue, exit with 1, or wait until it is repaired."`
	Linger     time.Duration        `name:"linger" default:"5s" help:"Repeat End of Session and answer requests for this time."`
}

func (e *env) replayCommand() command {
	f := new(replayFlags)
	return command{
		use:   "replay RECORDING... --group G:P",
		short: "Publish recordings again, at their recorded times or at another speed.",
		long: `The packets are the venue's own. Several recordings share one clock. A RECORDING may be a pcap file.
Requests are answered in the feed's protocol. Cboe and NYSE need --retransmit-listen ADDR,answers=G:P.
Keys: ` + replayKeys + ". --set paused=true starts paused.",
		example: `moldtape replay yesterday --group 239.255.0.1:26400 --tz America/New_York --from-time 09:30 --to-time 09:45
moldtape replay itch/latest --group 239.255.0.1:26400 --interface lo --impair loss=0.01 --retransmit-listen :26401`,
		groups: []string{
			"Where to send: group line-b as-received as as-session impair",
			rangeGroup,
			"When to send: speed rate max-idle loop",
			"If messages are missing: on-hole strict",
			"What to serve: retransmit-listen linger http allow",
		},
		flags:    f,
		realTime: true,
		run:      func(ctx context.Context, args []string) error { return e.replay(ctx, f, args) },
	}
}

func (e *env) replay(ctx context.Context, f *replayFlags, names []string) error {
	cfg, err := e.replayConfig(f)
	if err != nil {
		return err
	}
	needed := names
	if f.AsReceived {
		needed = nil // The copies of the lines have other names.
	}
	return e.withSource(ctx, source{names: names, needed: needed}, func(a *store.Archive, names []string) error {
		cfg.Streams, err = e.selectStreams(a, f, names)
		if err != nil {
			return err
		}
		network, err := replay.Connect(cfg.Streams, replay.NetworkConfig{
			Socket: mcast.SendConfig{Interface: e.cfg.Defaults.Interface, TTL: e.cfg.TTL, Log: e.log},
			TX:     e.cfg.TX, Impair: f.Impair, ImpairLog: e.cfg.ImpairLog,
		})
		switch {
		case errors.Is(err, replay.ErrImpairment):
			return usagef("--impair: %v", err)
		case errors.Is(err, mcast.ErrNoFrames):
			return fmt.Errorf("%w; use --set tx=udp", err)
		case err != nil:
			return err
		}
		playErr := e.play(ctx, cfg, network)
		closeErr := network.Close()
		if err := cmp.Or(playErr, closeErr); err != nil {
			return err
		}
		return e.checkUnsequenced(cfg)
	})
}

// checkUnsequenced treats lost unsequenced packets like a hole. The replay has revealed the damaged ones.
func (e *env) checkUnsequenced(cfg replay.Config) error {
	holesAreErrors := e.cfg.Strict || cfg.OnHole == replay.Stop
	for _, s := range cfg.Streams {
		if lost := s.View.Info().UnsequencedLost; lost > 0 && s.Native() && holesAreErrors {
			return fmt.Errorf("%v: %d unsequenced packets are lost or damaged", s.View.Ref(), lost)
		}
	}
	return nil
}

// replayConfig checks the flags that need no archive.
func (e *env) replayConfig(f *replayFlags) (replay.Config, error) {
	cfg := e.cfg.Player()
	cfg.Loop = f.Loop
	cfg.Linger = f.Linger
	cfg.Log = e.log
	cfg.Pace.MaxIdle = f.MaxIdle
	cfg.OnHole = map[string]replay.HoleAction{"skip": replay.Skip, "stop": replay.Stop, "wait": replay.Wait}[f.OnHole]
	switch {
	case f.Rate != nil:
		cfg.Pace.Rate = *f.Rate
		cfg.Pace.Max = *f.Rate == 0
	case math.IsInf(float64(f.Speed), 1):
		cfg.Pace.Max = true
	default:
		cfg.Pace.Speed = float64(f.Speed)
	}
	if e.cfg.StartAt.IsSet() {
		cfg.StartAt = moldcast.StampOf(e.cfg.StartAt.At(e.zone.Now()))
	}
	needs := e.needsMoldUDP64(f)
	if cfg.Answers {
		needs = "--retransmit-listen"
	}
	changesLines := needs != "" || f.As != "" || len(f.Impair) > 0
	switch {
	case f.AsReceived && changesLines:
		return cfg, usagef("--as-received sends the lines unchanged; want no %s", cmp.Or(needs, "--as and no --impair"))
	case f.Rate != nil && f.Speed != 0:
		return cfg, usagef("--rate and --speed: want only one of them")
	case cfg.Pace.Rate > 0 && cfg.Pace.Rate < pace.MinRate:
		return cfg, usagef("--rate %v: want 0, or at least %v", cfg.Pace.Rate, pace.MinRate)
	case f.Loop > 1 && len(f.AsSession) == 0:
		return cfg, usagef("--loop %d: each loop needs a new session name; add --as-session NAME", f.Loop)
	case cfg.Paused && e.cfg.HTTP == "" && !e.readsKeys():
		return cfg, e.cfg.Wrong("paused", errors.New("nothing could resume the replay; add --http ADDR, or use a terminal"))
	case cfg.CatchUp < pace.MinCatchUp:
		return cfg, e.cfg.Wrong("catch_up", fmt.Errorf("want at least %v", pace.MinCatchUp))
	case cfg.Pace.Max && e.cfg.MaxLateness > 0:
		return cfg, e.cfg.Wrong("max_lateness", errors.New("it has no effect at the speed max"))
	case e.cfg.ImpairLog != "" && len(f.Impair) == 0:
		return cfg, e.cfg.Wrong("impair_log", errors.New("it has no effect without --impair"))
	}
	return cfg, f.check()
}
