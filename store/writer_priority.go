package store

import (
	"context"
	"errors"
	"time"

	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file lets the lines go first. A capture holds a second lock while it waits for a recording.
// Each other writer looks for that lock, and then closes the recording.

const (
	lookEvery   = 50 * time.Millisecond
	takeEvery   = 5 * time.Millisecond
	takeTimeout = 500 * time.Millisecond // A stop of the capture waits for it.
)

func wantedName(ref Ref) string { return ref.Dir() + " (wanted)" }

// TakeOver is Archive.Record for a capture. It waits briefly for another writer to give way.
// If the error wraps ErrLocked, call it again.
func (a *Archive) TakeOver(ref Ref) (*Recording, error) {
	wanted, err := a.local.disk.TryLock(wantedName(ref))
	if err != nil {
		return nil, err
	}
	defer wanted.Release()
	for began := time.Now(); ; time.Sleep(takeEvery) {
		r, err := a.Record(ref)
		if !errors.Is(err, ErrLocked) || time.Since(began) > takeTimeout {
			return r, err
		}
	}
}

// GiveWay closes r as soon as a capture wants it. It first calls notify, on another goroutine.
// Later changes are not stored, as after a crash.
func (r *Recording) GiveWay(notify func()) {
	r.update(func(*ledger.Ledger) bool {
		r.writer.givingWay.Store(r, notify)
		return false
	})
}

// giveWay closes the recordings that a capture wants. They share one sync.
func (w *writer) giveWay() {
	for key, notify := range w.givingWay.Range {
		if r := key.(*Recording); w.archive.local.disk.Claimed(wantedName(r.Ref())) {
			notify.(func())()
			go r.Close() // The archive keeps the error.
		}
	}
}

// AwaitRoom lets a job wait while the lines may need the write buffer. It does not wait for a failed disk.
func (a *Archive) AwaitRoom(ctx context.Context) error {
	for a.writer != nil && !a.Room() && a.Health().Err == nil && ctx.Err() == nil {
		time.Sleep(takeEvery)
	}
	return ctx.Err()
}

// IsCongested reports whether the lines should wait too, because only an eighth of the write buffer is free.
// It is false for a full or failed disk, which makes no room.
func (a *Archive) IsCongested() bool {
	w := a.writer
	return w.gate.Waiting() > w.archive.tuned.Load().QueueBytes/8*7 && w.gate.Refusal() == nil
}
