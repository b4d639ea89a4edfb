package store

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// Protection says why nothing of a recording may be removed.
type Protection struct {
	Hold *Hold

	// Unlogged says that only the manifest has the hold, because the audit log has lost it.
	Unlogged bool

	// Borrowed says that the hold belongs to another recording, which may have the same
	// messages. It stops protecting this one when the two are proved to differ.
	Borrowed bool

	// Damaged is set if the manifest is damaged. A damaged line may have been a hold.
	Damaged error

	// LostEntries is set if the audit log may have lost entries about the recording, such as a
	// hold. Only Archive.TakeInventory finds that out.
	LostEntries *Fault
}

// Err is nil unless the recording is on hold, or its damaged manifest may hide a hold.
func (p Protection) Err() error {
	if p.Hold == nil {
		return p.Damaged
	}
	return cmp.Or(p.Damaged, ErrOnHold)
}

// Protection returns what the last refresh has found. Only within Change is it certain.
func (v *View) Protection() Protection {
	s := v.Sealed()
	p := Protection{Hold: s.Hold, Borrowed: s.HoldIsBorrowed, Damaged: s.Err}
	if s.IsReplaced {
		p.Damaged = errors.New("the recording has changed meanwhile; repeat the command")
	}
	if i := slices.IndexFunc(s.Differences, inventory.ShowsLostEntries); i >= 0 {
		p.LostEntries = &s.Differences[i]
	}
	// A hold counts if the manifest or the audit log has it, so one lost line releases nothing.
	if d := v.archive.local; d != nil {
		logged := (*d.audit.holds.Load())[v.name]
		p.Unlogged = p.Hold != nil && logged == nil
		p.Hold = cmp.Or(p.Hold, logged)
	}
	return p
}

// Hold protects a recording from removal until Release. The argument by names
// the user. A hold that is unlogged or borrowed may be placed again. Errors wrap
// ErrNotFound, ErrOnHold or ErrReason.
func (a *Archive) Hold(r Ref, reason, by string) error {
	if err := a.changeHold(r, AuditEntry{Event: history.AuditHold, Session: r.String(), Reason: reason, By: by}); err != nil {
		return err
	}
	if !a.view(r).Activity().Redundant {
		return nil
	}
	if _, err := a.During(r.Channel, 0, Forever); err != nil { // This loads the recordings that have replaced it.
		return err
	}
	return a.PlaceDueHolds(a.Views())
}

// Release ends a hold. If a hold with another reason covers the recording, such as that of its date,
// that one takes its place. Errors wrap ErrNotFound, ErrNotOnHold or ErrReason.
func (a *Archive) Release(r Ref, reason, by string) error {
	if err := a.changeHold(r, AuditEntry{Event: history.AuditRelease, Session: r.String(), Reason: reason, By: by}); err != nil {
		return err
	}
	return a.PlaceDueHolds([]*View{a.view(r)})
}

func checkReason(reason string) error {
	if strings.TrimSpace(reason) == "" || len(reason) > MaxReason {
		return ErrReason
	}
	return nil
}

func (a *Archive) changeHold(r Ref, e AuditEntry) error {
	if err := checkReason(e.Reason); err != nil {
		return err
	}
	v, err := a.View(r)
	if err != nil {
		return err
	}
	return v.Change(func(c *Change) error {
		p := c.Protection()
		hasLastingHold := p.Hold != nil && !p.Unlogged && !p.Borrowed
		switch {
		case e.Event == history.AuditHold && hasLastingHold:
			return fmt.Errorf("%v: %w already: %s", r, ErrOnHold, p.Hold.Reason)
		case e.Event == history.AuditRelease && p.Hold == nil:
			return fmt.Errorf("%v: %w", r, ErrNotOnHold)
		}
		e = a.stamped(e)
		line := history.Entry{Released: true}
		if e.Event == history.AuditHold {
			line = history.Entry{Hold: &Hold{Reason: e.Reason, By: e.By, Time: e.Time}}
		}
		if err := a.backend.Write(&e, v, &line); err != nil {
			return err
		}
		return a.load([]*View{v}, WithHolds)
	})
}
