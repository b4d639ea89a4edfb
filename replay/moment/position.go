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

// A Position is what the user has typed to name a moment: an arrival time, or the sequence number of the message just
// before the moment.
type Position struct {
	time span.Time
	seq  moldcast.Seq // 0 if a time was typed
}

// seqPattern matches a sequence number. It rejects a leading zero, because 0930 is more likely a mistyped time.
var seqPattern = regexp.MustCompile(`^[1-9]\d*$`)

// PositionForms describes what ParsePosition accepts.
const PositionForms = span.TimeForms + ", or a sequence number"

// ParsePosition reads a time or a sequence number.
func ParsePosition(text string) (Position, bool) {
	if seqPattern.MatchString(text) {
		seq, err := strconv.ParseUint(text, 10, 64)
		return Position{seq: moldcast.Seq(seq)}, err == nil
	}
	typed, ok := span.ParseTime(text)
	return Position{time: typed}, ok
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
	if !s.Whole.Contains(p.seq) { // Whole has the messages of the selected date, or else of the recording.
		return instant{}, fmt.Errorf("%v: message %d: %w; want one of %v", s, p.seq, books.ErrOutside, s.Whole)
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
