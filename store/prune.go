package store

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Retention says which segments Prune removes. One matching rule is enough.
type Retention struct {
	Keep     time.Duration // segments of at least this age; negative: no limit
	MaxBytes int64         // the oldest segments until the archive fits; negative: no limit
	Before   time.Time     // segments sealed before this date; zero: no limit
}

// PruneItem is a segment or a snapshot that Prune removes.
type PruneItem struct {
	Session  string       `json:"session"`
	Segment  string       `json:"segment"`   // "000012.sst" or "snapshots/SEQ"
	FirstSeq moldcast.Seq `json:"first_seq"` // 0 if it holds no message
	LastSeq  moldcast.Seq `json:"last_seq"`  // inclusive
	Messages uint64       `json:"messages"`
	Bytes    uint64       `json:"bytes"`
	Sealed   time.Time    `json:"sealed"`
	Reason   string       `json:"reason"` // "age", "date" or "size"; "pruned" for a snapshot
}

// PruneReport says what Prune removed, or what it would remove in a dry run.
type PruneReport struct {
	DryRun       bool        `json:"dry_run"`
	Items        []PruneItem `json:"segments"`  // oldest first
	Snapshots    []PruneItem `json:"snapshots"` // the messages that follow them were pruned
	Removed      int         `json:"removed"`   // segments; 0 in a dry run
	BytesBefore  uint64      `json:"bytes_before"`
	BytesAfter   uint64      `json:"bytes_after"`
	BytesJournal uint64      `json:"bytes_journal"` // part of BytesAfter that is not sealed yet
	Over         uint64      `json:"over_bytes"`    // part of BytesAfter above MaxBytes
	Held         []string    `json:"held"`          // recordings on hold
	Unreadable   []string    `json:"unreadable"`    // recordings kept because their manifest is damaged
	Locked       []PruneItem `json:"locked"`        // kept by the object lock of a bucket
	NotUploaded  int         `json:"not_uploaded"`  // segments kept because the archive has a bucket that lacks them
	ClockSteps   int         `json:"clock_steps"`   // steps of the clock that did not count as age
}

// maxClockStep is the longest time between two seals that counts as age.
const maxClockStep = 7 * 24 * time.Hour

// ages returns the age of each segment. The segments are sorted by number and
// include removed ones.
//
// An age is the sum of the steps from seal to seal, and then to now. A step that
// is negative or longer than maxClockStep counts as zero, so a clock that is
// wrong by years makes nothing old. The second result counts the long steps.
func ages(segments []*segment, now time.Time) (ages []time.Duration, ignored int) {
	ages = make([]time.Duration, len(segments))
	var sum time.Duration
	later, steps := now, 0
	for i, s := range slices.Backward(segments) {
		if step := later.Sub(s.Sealed); step.Abs() > maxClockStep {
			steps++
		} else if step > 0 {
			sum += step
		}
		later = s.Sealed
		// The monotonic clock proves the age on a node that seals nothing more.
		sum = max(sum, time.Since(s.loaded))
		ages[i] = sum
		// Several processes seal out of order, which makes the sum too large.
		if plain := now.Sub(s.Sealed); plain > -maxClockStep {
			ages[i] = min(sum, max(plain, 0))
		}
		if !s.removed.Load() {
			ignored = steps
		}
	}
	return ages, ignored
}

// Prune removes whole segments, oldest first, and the snapshots that cannot be
// continued afterwards. It never removes anything of a recording on hold. It
// works beside writers and readers. The argument by names the user for the
// audit log. After an error, the report says what was removed until then.
func (a *Archive) Prune(ctx context.Context, r Retention, dryRun bool, by string) (PruneReport, error) {
	p := pruner{by: by, joinable: map[*View]moldcast.Seq{}, snapshots: map[*View][]SnapshotInfo{}}
	p.PruneReport = PruneReport{DryRun: dryRun, Items: []PruneItem{}, Snapshots: []PruneItem{}, Locked: []PruneItem{}, Held: []string{}, Unreadable: []string{}}
	err := cmp.Or(a.refresh(true), a.readHolds())
	if err == nil && a.catalog != nil {
		if err = a.catalog.checkHolds(); err == nil && !dryRun {
			a.abortUploads(ctx, a.catalog.bucket, "", day) // Their nodes may never return.
		}
	}
	if err == nil {
		err = p.run(ctx, a, r)
	}
	if r.MaxBytes >= 0 {
		p.Over = p.BytesAfter - min(p.BytesAfter, uint64(r.MaxBytes))
	}
	if r.Keep <= 0 {
		p.ClockSteps = 0
	}
	if int64(p.ClockSteps) > a.clockSteps.Swap(int64(p.ClockSteps)) {
		a.opts.Log.Warn("a pause of more than 7 days between two seals does not count as age; check the clock, or use prune --before", "steps", p.ClockSteps)
	}
	return p.PruneReport, err
}

// pruner is one call of Prune.
type pruner struct {
	PruneReport
	by        string
	joinable  map[*View]moldcast.Seq   // of the recordings that may be pruned
	snapshots map[*View][]SnapshotInfo // that are left
}

func (p *pruner) run(ctx context.Context, a *Archive, r Retention) (failure error) {
	var segments []*segment
	for _, v := range a.Views() {
		v.manifest.mu.Lock()
		segments = slices.AppendSeq(segments, maps.Values(v.manifest.segments))
		v.manifest.mu.Unlock()
		failure = cmp.Or(failure, p.survey(v))
	}
	slices.SortFunc(segments, func(a, b *segment) int {
		if a.origin != nil { // Each node has its own numbers.
			return cmp.Or(a.Sealed.Compare(b.Sealed), cmp.Compare(a.Number, b.Number))
		}
		return cmp.Or(cmp.Compare(a.Number, b.Number), a.Sealed.Compare(b.Sealed))
	})
	var age []time.Duration
	age, p.ClockSteps = ages(segments, a.opts.Clock())
	for i, s := range segments {
		var err error
		switch _, allowed := p.joinable[s.view]; {
		case !allowed || s.removed.Load():
		case r.Keep >= 0 && age[i] >= r.Keep:
			err = p.removeSegment(ctx, s, "age")
		case s.Sealed.Before(r.Before):
			err = p.removeSegment(ctx, s, "date")
		case r.MaxBytes >= 0 && p.BytesAfter > uint64(r.MaxBytes) && s.occupied() > 0:
			err = p.removeSegment(ctx, s, "size")
		}
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
	}
	return failure
}

// survey counts the size of a recording, and finishes interrupted removals.
func (p *pruner) survey(v *View) error {
	size := v.Info().BytesDisk
	v.mu.Lock()
	for _, r := range v.runs {
		p.BytesJournal += uint64(r.size)
	}
	for _, s := range v.segments {
		size -= min(size, uint64(s.Size)-s.occupied())
	}
	v.mu.Unlock()
	p.snapshots[v] = v.snapshotInfos()
	for _, s := range p.snapshots[v] {
		size += s.Bytes
	}
	p.BytesBefore += size
	p.BytesAfter += size
	if p.protected(v) {
		return nil
	}
	p.joinable[v] = v.Joinable()
	return p.change(v, func() error { return cmp.Or(p.removeLeftovers(v), p.removeSnapshots(v)) })
}

// protected reports whether a recording must be kept, and notes why.
func (p *pruner) protected(v *View) bool {
	switch hold, damaged := v.protection(); {
	case hold != nil:
		p.Held = append(p.Held, v.ref.String())
	case damaged != nil:
		p.Unreadable = append(p.Unreadable, v.ref.String())
	default:
		return false
	}
	delete(p.joinable, v)
	return true
}

// change runs fn, unless another process has placed a hold meanwhile.
func (p *pruner) change(v *View, fn func() error) error {
	return v.change(func() error {
		if p.protected(v) {
			return nil
		}
		return fn()
	})
}

func (p *pruner) removeSegment(ctx context.Context, s *segment, reason string) error {
	v := s.view
	// This process may lack the configuration of the one that uploads.
	if s.waiting() || s.remote.Load() == nil && v.archive.Uploads() {
		p.NotUploaded++
		return nil
	}
	return p.change(v, func() error {
		if s.removed.Load() { // by another process
			p.BytesAfter -= min(p.BytesAfter, s.occupied())
			return nil
		}
		item := PruneItem{
			Session: v.ref.String(), Segment: s.label(), FirstSeq: s.Bounds.First, LastSeq: lastOf(s.Bounds.seqs()),
			Messages: s.Messages, Bytes: uint64(s.Size), Sealed: s.Sealed, Reason: reason,
		}
		locked, err := p.remove(ctx, s, reason)
		if item.Reason = cmp.Or(locked, reason); locked != "" {
			p.Locked = append(p.Locked, item)
		}
		if err != nil || locked != "" {
			return err
		}
		if !p.DryRun {
			p.Removed++
		}
		p.BytesAfter -= min(p.BytesAfter, s.occupied())
		p.Items = append(p.Items, item)
		p.joinable[v] = max(p.joinable[v], s.Bounds.Next)
		return p.removeSnapshots(v)
	})
}

// remove removes a segment unless this is a dry run, or says why a bucket keeps it.
func (p *pruner) remove(ctx context.Context, s *segment, reason string) (locked string, err error) {
	v := s.view
	switch {
	case s.origin != nil:
		return s.removeObject(ctx, p.auditEntry(s, reason), p.DryRun)
	case p.DryRun:
		return "", nil
	}
	if err := v.archive.checkAuditWritable(); err != nil {
		return "", err
	}
	if err := s.logRemoval(func() error { return v.appendManifest(manifestEntry{Removed: &s.sealedFile}) }); err != nil {
		return "", err
	}
	return "", p.deleteFile(s, reason)
}

func (p *pruner) auditEntry(s *segment, reason string) AuditEntry {
	return AuditEntry{
		Event: AuditPrune, Session: s.view.ref.String(), By: p.by, Reason: reason, File: s.name(), SHA256: s.SHA256,
		FirstSeq: s.Bounds.First, LastSeq: lastOf(s.Bounds.seqs()), Messages: s.Messages, Bytes: uint64(s.Size),
	}
}

// logRemoval writes a line about the removal of s. If the disk has no room even
// for that line, the file is deleted first. After a crash in between, Verify
// reports the file as missing.
func (s *segment) logRemoval(write func() error) error {
	if err := write(); !diskFull(err) {
		return err
	}
	s.view.archive.tables.Remove(s)
	return cmp.Or(s.view.archive.dir.remove(s.name()), write())
}

// deleteFile deletes a segment that the manifest lists as removed.
func (p *pruner) deleteFile(s *segment, reason string) error {
	a := s.view.archive
	if err := s.logRemoval(func() error { return a.Audit(p.auditEntry(s, reason)) }); err != nil {
		return err
	}
	return cmp.Or(a.dir.remove(s.name()), a.dir.sync(s.view.ref.dir()))
}

// removeLeftovers deletes the files that an interrupted process left.
func (p *pruner) removeLeftovers(v *View) error {
	if p.DryRun {
		return nil
	}
	numbers, err := v.archive.dir.numbers(v.ref.dir(), segmentSuffix)
	for _, n := range numbers {
		if s := v.segment(n); s != nil && s.removed.Load() && err == nil {
			err = p.deleteFile(s, "an interrupted removal is finished")
		}
	}
	return cmp.Or(err, v.removeSnapshotLeftovers())
}

// removeSnapshots removes the snapshots and checkpoints that are followed by pruned messages.
func (p *pruner) removeSnapshots(v *View) error {
	if !p.DryRun && p.joinable[v] > 0 && v.archive.catalog == nil {
		if err := v.removeCheckpoints(p.joinable[v]); err != nil {
			return err
		}
	}
	for len(p.snapshots[v]) > 0 && p.snapshots[v][0].Seq < p.joinable[v] {
		s := p.snapshots[v][0]
		p.snapshots[v] = p.snapshots[v][1:]
		if !p.DryRun {
			if err := v.removeSnapshot(s.Seq, p.by, "the messages after it were pruned"); err != nil && !errors.Is(err, ErrNoSnapshot) {
				return err
			}
		}
		p.BytesAfter -= min(p.BytesAfter, s.Bytes)
		p.Snapshots = append(p.Snapshots, PruneItem{
			Session: v.ref.String(), Segment: snapshotName(s.Seq), FirstSeq: s.Seq, LastSeq: s.Seq, Bytes: s.Bytes, Sealed: s.Time, Reason: "pruned",
		})
	}
	return nil
}
