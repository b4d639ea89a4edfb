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

// A pruner is one call of Prune, or one round of Apply. It works in these steps:
//
//  1. It loads the recordings that the rules may concern, and counts the others by their cached sizes.
//  2. It sets aside the protected recordings: those with a hold (an order to delete nothing), and those whose manifest or
//     audit log is so damaged that a hold may be lost.
//  3. It goes through the segments of all recordings, oldest first, and removes those that a rule selects.
//  4. It removes the cached results that are obsolete or do not fit.
//
// Another process may place a hold at any time. So each removal checks the protection again, under the lock of the archive;
// see change. A dry run takes the same steps, and only skips the writes.
//
// The embedded Report is the result. Its BytesAfter is also the running size of the archive: it grows while the recordings
// are counted, shrinks with each removal, and is what the rule MaxBytes is compared with.
type pruner struct {
	Report
	archive *store.Archive
	rules   Rules
	by      string // the user, for the audit log

	views    []*store.View              // all recordings that are loaded for this prune
	counted  []*store.View              // those whose size addRecording has counted
	prunable map[*store.View]*remainder // those of counted that are not protected

	// firstUnloaded is the lowest number of a local segment whose recording is not loaded. MaxBytes selects no segment
	// with a higher number, because the oldest segments must be removed first.
	firstUnloaded uint64

	lostEnd       *store.Fault // set if the audit log may have lost its last entries; see findLostEnd
	due           store.Due    // the holds that cover a recording, but are not placed on it yet
	decisionsRead int          // the length of Archive.Decisions when due was computed, or -1

	// holdErr says that a due hold cannot be placed, as on a full disk, or that it is unknown whether one is due. That keeps only
	// the recordings concerned, so it ends neither this round nor the next.
	holdErr error
}

// remainder is what is left of a recording. The pruner tracks that itself, because a dry run does not change the View. A
// snapshot is an application's state at some message, from which it continues with the following messages.
type remainder struct {
	joinable  moldcast.Seq // one past the highest pruned message, or 0
	snapshots []snapshot.Info
}

// obsoleteSnapshots counts the first snapshots that are followed by pruned messages. No reader can continue from them.
func (r *remainder) obsoleteSnapshots() int {
	return sort.Search(len(r.snapshots), func(i int) bool { return r.snapshots[i].Seq >= r.joinable })
}

func newPruner(a *store.Archive, r Rules, dryRun bool, by string) *pruner {
	if r.MaxBytes < 0 {
		r.MaxBytes = math.MaxInt64
	}
	return &pruner{
		DryRun: dryRun, Items: []Item{}, Snapshots: []Item{}, Locked: []Item{}, Held: []string{}, Unreadable: []string{},
		archive: a, rules: r, by: by, prunable: map[*store.View]*remainder{}, firstUnloaded: math.MaxUint64, decisionsRead: -1,
	}
}

// prune runs all steps. isWanted selects the recordings that are loaded.
func (p *pruner) prune(ctx context.Context, isWanted func(*store.CachedInfo) bool) (Report, error) {
	all, err := p.archive.Load(store.Query{NeedsView: isWanted}) // all.Cached describes those that are not loaded.
	if err != nil {
		return p.Report, err
	}
	p.views = all.Views
	if err := p.readDueHolds(); err != nil {
		return p.Report, err
	}
	if !p.DryRun {
		p.holdErr = p.due.Place()
	}
	err = p.run(ctx, all)
	cacheErr := p.pruneCaches()
	p.Over = p.BytesAfter - min(p.BytesAfter, uint64(p.rules.MaxBytes))
	if p.rules.Keep <= 0 {
		p.ClockSteps = 0 // Steps of the clock matter only for a limit of age.
	}
	return p.Report, cmp.Or(err, cacheErr)
}

// addCached counts the size of the recordings that are not loaded. It returns placeholders, in the form of pruned
// segments, that only say when their segments were sealed. The function ages sums the times between consecutive seals, and would
// otherwise take the long time between two loaded segments for a step of the clock.
func (p *pruner) addCached(cached []*store.CachedInfo) (segments []store.File) {
	var seals []store.Seal
	for _, x := range cached {
		p.BytesBefore += x.OnDisk.Bytes
		p.BytesAfter += x.OnDisk.Bytes
		p.firstUnloaded = min(p.firstUnloaded, x.OnDisk.First)
		seals = append(seals, x.Seals...)
	}
	slices.SortFunc(seals, func(a, b store.Seal) int { return cmp.Compare(a.Number, b.Number) })
	for _, s := range slices.CompactFunc(seals, func(a, b store.Seal) bool { return a.Number == b.Number }) {
		// Lost builds the description of a segment without its file. From an empty Listed, it has only the number and the
		// time.
		segments = append(segments, store.File{State: store.Pruned, Loaded: time.Now(), Info: history.Listed{}.Lost(s.Number, s.Time)})
	}
	return segments
}

// run removes the segments that the rules select. A failed removal ends it. After a problem with only one recording, it
// continues with the others, and returns the first such error.
func (p *pruner) run(ctx context.Context, all store.Recordings) (failure error) {
	p.findLostEnd()
	segments := p.addCached(all.Cached)
	views := all.Views
	if p.rules.only != nil {
		views = p.rules.only
	}
	for _, v := range views {
		segments = append(segments, v.Segments()...)
		err := p.addRecording(ctx, v)
		if failure == nil {
			failure = err
		}
	}
	age := p.sortByAge(segments)
	for i, f := range segments {
		if p.prunable[f.View] == nil { // It is protected, or a placeholder.
			continue
		}
		f = f.Current()
		switch reason, lost := p.reasonToRemove(f, age[i]), p.lostEntries(f.View); {
		case reason == "": // No rule selects it.
		case p.due.Unknown[f.View] != nil:
			p.holdErr = p.due.Unknown[f.View]
		case lost != nil && !f.View.Protection().IsHeld(): // The lost entries may have had a hold, so the segment stays.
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
	isTooLarge := p.BytesAfter > uint64(r.MaxBytes) && f.Number <= p.firstUnloaded
	switch {
	case f.State == store.Pruned, r.hasFreedEnough():
		return ""
	case r.bytesToFree != nil && f.State == store.Moved: // Only the bucket has the segment, so its removal frees no disk space.
		return ""
	case r.Keep >= 0 && age >= r.Keep:
		return cmp.Or(r.reason, "age")
	case f.Sealed.Before(r.Before):
		return "date"
	case isTooLarge && (f.Occupied() > 0 || f.IsLost()):
		// Removing a lost segment, of which only the entry in the audit log is left, frees nothing. But if that entry stayed,
		// its messages would count as missing again once the segment that has repaired them is pruned.
		return "size"
	}
	return ""
}

// addRecording counts the size of a recording. Unless that is protected, it also finishes interrupted removals.
func (p *pruner) addRecording(ctx context.Context, v *store.View) error {
	p.counted = append(p.counted, v)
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
	return p.finishInterrupted(ctx, v)
}

// finishInterrupted removes what an interrupted process has left. Nearly always there is nothing, so it checks that before
// it takes the lock of the archive.
func (p *pruner) finishInterrupted(ctx context.Context, v *store.View) error {
	segments, err := v.Leftovers()
	if err != nil {
		return err
	}
	snapshots, err := snapshot.Leftovers(v)
	if err != nil {
		return err
	}
	toRemove := len(segments) + len(snapshots) + p.prunable[v].obsoleteSnapshots()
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

// protected reports whether a recording must be kept. It adds a held or damaged recording to the report, and removes it from
// prunable.
func (p *pruner) protected(v *store.View) bool {
	switch protection := v.Protection(); {
	case protection.IsHeld(), p.due.Holds[v] != nil:
		p.Held = append(p.Held, v.Ref().String())
	case protection.Damaged != nil:
		p.Unreadable = append(p.Unreadable, v.Ref().String())
	default:
		return p.lostEntries(v) != nil || p.due.Unknown[v] != nil // run reports these cases, but only if a rule selects a segment.
	}
	delete(p.prunable, v)
	return true
}

// readDueHolds updates due if the audit log has new decisions. So it notices the hold of a date that is placed during
// the prune. That hold may not be placed on each recording, because the node that has placed it may not have all of them.
func (p *pruner) readDueHolds() error {
	decisions, err := p.archive.Decisions()
	if err != nil || len(decisions) == p.decisionsRead {
		return err
	}
	due, err := p.archive.DueHolds(p.views, p.rules.isOffline)
	if err != nil {
		return err
	}
	p.due = due
	p.rules.isOffline = due.IsOffline
	p.decisionsRead = len(decisions)
	return nil
}

// change runs fn under the lock of View.Change, unless another process has placed a hold meanwhile.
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
	if needed := p.rules.bytesToFree; needed != nil {
		*needed -= min(*needed, size)
	}
}

// removeSegment removes a segment that a rule has selected, unless the backend keeps it. Then it removes the snapshots that
// have become obsolete.
func (p *pruner) removeSegment(ctx context.Context, f store.File, reason string) error {
	switch kept, err := p.backendKeeps(ctx, f); {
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
		if f.Current().State == store.Pruned { // Another process was faster.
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

// backendKeeps returns the backend's reason to keep a segment: it has no intact uploaded copy yet, or the storage has locked it.
//
// An uploaded copy is usually read once more before its local file is deleted. But a full disk loses the live feed, so it cannot
// wait for a bucket that is down, and then the check at the time of the upload must do.
func (p *pruner) backendKeeps(ctx context.Context, f store.File) (string, error) {
	backend, isDiskFull := p.archive.Backend(), p.rules.bytesToFree != nil
	if !isDiskFull || !p.rules.isOffline {
		kept, err := backend.Keeps(ctx, f, p.DryRun)
		if !isDiskFull || !errors.Is(err, store.ErrUnavailable) || ctx.Err() != nil {
			return kept, err
		}
		p.rules.isOffline = true
	}
	const withoutReading = true
	return backend.Keeps(ctx, f, withoutReading)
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
	for range left.obsoleteSnapshots() {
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

// pruneCaches removes the cached results of pruned messages, and those that do not fit into MaxBytes beside the segments.
// The newest recordings keep theirs first. A hold does not keep them, because they can be computed again.
func (p *pruner) pruneCaches() (failure error) {
	slices.SortStableFunc(p.counted, func(a, b *store.View) int { return cmp.Compare(b.Activity().LastTime, a.Activity().LastTime) })
	for _, v := range p.counted {
		size := cache.Size(v, cache.All)
		if size == 0 {
			continue
		}
		var upTo moldcast.Seq // The results up to this message are removed.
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
