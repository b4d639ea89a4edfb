package store

import (
	"cmp"
	"errors"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/index"
)

const (
	// The sealer looks for left-behind journals every sealEvery. After a failure
	// it waits twice as long each time, up to maxSealDelay.
	sealEvery    = time.Second
	maxSealDelay = time.Minute

	indexEvery = time.Hour // The file grows with the archive. A reader adds the lines of an hour quickly.

	// maxUnsealed bounds the finished journals of a batch job. An import writes
	// faster than it seals, and would otherwise fill the disk with journals.
	maxUnsealed = 4
)

// The sealer turns finished journals into segments, one journal at a time.
type sealer struct {
	*background.Worker
	writer      *writer
	sealed      chan struct{} // makes throttle look again
	lastFailure background.LastFailure
	indexing    rate.Sometimes
}

func newSealer(w *writer) *sealer {
	return &sealer{Worker: background.NewWorker(), writer: w, sealed: make(chan struct{}, 1), indexing: rate.Sometimes{Interval: indexEvery}}
}

// pass seals what is finished, and answers one call of Seal.
func (s *sealer) pass(answer func(error) bool) (failed bool) {
	failure, unreadable := s.sealAll()
	if answer(failure) {
		failure = nil
	}
	// Users who may only read cannot store the index. After an error, they are only slower.
	s.indexing.Do(func() { _, _ = index.Open(s.writer.dir.disk) })
	err := cmp.Or(failure, unreadable)
	writerReportsIt := errors.Is(err, ErrNotArchive)
	if err == nil || writerReportsIt || s.writer.closed.Load() {
		return false
	}
	s.writer.opts.Log.Error("sealing failed; the journal is kept, and sealing is retried", "err", err)
	return true
}

// throttle makes the writer of a batch job wait until the sealer has caught up.
func (s *sealer) throttle() {
	for s.writer.opts.Batch && s.writer.dir.journals.unsealed() >= maxUnsealed && s.lastFailure.Load() == nil {
		select {
		case <-s.sealed:
		case <-s.Context().Done():
			return
		}
	}
}

// workers leaves one core to the job that appends, as long as no second journal waits.
func (s *sealer) workers() int {
	if s.writer.dir.journals.unsealed() <= 1 && len(s.writer.recordings()) > 0 {
		return max(1, s.writer.workers()-1)
	}
	return s.writer.workers()
}

// sealAll seals every finished journal. One that fails does not stop the others.
// A left-behind journal that is unreadable does not fail the current job.
func (s *sealer) sealAll() (failure, unreadable error) {
	defer background.Signal(s.sealed)
	journals, failure := s.writer.dir.journals.list()
	m := &background.Meter{Report: s.Report}
	var ready []*openJournal
	for _, j := range journals {
		// The scan runs at normal priority, because Record may wait for it.
		err := j.claim()
		if err == nil {
			ready = append(ready, j)
			for _, r := range j.runs {
				m.Total += r.file().Raw
			}
		} else if err != ErrLocked {
			if unreadable == nil {
				unreadable = err
			}
		}
	}
	if len(ready) > 0 {
		for _, r := range refsIn(ready) {
			_ = s.writer.dir.loadScanned(s.writer.dir.views.view(r)) // The seal reports the error.
		}
		s.writer.placeHolds("")
	}
	for _, j := range ready {
		err := s.seal(j, m)
		if failure == nil {
			failure = err
		}
		if s.Context().Err() != nil {
			return ErrClosed, nil
		}
		background.Signal(s.sealed)
	}
	s.lastFailure.Set(cmp.Or(failure, unreadable), s.writer.opts.Clock())
	return failure, unreadable
}

// seal seals one journal. Beside a capture it runs at a low priority.
func (s *sealer) seal(j *openJournal, m *background.Meter) (err error) {
	if s.writer.opts.Batch {
		return j.seal(s.Context(), s.workers, m)
	}
	background.WithLowPriority(func() { err = j.seal(s.Context(), s.workers, m) })
	return err
}
