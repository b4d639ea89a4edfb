package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/moldcast/itch"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/books"
	"github.com/moldtape/moldtape/store/when"
)

type bookFlags struct {
	Symbol string    `name:"symbol" arg:"NAME" help:"Show the book of this symbol."`
	At     when.Time `name:"at" help:"Include all messages up to this time, such as 09:31:05.123. Default: the end."`
	Depth  int       `name:"depth" default:"10" range:"0.." help:"Show this many levels, or all for 0."`
}

func (e *env) bookCommand() command {
	var f bookFlags
	return command{
		use:   "book RECORDING --symbol NAME",
		short: "Show the order book and the last trades of a symbol at any moment.",
		long: `It reads Nasdaq ITCH 5.0 and IEX DEEP. Times are those in the messages, in the zone of --tz.
The first look reads from the start, and stores checkpoints that make later looks fast.`,
		example: "moldtape book yesterday --symbol AAPL --at 09:31:05.123 --tz America/New_York\n" +
			"moldtape book latest --symbol MSFT --depth 0 --json",
		groups: []string{"What to show: symbol at depth"},
		flags:  &f,
		run: func(ctx context.Context, args []string) error {
			return e.withView(args[0], func(v *store.View) error {
				var look books.Look
				if err := e.withBooks(v, "read", func(rec *books.Recording) (err error) {
					look, err = e.look(ctx, rec, f)
					return err
				}); err != nil {
					return err
				}
				return e.printResult(look, func(w io.Writer) { e.printLook(w, look) })
			})
		},
	}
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
	if endBar(); rec.NotStored != nil {
		e.notef("moldtape: %v: a checkpoint could not be stored, so the next look will be slow too: %v", v.Ref(), rec.NotStored)
	}
	return err
}

func (e *env) look(ctx context.Context, rec *books.Recording, f bookFlags) (books.Look, error) {
	var at moldcast.Stamp
	if f.At.IsSet() {
		first, last := rec.Span()
		at = max(1, moldcast.StampOf(f.At.From(first.Time(), last.Time(), e.zone.Now())))
	}
	symbol := strings.ToUpper(f.Symbol) // Both venues send only upper case.
	look, err := rec.At(ctx, symbol, at, f.Depth)
	if errors.Is(err, books.ErrOutside) {
		err = e.suggestTimes(err, rec)
	} else if errors.Is(err, books.ErrNoSymbol) {
		err = suggestSymbols(err, rec.Similar(ctx, symbol, at))
	}
	return look, err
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

func (e *env) printLook(w io.Writer, l books.Look) {
	const degraded = "DEGRADED: the levels may differ from the venue's"
	t := term.NewTable(w)
	t.Row("recording", l.Recording)
	t.Row("symbol", l.Symbol)
	t.Rowf("time", "%s (%v)", e.zone.Exact(&l.At), e.zone)
	if l.Time != nil {
		t.Rowf("last message", "%d at %s", l.Seq, e.zone.Exact(l.Time))
	}
	if l.Status == book.Degraded {
		t.Row("status", degraded)
		t.Row("reason", l.Fault)
		t.Rowf("remedy", "If messages are missing, run `moldtape repair %s --from SOURCE`.", l.Recording)
		defer fmt.Fprintln(w, "\n"+degraded) // The first lines may scroll away.
	} else {
		t.Row("status", l.Status)
	}
	t.Flush()
	printLadder(w, l.Bids, l.Asks)
	slices.Reverse(l.Trades)
	printList(w, "last trades, newest first\nTIME\tSEQ\tPRICE\tSIZE\tKIND", l.Trades, func(t term.Table, trade book.Trade) {
		var price any = trade.Price
		if trade.Price == 0 {
			price = "-"
		}
		t.Row(e.zone.Exact(&trade.Time), trade.Seq, price, term.Comma(trade.Size), trade.Kind)
	})
}

func printLadder(w io.Writer, bids, asks []book.Level) {
	fmt.Fprintln(w)
	t := term.Table{Writer: tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)}
	defer t.Flush()
	t.Row("SIZE", "BID", "ASK", "SIZE", "") // Only a cell before a tab is aligned.
	for i := range max(len(bids), len(asks), 1) {
		cells := []any{"-", "-", "-", "-", ""}
		if i < len(bids) {
			cells[0], cells[1] = term.Comma(bids[i].Size), bids[i].Price
		}
		if i < len(asks) {
			cells[2], cells[3] = asks[i].Price, term.Comma(asks[i].Size)
		}
		t.Row(cells...)
	}
}
