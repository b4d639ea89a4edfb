package store

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/index"
	"golang.org/x/time/rate"
)

const (
	// The sealer looks for left-behind journals every sealEvery. After a failure
	// it waits twice as long each time, up to maxSealDelay.
	sealEvery    = time.Second
	maxSealDelay = time.Minute

	indexEvery = time.Minute

	// maxUnsealed bounds the finished journals of a batch job. An import writes
	// faster than it seals, and would otherwise fill the disk with journals.
	maxUnsealed = 4
)

// The sealer turns finished journals into segments, one journal at a time.
type sealer struct {
	*background.Worker
	archive  *Archive
	sealed   chan struct{} // makes throttle look again
	trouble  background.Trouble
	indexing rate.Sometimes
}

func newSealer(a *Archive) *sealer {
	return &sealer{Worker: background.NewWorker(), archive: a, sealed: make(chan struct{}, 1), indexing: rate.Sometimes{Interval: indexEvery}}
}

// pass seals what is finished, and answers one call of Seal.
func (s *sealer) pass(answer func(error) bool) (failed bool) {
	failure, unreadable := s.sealAll()
	if answer(failure) {
		failure = nil
	}
	// Users who may only read cannot store the index. After an error, they are only slower.
	s.indexing.Do(func() { _, _ = index.Open(s.archive.local.disk) })
	err := cmp.Or(failure, unreadable)
	writerReportsIt := errors.Is(err, ErrNotArchive)
	if err == nil || writerReportsIt || s.archive.closed.Load() {
		return false
	}
	s.archive.opts.Log.Error("sealing failed; the journal is kept, and sealing is retried", "err", err)
	return true
}

// throttle makes the writer of a batch job wait until the sealer has caught up.
func (s *sealer) throttle() {
	for s.archive.opts.Batch && s.archive.local.journals.unsealed() >= maxUnsealed && s.trouble.Load() == nil {
		select {
		case <-s.sealed:
		case <-s.Context().Done():
			return
		}
	}
}

// workers leaves one core to the job that appends, as long as no second journal waits.
func (s *sealer) workers() int {
	if s.archive.local.journals.unsealed() <= 1 && len(s.archive.writer.recordings()) > 0 {
		return max(1, s.archive.Workers()-1)
	}
	return s.archive.Workers()
}

// Seal finishes the current journal and waits until it is sealed, together with
// all journals that were left behind. Recordings may stay open. The function
// progress may be nil. After an error the unsealed journals remain readable.
func (a *Archive) Seal(ctx context.Context, progress func(Progress)) error {
	if err := a.flush(ctx, true); err != nil {
		return err
	}
	if err := a.sealer.Await(ctx, progress); err != background.ErrStopped {
		return err
	}
	return ErrClosed
}

// sealAll seals every finished journal. One that fails does not stop the others.
// A left-behind journal that is unreadable does not fail the current job.
func (s *sealer) sealAll() (failure, unreadable error) {
	defer background.Signal(s.sealed)
	journals, failure := s.archive.local.journals.list()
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
			unreadable = cmp.Or(unreadable, err)
		}
	}
	for _, j := range ready {
		err := s.seal(j, m)
		failure = cmp.Or(failure, err)
		if s.Context().Err() != nil {
			return ErrClosed, nil
		}
		background.Signal(s.sealed)
	}
	s.trouble.Set(cmp.Or(failure, unreadable), s.archive.opts.Clock())
	return failure, unreadable
}

// seal seals one journal. Beside a capture it runs at a low priority.
func (s *sealer) seal(j *openJournal, m *background.Meter) (err error) {
	if s.archive.opts.Batch {
		return j.seal(s.Context(), m)
	}
	background.WithLowPriority(func() { err = j.seal(s.Context(), m) })
	return err
}
