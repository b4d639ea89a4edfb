package store

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// This file records which clock has stamped the packets of a recording: that of the host, of a network card, or of a switch.
// An auditor needs to know the source, and a later capture must be able to compare such times with those of its host. The
// skew is the difference: a packet's time minus the host's time of its arrival.
//
// Both are stored as notes: small JSON records that the write loop appends to the journal between the records of packets. The
// loop copies r.timestamps to loop.timestamps for the recording whose records it is encoding.

// skewStep is the least change of Facts.Skew that is stored.
const skewStep = 10 * time.Millisecond

// impliedTiming is the Timing of a run (a recording's part of one journal) that has no note about it. Its times are those of
// an imported file or of the host, unchanged. The source FromFile stands for both, because they need to be told apart only if
// an offset was added, and only an import may add one.
var impliedTiming = Timing{Source: ledger.FromFile}

// SetTimestamps records where the times of the appended packets are taken. Call it before the first Append, and always with
// the same value. A card or a switch may fail to stamp a packet, which then lacks Piece.IsExact. Unless it is a repaired one,
// it counts in Timing.Inexact.
func (r *Recording) SetTimestamps(t moldcast.Timestamps) {
	r.view.locked(func(*viewState) { r.timestamps = t })
}

// noteSkew keeps the skew of the highest message, so that the next capture knows when the host has received it.
func (r *Recording) noteSkew(l *ledger.Ledger, skew moldcast.Stamp) {
	if time.Duration(skew-l.Skew).Abs() > skewStep {
		l.Skew = skew
		r.reviseFacts(l) // This makes the write loop store the new value.
	}
}

// noteTiming notes the source of a record's times, if it has changed or the record has inexact times. The note precedes the
// record, so that no crash separates them.
func (loop *writeLoop) noteTiming(run uint16, rec record.Record) {
	note := Timing{Source: loop.timestamps.Source, Offset: loop.timestamps.Offset, Inexact: uint64(rec.Inexact)}
	if loop.timestamps.IsHost() {
		note = impliedTiming
		note.Offset = loop.timestamps.Offset
	}
	w := &loop.journal.runs[run] // w.timing is what the notes of this run have stated so far.
	if note != w.timing {
		loop.encode(run, record.OfNotes(ledger.Notes{Timestamps: Timings{note}}))
	}
	w.timing = note.WithoutCount() // So each record with inexact times differs, and gets a note with its own count.
}
