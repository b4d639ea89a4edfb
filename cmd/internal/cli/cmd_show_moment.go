package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/moment"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/span"
)

// This file is "moldtape show --at". It answers what happened at one moment, on one screen: holes and repairs, the state of
// the lines, the book before and after, and the last messages. Package moment collects these facts.

// These limits let a moment fit on one screen.
const (
	momentMessages = 6  // the last messages up to the moment
	momentLevels   = 3  // price levels of each book
	momentSteps    = 12 // rows in the table of the lines
	momentEvents   = 4  // holes, repairs and restarts
)

func (c *showCommand) showMoment(ctx context.Context, s span.Span) (err error) {
	v := s.View
	c.warnPartial(s)
	at, err := c.positionIn(ctx, s)
	if err != nil {
		return err
	}
	q := moment.Query{
		At: at, Around: cmp.Or(c.Around, moment.DefaultAround), Symbol: c.Symbol,
		Last: momentMessages, Depth: momentLevels, Steps: momentSteps, Zone: c.zone.Location, Command: c.commander(),
		WithBooks: func(ctx context.Context, use func(context.Context, *books.Recording) error) error {
			return c.withBooks(v, "read", func(rec *books.Recording) error { return use(ctx, rec) })
		},
	}
	q.Schemas, err = c.schemasFor(v)
	if err != nil {
		return err
	}
	m, err := moment.Of(ctx, s, q)
	if err != nil {
		return err
	}
	hasSymbol := m.Books != nil || len(m.Messages) > 0 || m.Later // Later means that it has messages after the listed ones.
	// Of several channels, usually only one has the symbol. This error makes the caller skip the others.
	if c.hasSeveralChannels && c.Symbol != "" && !hasSymbol {
		return fmt.Errorf("%v: %w %q in that period", s, books.ErrNoSymbol, m.Symbol)
	}
	c.noteRead(s, moldcast.Range{First: m.FirstSeq, Next: m.NextSeq})
	return c.printParagraph(m, func(w io.Writer) { printMoment(w, c.zone, m) })
}

// positionIn returns --at. A moment goes by arrival, so a time of the venue becomes the number of a message.
func (c *showCommand) positionIn(ctx context.Context, s span.Span) (at moment.Position, err error) {
	if books.Clock(c.Clock) == books.Arrival || c.At.Seq() != 0 {
		return c.At, nil
	}
	err = c.withBooks(s.View, "read", func(rec *books.Recording) error {
		rec.Clock = books.Venue
		seq, err := rec.SeqAt(ctx, moldcast.StampOf(s.Instant(c.At.Typed(), rec.FrameOf(s))))
		if errors.Is(err, books.ErrOutside) {
			return suggestTimes(c.zone, err, rec)
		}
		at = moment.After(seq)
		return err
	})
	return at, err
}

func printMoment(w io.Writer, zone term.Zone, m moment.Moment) {
	t := term.NewTable(w)
	t.Row("recording", m.Recording)
	t.Rowf("moment", "%s (%v), by arrival time", zone.Exact(&m.At), zone)
	lacking := "lost"
	if slices.ContainsFunc(m.Events, func(e report.Event) bool { return e.Awaited }) {
		lacking = "lost or still requested"
	}
	t.Rowf("period", "%s to %s: %s stored, %s %s", zone.Clock(&m.From), zone.Clock(&m.To), term.Count(m.Stored, "message"), term.Comma(m.Missing), lacking)
	printEvents(t, zone, m)
	if b := m.Burst; b != nil {
		t.Rowf("burst", "%s in %s within 1ms from %s (%.1f Mbit/s)", term.Count(b.Messages, "message"), term.Count(b.Packets, "packet"), zone.Clock(&b.Time), b.Mbits)
	}
	if m.Offset != nil {
		t.Row("clock offset", m.Offset)
	}
	t.Flush()
	printLines(w, zone, "lines in the whole seconds of the period", m.Lines)
	printLineSteps(w, zone, m.Lines)
	if m.Books != nil {
		printBooks(w, zone, m.Books)
	}
	title := "last messages up to the moment\nSEQ\tARRIVAL\tLINE\tVENUE'S TIME\tMESSAGE"
	printList(w, title, m.Messages, func(t term.Table, message moment.Message) {
		t.Row(message.Seq, zone.Clock(&message.Time), message.Line, zone.Clock(message.Venue), message.Text)
	})
	term.Fprintln(w)
	if len(m.Messages) == 0 {
		term.Fprintln(w, "note: no message is listed, because none has arrived between the start of the period and the moment; try a longer --around")
	}
	printEach(w, "note: %s", m.Notes)
	if m.Stored > 0 {
		term.Fprintf(w, "pcap:   %s\nreplay: %s\n", m.Commands.Pcap, m.Commands.Replay)
	}
}

func printEvents(t term.Table, zone term.Zone, m moment.Moment) {
	if len(m.Events) == 0 {
		t.Row("holes, repairs", "none")
	}
	shown := report.MostImportant(m.Events, momentEvents)
	for _, e := range shown {
		what := fmt.Sprintf("messages %v: %s", moldcast.Range{First: e.FirstSeq, Next: e.LastSeq + 1}, e.Detail)
		if e.Kind == report.EventRestart {
			what = "the capture was started again on " + e.Detail
		}
		t.Rowf(string(e.Kind), "%s to %s: %s", zone.Clock(&e.From), zone.Clock(&e.To), what)
	}
	if n := len(m.Events) - len(shown) + m.OmittedEvents; n > 0 {
		t.Rowf("", "and %s; use --json, or a shorter --around", term.Count(n, "more event"))
	}
}

// printBooks prints the book of the symbol three times side by side: before the moment, at it, and after it. Each row ends with
// an empty cell, because tabwriter aligns only the cells that a tab follows.
func printBooks(w io.Writer, zone term.Zone, b *moment.Books) {
	term.Fprintf(w, "\nbook of %s\n", b.At.Symbol)
	t := term.Table{Writer: tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)}
	t.Row("", "before:", b.Before.Status, "", "|", "", "moment:", b.At.Status, "", "|", "", "after:", b.After.Status, "", "")
	t.Row("SIZE", "BID", "ASK", "SIZE", "|", "SIZE", "BID", "ASK", "SIZE", "|", "SIZE", "BID", "ASK", "SIZE", "")
	bar := []any{"|"}
	for i := range momentLevels {
		before := ladderRow(b.Before.Bids, b.Before.Asks, i)
		at := ladderRow(b.At.Bids, b.At.Asks, i)
		after := ladderRow(b.After.Bids, b.After.Asks, i)
		t.Row(slices.Concat(before, bar, at, bar, after, []any{""})...)
	}
	t.Flush()
	if fault := cmp.Or(b.At.Fault, b.After.Fault, b.Before.Fault); fault != "" {
		term.Fprintf(w, "DEGRADED: the levels may differ from the venue's, because %s\n", fault)
	}
}
