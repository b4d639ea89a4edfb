package store

import (
	"time"

	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file lets the lines go first. A capture holds a second lock while it waits for a recording.
// Each other writer looks for that lock, and then closes the recording.

const (
	giveWayEvery    = 50 * time.Millisecond
	pollEvery       = 5 * time.Millisecond
	takeOverTimeout = 500 * time.Millisecond // A stop of the capture waits for it.
)

func wantedName(ref Ref) string { return ref.Dir() + " (wanted)" }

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
		if r := key.(*Recording); w.dir.disk.Claimed(wantedName(r.Ref())) {
			notify.(func())()
			go r.Close() // The archive keeps the error.
		}
	}
}
