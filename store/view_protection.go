package store

import (
	"cmp"
	"errors"
	"slices"

	"github.com/moldtape/moldtape/store/internal/inventory"
)

// Protection says whether a recording must be kept, and why. [View.Protection] returns it, and each deletion asks it first.
// It fails closed: a recording whose manifest is damaged is protected too, because the damaged line may have been a legal
// hold.
type Protection struct {
	Hold *Hold // nil unless the manifest or the audit log has a hold

	// Unlogged says that only the manifest has the hold, because the audit log has lost it.
	Unlogged bool

	// Borrowed says that the hold was placed on another recording, which may have the same messages. It stops protecting this
	// one when the two are proved to differ.
	Borrowed bool

	// Damaged is set if the manifest is damaged, or if the View is out of date for good.
	Damaged error

	// LostEntries is set if the audit log may have lost entries about the recording, such as a
	// hold. Only Archive.Load with the check WholeLog finds that out.
	LostEntries *Fault
}

// Err is nil unless the recording is on hold, or its damaged manifest may hide a hold.
func (p Protection) Err() error {
	if p.Hold == nil {
		return p.Damaged
	}
	return cmp.Or(p.Damaged, ErrOnHold)
}

// Protection combines the recording's manifest (v.Sealed) with the audit log, as they were last read. Another process may place
// a hold at any time, so the result is certain only within View.Change, which holds the lock.
func (v *View) Protection() Protection {
	s := v.Sealed()
	p := Protection{Hold: s.Hold, Borrowed: s.HoldIsBorrowed, Damaged: s.Err}
	if s.IsReplaced { // Another View has this name now, so this one would not learn of a new hold.
		p.Damaged = errors.New("the recording has changed meanwhile; repeat the command")
	}
	if i := slices.IndexFunc(s.Differences, inventory.ShowsLostEntries); i >= 0 {
		p.LostEntries = &s.Differences[i]
	}
	// A hold counts if the manifest or the audit log has it, so one lost line releases nothing.
	if v.env.disk != nil { // This is a directory. In a bucket, s.Hold has all holds already.
		logged := v.env.owner.loggedHold(v.name)
		p.Unlogged = p.Hold != nil && logged == nil
		p.Hold = cmp.Or(p.Hold, logged)
	}
	return p
}
