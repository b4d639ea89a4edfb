package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/capture/remote"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/verify"
)

const (
	stepMessages = 16384 // are fetched at a time before our first message, or after our last one
	logEvery     = 5 * time.Second

	// Answers may arrive in any order. They wait in a batch and are sorted, because they then need fewer discontinuities, and
	// fewer records of fills.
	batchBytes = 4 << 20
	batchTime  = time.Second
)

// Result describes the messages that a repair has stored, and those that it lacks.
type Result struct {
	Holes         int               `json:"holes"`    // before the repair
	Messages      uint64            `json:"messages"` // stored
	Compared      uint64            `json:"compared"` // stored messages that a source was found to match
	Filled        []store.Fill      `json:"filled"`
	Proved        []moldcast.Doubt  `json:"proved,omitempty"` // the doubts that a source has ruled out
	Remaining     moldcast.HoleList `json:"hole_list"`
	NeverRecorded uint64            `json:"never_recorded"` // the messages 1..NeverRecorded precede the recording

	View *store.View `json:"-"` // the repaired recording; only a Sync sets it

	failures []error // of sources
}

// A filler completes one recording from a list of sources. Both a Job and a Sync use it.
//
// A stored message never changes, so a wrong one could not be taken back. And a source may hold another take: the same session
// name and numbers, but other messages, because the sender has restarted. So no message is stored unless the source has matched
// stored ones, or a doubt about a restart is recorded first.
// Each source passes these steps, and the first difference ends its use:
//
//	stored              - - 3 4 5 - - 8 9
//	findEnd                               10 11   become a hole if the source has them (end.go)
//	fillHoles                     6 7     10 11   after a comparison of their neighbours (answers.go)
//	fillBeginning       1 2                       precede a late join (beginning.go)
//	prove               compares what is still in doubt (prove.go)
//	adoptEvidence       copies when the other site was receiving (evidence.go)
type filler struct {
	Result
	w            writer
	archive      *store.Archive // of w
	by           string         // the user, for the audit log
	verified     verify.Report  // the faults before the repair
	beginning    Beginning
	proof        verify.Proof // what the comparisons have shown, with which a Job ends faults
	log          *slog.Logger
	progress     rate.Sometimes
	fatal        error    // ends the repair; other errors end only the use of one source
	otherTakeErr error    // of a source whose end or beginning is of another take
	unreachable  []string // the sources that could not be reached

	hasOnlyPeers bool // Our capture has no request server, so each message that it has requested is from a peer.

	held            *moldcast.Set // the messages that the recording has now
	shownBoundaries moldcast.Set  // the boundaries between two messages that any source has shown to lie within one take

	// These describe the use of the current source.
	src             source
	pair            pair // our recording and the source's, if that was chosen from the list of a site; else zero
	isSameTake      bool // its last messages or its list have shown that it holds our take
	discontinuities *continuity.Table
	confirmed       moldcast.Set   // the stored messages that it has too, with equal bytes
	theirLastTime   moldcast.Stamp // its time for the last compared message, or 0
	added           moldcast.Set   // the messages that it has supplied
	ownPackets      moldcast.Set   // the part of added for which our own packets were stored instead; see split.go
}

// after adds an earlier result for the same recording.
func (r Result) after(earlier Result) Result {
	r.Holes = max(r.Holes, earlier.Holes)
	r.Messages += earlier.Messages
	mayBeCopies := min(r.Compared, earlier.Messages) // A source that matches what it has just supplied has passed no check.
	r.Compared = max(r.Compared-mayBeCopies, earlier.Compared)
	r.Filled = append(append([]store.Fill{}, earlier.Filled...), r.Filled...)
	r.Proved = slices.Concat(earlier.Proved, r.Proved)
	return r
}

// isPaired reports whether the current source is a recording from the list of a site, which a pairing has chosen.
func (f *filler) isPaired() bool { return f.pair.theirs != nil }

// listedSource describes the recording of an archive or a peer. It returns nil for any other source.
func (f *filler) listedSource() *listing.Recording {
	if archive, isArchive := f.src.(*archiveSource); isArchive {
		return archive.Recording
	}
	return f.pair.theirs
}

// isNewestTake reports whether our take has the highest number of its session, and no other one begins after it. The number
// alone does not suffice, because a repair or an import may add an old take later. It is false if the takes cannot be read.
func (f *filler) isNewestTake() bool {
	ref := f.w.Ref()
	takes, _ := f.archive.Takes(ref.Channel, ref.Session)
	if len(takes) == 0 || takes[len(takes)-1] != ref {
		return false
	}
	all, err := f.archive.Load(store.Query{Refs: takes, Check: store.FilesOnly})
	end := listing.Describe(f.w.View()).To
	beginsLater := func(v *store.View) bool { return !v.Activity().IsVoid() && v.PacketTimes().From > end+longestLag }
	return err == nil && !slices.ContainsFunc(all.Views, beginsLater)
}

func newFiller(log *slog.Logger, by string, found verify.Report) *filler {
	f := &filler{by: by, verified: found, log: log, progress: rate.Sometimes{Interval: logEvery}}
	f.progress.Do(func() {}) // A short repair logs no progress.
	return f
}

// runOn opens a recording for run, and closes it. If a capture starts meanwhile, the repair continues through that capture.
// What was filled before an error is kept, and is named in the audit log.
func (f *filler) runOn(ctx context.Context, dial remote.Dialer, v *store.View, sources []source) error {
	err := withWriter(ctx, dial, v, func(ctx context.Context, w writer) error { return f.run(ctx, w, sources) })
	return errors.Join(err, auditFills(v, f.by, f.Filled))
}

// run uses each source in turn. An error of the archive ends it.
// It also fails if the beginning is still missing and a source of it has another
// take. The result is always valid, and it is durable once the recording is closed.
func (f *filler) run(ctx context.Context, w writer, sources []source) error {
	f.w = w
	f.archive = w.View().Archive()
	f.fatal = nil
	before := w.View().Held()
	f.Holes = max(f.Holes, len(before.Holes))
	// A doubt whose first or last message is damaged is widened to an intact one. Otherwise the source that supplies that
	// message would be compared with its own bytes.
	for _, d := range before.WidenedDiscontinuities() {
		w.AddDoubt(d)
	}
	if isKeptEnd(listing.Describe(w.View())) { // It only records a loss, and any take of its name would fit its hole.
		sources = nil
	}
	for _, src := range sources {
		earlier := f.Messages
		err := f.useSource(ctx, src)
		if hasAdded := f.Messages > earlier; hasAdded || err == nil { // What a failed source has added stays.
			err = errors.Join(err, f.storeOffsets(ctx, hasAdded)) // the offsets of the source's clocks
		}
		if f.fatal == nil {
			f.fatal = ctx.Err()
		}
		if f.fatal != nil {
			break
		}
		if err != nil {
			f.failures = append(f.failures, err)
			f.log.Warn("a supplier has failed", "recording", w.Ref(), "err", err)
		}
	}
	f.noteEndMessage() // In some feeds, the last message announces the end of the session.
	f.Remaining = f.remaining(before.HighWaterMark)
	f.NeverRecorded = w.View().Info().NeverRecorded
	if f.fatal == nil && f.NeverRecorded > 0 && f.otherTakeErr != nil {
		return fmt.Errorf("the messages before the late join were not fetched: %w", f.otherTakeErr)
	}
	return f.fatal
}

// remaining returns the holes that the repair has not filled. It leaves out the gaps that a running capture has opened above
// head, which was the end before the repair, because the capture still requests those.
func (f *filler) remaining(head moldcast.Seq) moldcast.HoleList {
	holes := slices.DeleteFunc(f.w.View().Holes(), func(h moldcast.Hole) bool {
		return !f.w.MayExtend() && h.Awaited && h.Range.First >= head
	})
	for i := range holes {
		holes[i].Awaited = false
	}
	return holes
}

// useSource runs all steps with one source.
func (f *filler) useSource(ctx context.Context, src source) error {
	p, isPaired := src.(pair)
	f.src = cmp.Or(p.source, src) // A pair wraps the source that reads its messages.
	f.pair = p
	// Before our first message, only the times and numbers of heartbeats can show the take: both recordings are of the same
	// time, or one continues the numbers of the other.
	f.isSameTake = isPaired && f.w.View().Activity().LastTime == 0 && skipBetween(p.ours, p.theirs) == 0
	if f.isSameTake && !f.beginning.IsUnwanted {
		f.w.Start(p.theirs.Extent.First)
	}
	f.isSameTake = f.isSameTake || p.continuesPruned // Retention has left nothing to compare, but our last packet has matched.
	f.isSameTake = f.isSameTake || p.isContinuedByOurs
	f.held = setOf(f.w.View().Coverage())
	f.confirmed.Clear()
	f.ownPackets.Clear()
	f.theirLastTime = 0
	f.loadDiscontinuities()
	defer f.reportFills()
	defer f.storeTimed() // It records which site's clock has timed the added messages.
	if err := f.verifySource(ctx); err != nil {
		return err
	}
	if isPaired && p.isTail() { // It has only the heartbeats after our last message, so there is nothing to fetch.
		f.isSameTake = true
		return f.adoptEvidence(ctx)
	}
	defer f.inheritDoubts() // The source's doubts about the added messages become ours, even after a failure.
	endErr := f.findEnd(ctx)
	if errors.Is(endErr, errOtherTake) {
		f.otherTakeErr = endErr
		return endErr
	}
	if err := f.fillHoles(ctx); err != nil {
		return err
	}
	f.fillBeginning(ctx)
	if f.fatal != nil {
		return nil // run reports it.
	}
	if err := f.prove(ctx); err != nil {
		return fmt.Errorf("%s proves nothing: %w", src.Name(), err)
	}
	return errors.Join(endErr, f.adoptEvidence(ctx))
}

// fillHoles compares the messages around the holes with the source, and then fetches the holes.
func (f *filler) fillHoles(ctx context.Context) error {
	holes := mergeAdjacent(f.w.View().Held().Holes)
	if len(holes) == 0 {
		return nil
	}
	missing := rangesOf(holes)
	err := f.compare(ctx, f.edges(missing), missing)
	if err != nil {
		return err
	}
	if f.confirmed.Len() == 0 && !f.isSameTake {
		if err := f.judgeUncompared(holes); err != nil {
			return err
		}
		f.log.Warn("the supplier has none of the messages next to the holes, so it cannot be compared", "recording", f.w.Ref(), "supplier", f.src.Name())
	}
	if f.mayOnlyBeginAlike() {
		return fmt.Errorf("%s may be %w: only the first messages are equal, and those of another day may be so too", f.src.Name(), errOtherTake)
	}
	return f.fill(ctx, holes)
}

// mayOnlyBeginAlike reports whether the source is of another day, and has matched only the first messages, which may be the
// same on each day. A pairing has ruled that out for a listed source. A server gives no times, but in a feed without session
// names it holds today's session.
func (f *filler) mayOnlyBeginAlike() bool {
	if f.isPaired() || f.confirmed.Len() == 0 {
		return false
	}
	last := f.confirmed.Bounds().Next - 1
	theirTime := f.theirLastTime
	if theirTime == 0 && feed.IsDated(f.w.View().Feed()) { // a server, for a feed without session names
		theirTime = moldcast.StampOf(f.archive.Now())
	}
	return last <= moldcast.LongestAlike && areOfTwoDays(theirTime, pieceAt(f.w.View(), last).Time)
}

// edges returns the messages that are compared before a fill. Takes often begin alike,
// so the two neighbours of a hole may not show that a source has another one.
func (f *filler) edges(missing []moldcast.Range) []moldcast.Range {
	common := intersect(f.src.Coverage(), f.held)
	size := f.src.Edge()
	if hasQuota := size != edgeMessages; !hasQuota {
		return edgesOf(missing, common, moldcast.Seq(size))
	}
	// A venue's own server has a quota, so only the first hole gets its edges. These few messages could be the same on every
	// day, so the highest ones that both sides have are compared too.
	few := setOf(edgesOf(missing[:1], common, moldcast.Seq(size)))
	few.Add(lastOf(common, size))
	return few.Ranges()
}

// judgeUncompared decides about a source that has none of our messages to compare. It fails if the source is likely to hold
// another take.
func (f *filler) judgeUncompared(holes []moldcast.Hole) error {
	isVenueFeed := f.w.View().Feed().Name != moldcast.DefaultFeed
	if isVenueFeed && !f.pair.hasOneNameAndGroup() {
		// Other channels and days of a venue's feed use the same numbers, and often the same name.
		return fmt.Errorf("%s has none of the messages next to the holes, so it may hold another channel or day", f.src.Name())
	}
	if f.isPaired() && f.pair.isCatchingUp(moldcast.StampOf(f.archive.Now())) {
		return fmt.Errorf("%s has not reached our messages yet, so it cannot be compared; repeat the repair in %v", f.src.Name(), moldcast.LongestLag)
	}
	// The part of a split recording gets the highest number, and may end only seconds before the next take. But it is not current.
	if f.listedSource() == nil && (!f.isNewestTake() || f.w.View().Activity().Superseded) {
		// A server follows its sender. After a reset, it answers with the same numbers of the new take.
		return fmt.Errorf("%s has none of the messages next to the holes, so it may hold the later take of this session; repair it from an archive or a peer", f.src.Name())
	}
	archive, isArchive := f.src.(*archiveSource)
	if !isArchive {
		return nil
	}
	for _, r := range intersect(rangesOf(holes), setOf(archive.Coverage())) {
		if err := archive.checkDay(r.First, holeOf(holes, r.First).TimeAt(r.First)); err != nil {
			return err
		}
	}
	return nil
}

// fill stores the messages of some holes that the source holds.
func (f *filler) fill(ctx context.Context, holes []moldcast.Hole) error {
	to := newTarget(holes)
	var batch []answer
	var size int
	var due time.Time
	flush := func() error {
		slices.SortStableFunc(batch, func(a, b answer) int { return cmp.Compare(a.shown.First, b.shown.First) })
		err := f.storeAnswers(batch, to)
		batch = nil
		size = 0
		due = time.Now().Add(batchTime)
		return err
	}
	err := f.src.Fetch(ctx, query{want: rangesOf(holes), stored: f.held.Bounds()}, func(a answer) error {
		if err := f.checkEqual(a.pieces, f.held); err != nil {
			return err
		}
		batch = append(batch, a)
		size += a.bytes
		if size < batchBytes && time.Now().Before(due) {
			return nil
		}
		return flush()
	})
	if errors.Is(err, errOtherTake) { // The batch may have more of that take.
		return err
	}
	storeErr := flush()
	return cmp.Or(storeErr, err)
}

// reportFills adds what the current source has supplied to the Result.
func (f *filler) reportFills() {
	for _, r := range f.added.Ranges() {
		f.Filled = append(f.Filled, store.Fill{FirstSeq: r.First, LastSeq: r.Next - 1, Source: f.src.Name()})
	}
	f.added.Clear()
}

func (f *filler) logProgress() {
	f.progress.Do(func() { f.log.Info("repairing", "recording", f.w.Ref(), "compared", f.Compared, "filled", f.Messages) })
}
