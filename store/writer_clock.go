package store

import (
	"time"

	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// This file notes the state of the host's clock in the runs. A message is covered by the
// reading before it and by the one after it. The first is written before the message, so
// no crash separates them. A note is written only if it makes the clock of its run worse.

const (
	clockEvery = time.Minute

	// Readings that are further apart say nothing about the time between them. That
	// happens if the disk hangs or is full, or if the process was suspended.
	maxClockPause = 2 * clockEvery
)

// clockReadings are the recent states of the host's clock.
type clockReadings struct {
	at      time.Time    // of the latest
	latest  ledger.Clock // zero without Options.HostClock
	writing ledger.Clock // covers the records of the queue that is being written
	waiting ledger.Clock // covers the records of the next one
}

func (r *clockReadings) beginQueue() {
	r.writing = r.waiting
	r.waiting = r.latest
}

// readClock takes a reading, and notes it in the runs that have got messages since the last one.
func (loop *writeLoop) readClock() {
	if loop.opts.HostClock == nil {
		return
	}
	r := &loop.readings
	r.latest = loop.opts.HostClock().OrUnknown()
	loop.clock.Store(new(r.latest))
	closing := r.latest
	if time.Since(r.at) > maxClockPause {
		closing.Include(ledger.Clock{State: ledger.ClockUnknown})
	}
	r.at = time.Now()
	r.writing.Include(closing)
	r.waiting.Include(closing)
	if loop.journal == nil {
		return
	}
	for id := range loop.journal.runs {
		if w := &loop.journal.runs[id]; w.awaitsReading {
			w.awaitsReading = false
			loop.noteClock(uint16(id), closing)
		}
	}
}

// coverRecord notes the clock and the source of times before a record with messages or unsequenced packets.
func (loop *writeLoop) coverRecord(run uint16, rec record.Record) {
	if rec.Kind == record.KindPackets || rec.ControlTotals().Unsequenced > 0 {
		loop.journal.runs[run].awaitsReading = true
		loop.noteClock(run, loop.readings.writing)
		loop.noteTiming(run, rec)
	}
}

func (loop *writeLoop) noteClock(run uint16, c ledger.Clock) {
	w := &loop.journal.runs[run]
	before := w.clock
	w.clock.Include(c)
	if w.clock != before {
		loop.encode(run, record.OfNotes(ledger.Notes{Clock: w.clock}))
	}
}
