package writeloop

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

// readings are the recent states of the host's clock.
type readings struct {
	at       time.Time    // of the latest
	latest   ledger.Clock // zero if the Loop reads no clock
	draining ledger.Clock // covers the records of the current Drain
	waiting  ledger.Clock // covers the records of the next one
}

func (r *readings) beginDrain() {
	r.draining = r.waiting
	r.waiting = r.latest
}

// Clock returns the latest reading, or the zero value without Config.HostClock.
func (l *Loop) Clock() ledger.Clock { return *l.clock.Load() }

// readClock takes a reading, and notes it in the runs that have got messages since the last one.
func (s *state) readClock() {
	if s.HostClock == nil {
		return
	}
	r := &s.readings
	r.latest = s.HostClock().OrUnknown()
	s.clock.Store(new(r.latest))
	closing := r.latest
	if time.Since(r.at) > maxClockPause {
		closing.Include(ledger.Clock{State: ledger.ClockUnknown})
	}
	r.at = time.Now()
	r.draining.Include(closing)
	r.waiting.Include(closing)
	if s.journal == nil {
		return
	}
	for id := range s.journal.runs {
		if w := &s.journal.runs[id]; w.awaitsReading {
			w.awaitsReading = false
			s.noteClock(uint16(id), closing)
		}
	}
}

// coverRecord notes the clock before a record with messages or unsequenced packets.
func (s *state) coverRecord(run uint16, rec record.Record) {
	if s.HostClock == nil {
		return
	}
	if rec.Kind == record.KindPackets || rec.MarkTotals().Unsequenced > 0 {
		s.journal.runs[run].awaitsReading = true
		s.noteClock(run, s.readings.draining)
	}
}

func (s *state) noteClock(run uint16, c ledger.Clock) {
	w := &s.journal.runs[run]
	before := w.clock
	w.clock.Include(c)
	if w.clock != before {
		s.encode(run, record.OfNotes(ledger.Notes{Clock: w.clock}))
	}
}
