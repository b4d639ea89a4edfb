package store

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/moldtape/moldtape/store/internal/background"
)

const (
	// The sealer looks for left-behind journals every sealEvery. After a failure
	// it waits twice as long each time, up to maxSealDelay.
	sealEvery    = time.Second
	maxSealDelay = time.Minute

	// maxUnsealed bounds the finished journals of a batch job. An import writes
	// faster than it seals, and would otherwise fill the disk with journals.
	maxUnsealed = 2
)

// The sealer turns finished journals into segments, one journal at a time.
type sealer struct {
	archive  *Archive
	ctx      context.Context // ends when the archive is closed
	cancel   context.CancelFunc
	wake     chan struct{}
	requests chan chan error // from Seal, which then wakes the sealer and waits for the result
	progress chan Progress   // to Seal, if it is waiting
	sealed   chan struct{}   // makes throttle look again
	done     chan struct{}
	trouble  background.Trouble
}

func newSealer(a *Archive) *sealer {
	s := &sealer{
		archive:  a,
		wake:     make(chan struct{}, 1),
		requests: make(chan chan error, 1),
		progress: make(chan Progress),
		sealed:   make(chan struct{}, 1),
		done:     make(chan struct{}),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

func (s *sealer) run() {
	defer close(s.done)
	background.Schedule{Every: sealEvery, Longest: maxSealDelay, Wake: s.wake}.Run(s.ctx, s.pass)
}

// pass seals what is finished, and answers one call of Seal.
func (s *sealer) pass() (failed bool) {
	var result chan error
	select {
	case result = <-s.requests:
	default:
	}
	failure, unreadable := s.sealAll()
	if result != nil {
		result <- failure
		failure = nil
	}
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
		case <-s.ctx.Done():
			return
		}
	}
}

// Seal finishes the current journal and waits until it is sealed, together with
// all journals that were left behind. Recordings may stay open. The function
// progress may be nil. After an error the unsealed journals remain readable.
func (a *Archive) Seal(ctx context.Context, progress func(Progress)) error {
	if err := a.flush(ctx, true); err != nil {
		return err
	}
	for requests, result := a.sealer.requests, make(chan error, 1); ; {
		select {
		case requests <- result:
			requests = nil
			signal(a.sealer.wake)
		case p := <-a.sealer.progress:
			if progress != nil {
				progress(p)
			}
		case err := <-result:
			return err
		case <-a.sealer.done:
			return ErrClosed
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// report passes the progress to a call of Seal, and never waits.
func (s *sealer) report(p Progress) {
	select {
	case s.progress <- p:
	default:
	}
}

// sealAll seals every finished journal. One that fails does not stop the others.
// A left-behind journal that is unreadable does not fail the current job.
func (s *sealer) sealAll() (failure, unreadable error) {
	defer signal(s.sealed)
	journals, failure := s.archive.local.journals.list()
	m := &background.Meter{Report: s.report}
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
		if s.ctx.Err() != nil {
			return ErrClosed, nil
		}
		signal(s.sealed)
	}
	s.trouble.Set(cmp.Or(failure, unreadable), s.archive.opts.Clock())
	return failure, unreadable
}

// seal seals one journal. Beside a capture it runs at a low priority.
func (s *sealer) seal(j *openJournal, m *background.Meter) (err error) {
	if s.archive.opts.Batch {
		return j.seal(s.ctx, m)
	}
	background.WithLowPriority(func() { err = j.seal(s.ctx, m) })
	return err
}
