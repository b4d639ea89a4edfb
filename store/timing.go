package store

import (
	"cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// Timed records where the times of the appended packets are taken. Call it before the first
// Append, and always with the same value. With a card or a switch, each stored packet that is
// neither repaired nor Piece.IsExact counts in Timing.Inexact.
func (r *Recording) Timed(t moldcast.Timestamps) {
	r.view.locked(func(*holdings) { r.timestamps = t })
}

// noteTiming notes the source of times before a record, so that no crash separates them.
// The default source needs no note.
func (s *writeLoop) noteTiming(run uint16, rec record.Record) {
	t := Timing{Source: cmp.Or(s.timestamps.Source, moldcast.FromHost), Offset: s.timestamps.Offset}
	if t.Source != moldcast.FromHost {
		t.Inexact = uint64(rec.Inexact)
	}
	if t.Source == moldcast.FromHost && t.Offset == 0 {
		return
	}
	w := &s.journal.runs[run]
	if t != w.timing {
		s.encode(run, record.OfNotes(ledger.Notes{Timestamps: Timings{t}}))
	}
	t.Inexact = 0
	w.timing = t
}

// Timings says where the times of the file's messages were taken. Repairs during a capture are not listed.
func (f File) Timings() Timings {
	byDefault := ledger.FromFile
	if f.IsCaptured() {
		byDefault = moldcast.FromHost
	} else if len(f.Fills) > 0 {
		byDefault = ledger.FromRepair
	}
	if f.Timestamps == nil {
		return Timings{{Source: byDefault}}
	}
	var all Timings
	for _, t := range f.Timestamps {
		if t.Source == moldcast.FromHost {
			t.Source = byDefault
		}
		all = append(all, t)
	}
	return all
}
