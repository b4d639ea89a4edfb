package store

import (
	"time"

	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// A recording has one writer at a time. If a repair or an import has it open when its session appears on the lines, the
// capture must get it quickly, because live packets do not wait. The two may be different processes, so they use locks:
//
//	capture (Archive.TakeOver)   takes the lock "wanted" ... retries the recording's lock ........ gets it
//	repair (Recording.GiveWay)                     sees "wanted", and closes its Recording

const (
	giveWayEvery    = 50 * time.Millisecond  // how often a repair looks for the lock "wanted"
	pollEvery       = 5 * time.Millisecond   // how often the capture retries the recording's lock
	takeOverTimeout = 500 * time.Millisecond // of one call of TakeOver; short, because a stop of the capture waits for it
)

// wantedName names the lock that a capture holds while it waits for a recording.
func wantedName(ref Ref) string { return ref.Dir() + " (wanted)" }

// GiveWay makes r close itself as soon as a capture wants the recording; see Archive.TakeOver. Repairs and imports call it.
// Before r closes, notify is called on another goroutine. Later changes are not stored, as after a crash.
func (r *Recording) GiveWay(notify func()) {
	r.update(func(*ledger.Ledger) bool { // This does nothing if r is closed already.
		r.writer.givingWay.Store(r, notify)
		background.Signal(r.writer.mayGiveWay)
		return false // No stored fact has changed.
	})
}

// giveWayWhileNeeded repeats giveWay, but only while a recording has called GiveWay. The wake-ups would otherwise cost a capture
// a part of its CPU time.
func (w *writer) giveWayWhileNeeded() {
	for {
		var again <-chan time.Time
		if hasAny := w.giveWay(); hasAny {
			again = time.After(giveWayEvery)
		}
		select {
		case <-again:
		case <-w.mayGiveWay:
		case <-w.stopped:
			return
		}
	}
}

// giveWay closes the recordings that a capture wants, and reports whether any has called GiveWay. Each closes on its own
// goroutine, so that they share one sync.
func (w *writer) giveWay() (hasAny bool) {
	for key, notify := range w.givingWay.Range {
		hasAny = true
		if r := key.(*Recording); w.dir.disk.Claimed(wantedName(r.Ref())) {
			notify.(func())()
			go r.Close() // If the writer fails, Archive.Err reports that.
		}
	}
	return hasAny
}
