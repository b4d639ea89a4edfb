// Package retention deletes old segments by age, size or date. A segment may be deleted
// only if all of this is true:
//
//   - A rule selects it. Whole segments are deleted, the oldest first, and never a journal.
//   - Its recording is not on hold, or covered by the hold of a date or of a recording that it replaces.
//   - The manifest of its recording is intact, because a damaged line may have been a hold.
//   - The audit log has lost no entry that may concern its recording, for the same reason.
//   - The backend of the archive does not keep it; see [store.Backend]. It does so if the
//     segment is locked, or if its uploaded copy is missing or differs.
//
// Snapshots and cached results are deleted together with the messages that follow them.
// Cached results count in the size of the archive, but no segment is deleted for their sake.
//
// A [Guard] delays limits that may be a mistake.
//
// A [Deletion] removes one whole recording under the same conditions.
//
// [HoldDay] and [ReleaseDay] decide which holds a whole day begins and ends.
package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/snapshot"
)

// Rules say which segments Prune removes. One matching rule is enough.
type Rules struct {
	Keep     time.Duration // segments of at least this age; negative: no limit
	MaxBytes int64         // the oldest segments until the archive fits; negative: no limit
	Before   time.Time     // segments sealed before this date; zero: no limit

	needed *uint64 // if a Guard sets it, the bytes that are still to be freed

	// Only a Deletion sets these.
	only           *store.View  // the other recordings are kept
	snapshotsBelow moldcast.Seq // these are removed in any case
	reason         string       // for the audit log
}

func (r Rules) hasFreedEnough() bool { return r.needed != nil && *r.needed == 0 }

// Item is a segment or a snapshot that Prune removes.
type Item struct {
	Session  string       `json:"session"`
	Segment  string       `json:"segment"`   // "000012.sst" or "snapshots/SEQ"
	FirstSeq moldcast.Seq `json:"first_seq"` // 0 if it holds no message
	LastSeq  moldcast.Seq `json:"last_seq"`  // inclusive
	Messages uint64       `json:"messages"`
	Bytes    uint64       `json:"bytes"`
	Sealed   time.Time    `json:"sealed"`
	Reason   string       `json:"reason"` // "age", "date" or "size"; "pruned" for a snapshot; the text of a Deletion
}

// Report says what Prune removed, or what it would remove in a dry run.
type Report struct {
	DryRun       bool     `json:"dry_run"`
	Items        []Item   `json:"segments"`  // oldest first
	Snapshots    []Item   `json:"snapshots"` // the messages that follow them were pruned
	Removed      int      `json:"removed"`   // segments; 0 in a dry run
	BytesBefore  uint64   `json:"bytes_before"`
	BytesAfter   uint64   `json:"bytes_after"`
	BytesJournal uint64   `json:"bytes_journal"`     // part of BytesAfter that is not sealed yet
	BytesCache   uint64   `json:"bytes_checkpoints"` // of the cached results that were removed
	Over         uint64   `json:"over_bytes"`        // part of BytesAfter above MaxBytes
	Held         []string `json:"held"`              // recordings on hold
	Unreadable   []string `json:"unreadable"`        // recordings kept because their manifest is damaged
	Locked       []Item   `json:"locked"`            // kept by a lock of the storage
	NotUploaded  int      `json:"not_uploaded"`      // segments kept because they have no intact uploaded copy
	ClockSteps   int      `json:"clock_steps"`       // steps of the clock that did not count as age
}

// Prune removes whole segments, oldest first, and the snapshots that cannot be
// continued afterwards. It works beside writers and readers. The argument by names the
// user for the audit log. After an error, the report says what was removed until then.
// If a Guard lets the same limits wait, that wait ends.
func Prune(ctx context.Context, a *store.Archive, r Rules, dryRun bool, by string) (Report, error) {
	report, err := newPruner(a, r, dryRun, by).prune(ctx, func(*store.CachedInfo) bool { return true })
	if err != nil || dryRun {
		return report, err
	}
	return report, confirm(a, r, by)
}

// Apply is Prune for a node, which calls it often. It loads only the recordings that a rule may select.
// For Rules.MaxBytes, it adds the oldest ones step by step. The lists of the report describe the last step.
func Apply(ctx context.Context, a *store.Archive, r Rules, by string) (Report, error) {
	isOld := mayBeTooOld(a, r)
	last := new(pruner)
	for {
		p := newPruner(a, r, false, by)
		p.Removed = last.Removed
		_, err := p.prune(ctx, func(x *store.CachedInfo) bool {
			return isOld(x) || x.OnDisk.First <= last.horizon
		})
		p.BytesBefore = max(p.BytesBefore, last.BytesBefore)
		if err != nil || p.Over == 0 || p.horizon == math.MaxUint64 || r.hasFreedEnough() {
			return p.Report, err
		}
		last = p
	}
}

// mayBeTooOld selects the recordings of which Keep or Before may select a segment.
func mayBeTooOld(a *store.Archive, r Rules) func(*store.CachedInfo) bool {
	latest := r.Before.Sub(time.Unix(0, 0))
	if r.Keep >= 0 {
		latest = max(latest, a.Now().Add(-r.Keep).Sub(time.Unix(0, 0)))
	}
	return func(x *store.CachedInfo) bool { return x.Oldest <= moldcast.Stamp(latest) }
}

func newPruner(a *store.Archive, r Rules, dryRun bool, by string) *pruner {
	if r.MaxBytes < 0 {
		r.MaxBytes = math.MaxInt64
	}
	return &pruner{
		Report:  Report{DryRun: dryRun, Items: []Item{}, Snapshots: []Item{}, Locked: []Item{}, Held: []string{}, Unreadable: []string{}},
		archive: a, rules: r, by: by, prunable: map[*store.View]*remainder{}, horizon: math.MaxUint64, decided: -1,
	}
}

func (p *pruner) prune(ctx context.Context, isWanted func(*store.CachedInfo) bool) (Report, error) {
	all, err := p.archive.Load(store.Query{NeedsView: isWanted})
	if err != nil {
		return p.Report, err
	}
	p.views = all.Views
	var holdErr error // It must not keep a full disk from getting room.
	if !p.DryRun {
		holdErr = p.archive.PlaceDueHolds(all.Views)
	}
	if err := p.readDueHolds(); err != nil {
		return p.Report, err
	}
	err = p.run(ctx, all)
	cacheErr := p.pruneCaches()
	p.Over = p.BytesAfter - min(p.BytesAfter, uint64(p.rules.MaxBytes))
	if p.rules.Keep <= 0 {
		p.ClockSteps = 0
	}
	return p.Report, cmp.Or(err, holdErr, cacheErr)
}

// pruner is one call of Prune.
type pruner struct {
	Report
	archive  *store.Archive
	rules    Rules
	views    []*store.View // all recordings that are loaded for this prune
	by       string
	lostEnd  *store.Fault                // see findLostEnd
	horizon  uint64                      // the lowest number of a local segment that is not loaded
	due      map[*store.View]*store.Hold // the holds that are not placed yet
	decided  int                         // the number of store.Decisions that due is based on, or -1
	surveyed []*store.View
	prunable map[*store.View]*remainder // the recordings that are not protected
}

// remainder is what is left of a recording. In a dry run, the View does not show that.
type remainder struct {
	joinable  moldcast.Seq // see View.Joinable
	snapshots []snapshot.Info
}

// useless counts the first snapshots that are followed by pruned messages.
func (r *remainder) useless() int {
	return sort.Search(len(r.snapshots), func(i int) bool { return r.snapshots[i].Seq >= r.joinable })
}

// addCached counts the recordings that are not loaded. It returns pruned segments that stand for
// their seals, which would otherwise look like a step of the clock.
func (p *pruner) addCached(cached []*store.CachedInfo) (segments []store.File) {
	var seals []store.Seal
	for _, x := range cached {
		p.BytesBefore += x.OnDisk.Bytes
		p.BytesAfter += x.OnDisk.Bytes
		p.horizon = min(p.horizon, x.OnDisk.First)
		seals = append(seals, x.Seals...)
	}
	slices.SortFunc(seals, func(a, b store.Seal) int { return cmp.Compare(a.Number, b.Number) })
	for _, s := range slices.CompactFunc(seals, func(a, b store.Seal) bool { return a.Number == b.Number }) {
		segments = append(segments, store.File{State: store.Pruned, Loaded: time.Now(), Info: history.Listed{}.Lost(s.Number, s.Time)})
	}
	return segments
}

func (p *pruner) run(ctx context.Context, all store.Recordings) (failure error) {
	p.findLostEnd()
	segments := p.addCached(all.Cached)
	views := all.Views
	if p.rules.only != nil {
		views = []*store.View{p.rules.only}
	}
	for _, v := range views {
		segments = append(segments, v.Segments()...)
		err := p.survey(ctx, v)
		if failure == nil {
			failure = err
		}
	}
	age := p.sortByAge(segments)
	for i, f := range segments {
		if p.prunable[f.View] == nil {
			continue
		}
		f = f.Current()
		switch reason, lost := p.reasonToRemove(f, age[i]), p.lostEntries(f.View); {
		case reason == "":
		case lost != nil && f.View.Protection().Hold == nil:
			err := errLostEntries(f.View.Ref(), *lost)
			if failure == nil {
				failure = err
			}
		default:
			if err := p.removeSegment(ctx, f, reason); err != nil {
				return err
			}
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return failure
}

// sortByAge puts the oldest segments first, and returns their ages.
func (p *pruner) sortByAge(segments []store.File) (age []time.Duration) {
	slices.SortFunc(segments, compareAge)
	age, p.ClockSteps = ages(segments, p.archive.Now())
	return age
}

// findLostEnd looks for a segment that the audit log lacks although its chain is unbroken. The log
// may then be an older copy, and its lost end may concern any recording.
func (p *pruner) findLostEnd() {
	for _, v := range p.views {
		if f := v.Protection().LostEntries; f != nil && f.Kind == inventory.NotLogged {
			p.lostEnd = f
		}
	}
}

// lostEntries returns why the audit log may lack a hold of a recording, or nil.
func (p *pruner) lostEntries(v *store.View) *store.Fault {
	return cmp.Or(v.Protection().LostEntries, p.lostEnd)
}

func errLostEntries(r store.Ref, f store.Fault) error {
	return fmt.Errorf("%v and perhaps others are kept, because a hold may be lost: %v; run `moldtape repair` for each recording that verify names, or `moldtape restore` if the audit log is missing", r, f)
}

// reasonToRemove names the rule that selects a segment, or returns "".
func (p *pruner) reasonToRemove(f store.File, age time.Duration) string {
	r := p.rules
	isTooLarge := p.BytesAfter > uint64(r.MaxBytes) && f.Number <= p.horizon
	switch {
	case f.State == store.Pruned, r.hasFreedEnough():
		return ""
	case r.needed != nil && f.State == store.Moved: // It takes no room.
		return ""
	case r.Keep >= 0 && age >= r.Keep:
		return cmp.Or(r.reason, "age")
	case f.Sealed.Before(r.Before):
		return "date"
	case isTooLarge && (f.Occupied() > 0 || f.IsLost()): // A lost one would be a hole again without its repair.
		return "size"
	}
	return ""
}

// survey counts the size of a recording, and tidies it unless it is protected.
func (p *pruner) survey(ctx context.Context, v *store.View) error {
	p.surveyed = append(p.surveyed, v)
	var size uint64
	for f := range v.Files() {
		size += f.Occupied()
		if f.State == store.InJournal {
			p.BytesJournal += f.Occupied()
		}
	}
	left := &remainder{joinable: max(v.Joinable(), p.rules.snapshotsBelow), snapshots: snapshot.List(v)}
	for _, s := range left.snapshots {
		size += s.Bytes
	}
	p.BytesBefore += size
	p.BytesAfter += size
	p.prunable[v] = left
	if p.protected(v) {
		return nil
	}
	return p.tidy(ctx, v)
}

// tidy removes what an interrupted process has left. Nearly always there is nothing, so it
// looks before it takes the lock of the archive.
func (p *pruner) tidy(ctx context.Context, v *store.View) error {
	segments, err := v.Leftovers()
	if err != nil {
		return err
	}
	snapshots, err := snapshot.Leftovers(v)
	if err != nil {
		return err
	}
	toRemove := len(segments) + len(snapshots) + p.prunable[v].useless()
	if toRemove == 0 {
		return nil
	}
	return p.change(v, func(c *store.Change) error {
		if err := p.removeLeftovers(ctx, c); err != nil {
			return err
		}
		return p.removeSnapshots(c)
	})
}

// protected reports whether a recording must be kept, and notes why.
func (p *pruner) protected(v *store.View) bool {
	switch protection := v.Protection(); {
	case protection.Hold != nil, p.due[v] != nil:
		p.Held = append(p.Held, v.Ref().String())
	case protection.Damaged != nil:
		p.Unreadable = append(p.Unreadable, v.Ref().String())
	default:
		return p.lostEntries(v) != nil // It is reported only if a rule selects a segment.
	}
	delete(p.prunable, v)
	return true
}

// readDueHolds also finds the hold of a date that is placed during the prune. Its node may not have the recordings that it covers.
func (p *pruner) readDueHolds() error {
	decisions, err := p.archive.Decisions()
	if err != nil || len(decisions) == p.decided {
		return err
	}
	due, err := p.archive.DueHolds(p.views)
	if err != nil {
		return err
	}
	p.due = due
	p.decided = len(decisions)
	return nil
}

// change runs fn, unless another process has placed a hold meanwhile.
func (p *pruner) change(v *store.View, fn func(*store.Change) error) error {
	return v.Change(func(c *store.Change) error {
		if err := p.readDueHolds(); err != nil {
			return err
		}
		if p.protected(v) {
			return nil
		}
		return fn(c)
	})
}

func (p *pruner) freed(size uint64) {
	p.BytesAfter -= min(p.BytesAfter, size)
	if needed := p.rules.needed; needed != nil {
		*needed -= min(*needed, size)
	}
}

func (p *pruner) removeSegment(ctx context.Context, f store.File, reason string) error {
	switch kept, err := p.archive.Backend().Keeps(ctx, f, p.DryRun); {
	case err != nil:
		return err
	case kept == store.NotUploaded:
		p.NotUploaded++
		return nil
	case kept != "":
		p.Locked = append(p.Locked, itemOf(f, kept))
		return nil
	}
	return p.change(f.View, func(c *store.Change) error {
		if f.Current().State == store.Pruned { // by another process
			p.freed(f.Occupied())
			return nil
		}
		if !p.DryRun {
			if err := c.Remove(ctx, f, p.auditEntry(f, reason)); err != nil {
				return err
			}
			p.Removed++
		}
		p.freed(f.Occupied())
		p.Items = append(p.Items, itemOf(f, reason))
		left := p.prunable[f.View]
		left.joinable = max(left.joinable, f.Bounds.Next)
		return p.removeSnapshots(c)
	})
}

func itemOf(f store.File, reason string) Item {
	return Item{
		Session: f.View.Ref().String(), Segment: f.Label, FirstSeq: f.Bounds.First, LastSeq: ledger.LastOf(f.Bounds.Seqs()),
		Messages: f.Messages, Bytes: uint64(f.Size), Sealed: f.Sealed, Reason: reason,
	}
}

func (p *pruner) auditEntry(f store.File, reason string) store.AuditEntry {
	item := itemOf(f, reason)
	return store.AuditEntry{
		Event: history.AuditPrune, Session: item.Session, By: p.by, Reason: reason, File: f.Name, SHA256: f.SHA256,
		FirstSeq: item.FirstSeq, LastSeq: item.LastSeq, Messages: item.Messages, Bytes: item.Bytes,
	}
}

// removeLeftovers deletes the files that an interrupted process left. It lists them again, because
// another process may have been at work on them.
func (p *pruner) removeLeftovers(ctx context.Context, c *store.Change) error {
	if p.DryRun {
		return nil
	}
	files, err := c.View().Leftovers()
	if err != nil {
		return err
	}
	for _, f := range files {
		if err := c.Remove(ctx, f, p.auditEntry(f, "an interrupted removal is finished")); err != nil {
			return err
		}
	}
	return snapshot.RemoveLeftovers(c)
}

// removeSnapshots removes the snapshots that are followed by pruned messages.
func (p *pruner) removeSnapshots(c *store.Change) error {
	v := c.View()
	left := p.prunable[v]
	for range left.useless() {
		s := left.snapshots[0]
		left.snapshots = left.snapshots[1:]
		if !p.DryRun {
			err := snapshot.RemoveWithin(c, s.Seq, p.by, cmp.Or(p.rules.reason, "the messages after it were pruned"))
			if err != nil && !errors.Is(err, snapshot.ErrNone) {
				return err
			}
		}
		p.freed(s.Bytes)
		p.Snapshots = append(p.Snapshots, Item{
			Session: v.Ref().String(), Segment: disk.SnapshotName(s.Seq), FirstSeq: s.Seq, LastSeq: s.Seq,
			Bytes: s.Bytes, Sealed: s.Time, Reason: "pruned",
		})
	}
	return nil
}

// pruneCaches gives the cached results the room that the segments have left. The newest
// recordings come first. A hold does not keep them, because they can be computed again.
func (p *pruner) pruneCaches() (failure error) {
	slices.SortStableFunc(p.surveyed, func(a, b *store.View) int { return cmp.Compare(b.Activity().LastTime, a.Activity().LastTime) })
	for _, v := range p.surveyed {
		size := cache.Size(v, cache.All)
		if size == 0 {
			continue
		}
		var upTo moldcast.Seq
		if left := p.prunable[v]; left != nil {
			upTo = left.joinable
		}
		kept := size - min(size, cache.Size(v, upTo))
		if p.BytesAfter+kept > uint64(p.rules.MaxBytes) {
			upTo = cache.All
			kept = 0
		}
		if !p.DryRun {
			if err := cache.RemoveUpTo(v, upTo); err != nil {
				if failure == nil {
					failure = err
				}
				kept = size
			}
		}
		p.BytesBefore += size
		p.BytesAfter += kept
		p.BytesCache += size - kept
	}
	return failure
}
