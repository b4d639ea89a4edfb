package store

import (
	"fmt"
	"strings"

	"github.com/moldtape/moldtape/store/internal/history"
)

// This file places and ends the legal holds of one recording. A hold forbids every deletion, whatever the limits of
// retention say. It is written to both the audit log and the manifest, and counts if either has it, so one damaged line
// releases nothing. View.Protection reads it, and archive_dueholds.go extends holds to later recordings.

// Hold adds a hold to a recording, and sets its time. An existing hold may be placed again if the audit log has lost it, or if
// it is only borrowed from another recording; see Protection. Errors wrap ErrNotFound, ErrOnHold or ErrReason.
func (a *Archive) Hold(r Ref, h Hold) error {
	if err := a.addHold(r, h); err != nil {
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

func (a *Archive) addHold(r Ref, h Hold) error {
	return a.changeHolds(r, h.Reason, func(v *View, p Protection) error {
		if p.Holds.Has(h) && !p.Unlogged.Has(h) && !p.Borrowed {
			return fmt.Errorf("%v: %w already: %s", r, ErrOnHold, h.Reason)
		}
		e := a.stamped(AuditEntry{Event: history.AuditHold, Session: r.String(), Reason: h.Reason, By: h.By, Of: h.Of})
		return a.backend.Write(&e, v, &history.Entry{Hold: new(e.Hold())})
	})
}

// EndHold takes one hold from a recording, and leaves its others. The hold of a date or of a replaced recording comes back
// unless it has ended there first, so commands call retention.Release. Errors wrap ErrNotFound, ErrNotOnHold or ErrReason.
func (a *Archive) EndHold(r Ref, h Hold, reason, by string) error {
	return a.changeHolds(r, reason, func(v *View, p Protection) error {
		if !p.Holds.Has(h) {
			return fmt.Errorf("%v: %w", r, ErrNotOnHold)
		}
		e := a.stamped(AuditEntry{Event: history.AuditHoldEnded, Session: r.String(), Reason: reason, By: by, Ends: &h})
		line := history.Entry{HoldEnded: &h}
		if isLast := len(p.Holds) == 1; isLast {
			e.Event = history.AuditRelease
			line = history.Entry{Released: true}
		}
		return a.backend.Write(&e, v, &line)
	})
}

func checkReason(reason string) error {
	if strings.TrimSpace(reason) == "" || len(reason) > MaxReason {
		return ErrReason
	}
	return nil
}

// changeHolds calls write within View.Change, so that no deletion runs meanwhile.
func (a *Archive) changeHolds(r Ref, reason string, write func(*View, Protection) error) error {
	if err := checkReason(reason); err != nil {
		return err
	}
	v, err := a.LoadOne(r, FilesOnly) // This finds the recording without reading the audit log.
	if err != nil {
		return err
	}
	return v.Change(func(c *Change) error {
		if err := write(v, c.Protection()); err != nil {
			return err
		}
		return v.refreshWithHolds()
	})
}
