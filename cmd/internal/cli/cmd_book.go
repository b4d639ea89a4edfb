package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/replay/moment"
	"github.com/moldtape/moldtape/store/span"
)

// bookCommand shows order books at one moment. Package books builds them; a books.Look is the book of one symbol at one
// time. The command chooses the recordings that answer, because a date may have many channels, and several takes of each if
// the sender has restarted. Each take is a recording of its own, and a span is the selected part of one recording.
type bookCommand struct {
	*env
	Symbol string          `name:"symbol" arg:"NAME" help:"Show the book of this symbol or CME security id. Default: the best prices of all symbols."`
	At     moment.Position `name:"at" help:"Include all messages up to this time, such as 09:31:05.123, or number. Default: the end."`
	Clock  string          `name:"clock" default:"venue" oneof:"arrival|venue" help:"The clock of --at. With arrival, show the book as it was received."`
	Depth  int             `name:"depth" default:"10" range:"0.." help:"Show this many levels, or all for 0."`
}

func newBookCommand(e *env) command {
	c := &bookCommand{env: e}
	return command{
		use:   "book RECORDING...",
		short: "Show the order book and the last trades of a symbol at any moment.",
		long: `It reads ITCH 5.0, Cboe PITCH, NYSE Pillar, IEX DEEP+, DEEP and TOPS, and CME MDP 3.0 with its schema.
Of a day, it uses the channels that have the symbol, and the take of that time.
Times are in the zone of --tz. They are those in the messages, unless you add --clock arrival.
The first run reads from the start, and stores checkpoints that make later runs fast.`,
		example: "moldtape book yesterday --symbol AAPL --at 09:31:05.123 --tz America/New_York\n" +
			"moldtape book latest",
		groups: []string{"What to show: symbol at clock depth allow-holes", "For CME: schema market-depth", fileGroup},
		flags:  c,
		run: func(ctx context.Context, args []string) error {
			return c.withSpans(ctx, args, RangeFlags{}, func(spans []span.Span) error { return c.book(ctx, spans) })
		},
	}
}

// book prints the books from one span for each channel and day. It tries the newest take first, because an earlier take
// would also answer, with the book that it had at its end.
func (c *bookCommand) book(ctx context.Context, spans []span.Span) error {
	looks := []books.Look{}
	isAnswered := map[string]bool{} // by channel, and date or session
	slices.Reverse(spans)
	// eachSpan skips the spans that lack the selected time or symbol, and reports them at its end.
	_, err := c.eachSpan(spans, func(s span.Span) error {
		session := s.View.Ref().Session.String()
		key := s.Channel() + "/" + cmp.Or(s.Day.Date, session)
		if isAnswered[key] {
			return nil
		}
		suggests := len(spans) == 1 // Among several spans, most lack the symbol, and that is no mistake.
		found, err := c.readBooks(ctx, s, suggests)

		// If the time lies within a later take, the sender has restarted before it. The books of the earlier takes are void then,
		// so they must not answer even if this take lacks the symbol.
		followsReset := c.At.Typed().IsSet() && s.View.Ref().Take > 1 && !isOutOfRange(err)
		isAnswered[key] = err == nil || followsReset
		looks = append(found, looks...)
		return err
	})
	isOfSeveral := len(isAnswered) > 1 // channels or days
	switch {
	case err != nil:
		return err
	case c.Symbol == "":
		slices.SortStableFunc(looks, func(a, b books.Look) int { return b.Levels - a.Levels })
		return c.printResult(looks, func(w io.Writer) { printOverview(w, books.Clock(c.Clock), looks, isOfSeveral) })
	}
	defer c.collectResults(isOfSeveral)()
	for _, look := range looks {
		_ = c.printParagraph(look, func(w io.Writer) { printLook(w, c.zone, look, c.archiveFlags()) }) // Main reports a failed write.
	}
	return nil
}

// readBooks returns the book of the symbol, or of all symbols. With suggests, the error about an unknown symbol lists
// similar ones, which costs a second reading.
func (c *bookCommand) readBooks(ctx context.Context, s span.Span, suggests bool) (looks []books.Look, err error) {
	// A book is built from the start of the recording, so the check must also find possible restarts on earlier days.
	s.Seqs.First = s.Extent.First
	if err := c.checkSpan(s); err != nil {
		return nil, err
	}
	if err := c.At.CheckWithin(s); err != nil {
		return nil, err
	}
	clock := books.Clock(c.Clock)
	c.noteUntimed(s.View, clock)
	err = c.withBooks(s.View, "read", func(rec *books.Recording) (err error) {
		rec.Clock = clock
		symbol := strings.ToUpper(c.Symbol) // The venues send only upper case.
		if seq := c.At.Seq(); seq != 0 {
			looks, err = rec.After(ctx, symbol, seq, c.Depth)
			return err
		}
		at, err := c.selectTime(ctx, s, rec)
		if err != nil {
			return err
		}
		if symbol == "" {
			looks, err = rec.Overview(ctx, at)
		} else {
			looks = make([]books.Look, 1)
			looks[0], err = rec.At(ctx, symbol, at, c.Depth)
		}
		if errors.Is(err, books.ErrOutside) {
			otherClockHint := RangeFlags{FromTime: c.At.Typed()}.clockHint(s.View, byChoice[clock])
			return fmt.Errorf("%w%s", suggestTimes(c.zone, err, rec), otherClockHint)
		} else if errors.Is(err, books.ErrNoSymbol) && suggests {
			return suggestSymbols(err, rec.Similar(ctx, symbol, at))
		}
		return err
	})
	if err != nil {
		return []books.Look{}, err
	}
	applied := moldcast.Range{First: s.Extent.First, Next: s.Extent.First}
	for _, look := range looks {
		applied.Next = max(applied.Next, look.Seq+1)
	}
	c.noteRead(s, applied)
	return looks, nil
}

// selectTime returns the time at which the books are shown, or 0 for the end. It notes what makes a time of arrival
// inexact.
func (c *bookCommand) selectTime(ctx context.Context, s span.Span, rec *books.Recording) (moldcast.Stamp, error) {
	if !c.At.IsSet() {
		return rec.EndOf(s), nil
	}
	v := s.View
	at := max(1, moldcast.StampOf(s.Instant(c.At.Typed(), rec.FrameOf(s)))) // 0 would mean the end.
	if rec.Clock == books.Venue {
		return at, nil
	}

	// A message may have arrived late or out of order, so that the books by arrival time lack it. The rest only warns of that.
	seqs, err := rec.SeqsAt(ctx, at)
	if err != nil {
		return 0, err
	}
	firstUnapplied := seqs[0]
	rec.NoteLate(at, firstUnapplied, c.notef)
	held := v.Extent()
	// By their times, the messages below due had arrived at the selected time. The end of a period is excluded, so it is
	// at+1.
	due, err := span.SeqAt(v, held.First, at+1)
	if err != nil {
		return 0, err
	}
	selected := inspect.Selection{Seqs: moldcast.Range{First: held.First, Next: due}, Held: held, To: at + 1}
	return at, selected.NoteDisorder(v, c.notef)
}

var clockRows = map[books.Clock]string{
	books.Venue:   "venue",
	books.Arrival: "arrival; the times below are the venue's",
}

func printLook(w io.Writer, zone term.Zone, l books.Look, archiveFlags string) {
	const degraded = "DEGRADED: the levels may differ from the venue's"
	t := term.NewTable(w)
	t.Row("recording", l.Recording)
	t.Row("symbol", l.Symbol)
	t.Rowf("time", "%s (%v)", zone.Exact(&l.At), zone)
	t.Row("clock", clockRows[l.Clock])
	if l.Time != nil {
		t.Rowf("last message", "%d at %s", l.Seq, zone.Exact(l.Time))
	}
	if l.Status == book.Degraded {
		t.Row("status", degraded)
		t.Row("reason", l.Fault)
		t.Rowf("remedy", "If a server or another archive has the lost messages, run `moldtape repair %s --from SUPPLIER%s`.", l.Recording, archiveFlags)
		defer term.Fprintf(w, "\n%s\n", degraded) // The first lines may scroll away.
	} else {
		t.Row("status", l.Status)
	}
	t.Flush()
	printLadder(w, l.Bids, l.Asks)
	if len(l.ImpliedBids)+len(l.ImpliedAsks) > 0 {
		term.Fprintf(w, "\nimplied levels, in addition")
		printLadder(w, l.ImpliedBids, l.ImpliedAsks)
	}
	slices.Reverse(l.Trades)
	printList(w, "last trades, newest first\nTIME\tSEQ\tPRICE\tSIZE\tKIND\tAGGRESSOR\tCONDITIONS", l.Trades, func(t term.Table, trade book.Trade) {
		t.Row(zone.Exact(&trade.Time), trade.Seq, trade.Price, term.Comma(trade.Size), trade.Kind, cmp.Or(trade.Aggressor, "-"), cmp.Or(trade.Conditions, "-"))
	})
}

func printLadder(w io.Writer, bids, asks []book.Level) {
	term.Fprintln(w)
	if len(bids)+len(asks) == 0 {
		term.Fprintln(w, "The book has no orders at this time. Without --symbol, the command lists the books that have the most.")
		return
	}
	t := term.Table{Writer: tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)}
	defer t.Flush()
	t.Row("SIZE", "BID", "ASK", "SIZE", "") // Only a cell before a tab is aligned.
	for i := range max(len(bids), len(asks)) {
		t.Row(append(ladderRow(bids, asks, i), "")...)
	}
}

func printOverview(w io.Writer, clock books.Clock, looks []books.Look, namesRecordings bool) {
	titles := []string{"SYMBOL", "STATUS", "SIZE", "BID", "ASK", "SIZE"}
	if namesRecordings {
		titles = append(titles, "RECORDING")
	}
	term.Fprintf(w, "%s by %s; those with the most levels come first\n", term.Count(len(looks), "symbol"), clock.Phrase())
	printList(w, strings.Join(titles, "\t"), looks, func(t term.Table, l books.Look) {
		const bestLevel = 0
		cells := slices.Concat([]any{l.Symbol, l.Status}, ladderRow(l.Bids, l.Asks, bestLevel), []any{l.Recording})
		t.Row(cells[:len(titles)]...) // The recording is cut off unless it has a title.
	})
}
