// Package moment answers "what happened at this time?" for a recording. The command
// `show --at` and the console print the same answer.
package moment

import (
	"context"
	"errors"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/fields"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

// ErrOutside means that a period lies outside of the recording.
var ErrOutside = errors.New("the time is outside the recording")

// Query selects a moment. All times are arrival times.
type Query struct {
	At     time.Time
	Around time.Duration // The period reaches this far before and after At.
	Symbol string        // optional; it selects the book and the messages

	// The answer lists Last messages below the sequence Seq, and Next messages from it on.
	// Seq 0 stands for the first message after At.
	Seq        moldcast.Seq
	Last, Next int
	Depth      int // levels on each side of a book

	NoContent bool   // The answer has no messages and no books.
	MaxRead   uint64 // A period with more messages is refused with ErrTooLarge. 0 sets no limit.

	Schemas []*fields.Schema // as in inspect.CatConfig
	Zone    *time.Location   // of the times in texts
	Flags   []string         // tell the offered commands where the archive is, such as "--archive", DIR

	// WithBooks opens the books of the recording, and calls use. So the caller can show or limit a slow first look.
	WithBooks func(ctx context.Context, use func(context.Context, *books.Recording) error) error
}

// ErrTooLarge means that a period has more messages than Query.MaxRead.
var ErrTooLarge = errors.New("the period has too many messages")

// Moment is the result of `show --at --json`.
type Moment struct {
	Recording string    `json:"recording"`
	Clock     string    `json:"clock"` // always "arrival"
	At        time.Time `json:"at"`
	From      time.Time `json:"from"`
	To        time.Time `json:"to"` // is excluded
	Symbol    string    `json:"symbol,omitempty"`

	FirstSeq moldcast.Seq `json:"first_seq"` // The period has FirstSeq to NextSeq-1.
	NextSeq  moldcast.Seq `json:"next_seq"`
	Stored   uint64       `json:"stored"`  // messages of the period, of all symbols
	Missing  uint64       `json:"missing"` // in addition to Stored

	Events        []report.Event `json:"events"` // holes, repairs and restarts
	OmittedEvents int            `json:"omitted_events"`
	Lines         report.Lines   `json:"lines"` // of the seconds that the period touches
	Burst         *inspect.Burst `json:"burst"` // the millisecond with the most messages, or nil

	Books    *Books    `json:"books"`    // nil without a symbol, or if a note says why
	Messages []Message `json:"messages"` // of the symbol and the period, in order
	Earlier  bool      `json:"earlier"`  // The period has more of them before the list.
	Later    bool      `json:"later"`    // It has more after the list.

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
	Book     *books.Look  `json:"book"`       // after this message; nil if Moment.Books is
}

// Commands are command lines for the period. They are empty if it has no stored message.
type Commands struct {
	Pcap   string `json:"pcap"`
	Replay string `json:"replay"`
}

// Of describes a moment. Errors wrap ErrOutside, ErrTooLarge, an inspect.UsageError, or an error of Query.WithBooks.
func Of(ctx context.Context, v *store.View, q Query) (Moment, error) {
	return Moment{}, ErrOutside
}
