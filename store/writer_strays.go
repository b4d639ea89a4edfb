package store

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// MaxStrayBytes limits the strays of one recording. A sender that keeps sending gets a take of its own, so only a flood of
// unrelated packets reaches this limit.
const MaxStrayBytes = 64 << 20

// addStray keeps a stray, and opens the doubt about it. One that cannot be kept is a loss of unknown size.
func (r *Recording) addStray(m moldcast.ControlPacket) {
	isRefused := r.writer.gate.Admit() != nil || len(m.Datagram) > record.MaxDatagram
	r.update(func(l *ledger.Ledger) bool {
		d := moldcast.Doubt{Reason: moldcast.Strays, Range: l.AtHighWaterMark(), Time: m.Stamp}
		if isRefused || l.StrayBytes+uint64(len(m.Datagram)) > MaxStrayBytes {
			d.Reason = moldcast.StraysLost
		} else {
			l.StrayBytes += uint64(len(m.Datagram))
			r.appendControl(m)
		}
		// The time identifies the doubt. It must rise with each stray, so that the proof for the earlier ones cannot end it.
		for _, earlier := range l.Doubts {
			if earlier.Reason == d.Reason {
				d.Time = max(d.Time, earlier.Time+1)
			}
		}
		return l.SetDoubts(l.Doubts.With(d))
	})
}
