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
	Holds Holds // those of the manifest and of the audit log

	// Unlogged are the holds that only the manifest has, because the audit log has lost them.
	Unlogged Holds

	// Borrowed says that the holds were placed on another recording, which may have the same messages. They stop protecting
	// this one when the two are proved to differ.
	Borrowed bool

	// Damaged is set if the manifest is damaged, or if the View is out of date for good.
	Damaged error

	// LostEntries is set if the audit log may have lost entries about the recording, such as a
	// hold. Only Archive.Load with the check WholeLog finds that out.
	LostEntries *Fault
}

// IsHeld reports whether the recording has any hold.
func (p Protection) IsHeld() bool { return len(p.Holds) > 0 }

// Err is nil unless the recording is on hold, or its damaged manifest may hide a hold.
func (p Protection) Err() error {
	if !p.IsHeld() {
		return p.Damaged
	}
	return cmp.Or(p.Damaged, ErrOnHold)
}

// Protection combines the recording's manifest (v.Sealed) with the audit log, as they were last read. Another process may place
// a hold at any time, so the result is certain only within View.Change, which holds the lock.
func (v *View) Protection() Protection {
	s := v.Sealed()
	p := Protection{Holds: s.Holds, Borrowed: s.HoldsAreBorrowed, Damaged: s.Err}
	if s.IsReplaced { // Another View has this name now, so this one would not learn of a new hold.
		p.Damaged = errors.New("the recording has changed meanwhile; repeat the command")
	}
	if i := slices.IndexFunc(s.Differences, inventory.ShowsLostEntries); i >= 0 {
		p.LostEntries = &s.Differences[i]
	}
	// A hold counts if the manifest or the audit log has it, so one lost line releases nothing.
	if v.env.disk != nil { // This is a directory. In a bucket, s.Holds has all holds already.
		logged := v.env.owner.loggedHolds(v.name)
		p.Unlogged = slices.DeleteFunc(slices.Clone(p.Holds), logged.Has)
		p.Holds = p.Holds.With(logged...)
	}
	return p
}
