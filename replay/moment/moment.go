// Package moment answers "what happened at this time?" for a recording. For a short period around the time, it gathers
// the losses and repairs, the traffic of each line, the messages, and the order book of one symbol.
// The command `show --at` and the console print the same answer.
package moment

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/span"
)

// ErrTooLarge means that a period has more messages than Query.MaxRead.
var ErrTooLarge = errors.New("the period has too many messages")

// DefaultAround is the usual Query.Around.
const DefaultAround = time.Second

// Query selects a moment. All times are arrival times.
type Query struct {
	At     Position
	Around time.Duration // The period reaches this far before and after At.
	Symbol string        // optional; it selects the book and the messages

	// The answer lists Last messages below the sequence Seq, and Next messages from it on.
	// Seq 0 stands for the first message after At.
	Seq        moldcast.Seq
	Last, Next int
	Depth      int // levels on each side of a book
	Steps      int // into how many parts Moment.Lines divides the period; see report.Window

	NoContent bool   // The answer has no messages and no books.
	MaxRead   uint64 // A period with more messages is refused with ErrTooLarge. 0 sets no limit.

	Schemas []*fields.Schema // as in inspect.CatConfig
	Zone    *time.Location   // of the times in texts
	Command Commander        // builds the command lines in the answer; see term.Commander

	// WithBooks opens the books of the recording, and calls use. The first use of a day's books is slow, so the caller gets
	// this chance to show the progress, or to limit the time.
	WithBooks func(ctx context.Context, use func(context.Context, *books.Recording) error) error
}

// Moment is the result of `show --at --json`.
type Moment struct {
	Recording string      `json:"recording"`
	Clock     books.Clock `json:"clock"` // always books.Arrival
	At        time.Time   `json:"at"`
	From      time.Time   `json:"from"`
	To        time.Time   `json:"to"` // is excluded
	Symbol    string      `json:"symbol,omitempty"`

	FirstSeq moldcast.Seq `json:"first_seq"` // The period has FirstSeq to NextSeq-1.
	NextSeq  moldcast.Seq `json:"next_seq"`
	Stored   uint64       `json:"stored"`  // messages of the period, of all symbols
	Missing  uint64       `json:"missing"` // in addition to Stored

	Events        []report.Event  `json:"events"`         // missing ranges, repairs, and restarts of the sender
	OmittedEvents int             `json:"omitted_events"` // how many more there are
	Lines         report.Lines    `json:"lines"`          // the traffic of lines A, B, … in the seconds that the period touches
	Burst         *inspect.Burst  `json:"burst"`          // the millisecond with the most messages, or nil
	Offset        *inspect.Offset `json:"clock_offset"`   // arrival minus the venue's time, or nil; it shows the latency

	Books    *Books    `json:"books"`            // nil without a symbol, or if a note says why
	Prices   []Point   `json:"prices,omitempty"` // of the symbol, if there are Books
	Messages []Message `json:"messages"`         // of the symbol and the period, in order; they include the last change of Books.At
	Earlier  bool      `json:"earlier"`          // The period has more such messages before the list.
	Later    bool      `json:"later"`            // The period has more such messages after the list.

	Notes    []string `json:"notes"` // sentences about what is in doubt or is not shown
	Commands Commands `json:"commands"`
}

// Books has the book of a symbol at three times.
type Books struct {
	Before books.Look `json:"before"` // at Moment.From
	At     books.Look `json:"at"`
	After  books.Look `json:"after"` // at Moment.To
}

// Message is a decoded message. The SBE messages of one packet have the same Seq.
type Message struct {
	Seq      moldcast.Seq `json:"seq"`
	Time     time.Time    `json:"time"`
	Venue    *time.Time   `json:"venue_time"` // nil if it is unknown
	Line     string       `json:"line"`       // "A", "B", …, or "answer"
	Repaired bool         `json:"repaired"`   // Its Time is then an estimate.
	Text     string       `json:"text"`       // the type and the fields, as `cat` prints them
	Book     *books.Look  `json:"book"`       // after this message; nil if Moment.Books is nil
}

// An answer is a Moment that is being built.
type answer struct {
	Moment
	query   Query
	view    *store.View
	instant instant // Query.At, resolved in this recording

	anchor moldcast.Seq // the messages around it are listed; it is Query.Seq, or else the first message after At
}

// Of describes a moment in s, the selected part of a recording. Errors wrap books.ErrOutside, ErrTooLarge,
// books.ErrNoSymbol, an inspect.UsageError, or an error of Query.WithBooks.
func Of(ctx context.Context, s span.Span, q Query) (Moment, error) {
	instant, err := q.At.in(s)
	if err != nil {
		return Moment{}, err
	}
	at := instant.time.UTC()
	v := s.View
	a := &answer{
		query: q, view: v, instant: instant,
		Recording: v.Ref().String(), Clock: books.Arrival, At: at, From: at.Add(-q.Around), To: at.Add(q.Around),
		Symbol: strings.ToUpper(q.Symbol), Messages: []Message{}, Notes: []string{},
	}
	if err := a.findSeqs(); err != nil {
		return Moment{}, err
	}
	if err := a.addEvents(); err != nil {
		return Moment{}, err
	}
	if err := a.addTraffic(ctx); err != nil {
		return Moment{}, err
	}
	if err := a.addContent(ctx); err != nil {
		return Moment{}, err
	}
	a.addCommands()
	return a.Moment, nil
}

func (a *answer) seqs() moldcast.Range { return moldcast.Range{First: a.FirstSeq, Next: a.NextSeq} }

// notef adds a note. Notes from other packages begin with the name of the recording, which it removes.
func (a *answer) notef(format string, args ...any) {
	a.Notes = append(a.Notes, strings.TrimPrefix(fmt.Sprintf(format, args...), a.Recording+": "))
}

// findSeqs finds the messages of the period.
func (a *answer) findSeqs() error {
	s := inspect.Selection{Held: a.view.Extent(), From: moldcast.StampOf(a.From), To: moldcast.StampOf(a.To)}
	var err error
	s.Seqs, err = span.SeqsOf(a.view, s.From, s.To)
	if err != nil {
		return err
	}
	if _, head := a.view.Bounds(); s.Seqs.Next >= head { // The period reaches the last stored message.
		s.Seqs.Next = s.Held.Next // The recording may know of missing messages after that one.
		a.noteOpenEnd()
	}
	a.FirstSeq = s.Seqs.First
	a.NextSeq = s.Seqs.Next
	a.Stored = moldcast.CountIn(a.view.Coverage(), s.Seqs)
	a.Missing = s.Seqs.Len() - a.Stored
	if a.query.MaxRead != 0 && a.Stored > a.query.MaxRead {
		return fmt.Errorf("%w: %d, and the limit is %d; choose a shorter one", ErrTooLarge, a.Stored, a.query.MaxRead)
	}
	afterAt, err := span.SeqAt(a.view, a.FirstSeq, moldcast.StampOf(a.At)+1)
	if err != nil {
		return err
	}
	a.setAnchor(afterAt)
	inspect.NoteDoubts(a.view, s.Seqs, a.notef)
	return s.NoteDisorder(a.view, a.notef)
}

// noteOpenEnd warns that the period reaches beyond the last stored message, unless the venue has ended the session there.
func (a *answer) noteOpenEnd() {
	if _, hasEnded := a.view.Ended(); !hasEnded {
		a.notef("the recording stops before the end of this period, so the period may lack its last messages")
	}
}

// addEvents adds the events and the traffic of the lines. It must follow findSeqs, whose reading may have found damage,
// which is an event too.
func (a *answer) addEvents() error {
	t := report.TimelineOf(a.view, report.Window{From: a.From, To: a.To, Steps: 1})
	if t.FirstTime == nil {
		return fmt.Errorf("%v: %w, which has no messages", a.Recording, books.ErrOutside)
	}
	isOutside := !a.To.After(*t.FirstTime) || a.From.After(*t.LastTime)
	if isOutside && len(t.Events) == 0 { // An event, such as a loss, is worth showing even without messages.
		const layout = "2006-01-02 15:04:05.000 MST"
		first := t.FirstTime.In(a.query.Zone).Format(layout)
		last := t.LastTime.In(a.query.Zone).Format(layout)
		return fmt.Errorf("%v: %w; its messages arrived from %s to %s", a.Recording, books.ErrOutside, first, last)
	}
	a.Events = t.Events
	a.OmittedEvents = t.OmittedEvents
	a.Lines = report.LinesOf(a.view, report.Window{From: a.From, To: a.To, Steps: a.query.Steps})
	if t.Fault != "" { // It says why the events could not all be read.
		a.notef("the list of repairs may be incomplete: %s", t.Fault)
	}
	return nil
}

// addTraffic adds the offset of the venue's clock and the busiest millisecond. They do not show the content of a message,
// so Query.NoContent does not hide them.
func (a *answer) addTraffic(ctx context.Context) (err error) {
	inspect.NoteUntimed(a.view, a.notef)
	a.Offset, err = inspect.OffsetIn(a.view, a.seqs())
	if err != nil {
		return err
	}
	burst, err := inspect.Busiest(ctx, a.view, a.seqs(), time.Millisecond)
	if errors.Is(err, inspect.ErrUntimed) {
		return nil
	} else if err != nil {
		return err
	}
	burst.Replay = ReplayCommand(a.query.Command, a.view.Ref(), burst.Seqs())
	a.Burst = &burst
	return nil
}

// addContent lists the messages, and adds the books if the query names a symbol and the feed has books.
func (a *answer) addContent(ctx context.Context) (err error) {
	if a.query.NoContent {
		return nil
	}
	if a.Symbol == "" {
		a.Messages, err = a.list(ctx, a.nearest(a.anchor))
		return err
	}
	err = a.query.WithBooks(ctx, a.addBooks)
	if errors.Is(err, books.ErrNoBooks) {
		a.notef("no book is shown: %v", books.ErrNoBooks)
		a.Messages, err = a.list(ctx, a.seqs(), a.Symbol)
	}
	return err
}
