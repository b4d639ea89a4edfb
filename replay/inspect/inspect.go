// Package inspect looks into the messages of a recording. It prints them, finds their
// bursts, and compares the venue's clock with their arrival times.
package inspect

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/fields"
	"github.com/moldtape/moldtape/moldcast/itch"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// samplePlaces is the number of places at which a recording is sampled. Each costs a block.
const samplePlaces = 3

// A sample has some packets from the beginning, the middle and the end of a recording.
type sample [samplePlaces][]moldcast.Piece

func sampleOf(v *store.View) (s sample, err error) {
	first, head := v.Bounds()
	length := moldcast.Range{First: first, Next: head}.Len()
	step := moldcast.Seq(length-min(length, fields.SampleSize)) / (samplePlaces - 1)
	for i := range s {
		s[i], err = store.SampleAt(v, first+moldcast.Seq(i)*step, fields.SampleSize)
		if err != nil {
			return s, err
		}
	}
	return s, nil
}

func (s sample) detect(f moldcast.Feed, schemas ...*fields.Schema) (*fields.Protocol, itch.Calendar) {
	return fields.Detect(f, slices.Concat(s[:]...), schemas...)
}

// NoteDoubts says so if some messages are in doubt, because the output of a reader cannot show that.
func NoteDoubts(v *store.View, seqs moldcast.Range, notef func(format string, args ...any)) {
	if doubts := verify.OfRange(v, seqs).Doubts; len(doubts) > 0 {
		notef("%v: the messages are in doubt: %s; `moldtape verify` lists all doubts", v.Ref(), doubts[0].Describe())
	}
}
