package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// decisionTime is how long a capture may need to begin a take that its lines deliver.
const decisionTime = 5 * time.Second

// ErrLeftOut is wrapped by each error that keeps a Sync from creating recordings. Our archive then does not show what it lacks.
var ErrLeftOut = errors.New("sessions that were not recorded here are left out")

// A Sync fetches the difference between a Site (another archive or node) and our archive. It serves `repair DATE`, imports, and
// a running node that copies from its peers. Unlike a Job, it also creates the recordings that we lack, and it neither verifies
// nor seals. Each recording should hold one take: the messages between two restarts of the sender. "Theirs" are the recordings
// of the site.
//
// It works in rounds. Each compares both sites anew (pairing.go), because what one round has stored may let the next one
// compare more. An ordinary day needs only the first step:
//
//  1. Fill our recordings from those that hold the same take.
//  2. Create and fill a recording for each take that we lack.
//  3. Make a running capture continue the right take.
//  4. Retire our redundant recordings, which mix or repeat takes, so that no verdict counts them (retire.go).
//
// It may be interrupted at any point. A new recording begins as a hole, and an old one is retired only when others hold all
// its messages. One goroutine owns a Sync.
type Sync struct {
	Archive *store.Archive
	Dial    remote.Dialer // nil if no capture can use the archive
	By      string        // the user, for the audit log
	Log     *slog.Logger

	Sessions  []moldcast.Session // if there are any, no others are created
	Beginning Beginning

	// Feed is set for a capture, which copies only from a site that receives its feed. With nil, the user has vouched for the site.
	Feed *FeedCheck

	// HasOnlyPeers says that the capture has no request server. So each message that it has requested is a peer's copy.
	HasOnlyPeers bool

	// These collect the results.
	Results    map[store.Ref]Result // of each recording that a source holds too
	Redundant  []store.Ref          // the recordings that were retired
	HasReached bool                 // Days has received the list of a site
}

// NewSync returns a Sync for an archive that is opened for writing.
func NewSync(a *store.Archive, by string, log *slog.Logger) *Sync {
	return &Sync{Archive: a, Dial: remote.DialerOf(a), By: by, Log: log, Results: map[store.Ref]Result{}}
}

// A Beginning says how a capture wants the messages before its late join. With the zero value, they are fetched if a source has them.
type Beginning struct {
	IsUnwanted bool // They are not fetched.
	IsOptional bool // They are no hole if the site has started after them too.
}

// Days calls Channel for some dates. If a date names no channel, it leaves out the site's channels that we have never recorded
// or configured, unless we know no channel at all.
func (s *Sync) Days(ctx context.Context, site Site, selected span.Selection) error {
	all, err := s.Archive.Load(store.Query{Check: store.FilesOnly}) // Only names are needed, so the audit log is not read.
	ours := selected.Calendars.Channels("")
	for _, v := range all.Views {
		ours = append(ours, v.Info().BaseChannel())
	}
	for _, day := range selected.Days {
		err = errors.Join(err, s.day(ctx, site, day, selected.Calendars, ours))
	}
	return err
}

// day calls Channel for each channel that the site has around one date. ours has the names of the channels that we know.
func (s *Sync) day(ctx context.Context, site Site, day span.Day, cs store.Calendars, ours []string) error {
	// The channels are not known yet, and each may have its own time zone. So the date in the default zone gets a
	// margin of 24 hours (newDay is 12) on each side.
	all := cs.Of("").Day(day.Date)
	around := store.Times{From: moldcast.StampOf(all.Begin) - 2*newDay, To: moldcast.StampOf(all.End) + 2*newDay}
	theirs, err := site.List(ctx, listing.Query{Channel: day.Channel, Times: around, IsBrief: true})
	s.HasReached = s.HasReached || err == nil
	var done []string
	for _, r := range theirs {
		channel := r.BaseChannel()
		isWanted := day.Channel != "" || len(ours) == 0 || slices.Contains(ours, channel)
		if isWanted && !slices.Contains(done, channel) {
			done = append(done, channel)
			own := cs.Of(channel).Day(day.Date)
			err = errors.Join(err, s.Channel(ctx, site, cs, channel, store.Times{From: moldcast.StampOf(own.Begin), To: moldcast.StampOf(own.End)}))
		}
	}
	return err
}

// Channel fetches what a site holds of the recordings that reach into some time. The name of the channel has no suffix
// for a unit, so it means all its units.
// The error wraps an *OtherFeedError if Feed has refused a recording.
func (s *Sync) Channel(ctx context.Context, site Site, cs store.Calendars, channel string, within store.Times) error {
	c := &channelSync{Sync: s, site: site, query: queryFor(cs, channel, within)}
	c.damage = s.checkUndamaged(channel, within)
	err := c.run(ctx)
	return errors.Join(c.damage, err, c.failure, settleStrays(ctx, s.Archive, s.Dial, channel, within))
}

// A channelSync is one call of Sync.Channel. Its pairing has our recordings and theirs, and knows which hold the same take.
// A "reload" is no reload of the configuration here: it makes a running capture look up again which take it must continue.
type channelSync struct {
	*Sync
	site    Site
	query   listing.Query
	created []*listing.Recording // theirs, for which we have created a recording
	latest  []*listing.Recording // those of them that a capture must continue

	// damage is the result of checkUndamaged. If it is set, no recording is created or retired, and only those are filled
	// whose own messages show their take.
	damage error

	// These describe the latest round.
	pairing *pairing
	missing []*listing.Recording // theirs, for which we need a new recording
	failure error                // of single recordings, which the next round may not have
}

// These are the values of the argument mayCreate of round.
const (
	fillOnly      = false
	createAndFill = true
)

// run runs the steps that Sync describes.
func (c *channelSync) run(ctx context.Context) error {
	if err := c.round(ctx, fillOnly); err != nil || c.damage != nil || c.isSettled() {
		return err
	}
	c.reload(ctx, filter(c.missing, c.pairing.isLatest)) // After a reload, the capture may begin a missing take itself.
	err := c.createAll(ctx)
	c.reload(ctx, c.latest)
	if err != nil || c.isSettled() {
		return err
	}
	if err := c.round(ctx, fillOnly); err != nil { // The redundant recordings have grown until the reload.
		return err
	}
	for _, redundant := range c.pairing.redundant {
		c.failure = errors.Join(c.failure, c.retire(ctx, redundant))
	}
	return nil
}

// createAll runs rounds until one creates nothing. That last round is short, so few messages arrive between it and the reload.
func (c *channelSync) createAll(ctx context.Context) error {
	for {
		before := len(c.created)
		if err := c.round(ctx, createAndFill); err != nil || len(c.created) == before {
			return err
		}
	}
}

// isSettled reports whether no further round is needed. One is if two of our recordings were filled from one take, because
// only the next pairing may show that they repeat each other. One is also needed if an empty recording of ours only stands for
// a loss for which one of our takes now accounts (isNeedlessEnd).
func (c *channelSync) isSettled() bool {
	needsRound := c.pairing.fillsTwoFromOne() || slices.ContainsFunc(c.pairing.ours, c.pairing.isNeedlessEnd)
	return len(c.missing)+len(c.pairing.redundant) == 0 && !needsRound
}

// round compares the sites, and fills our recordings. If mayCreate is set, it first creates the missing ones.
func (c *channelSync) round(ctx context.Context, mayCreate bool) error {
	if err := c.Archive.Health().Err; err != nil {
		return fmt.Errorf("%w: nothing more is fetched from %s: %w", ErrLeftOut, c.site.Name, err)
	}
	found, err := newPairing(ctx, c.Archive, c.site, c.query)
	if err != nil {
		return err
	}
	c.pairing = found
	c.failure = c.refuseOtherFeeds(ctx)
	if err := c.pairing.setAsideMixed(ctx, c.Archive); err != nil {
		return err
	}
	if c.damage != nil {
		c.pairing.pairs = filter(c.pairing.pairs, func(p pair) bool { return p.IsSameTake() && !isDamaged(p.ours.View) })
	}
	c.missing = filter(c.pairing.theirs, c.isMissing)
	if mayCreate {
		c.createMissing()
	}
	for _, ours := range c.pairing.ours {
		c.failure = errors.Join(c.failure, c.fill(ctx, ours.View, c.pairing.sourcesOf(ours.Ref())))
	}

	// Readers get packets without a sequence number in the order of storing. So the old ones are copied now, before the reload
	// lets a capture add new ones.
	if mayCreate {
		for _, redundant := range c.pairing.redundant {
			c.failure = errors.Join(c.failure, c.copyUnsequenced(ctx, redundant))
		}
	}
	return nil
}

// isMissing reports whether one of their recordings needs a new one of ours. One that has lost all its messages
// does not, because nothing could show which take it is. One of an idle feed does, because its heartbeats prove the hours.
// But a full disk may have refused even those. A copy would then have no time, so no later pairing would find it.
// And heartbeats from our future are those of a wrong clock. Their copy would count as the latest take, and displace the true one.
//
// A kept end (losses.go) has no message either. It needs a copy if none of our recordings accounts for its loss.
func (c *channelSync) isMissing(theirs *listing.Recording) bool {
	isWanted := len(c.Sessions) == 0 || slices.Contains(c.Sessions, theirs.Session)
	hasPackets := len(theirs.Witnessed().Packets) > 0
	isOfFuture := theirs.From > moldcast.StampOf(c.Archive.Now())+skew
	showsIdleFeed := theirs.Missing() == 0 && hasPackets && !isOfFuture
	isWorthCopying := len(theirs.Held) > 0 || showsIdleFeed
	if theirs.To < c.query.From || !isWanted {
		return false
	}
	if isKeptEnd(theirs) {
		return c.pairing.lacksLoss(theirs)
	}
	return isWorthCopying && c.pairing.lacks(theirs)
}

// createMissing creates one of three kinds of recordings in each round. Their takes come first. Next, each part of a redundant
// recording that fits no take gets its own, so that the redundant one can be retired. Their recordings without messages come
// last, because each may be a tail: only the heartbeats after the last message of another one.
func (c *channelSync) createMissing() {
	before := len(c.created)
	takes := filter(c.missing, func(r *listing.Recording) bool { return !mayBeTail(r) })
	c.createEach(c.site, takes)
	if len(takes) == 0 && !slices.ContainsFunc(c.pairing.redundant, c.awaitsPeer) { // A lagging peer may yet show their take.
		c.createEach(c.self(), c.pairing.unmatchedParts())
	}
	if len(c.created) == before {
		c.createEach(c.site, filter(c.missing, mayBeTail))
	}
}

// createEach creates a recording for each of missing. It leaves one to the next round if it may repeat the take of one that it
// has just created, because that round can compare the two.
func (c *channelSync) createEach(site Site, missing []*listing.Recording) {
	before := len(c.created)
	for _, theirs := range missing {
		isSame := func(o *listing.Recording) bool { return originOf(o) == originOf(theirs) }
		mayRepeat := func(o *listing.Recording) bool { return haveOneSession(o, theirs) && overlap(o, theirs) >= 0 }
		if slices.ContainsFunc(c.created, isSame) || slices.ContainsFunc(c.created[before:], mayRepeat) {
			continue
		}
		if err := c.create(site, theirs); err != nil {
			c.failure = errors.Join(c.failure, fmt.Errorf("%w: %v is not fetched from %s: %w", ErrLeftOut, theirs.Ref(), site.Name, err))
			continue
		}
		c.created = append(c.created, theirs)
	}
}

// maxCopies bounds our copies of one recording, so that two sites cannot fill their disks with takes that they cannot tell
// apart. A second copy is needed if our capture has continued the first one across a reset.
const maxCopies = 2

// originOf names the recording from which r was copied first, or else r itself.
func originOf(r *listing.Recording) string { return cmp.Or(r.CopyOf, r.Site+":"+r.Ref().String()) }

// checkUndamaged fails if a recording of the channel has damaged messages. A pairing would not recognize that recording, so a
// Job must restore its files first.
func (s *Sync) checkUndamaged(channel string, within store.Times) error {
	// The neighbours are recordings that may have lost a part of the period. OwnLines compares each recording with its own lines
	// of the audit log, which shows deleted segments.
	near, err := s.Archive.Load(store.Query{Channel: channel, From: within.From, To: within.To, WithNeighbours: true, Check: store.OwnLines})
	for _, v := range near.Views {
		info := v.Info()
		hasNoTimes := info.Earliest == nil
		isNear := hasNoTimes || info.Overlaps((within.From-newDay).Time(), within.To.Time()) // from 12 hours before
		if isNear && isDamaged(v) {
			return fmt.Errorf("%w: %v is damaged, and must be repaired first", ErrLeftOut, info.Ref())
		}
	}
	return err
}

func isDamaged(v *store.View) bool {
	return slices.ContainsFunc(v.Holes(), func(h moldcast.Hole) bool { return h.Reason == moldcast.Damaged })
}

// reload lets a capture choose again which take its lines continue, if a new one is the latest or if it writes a redundant one.
// Otherwise it would store the same messages a second time.
func (c *channelSync) reload(ctx context.Context, latest []*listing.Recording) {
	if c.Dial == nil {
		return
	}
	needsReload := func(r *listing.Recording) bool { return r.View.Activity().Writing || c.pairing.isLatest(r) }
	for _, r := range slices.Concat(latest, filter(c.pairing.redundant, needsReload)) {
		// If r has only just begun, the capture first gets the time to begin that take itself.
		age := max(c.Archive.Now().Sub(r.From.Time()), 0)
		_ = mcast.Sleep(ctx, decisionTime-age) // The next step notices an interruption.
		err := remote.Reload(ctx, c.Dial, r.BaseChannel(), remote.Session{Name: r.Session, Unit: r.Feed.Unit})
		if err != nil && ctx.Err() == nil { // No message is lost by that, so the repair goes on.
			c.Log.Warn("the capture has not reopened the session, and may store its messages twice; run the repair again later", "recording", r.Ref(), "err", err)
		}
	}
}

// create adds a recording that consists of a hole, so that even an interrupted Sync shows what is missing.
func (c *channelSync) create(site Site, theirs *listing.Recording) error {
	if c.pairing.copies[originOf(theirs)] >= maxCopies {
		return errors.New("its earlier copies mix takes; repair from another supplier")
	}
	if err := checkRoom(c.Archive, int(theirs.Bytes)); err != nil {
		return err
	}
	w, err := c.Archive.RecordNew(theirs.Channel, theirs.Session)
	if err != nil {
		return err
	}
	w.SetCopyOf(originOf(theirs))
	w.SetFeed(theirs.Feed)
	w.SetQuiet(theirs.Quiet)
	w.SetPeriod(theirs.Period)
	w.SetLines(theirs.Lines)
	for _, o := range c.pairing.originalsOf(theirs) { // Our own packets keep their groups.
		w.SetLines(o.recording.Lines)
	}
	isLatest := c.pairing.isLatest(theirs) && !isKeptEnd(theirs) // A capture must not continue a kept end, whatever its times are.
	if isLatest {
		c.latest = append(c.latest, theirs)
	}
	w.SetCurrent(isLatest) // The current take is the one that a capture continues and a server answers from.
	w.Start(theirs.Extent.First)
	w.Expect(theirs.Extent.Next) // All messages of theirs now count as missing.
	// The packets that other sites have seen give the hole its times.
	for _, seen := range withoutUptimes(theirs.Witnesses()) {
		seen.Source = site.Name
		seen.Timed = nil // It says whose clock has timed the stored messages, but another source may supply those.
		if !seen.IsEmpty() {
			w.AddWitness(seen)
		}
	}
	if err := w.Close(); err != nil {
		return err
	}

	// The new recording joins the pairing, so that this round fills it. It has no message to compare yet.
	ours := listing.Describe(w.View())
	ours.Times = theirs.Times
	p := pair{ours: ours, theirs: theirs, source: site.open(theirs), Agreement: compare.Incomparable}
	c.pairing.ours = append(c.pairing.ours, ours)
	c.pairing.pairs = append(c.pairing.pairs, p)
	return nil
}

// Unlisted fills one recording from the one request server or recovery stream that cfg names.
func (s *Sync) Unlisted(ctx context.Context, v *store.View, cfg receiver.Config, timeout time.Duration) error {
	return s.fill(ctx, v, []source{newServer(v, cfg, timeout)})
}

// fill fetches what v lacks from the sources, and adds the outcome to s.Results.
func (s *Sync) fill(ctx context.Context, v *store.View, sources []source) error {
	if v.Info().IsPruned() { // What was pruned comes back only on request.
		sources = filter(sources, func(src source) bool {
			p, _ := src.(pair)
			return p.continuesPruned // Only the messages after the pruned ones are fetched.
		})
	}
	if len(sources) == 0 {
		return nil
	}
	f := newFiller(s.Log, s.By, verify.Report{})
	f.beginning = s.Beginning
	f.hasOnlyPeers = s.HasOnlyPeers
	err := f.runOn(ctx, s.Dial, v, sources)
	result := f.Result.after(s.Results[v.Ref()])
	result.View = v
	s.Results[v.Ref()] = result
	return errors.Join(append(f.failures, err)...)
}
