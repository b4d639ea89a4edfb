package store

import (
	"fmt"
	"strings"

	"github.com/moldtape/moldtape/store/internal/history"
)

// This file places and releases the legal hold of one recording. A hold forbids every deletion, whatever the limits of
// retention say. It is written to both the audit log and the manifest, and counts if either has it, so one damaged line
// releases nothing. View.Protection reads it, and archive_dueholds.go extends holds to later recordings.

// Hold protects a recording from removal until Release. The argument by names the user. An existing hold may be placed again
// if the audit log has lost it, or if it is only borrowed from another recording; see Protection. Errors wrap ErrNotFound,
// ErrOnHold or ErrReason.
func (a *Archive) Hold(r Ref, reason, by string) error {
	if err := a.changeHold(r, AuditEntry{Event: history.AuditHold, Session: r.String(), Reason: reason, By: by}); err != nil {
		return err
	}
	// A repair has stored the messages of a redundant recording again, in other recordings. Those need the hold too.
	if !a.views.view(r).Activity().Redundant {
		return nil
	}
	// Load the channel, which has those recordings. OwnLines checks them against only their own lines of the audit log.
	if _, err := a.Load(Query{Channel: r.Channel, Check: OwnLines}); err != nil {
		return err
	}
	return a.PlaceDueHolds(a.views.Views())
}

// Release ends a hold. If a hold with another reason covers the recording, such as that of its date,
// that one takes its place. Errors wrap ErrNotFound, ErrNotOnHold or ErrReason.
func (a *Archive) Release(r Ref, reason, by string) error {
	if err := a.changeHold(r, AuditEntry{Event: history.AuditRelease, Session: r.String(), Reason: reason, By: by}); err != nil {
		return err
	}
	return a.PlaceDueHolds([]*View{a.views.view(r)})
}

func checkReason(reason string) error {
	if strings.TrimSpace(reason) == "" || len(reason) > MaxReason {
		return ErrReason
	}
	return nil
}

// changeHold stores an entry that places or releases a hold. It does so within View.Change, so that no deletion runs
// meanwhile.
func (a *Archive) changeHold(r Ref, e AuditEntry) error {
	if err := checkReason(e.Reason); err != nil {
		return err
	}
	v, err := a.LoadOne(r, FilesOnly) // This finds the recording without reading the audit log.
	if err != nil {
		return err
	}
	return v.Change(func(c *Change) error {
		p := c.Protection()
		hasLastingHold := p.Hold != nil && !p.Unlogged && !p.Borrowed // Any other hold may be placed again.
		switch {
		case e.Event == history.AuditHold && hasLastingHold:
			return fmt.Errorf("%v: %w already: %s", r, ErrOnHold, p.Hold.Reason)
		case e.Event == history.AuditRelease && p.Hold == nil:
			return fmt.Errorf("%v: %w", r, ErrNotOnHold)
		}
		e = a.stamped(e)
		line := history.Entry{Released: true} // for the manifest, while e is for the audit log
		if e.Event == history.AuditHold {
			line = history.Entry{Hold: &Hold{Reason: e.Reason, By: e.By, Time: e.Time}}
		}
		if err := a.backend.Write(&e, v, &line); err != nil {
			return err
		}
		return v.refreshWithHolds()
	})
}
