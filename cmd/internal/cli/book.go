package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/cmd/internal/when"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/itch"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

type bookFlags struct {
	Symbol string    `name:"symbol" arg:"NAME" help:"Show the book of this symbol. Default: the best prices of all symbols."`
	At     when.Time `name:"at" help:"Include all messages up to this time, such as 09:31:05.123. Default: the end."`
	Depth  int       `name:"depth" default:"10" range:"0.." help:"Show this many levels, or all for 0."`
}

func (e *env) bookCommand() command {
	var f bookFlags
	return command{
		use:   "book RECORDING",
		short: "Show the order book and the last trades of a symbol at any moment.",
		long: `It reads ITCH 5.0, IEX DEEP and TOPS. Times are those in the messages, in the zone of --tz.
The first look reads from the start, and stores checkpoints that make later looks fast.`,
		example: "moldtape book yesterday --symbol AAPL --at 09:31:05.123 --tz America/New_York\n" +
			"moldtape book latest",
		groups: []string{"What to show: symbol at depth"},
		flags:  &f,
		run: func(ctx context.Context, args []string) error {
			return e.withView(args[0], func(v *store.View) error { return e.book(ctx, v, f) })
		},
	}
}

func (e *env) book(ctx context.Context, v *store.View, f bookFlags) error {
	var look books.Look
	var overview []books.Look
	err := e.withBooks(v, "read", func(rec *books.Recording) (err error) {
		var at moldcast.Stamp
		if f.At.IsSet() {
			first, last := rec.Span()
			at = max(1, moldcast.StampOf(f.At.From(first.Time(), last.Time(), e.zone.Now())))
		}
		symbol := strings.ToUpper(f.Symbol) // Both venues send only upper case.
		if symbol == "" {
			overview, err = rec.Overview(ctx, at)
		} else {
			look, err = rec.At(ctx, symbol, at, f.Depth)
		}
		if errors.Is(err, books.ErrOutside) {
			return fmt.Errorf("%w%s", e.suggestTimes(err, rec), RangeFlags{ToTime: f.At}.clockHint(v, byVenue))
		} else if errors.Is(err, books.ErrNoSymbol) {
			return suggestSymbols(err, rec.Similar(ctx, symbol, at))
		}
		return err
	})
	switch {
	case err != nil:
		return err
	case f.Symbol == "":
		return e.printResult(overview, func(w io.Writer) { printOverview(w, overview) })
	}
	return e.printResult(look, func(w io.Writer) { e.printLook(w, look) })
}

// withBooks opens the books of a recording, and shows a progress bar while use runs.
func (e *env) withBooks(v *store.View, bar string, use func(*books.Recording) error) error {
	rec, err := books.Open(v)
	if err != nil {
		return err
	}
	var endBar func()
	rec.Progress, endBar = term.Bar(e.stderr, bar)
	err = use(rec)
	endBar()
	if rec.IgnoredHalt {
		e.notef("%v: an operational halt of another market is ignored; a recording counts as Nasdaq's unless its name has BX or PSX", v.Ref())
	}
	if rec.NotStored != nil {
		e.notef("moldtape: %v: a checkpoint could not be stored, so the next look will be slow too: %v", v.Ref(), rec.NotStored)
	}
	return err
}

func (e *env) suggestTimes(err error, rec *books.Recording) error {
	first, last := rec.Span()
	err = fmt.Errorf("%w; the messages are from %s to %s (%v)", err, e.zone.Exact(new(first.Time())), e.zone.Exact(new(last.Time())), e.zone)
	if venue := itch.Zone().String(); e.zone.String() != venue {
		return fmt.Errorf("%w; for the venue's time of day, add --tz %s", err, venue)
	}
	return err
}

func suggestSymbols(err error, similar []string) error {
	if len(similar) == 0 {
		return err
	}
	return fmt.Errorf("%w; the nearest symbols are %s", err, term.Some(similar))
}
