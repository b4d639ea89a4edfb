// Package inspect looks into the messages of a recording. It prints them, finds their
// bursts, and compares the venue's clock with their arrival times.
package inspect

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// samplePlaces is the number of places at which a recording is sampled. Each costs a block.
const samplePlaces = 3

// A sample has some packets from the beginning, the middle and the end of a range.
type sample [samplePlaces][]moldcast.Piece

// stored returns the range from the first to the last stored message.
func stored(v *store.View) moldcast.Range {
	first, head := v.Bounds()
	return moldcast.Range{First: first, Next: head}
}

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

func (s sample) detect(f moldcast.Feed, schemas ...*fields.Schema) (*fields.Protocol, fields.Calendar) {
	// The parts of a short recording overlap, but each message must count once.
	pieces := slices.Concat(s[:]...)
	slices.SortStableFunc(pieces, func(a, b moldcast.Piece) int { return cmp.Compare(a.First, b.First) })
	pieces = slices.CompactFunc(pieces, func(a, b moldcast.Piece) bool { return a.First == b.First })
	return fields.Detect(f, pieces, schemas...)
}

// Detect is [fields.Detect] for a recording. Its start alone would not do, because
// different feeds of a venue begin with the same messages.
func Detect(v *store.View, schemas ...*fields.Schema) (*fields.Protocol, fields.Calendar, error) {
	s, err := sampleOf(v, stored(v))
	if err != nil {
		return nil, fields.Calendar{}, err
	}
	protocol, calendar := s.detect(v.Feed(), schemas...)
	return protocol, calendar, nil
}

// NoteDoubts says so if some messages are in doubt, because the output of a reader cannot show that.
func NoteDoubts(v *store.View, seqs moldcast.Range, notef func(format string, args ...any)) {
	if doubts := verify.OfRange(v, seqs).Doubts; len(doubts) > 0 {
		notef("%v: the messages are in doubt: %s; `moldtape verify` lists all doubts", v.Ref(), doubts[0].Describe())
	}
}
