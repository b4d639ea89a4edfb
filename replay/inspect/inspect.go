// Package inspect looks into the messages of a recording. It prints them, finds their
// bursts, and compares the venue's clock with their arrival times.
package inspect

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// samplePlaces is the number of places at which a recording is sampled. Each costs the read of one block.
const samplePlaces = 3

// A sample has some packets from the beginning, the middle and the end of a range. It is enough to recognize the protocol
// of the messages, or to estimate the offset of the venue's clock.
type sample [samplePlaces][]moldcast.Piece

// storedRange returns the range from the first to the last stored message.
func storedRange(v *store.View) moldcast.Range {
	first, head := v.Bounds()
	return moldcast.Range{First: first, Next: head}
}

// sampleOf reads about fields.SampleSize messages at each place. The last place lies that far before the end of the range.
func sampleOf(v *store.View, in moldcast.Range) (s sample, err error) {
	length := in.Len()
	step := moldcast.Seq(length-min(length, fields.SampleSize)) / (samplePlaces - 1)
	for i := range s {
		s[i], err = v.SampleAt(in.First+moldcast.Seq(i)*step, fields.SampleSize)
		if err != nil {
			return s, err
		}
	}
	return s, nil
}

// detect recognizes the protocol of the sampled messages. The calendar gives the date to messages that have only a time of
// day.
func (s sample) detect(f moldcast.Feed, schemas ...*fields.Schema) (*fields.Protocol, fields.Calendar) {
	// The three places of a short recording overlap, but each message must count once.
	pieces := slices.Concat(s[:]...)
	slices.SortStableFunc(pieces, func(a, b moldcast.Piece) int { return cmp.Compare(a.First, b.First) })
	pieces = slices.CompactFunc(pieces, func(a, b moldcast.Piece) bool { return a.First == b.First })
	return fields.Detect(f, pieces, schemas...)
}

// Detect recognizes the protocol of a recording's messages with [fields.Detect]. It samples three places, because different
// feeds of a venue begin with the same messages.
func Detect(v *store.View, schemas ...*fields.Schema) (*fields.Protocol, fields.Calendar, error) {
	s, err := sampleOf(v, storedRange(v))
	if err != nil {
		return nil, fields.Calendar{}, err
	}
	protocol, calendar := s.detect(v.Feed(), schemas...)
	return protocol, calendar, nil
}

// CheckDoubts returns an error if some messages may mix two takes, or may have a loss of unknown size or strays. No output can show that
// itself. It leaves out a doubt that a person has accepted, and a possible restart within a hole, because the hole shows that.
func CheckDoubts(v *store.View, seqs moldcast.Range) error {
	for _, d := range verify.OfRange(v, seqs).Doubts {
		part := d.Range.Intersect(seqs)
		isAtEdge, hasHole := part.Len() < 2, moldcast.CountIn(v.Coverage(), part) < part.Len()
		if d.State == moldcast.Open && !d.IsDiscontinuity() || d.IsOpenDiscontinuity() && !isAtEdge && !hasHole {
			return fmt.Errorf("%v: the messages are in doubt: %s; `moldtape repair` may settle that, and --allow-holes accepts them", v.Ref(), d.Describe())
		}
	}
	return nil
}

// CheckDamage returns an error if some messages are known to be damaged.
func CheckDamage(v *store.View, seqs moldcast.Range) error {
	for _, h := range v.Holes() {
		if h.Reason == moldcast.Damaged && !h.Range.Intersect(seqs).Empty() {
			return fmt.Errorf("%v: the messages %v are damaged; run `moldtape verify`; --allow-holes accepts the result without them", v.Ref(), h.Range)
		}
	}
	return nil
}

// NoteDoubts warns the user, through notef, if the archive has a doubt about some messages, such as a possible restart of
// the sender among them. Printed or exported messages cannot show that themselves.
func NoteDoubts(v *store.View, seqs moldcast.Range, notef func(format string, args ...any)) {
	if doubts := verify.OfRange(v, seqs).Doubts; len(doubts) > 0 {
		notef("%v: the messages are in doubt: %s; `moldtape verify` lists all doubts", v.Ref(), doubts[0].Describe())
	}
}
