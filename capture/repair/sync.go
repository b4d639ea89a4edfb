package repair

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/verify"
)

// decisionTime is how long a capture may need to begin a take that its lines deliver.
const decisionTime = 5 * time.Second

// A Sync fetches the difference between a Site and our archive. Unlike a Job, it also creates
// recordings, and it neither verifies nor seals. One goroutine owns it.
type Sync struct {
	Archive *store.Archive
	Dial    remote.Dialer
	By      string // the user, for the audit log
	Log     *slog.Logger

	Sessions  []moldcast.Session // if there are any, no others are created
	Beginning Beginning

	// These collect the results.
	Results map[store.Ref]Result // of each recording that a source holds too
	Mixed   []store.Ref          // have left the verdict
	Refused []*listing.Recording // of the sites; they differ from ours of the same time
}

// NewSync returns a Sync for an archive that is opened for writing.
func NewSync(a *store.Archive, by string, log *slog.Logger) *Sync {
	return &Sync{Archive: a, Dial: remote.DialerOf(a), By: by, Log: log, Results: map[store.Ref]Result{}}
}

// A Beginning says how a capture wants the messages before its late join. With the zero value, they are fetched if a source has them.
type Beginning struct {
	IsUnwanted bool

	// A recording whose first packet precedes this time has no hole below the messages that the site knows.
	OptionalBefore moldcast.Stamp
}

// Days calls Channel for some dates. Without the name of a channel, it leaves out those that we have never recorded or configured.
func (s *Sync) Days(ctx context.Context, site Site, selected store.Selection) error {
	err := s.Archive.Refresh()
	for _, day := range selected.Days {
		err = errors.Join(err, s.day(ctx, site, day, selected.Calendars))
	}
	return err
}

func (s *Sync) day(ctx context.Context, site Site, day store.Day, cs store.Calendars) error {
	all := cs.Of("").Day(day.Date) // Other zones are within a day of it.
	around := store.Times{From: moldcast.StampOf(all.Begin) - 2*newDay, To: moldcast.StampOf(all.End) + 2*newDay}
	theirs, err := site.List(ctx, listing.Query{Channel: day.Channel, Times: around, IsBrief: true})
	ours := cs.Channels("")
	for _, v := range s.Archive.Views() {
		ours = append(ours, v.Info().BaseChannel())
	}
	var done []string
	for _, r := range theirs {
		channel := r.BaseChannel()
		isWanted := day.Channel != "" || len(ours) == 0 || slices.Contains(ours, channel)
		if isWanted && !slices.Contains(done, channel) {
			done = append(done, channel)
			span := cs.Of(channel).Day(day.Date)
			err = errors.Join(err, s.Channel(ctx, site, cs, channel, store.Times{From: moldcast.StampOf(span.Begin), To: moldcast.StampOf(span.End)}))
		}
	}
	return err
}

// Channel fetches what a site holds of the recordings that reach into some time. The channel has no unit.
func (s *Sync) Channel(ctx context.Context, site Site, cs store.Calendars, channel string, within store.Times) error {
	const rounds = 3 // The first one lets the capture decide, the second creates, and the third uses what was created.
	q := queryFor(cs, channel, within)
	for round := 1; ; round++ {
		found, err := newSurvey(ctx, s.Archive, site, q)
		if err != nil {
			return err
		}
		missing := slices.DeleteFunc(slices.Clone(found.theirs), func(r *listing.Recording) bool {
			isWanted := len(s.Sessions) == 0 || slices.Contains(s.Sessions, r.Session)
			return r.To < q.From || !isWanted || !found.lacks(r)
		})
		if round == 2 {
			if err := s.create(found, site, missing); err != nil {
				return err
			}
		}
		err = s.fillAll(ctx, found)
		if len(missing)+len(found.mixed) == 0 || round == rounds {
			s.Refused = append(s.Refused, found.refused...)
			return errors.Join(err, s.retire(ctx, found))
		}
		s.reload(ctx, found, missing)
	}
}

// reload lets a capture choose again which take its lines continue, if a new one is the latest or if it writes a mixed one.
// Otherwise it would store the same messages a second time.
func (s *Sync) reload(ctx context.Context, found *survey, missing []*listing.Recording) {
	for _, r := range slices.Concat(missing, found.mixed) {
		isMixedAndOpen := slices.Contains(found.mixed, r) && r.View.Activity().Writing
		if isMixedAndOpen || found.isLatest(r) {
			_ = mcast.Sleep(ctx, decisionTime-max(time.Since(r.From.Time()), 0)) // The next step notices an interruption.
			remote.Reload(ctx, s.Dial, r.BaseChannel(), remote.Session{Name: r.Session, Unit: r.Feed.Unit})
		}
	}
}

// create adds recordings that consist of a hole, so that even an interrupted Sync shows what is missing.
func (s *Sync) create(found *survey, site Site, missing []*listing.Recording) error {
	for _, theirs := range missing {
		w, err := s.Archive.RecordNew(theirs.Channel, theirs.Session)
		if err != nil {
			return err
		}
		w.SetFeed(theirs.Feed)
		w.SetLines(theirs.Lines)
		w.SetCurrent(found.isLatest(theirs))
		w.Start(theirs.Extent.First)
		w.Expect(theirs.Extent.Next)
		w.AddWitness(store.Witness{Source: site.Name, Packets: theirs.Packets})
		if err := w.Close(); err != nil {
			return err
		}
		ours := listing.Describe(w.View())
		ours.Times = theirs.Times
		ours.Packets = theirs.Packets
		found.ours = append(found.ours, ours)
		found.pairs = append(found.pairs, pair{ours: ours, theirs: theirs, source: site.open(theirs)})
	}
	return nil
}

func (s *Sync) fillAll(ctx context.Context, found *survey) (err error) {
	for _, ours := range found.ours {
		err = errors.Join(err, s.fill(ctx, ours.View, found.sourcesOf(ours.Ref())))
	}
	return err
}

// Unlisted fills one recording from the one request server or recovery stream that cfg names.
func (s *Sync) Unlisted(ctx context.Context, v *store.View, cfg receiver.Config, timeout time.Duration) error {
	return s.fill(ctx, v, []source{newServer(v, cfg, timeout)})
}

// fill leaves faults to a Job, which first tries to restore their files.
func (s *Sync) fill(ctx context.Context, v *store.View, sources []source) error {
	if info := v.Info(); len(sources) == 0 || info.IsPruned() || info.Fault != "" {
		return nil
	}
	f := newFiller(s.Log, s.By, verify.Report{})
	f.beginning = s.Beginning
	err := f.runOn(ctx, s.Dial, v, sources)
	s.Results[v.Ref()] = f.Result.after(s.Results[v.Ref()])
	return errors.Join(append(f.failures, err)...)
}

// retire takes the mixed recordings out of the verdict whose messages are all in our other ones.
func (s *Sync) retire(ctx context.Context, found *survey) error {
	for _, mixed := range found.mixed {
		w, err := s.Archive.Record(mixed.Ref())
		if err != nil {
			return err
		}
		takes := slices.DeleteFunc(slices.Clone(found.ours), func(r *listing.Recording) bool { return !haveOneSession(r, mixed) })
		err = checkContained(ctx, w.View(), takes)
		if err == nil {
			err = s.Archive.Audit(store.AuditEntry{
				Event: store.AuditRepair, Session: w.Ref().String(), By: s.By, Reason: "it mixes takes; other recordings now hold all its messages, so it is not judged any more",
			})
		}
		if err == nil {
			w.MarkMixed()
			w.SetCurrent(false) // Version 1.1 must not continue it either.
			s.Mixed = append(s.Mixed, w.Ref())
		}
		if err := errors.Join(err, w.Close()); err != nil {
			return err
		}
	}
	return nil
}

// checkContained fails unless each packet of a recording is in one of some takes.
func checkContained(ctx context.Context, mixed *store.View, takes []*listing.Recording) error {
	var contained uint64
	for block, err := range mixed.Scan(0).HeldBelow(ctx, math.MaxUint64) {
		if err != nil {
			return err
		}
		for _, p := range block {
			holds := func(take *listing.Recording) bool {
				c, _ := compare.Messages(take.View, p.First, p.Msgs, true) // What cannot be read is not the same.
				return c.Same == p.Msgs.Len()
			}
			if slices.ContainsFunc(takes, holds) {
				contained += p.Range().Len()
			}
		}
	}
	isDamaged := slices.ContainsFunc(mixed.Holes(), func(h moldcast.Hole) bool { return h.Reason == moldcast.Damaged })
	if contained < mixed.Info().Messages || isDamaged {
		return fmt.Errorf("%v mixes takes, but the other recordings hold only %d of its messages; repair from another source", mixed.Ref(), contained)
	}
	return nil
}
