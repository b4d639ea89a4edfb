package cli

import (
	"context"
	"errors"
	"math"
	"os/signal"
	"syscall"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

type catCommand struct {
	*env
	RangeFlags
	Symbols []string `name:"symbol" arg:"NAME,…" help:"Print only the messages about these symbols or SBE security ids."`
	Types   []string `name:"type" arg:"TYPE,…" help:"Print only these types, such as add_order, A, 0x22 or 100."`
	Follow  bool     `name:"follow" help:"Wait for new messages until the session or its capture ends."`
}

func newCatCommand(e *env) command {
	c := &catCommand{env: e}
	return command{
		use:   "cat RECORDING",
		short: "Print one line for each message: number, arrival time, type and fields.",
		long: `It decodes Nasdaq ITCH 5.0, IEX, Cboe PITCH and NYSE Pillar Integrated. SBE feeds, such as
CME, MEMX and B3, need the venue's schema. Other feeds are printed in hex.
With --json, each line is one object. Holes are named on stderr, and give exit code 1.`,
		example: "moldtape cat yesterday --symbol AAPL --from-time 09:30 --tz America/New_York | less\n" +
			"moldtape cat latest --follow --type E,C,P,Q --json",
		groups: []string{rangeGroup + " symbol type schema follow"},
		flags:  c,
		run:    c.run,
	}
}

func (c *catCommand) run(ctx context.Context, args []string) error {
	if err := c.check(); err != nil {
		return err
	}
	symbols, err := parseSymbols(c.Symbols)
	if err != nil {
		return err
	}
	cfg := inspect.CatConfig{
		Symbols: symbols, Types: splitNames(c.Types), Follow: c.Follow,
		JSON: c.json, Zone: c.zone.Location, Out: c.stdout.w, Notef: c.notef,
	}
	return c.withView(args[0], func(v *store.View) error { return c.cat(ctx, v, cfg) })
}

func (c *catCommand) cat(ctx context.Context, v *store.View, cfg inspect.CatConfig) (err error) {
	cfg.Schemas, err = c.schemasFor(v)
	if err != nil {
		return err
	}
	if cfg.Follow && v.Activity().Writing {
		err = c.selectGrowing(ctx, v, &cfg)
	} else {
		cfg.Range, err = selectRange(c.env, c.RangeFlags, v)
	}
	if err != nil {
		return err
	}
	if cfg.Follow && !v.Activity().Writing {
		c.notef("%v: no process records it in this archive, so --follow ends with the stored messages", v.Ref())
	}
	signal.Ignore(syscall.SIGPIPE) // `cat | head` must succeed also with the shell's pipefail.
	printed, err := inspect.Cat(ctx, v, cfg)
	switch {
	case errors.Is(err, syscall.EPIPE):
		return nil
	case errors.As(err, new(inspect.UsageError)):
		return usagef("%w", err)
	case err == nil && printed == 0:
		c.notef("%v: %v%s", v.Ref(), errNothingSelected, c.clockHint(v, byArrival))
	}
	return err
}

// selectGrowing is selectRange for a recording that has not reached the ends of the range yet.
func (c *catCommand) selectGrowing(ctx context.Context, v *store.View, cfg *inspect.CatConfig) error {
	if err := inspect.AwaitMessage(ctx, v); err != nil {
		return err
	}
	if c.ToTime.IsLength && c.FromSeq >= v.Extent().Next {
		return usagef("--to-time %v: message %d has no time yet; want --from-time with it, or %s", c.ToTime, c.FromSeq, config.TimeForms)
	}
	s, err := resolveRange(c.env, c.RangeFlags, v)
	cfg.Range = s.seqs
	_, head := v.Bounds()
	if s.seqs.First >= head {
		cfg.Since = s.from
	}
	if s.seqs.Next >= head && c.ToSeq == 0 {
		cfg.Range.Next = math.MaxUint64
		cfg.Until = s.to
	}
	return err
}
