package moment

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store/span"
)

// A Position is what the user has typed to name a moment: a time, or the sequence number of the message just
// before the moment.
type Position struct {
	time span.Time
	seq  moldcast.Seq // 0 if a time was typed
}

// seqPattern matches a sequence number. It rejects a leading zero, because 0930 is more likely a mistyped time.
var seqPattern = regexp.MustCompile(`^[1-9]\d*$`)

// ParsePosition reads a time or a sequence number.
func ParsePosition(text string) (Position, error) {
	typed, err := span.ParseTime(text)
	if err != span.ErrTime {
		return Position{time: typed}, err
	}
	if seq, notNumber := strconv.ParseUint(text, 10, 64); notNumber == nil && seqPattern.MatchString(text) {
		return Position{seq: moldcast.Seq(seq)}, nil
	}
	return Position{}, fmt.Errorf("%w, or a sequence number", err)
}

// After returns the Position just after a message.
func After(seq moldcast.Seq) Position { return Position{seq: seq} }

// Seq returns the sequence number, or 0 if p is a time.
func (p Position) Seq() moldcast.Seq { return p.seq }

// CheckWithin fails if p is a sequence number outside a selected part of a recording. The error wraps books.ErrOutside.
func (p Position) CheckWithin(s span.Span) error {
	if p.seq != 0 && !s.Whole.Contains(p.seq) { // Whole has the messages of the selected date, or else of the recording.
		return fmt.Errorf("%v: message %d: %w; want one of %v", s, p.seq, books.ErrOutside, s.Whole)
	}
	return nil
}

// IsSet reports whether anything was typed.
func (p Position) IsSet() bool { return p != Position{} }

// Typed returns the time, which is not set if p is a sequence number.
func (p Position) Typed() span.Time { return p.time }

// An instant is a Position that was resolved in one recording.
type instant struct {
	time time.Time

	// These bound the first message after the moment. A time alone cannot place the moment between two messages of one
	// packet, because they share their time.
	minNext, maxNext moldcast.Seq
}

// in resolves p in a selected part of a recording. A message that the recording lacks gets the time of a stored neighbour.
func (p Position) in(s span.Span) (instant, error) {
	if isTime := p.seq == 0; isTime {
		// A time of day gets its date from the recording. It sets no bounds on the next message.
		return instant{time: s.Instant(p.time, s.Frame()), maxNext: math.MaxUint64}, nil
	}
	if err := p.CheckWithin(s); err != nil {
		return instant{}, err
	}
	lastStored := s.Head - 1
	at, err := span.TimeOf(s.View, min(p.seq, lastStored))
	return instant{time: at.Time(), minNext: p.seq + 1, maxNext: p.seq + 1}, err
}

// setAnchor returns the first message after the moment, given the first one after its time. It also makes that message the
// anchor, around which messages are listed, unless the query names another.
// An answer is the Moment that is being built for a.query, and a.instant is the Position of that query, resolved.
func (a *answer) setAnchor(afterTime moldcast.Seq) moldcast.Seq {
	next := min(max(afterTime, a.instant.minNext), a.instant.maxNext)
	a.anchor = cmp.Or(a.query.Seq, next)
	return next
}
