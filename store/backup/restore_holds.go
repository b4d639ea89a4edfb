package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
)

// A legal hold keeps a recording from being deleted, so a restore must not lose one. This file adds the holds that the
// restored audit log lacks, because they were placed on the bucket or in a source that has diverged from that log. The same
// name may stand for other messages there, so each hold goes to every recording that may have the held messages.
//
// A merge is the step of a restore in which the new archive (m.result) is open for changes, and m.log is its audit log. A source
// is a backup or a bucket from which it is restored, and "theirs" is always of a source. A take is one recording of a session.

// placeHolds gives the holds of a source's recording to each one that may have its messages.
func (m merge) placeHolds(ctx context.Context, theirs *store.View) error {
	for _, hold := range theirs.Protection().Holds {
		if err := m.placeHold(ctx, hold, theirs); err != nil {
			return err
		}
	}
	return nil
}

func (m merge) placeHold(ctx context.Context, hold store.Hold, theirs *store.View) error {
	others := m.around(theirs, 0) // our recordings that may be of the same session, and overlap theirs in time (no margin)
	// If the restored log has this hold, it decides for all recordings that it lists. Only the unlisted ones stay in others.
	if m.hasLogged(hold, theirs.Ref()) {
		others = slices.DeleteFunc(others, func(v *store.View) bool { return m.log.Recordings[v.Ref().String()] != nil })
	}
	withSameContent := sameTakes(ctx, theirs, takesOf(m.result, theirs.Ref()))
	views := slices.Concat(withSameContent, others)
	if len(views) == 0 && !m.hasLogged(hold, theirs.Ref()) {
		m.addFault(theirs.Ref(), theirs.Ref().Dir(), moldcast.Range{}, fmt.Sprintf("%s has the hold %q on this recording, which is not restored; keep that copy", theirs.Archive().Dir(), hold.Reason))
	}
	for _, v := range distinct(views) {
		if m.hasLogged(hold, v.Ref()) { // That log may also have its release.
			continue
		}
		if err := m.result.Hold(v.Ref(), hold); err != nil && !errors.Is(err, store.ErrOnHold) {
			return err
		}
	}
	return nil
}

// hasLogged reports whether the restored audit log has that hold on a recording.
func (m merge) hasLogged(hold store.Hold, ref store.Ref) bool {
	isItsLine := func(e store.AuditEntry) bool {
		return e.Event == history.AuditHold && hold.Is(e.Hold()) && !e.Time.Before(hold.Time)
	}
	return slices.ContainsFunc(m.log.actions[ref.String()], isItsLine)
}

// placeDateHolds copies the holds of whole dates that the restored audit log lacks. Those also cover what a repair adds later.
func (m merge) placeDateHolds(from *store.Archive) error {
	holds, holdsErr := from.DateHolds()
	theirs, theirErr := from.Decisions()
	ours, ourErr := m.result.Decisions()
	if err := cmp.Or(holdsErr, theirErr, ourErr); err != nil {
		return err
	}
	for _, h := range holds {
		e := lastLineOf(h, theirs)
		if weLackIt := lastLineOf(h, ours).Time.Before(e.Time); !weLackIt {
			continue
		}
		own := store.AuditEntry{Event: e.Event, Channel: h.Channel, FirstDate: h.Date, Reason: h.Reason, By: e.By, From: e.From, Until: e.Until}
		if err := m.result.Audit(own); err != nil {
			return err
		}
	}
	return m.result.PlaceDueHolds(m.views()) // It gives the recordings of those dates their holds.
}

// lastLineOf returns the last entry of an audit log that places the hold h, or the zero entry.
func lastLineOf(h store.DateHold, entries []store.AuditEntry) (last store.AuditEntry) {
	for _, e := range entries {
		if e.Event == history.AuditHoldDate && e.Channel == h.Channel && e.FirstDate == h.Date && e.Reason == h.Reason {
			last = e
		}
	}
	return last
}
