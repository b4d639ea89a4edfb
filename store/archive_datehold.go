package store

import (
	"path"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store/internal/history"
)

// This file places, lists and ends the holds of whole dates. Only the audit log has them. archive_dueholds.go passes them on
// to the recordings of their dates.

// A DateHold is a legal hold of a whole date. It also protects the recordings that the date gains later, such as by an
// import.
type DateHold struct {
	Channel string // empty for all channels
	Date    string // such as 2026-12-23
	Reason  string

	entry AuditEntry
}

// Name returns DATE or CHANNEL/DATE, which selects the hold for a release.
func (h DateHold) Name() string { return path.Join(h.Channel, h.Date) }

// Hold returns the hold that each recording of the date gets.
func (h DateHold) Hold() Hold {
	return Hold{Reason: h.Reason, By: h.entry.By, Time: h.entry.Time, Of: h.Name()}
}

// endsWith reports whether an entry releases the hold. A bucket joins the audit logs of several nodes, and a node can end only
// its own hold. But a release that was made on the bucket itself ends those of all nodes.
func (h DateHold) endsWith(e AuditEntry) bool {
	isOfSameNode := e.Log == h.entry.Log
	wasMadeOnBucket := e.File != "" // logDateHold sets File only there.
	mayEnd := isOfSameNode || wasMadeOnBucket
	return mayEnd && e.Channel == h.Channel && e.FirstDate == h.Date && e.Releases(h.Hold())
}

// DateHolds lists the dates on hold.
func (a *Archive) DateHolds() ([]DateHold, error) {
	entries, err := a.Decisions()
	return dateHoldsIn(entries), err
}

func dateHoldsIn(decisions []AuditEntry) (holds []DateHold) {
	for _, e := range decisions {
		if e.Event == history.AuditHoldDate {
			holds = append(holds, DateHold{e.Channel, e.FirstDate, e.Reason, e})
		} else if e.FirstDate != "" {
			holds = slices.DeleteFunc(holds, func(h DateHold) bool { return h.endsWith(e) })
		}
	}
	return holds
}

// HoldDate makes the hold of a date cover the recordings that the date gains later. An empty channel means
// all channels. The date has the form 2026-12-23; for a channel without trading hours, it is a day of the zone.
func (a *Archive) HoldDate(h DateHold, zone *time.Location, by string) error {
	day := hours.History{Zone: zone}.Day(h.Date)
	return a.logDateHold(AuditEntry{
		Event: history.AuditHoldDate, Channel: h.Channel, FirstDate: h.Date, Reason: h.Reason, By: by,
		From: moldcast.StampOf(day.Begin), Until: moldcast.StampOf(day.End),
	})
}

// EndDateHold ends one hold of a date, so that it covers no further recordings. Those that have it keep it until EndHold.
func (a *Archive) EndDateHold(h DateHold, reason, by string) error {
	all, err := a.DateHolds()
	if err != nil {
		return err
	}
	e := AuditEntry{Event: history.AuditReleaseDate, Channel: h.Channel, FirstDate: h.Date, Reason: reason, By: by, Ends: new(h.Hold())}
	if slices.ContainsFunc(all, func(o DateHold) bool { return o.Name() == h.Name() && o.Reason != h.Reason }) {
		e.Event = history.AuditHoldEnded
	}
	return a.logDateHold(e)
}

func (a *Archive) logDateHold(e AuditEntry) error {
	if err := checkReason(e.Reason); err != nil {
		return err
	}
	if a.local == nil {
		e.File = a.Dir() // This marks an entry that was made on a bucket; see endsWith.
	}
	return a.Audit(e)
}
