package repair

import (
	"context"
	"errors"
	"log/slog"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/verify"
)

// ForRestore lends the methods of a repair to `moldtape restore`, which needs them where two copies of a recording differ. It
// implements backup.Repairer, because package backup lies below this one and cannot import it.
//
// Our archive is open for writing, and no capture uses it.
type ForRestore struct {
	By  string // the user, for the audit log
	Log *slog.Logger
}

// Sync is Sync.Channel for the unit, the session and the time of one recording.
func (r ForRestore) Sync(ctx context.Context, a *store.Archive, v *store.View) error {
	s, theirs := NewSync(a, r.By, r.Log), listing.Describe(v)
	s.Dial = nil
	s.Sessions = []moldcast.Session{theirs.Session}
	if err := s.checkUndamaged(theirs.Channel, theirs.Times); err != nil {
		return err
	}
	calendars, _ := a.Calendars(a.Now(), store.OwnLines) // Without hours, the evidence is only less exact.
	c := &channelSync{Sync: s, site: ArchiveSite(v.Archive(), v.Archive().Dir())}
	c.query = queryFor(calendars, theirs.BaseChannel(), store.Times{From: theirs.From, To: theirs.To + newDay})
	c.query.Channel = theirs.Channel
	err := c.run(ctx)
	return errors.Join(err, c.failure)
}

// Fill runs a Job with theirs as its only source. Holes and doubts that remain are no error.
func (r ForRestore) Fill(ctx context.Context, ours, theirs *store.View) error {
	if len(theirs.Info().Faults) > 0 { // A repair may have ended them, and the copy would still get their doubts.
		if _, err := verify.Inspect(ctx, theirs.Archive(), []store.Ref{theirs.Ref()}); err != nil {
			return err
		}
	}
	src := &archiveSource{theirs.Archive().Dir(), listing.Describe(theirs)}
	j := &Job{By: r.By, Log: r.Log, Hurry: ctx, ours: ours, oursDir: ours.Archive().Dir(), sources: []source{src}, archives: []*archiveSource{src}}
	j.Progress = func(string) (func(store.Progress), func()) { return nil, func() {} }
	report, err := j.repair(ctx, ours.Archive())
	if err != nil {
		return err
	}
	return errors.Join(report.failures...)
}

// CopyUnsequenced copies each unsequenced packet of theirs into the take of its time, as after a split.
func (r ForRestore) CopyUnsequenced(ctx context.Context, takes []*store.View, theirs *store.View) error {
	c := &channelSync{Sync: NewSync(takes[0].Archive(), r.By, r.Log), pairing: new(pairing)}
	for _, v := range takes {
		c.pairing.ours = append(c.pairing.ours, listing.Describe(v))
	}
	return c.copyUnsequenced(ctx, listing.Describe(theirs))
}
