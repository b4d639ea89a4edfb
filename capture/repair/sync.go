package repair

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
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
	Results   map[store.Ref]Result // of each recording that a source holds too
	Redundant []store.Ref          // have left the verdict
}

// NewSync returns a Sync for an archive that is opened for writing.
func NewSync(a *store.Archive, by string, log *slog.Logger) *Sync {
	return &Sync{Archive: a, Dial: remote.DialerOf(a), By: by, Log: log, Results: map[store.Ref]Result{}}
}

// A Beginning says how a capture wants the messages before its late join. With the zero value, they are fetched if a source has them.
type Beginning struct {
	IsUnwanted bool
	IsOptional bool // They are no hole if the site has started after them too.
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
	if err := s.checkUndamaged(channel, within); err != nil {
		return err
	}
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
		// If two of our recordings are filled from one take, only the next survey may show that they repeat each other.
		isSettled := len(missing)+len(found.redundant) == 0 && !found.fillsTwoFromOne()
		if isSettled || round == rounds {
			for _, redundant := range found.redundant {
				takes := only(found.ours, func(r *listing.Recording) bool { return haveOneSession(r, redundant) })
				err = errors.Join(err, s.retire(ctx, redundant.View, takes))
			}
			return err
		}
		s.reload(ctx, found, missing)
	}
}

// checkUndamaged leaves a channel with lost messages to a Job, which restores their files. A survey would not recognize that recording.
func (s *Sync) checkUndamaged(channel string, within store.Times) error {
	infos, err := store.Around(s.Archive, channel, within.From, within.To)
	for _, info := range infos {
		isDamaged := func(h moldcast.Hole) bool { return h.Reason == moldcast.Damaged }
		isOfChannel := strings.HasPrefix(info.Channel+".", channel+".") // The unit of a deleted recording is unknown.
		isNear := info.Earliest == nil || info.Overlaps((within.From-newDay).Time(), within.To.Time())
		if isOfChannel && isNear && slices.ContainsFunc(s.Archive.Loaded(info.Ref()).Holes(), isDamaged) {
			return fmt.Errorf("%v is damaged, so no missed session of its channel is fetched until it is repaired", info.Ref())
		}
	}
	return err
}

// reload lets a capture choose again which take its lines continue, if a new one is the latest or if it writes a redundant one.
// Otherwise it would store the same messages a second time.
func (s *Sync) reload(ctx context.Context, found *survey, missing []*listing.Recording) {
	for _, r := range slices.Concat(missing, found.redundant) {
		isToBeClosed := slices.Contains(found.redundant, r) && r.View.Activity().Writing
		if isToBeClosed || found.isLatest(r) {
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
		w.SetQuiet(theirs.Quiet)
		w.SetLines(theirs.Lines)
		w.SetCurrent(found.isLatest(theirs))
		w.Start(theirs.Extent.First)
		w.Expect(theirs.Extent.Next)
		for _, seen := range withoutUptimes(theirs.Witnesses()) {
			seen.Source = site.Name
			seen.Timed = nil // Another source may supply the messages.
			if !seen.IsEmpty() {
				w.AddWitness(seen)
			}
		}
		if err := w.Close(); err != nil {
			return err
		}
		ours := listing.Describe(w.View())
		ours.Times = theirs.Times
		found.ours = append(found.ours, ours)
		found.pairs = append(found.pairs, pair{ours: ours, theirs: theirs, source: site.open(theirs), agreement: compare.Incomparable})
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

func (s *Sync) fill(ctx context.Context, v *store.View, sources []source) error {
	if len(sources) == 0 || v.Info().IsPruned() {
		return nil
	}
	f := newFiller(s.Log, s.By, verify.Report{})
	f.beginning = s.Beginning
	err := f.runOn(ctx, s.Dial, v, sources)
	s.Results[v.Ref()] = f.Result.after(s.Results[v.Ref()])
	return errors.Join(append(f.failures, err)...)
}

// retire takes a redundant recording out of the verdict, if all its messages are in our other ones.
func (s *Sync) retire(ctx context.Context, redundant *store.View, takes []*listing.Recording) error {
	messages := redundant.Info().Messages
	if messages == 0 && redundant.Info().Unsequenced > 0 { // No other recording has these packets.
		return nil
	}
	contained, err := countContained(ctx, redundant, takes)
	if err != nil {
		return err
	}
	w, err := s.Archive.Record(redundant.Ref()) // It cannot grow from here on.
	if err != nil {
		return err
	}
	defer w.Close()
	if info := redundant.Info(); contained < max(messages, info.Messages) || info.Fault != "" {
		return fmt.Errorf("%v mixes or repeats takes, but the other recordings hold only %d of its messages; repair from another source", w.Ref(), contained)
	}
	const reason = "it mixes or repeats takes; other recordings now hold all its messages, so it is not judged any more"
	if err := s.Archive.Audit(store.AuditEntry{Event: store.AuditRepair, Session: w.Ref().String(), By: s.By, Reason: reason}); err != nil {
		return err
	}
	w.MarkRedundant()
	w.SetCurrent(false) // Version 1.1 must not continue it either.
	s.Redundant = append(s.Redundant, w.Ref())
	return w.Close()
}

// countContained counts the messages of the packets that one of some takes holds too.
func countContained(ctx context.Context, redundant *store.View, takes []*listing.Recording) (contained uint64, _ error) {
	for block, err := range redundant.Scan(0).HeldBelow(ctx, math.MaxUint64) {
		if err != nil {
			return 0, err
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
	return contained, nil
}
