package store

import (
	"time"

	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// This file records how far the times of captured messages can be trusted. The write loop reads the state of the host's clock
// once a minute, and notes it in each run (a recording's part of the journal) that has received messages.
//
// A message is covered by the reading before it and by the one after it, and the worse one counts:
//
//	10:00 synchronized     10:00:30 a message     10:01 unsynchronized     the run is noted as unsynchronized
//
// The earlier reading is written before the message, so no crash separates them. A note is written only if it makes the state
// of its run worse.
//
// The writeLoop is the one goroutine that appends to the journal. It keeps the readings in loop.readings. Each run has the
// worst state that it has noted (clock), and whether it has got messages since the last reading (awaitsReading). A note is a
// record in the journal, which loop.encode prepares for the next write.

const (
	clockEvery = time.Minute

	// Readings that are further apart say nothing about the time between them. That
	// happens if the disk hangs or is full, or if the process was suspended.
	maxClockPause = 2 * clockEvery
)

// clockReadings are the recent states of the host's clock. A record waits in memory before it is written, so it needs the
// worst reading of that whole time, and not just the latest one.
type clockReadings struct {
	at      time.Time    // when the latest reading was taken
	latest  ledger.Clock // zero without Options.HostClock
	writing ledger.Clock // the worst state for the records that are being written
	waiting ledger.Clock // the worst state for those that are appended meanwhile
}

// beginQueue is called when the loop takes the waiting records to write them.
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
	loop.clock.Store(new(r.latest)) // for Health
	closing := r.latest             // It covers the time since the previous reading. Include keeps the worse of two states.
	if time.Since(r.at) > maxClockPause {
		closing.Include(ledger.Clock{State: ledger.ClockUnknown})
	}
	r.at = time.Now()
	r.writing.Include(closing)
	r.waiting.Include(closing)
	if loop.journal == nil { // Nothing was written since the last journal was finished.
		return
	}
	for id := range loop.journal.runs {
		if w := &loop.journal.runs[id]; w.awaitsReading {
			w.awaitsReading = false
			loop.noteClock(uint16(id), closing)
		}
	}
}

// coverRecord is called before a record is added to a run. If the record has market data, with or without sequence numbers, it
// first adds the notes about the clock and the source of times.
func (loop *writeLoop) coverRecord(run uint16, rec record.Record) {
	if rec.Kind == record.KindPackets || rec.ControlTotals().Unsequenced > 0 {
		loop.journal.runs[run].awaitsReading = true
		loop.noteClock(run, loop.readings.writing)
		loop.noteTiming(run, rec)
	}
}

// noteClock adds a note to a run if c is worse than all that the run has noted.
func (loop *writeLoop) noteClock(run uint16, c ledger.Clock) {
	w := &loop.journal.runs[run]
	before := w.clock
	w.clock.Include(c)
	if w.clock != before {
		loop.encode(run, record.OfNotes(ledger.Notes{Clock: w.clock}))
	}
}
