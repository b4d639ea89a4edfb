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

// Sync fetches into a what the archive of v has of the session of v, around the time of v. It fills the recordings of the same
// take (the messages between two restarts of the sender), and creates those that a lacks.
func (r ForRestore) Sync(ctx context.Context, a *store.Archive, v *store.View) error {
	s, theirs := NewSync(a, r.By, r.Log), listing.Describe(v)
	s.Dial = nil // There is no capture to call.
	s.Sessions = []moldcast.Session{theirs.Session}
	if err := s.checkUndamaged(theirs.Channel, theirs.Times); err != nil {
		return err
	}
	calendars, _ := a.Calendars(a.Now(), store.OwnLines) // After an error, the query only lacks the trading hours.
	c := &channelSync{Sync: s, site: ArchiveSite(v.Archive(), v.Archive().Dir())}
	// The query says which of their recordings are listed. It reaches 12 hours (newDay) beyond v, because only after such a
	// silence does the same session name count as another session.
	c.query = queryFor(calendars, theirs.BaseChannel(), store.Times{From: theirs.From, To: theirs.To + newDay})
	c.query.Channel = theirs.Channel // Unlike the base channel, this names one unit.
	err := c.run(ctx)
	return errors.Join(err, c.failure) // c.failure has the errors of single recordings.
}

// Fill repairs ours with theirs as the only source. Holes and doubts that remain are no error.
func (r ForRestore) Fill(ctx context.Context, ours, theirs *store.View) error {
	// The faults of a source become doubts of its copy. An earlier repair may have ended them, and a verification finds that out.
	if len(theirs.Info().Faults) > 0 {
		if _, err := verify.Inspect(ctx, theirs.Archive(), []store.Ref{theirs.Ref()}); err != nil {
			return err
		}
	}
	src := &archiveSource{theirs.Archive().Dir(), listing.Describe(theirs)}
	// A Job is one repair. This one gets its recording and its source ready-made, and only runs the step repair.
	j := &Job{By: r.By, Log: r.Log, Hurry: ctx, ours: ours, oursDir: ours.Archive().Dir(), sources: []source{src}, archives: []*archiveSource{src}}
	j.Progress = func(string) (func(store.Progress), func()) { return nil, func() {} } // shows nothing
	report, err := j.repair(ctx, ours.Archive())
	if err != nil {
		return err
	}
	return errors.Join(report.failures...)
}

// CopyUnsequenced copies the strays of theirs and its packets without a sequence number, which Sync and Fill do not fetch. Each goes to
// the one of takes that is nearest to its time.
func (r ForRestore) CopyUnsequenced(ctx context.Context, takes []*store.View, theirs *store.View) error {
	// A channelSync copies one channel from another site. Here it only needs the list of our recordings, pairing.ours.
	c := &channelSync{Sync: NewSync(takes[0].Archive(), r.By, r.Log), pairing: new(pairing)}
	for _, v := range takes {
		c.pairing.ours = append(c.pairing.ours, listing.Describe(v))
	}
	return c.copyUnsequenced(ctx, listing.Describe(theirs))
}
