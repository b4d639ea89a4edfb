package store

import (
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// A Loader fills the Views of an Archive with segments that no manifest lists. It is
// for the implementation of a Backend.
type Loader struct{ Archive *Archive }

// Listing is what other nodes have stored of a recording.
type Listing struct {
	Facts    ledger.Facts // of all nodes together
	Segments []Listed
}

// Listed is one segment of a Listing.
type Listed struct {
	Rank    int    // see File; at least 1
	Label   string // see File
	Info    segment.Info
	Upload  history.Upload
	Spare   bool // see File
	Foreign bool // no audit log has it, so every other copy of its messages is preferred
	Pruned  bool
	Missing bool // it is neither present nor pruned, so its messages are damaged
}

// Show adds the new segments of a listing to the View of a recording, and adds that
// View to Archive.Views.
func (l Loader) Show(ref Ref, listing Listing) *View {
	v := l.Archive.view(ref)
	v.manifest.adopt(listing)
	l.Archive.addLoaded(v)
	return v
}

// Hide removes a View from the Archive. Its readers continue with what it has.
func (l Loader) Hide(v *View) { l.Archive.dropView(v) }

// Private returns a View that only the caller knows.
func (l Loader) Private(ref Ref, listing Listing) *View {
	v := newView(l.Archive, ref)
	v.manifest.adopt(listing)
	return v
}

// SetHold sets the hold that a View shows. Nil clears it. See Protection for borrowed.
func (Loader) SetHold(v *View, hold *Hold, borrowed bool) {
	v.locked(func(h *holdings) {
		h.hold = hold
		h.holdIsBorrowed = borrowed
	})
}

// SetPruned notes that a segment was deleted on purpose.
func (Loader) SetPruned(f File) { f.View.manifest.setPruned(f.segment) }

// SetDifferences sets the faults that a View shows because of the inventory.
func (Loader) SetDifferences(v *View, f []Fault) { v.locked(func(h *holdings) { h.differences = f }) }

// SetPending says whether further segments exist, so that a recording is not complete.
func (Loader) SetPending(v *View, is bool) { v.locked(func(h *holdings) { h.isPending = is }) }

// SetFindings applies what Checker.StoreFindings has stored.
func (Loader) SetFindings(v *View, faults []Fault) { v.manifest.setFindings(faults) }
