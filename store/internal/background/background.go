// Package background runs the long jobs of the store, such as seals and uploads. It
// repeats them, lowers their priority, and keeps their progress and their last failure.
package background

import (
	"context"
	"sync/atomic"
	"time"
)

// Schedule says when a job runs.
type Schedule struct {
	Every   time.Duration   // the pause after a success
	Longest time.Duration   // after each failure the pause doubles, up to this
	Wake    <-chan struct{} // ends a pause; may be nil
}

// Run calls job at once, and then again and again until ctx is done.
func (s Schedule) Run(ctx context.Context, job func() (failed bool)) {
	pause := s.Every
	for ctx.Err() == nil {
		if job() {
			pause = min(2*pause, s.Longest)
		} else {
			pause = s.Every
		}
		select {
		case <-time.After(pause):
		case <-s.Wake:
		case <-ctx.Done():
		}
	}
}

// Failure is an error that has lasted for some time.
type Failure struct {
	Err   error     // the latest one
	Since time.Time // of the first error after the last success
}

// LastFailure holds the current Failure of a job, so that a health check can say since when it has been failing. The job calls
// Set after each attempt, and any goroutine may call Load.
type LastFailure struct{ current atomic.Pointer[Failure] }

// Set stores err, and keeps the time of an earlier error. Nil clears it.
func (l *LastFailure) Set(err error, now time.Time) {
	if err == nil {
		l.current.Store(nil)
		return
	}
	if earlier := l.current.Load(); earlier != nil {
		now = earlier.Since
	}
	l.current.Store(&Failure{err, now})
}

// Load returns the current failure, or nil.
func (l *LastFailure) Load() *Failure { return l.current.Load() }

// Progress says how much of a long job is done. Its unit is bytes, unless the job says otherwise.
type Progress struct{ Done, Total uint64 }

// A Meter reports the progress of a job.
type Meter struct {
	Progress
	Report func(Progress) // may be nil
}

// Add counts more work as done, and reports the progress.
func (m *Meter) Add(done uint64) {
	m.Done = min(m.Done+done, m.Total)
	if m.Report != nil {
		m.Report(m.Progress)
	}
}
