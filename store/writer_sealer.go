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

	// The index of the archive is stored rarely. That costs more as the archive grows, and a reader quickly adds what it lacks.
	indexEvery = time.Hour

	// maxUnsealed bounds the finished journals of a batch job. An import writes
	// faster than it seals, and would otherwise fill the disk with journals.
	maxUnsealed = 4
)

// A sealer is the goroutine of a writer that turns finished journals into segments, one journal at a time; writer_seal.go has
// the steps. It also seals the journals that killed processes have left behind, so no separate recovery is needed.
//
// A failed seal loses nothing. The journal stays readable, Health reports the error, and the sealer tries again later. Beside
// a capture it runs at a low priority, because compression must not cost packets. A batch job instead waits for the sealer if
// that falls behind.
//
// A journal with something unknown is refused. That is no failure, because a retry cannot help and the other journals must not
// wait for it. Only Health reports it.
type sealer struct {
	*background.Worker
	writer      *writer
	sealed      chan struct{} // wakes throttle after each journal
	lastFailure background.LastFailure
	refusal     background.LastFailure // of the first journal that is refused
	indexing    rate.Sometimes         // limits how often the file "index" is updated
}

func newSealer(w *writer) *sealer {
	return &sealer{Worker: background.NewWorker(), writer: w, sealed: make(chan struct{}, 1), indexing: rate.Sometimes{Interval: indexEvery}}
}

// pass is one round of the worker. It seals what is finished, and passes the result to answer, which reports whether a call
// of Archive.Seal has received it. It logs a failure that nobody else reports.
func (s *sealer) pass(answer func(error) bool) (failed bool) {
	failure, unreadable := s.sealAll()
	if answer(failure) {
		failure = nil // The caller of Archive.Seal reports it.
	}
	// Opening the index updates its file, which users who may only read cannot do. After an error, they are only slower.
	s.indexing.Do(func() { _, _ = index.Open(s.writer.dir.disk) })
	err := cmp.Or(failure, unreadable)
	writerReportsIt := errors.Is(err, ErrNotArchive) // The directory is missing, which the writer notices itself.
	if err == nil || writerReportsIt || s.writer.closed.Load() {
		return false
	}
	s.writer.opts.Log.Error("sealing failed; the journal is kept, and sealing is retried", "err", err)
	return true
}

// throttle makes the writer of a batch job wait until the sealer has caught up. After a failed seal it does not wait, because
// the sealer may never catch up.
func (s *sealer) throttle() {
	for s.writer.opts.Batch && s.writer.dir.journals.unsealed() >= maxUnsealed && s.lastFailure.Load() == nil {
		select {
		case <-s.sealed:
		case <-s.Context().Done():
			return
		}
	}
}

// workers returns the number of cores that may compress. It leaves one to the job that appends, as long as no second journal
// waits.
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
	var refusal error
	for _, j := range journals {
		// The scan runs at normal priority, because Record may wait for it.
		switch err := j.claim(); {
		case err == nil:
			ready = append(ready, j)
			for _, r := range j.runs {
				m.Total += r.file().Raw // the bytes to compress, for the progress
			}
		case errors.Is(err, ErrUnknown):
			refusal = cmp.Or(refusal, err)
		case err != ErrLocked: // A locked journal is still in use.
			unreadable = cmp.Or(unreadable, err)
		}
	}
	s.refusal.Set(refusal, s.writer.opts.Clock())
	if len(ready) > 0 {
		// The journals may have new recordings that an existing legal hold must cover. So those are loaded, and held first.
		for _, r := range refsIn(ready) {
			_ = s.writer.dir.loadScanned(s.writer.dir.views.view(r)) // The seal reports the error.
		}
		const allChannels = ""
		s.writer.placeHolds(allChannels)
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
