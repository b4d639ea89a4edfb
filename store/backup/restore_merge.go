package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/verify"
)

// This file adds what the sources have beyond the files of the restored audit log. That is the repairs and holds that were
// made on the bucket, and any other history of the archive:
//
//	backup    log lines 1..50, 51a..60a     the disk then went back to line 50, and the capture continued
//	bucket    log lines 1..50, 51b..90b     the newest log, which is restored
//
// The files of 51a..60a cannot simply be copied, because the same names and numbers may stand for other takes there.
// So a repair places their messages, and those that it leaves out get a take of their own (restore_rest.go).
// All that happens in the stage, the folder in which the restore collects the archive before it publishes it.
//
// A take is one recording of a session, which has several if its sender has restarted. "Theirs" is a recording of a source, and
// "ours" is one of the stage. A void recording is one that does not count, such as a deleted one.
//
// A restoration is one call of Restore. Its earlier steps have filled the stage from r.sources (backups and folders of a
// bucket), and have listed the files without an intact copy in r.damaged. A source has diverged if it has log lines that the
// restored log lacks. An error ends the restore; what merely cannot be restored goes to r.report, or first to r.lostMessages.

// A Repairer copies from a recording of another archive by the rules of a repair. Package repair has one.
type Repairer interface {
	// Sync fills, creates or splits the recordings of the same session.
	Sync(ctx context.Context, a *store.Archive, theirs *store.View) error

	// Fill changes only one recording, which may be damaged.
	Fill(ctx context.Context, ours, theirs *store.View) error

	// CopyUnsequenced adds the unsequenced packets that none of some takes has.
	CopyUnsequenced(ctx context.Context, takes []*store.View, theirs *store.View) error
}

// without returns the parts of ranges that are not in others.
func without(ranges, others []moldcast.Range) []moldcast.Range {
	all, known := moldcast.SetOf(ranges), moldcast.SetOf(others)
	return known.Missing(all.Ranges()...)
}

// takesOf returns the recordings with the channel and the session of ref.
func takesOf(a *store.Archive, ref store.Ref) []*store.View {
	return slices.DeleteFunc(slices.Clone(a.Resident().Named(ref.Session)), func(v *store.View) bool { return v.Ref().Channel != ref.Channel })
}

// sameTakes returns the candidates whose messages show that they are of the same take as v.
func sameTakes(ctx context.Context, v *store.View, candidates []*store.View) []*store.View {
	best, agreement := compare.Best(ctx, v, candidates)
	if !agreement.IsSameTake() {
		return nil
	}
	return best
}

func distinct(views []*store.View) []*store.View {
	slices.SortFunc(views, func(a, b *store.View) int { return a.Ref().Compare(b.Ref()) })
	return slices.Compact(views)
}

// A merge is a restoration whose stage is open as an archive, so that a repair can change it.
type merge struct {
	*restoration
	result *store.Archive
}

// views lists the recordings of the stage as they are now. Only this process changes the stage, so all of them are in memory.
func (m merge) views() []*store.View { return m.result.Resident().Views() }

// An addition is a recording of a source that may have something new, if only a hold.
type addition struct {
	theirs      *store.View
	wanted      []moldcast.Range // the numbers that no restored file accounts for
	needsRepair bool
	isJoined    bool // theirs is the bucket's view, which may also have the packets of other nodes
}

// These are the argument needsWriter of inStage.
const (
	withoutWriter = false
	withWriter    = true
)

// inStage opens the stage as an archive, and calls change. It opens it for writing only if necessary, because that seals the
// restored journals.
func (r *restoration) inStage(ctx context.Context, needsWriter bool, change func(merge) error) error {
	o, open := r.Options, bucket.Open
	o.Batch = true
	o.MinFree = int64(r.to.space.Reserve)
	if needsWriter {
		open = bucket.OpenWriter
	}
	a, err := open(r.to.stage().Root, o)
	if err != nil {
		return err
	}
	seal := func() error {
		if !needsWriter {
			return nil
		}
		return a.Seal(ctx, nil)
	}
	loadAll := func() error {
		_, err := a.Load(store.Query{}) // The zero Query selects all recordings.
		return err
	}
	for _, step := range []func() error{seal, loadAll, func() error { return change(merge{r, a}) }, seal, ctx.Err} {
		if err := step(); err != nil {
			return errors.Join(err, a.Close())
		}
	}
	return a.Close()
}

// mergeSources merges each source that has more than the stage, and then the repairs and holds of each bucket.
func (r *restoration) mergeSources(ctx context.Context) error {
	var histories []*source
	err := r.inStage(ctx, withoutWriter, func(m merge) error {
		m.verifyDamaged(ctx)
		histories = slices.DeleteFunc(slices.Clone(r.sources), m.includes)
		return nil
	})
	if err != nil {
		return err
	}
	for _, s := range histories {
		if err := r.mergeHistory(ctx, s); err != nil {
			return fmt.Errorf("what only %s has cannot be added: %w; restore again, or leave that copy out", s.name, err)
		}
	}
	isDone := map[string]bool{}
	for _, s := range r.sources {
		url := strings.TrimSuffix(s.name, "/"+s.id) // the whole bucket, and not the folder of one node
		if !s.isBucket() || isDone[url] {
			continue
		}
		isDone[url] = true
		if err := r.mergeFrom(ctx, url, r.Options, r.ofBucket); err != nil {
			return fmt.Errorf("the repairs and holds of %s cannot be added: %w; restore again", url, err)
		}
	}
	return nil
}

func (r *restoration) mergeHistory(ctx context.Context, s *source) error {
	if s.hasDiverged {
		r.notef("%s has another history of this archive, up to %s; its messages and holds are added, but not its later audit log, statements and snapshots", s.name, s.last.Time.Format(time.RFC3339))
	}
	o := r.Options
	o.UploadsHaveEnded = true // The source is lost or replaced, so nothing of it counts as still to be uploaded.
	if err := r.mergeFrom(ctx, s.name, o, func(views []*store.View) []addition { return r.ofHistory(s, views) }); err != nil {
		return err
	}
	// An upload may have stopped between a segment and its seal, the object with its description and hash. No View of the
	// bucket reads such a segment, so it is merged as a single file.
	var unsealed []looseFile
	for _, c := range s.segments {
		if hasFile := c.Open != nil; s.isBucket() && hasFile && c.Info.SHA256 == "" && r.isOtherSegment(c) {
			unsealed = append(unsealed, looseFile{c.Ref, c.Ref.File(disk.SegmentName(c.Info.Number)), contentOf(c.Open)})
		}
	}
	return r.mergeFiles(ctx, unsealed, func(m merge, theirs *store.View) error { return m.addUnsealed(ctx, theirs) })
}

// addUnsealed merges an uploaded segment that lacks its seal. The merge of the other segments of its source may have left a
// hole for it, which it fills.
func (m merge) addUnsealed(ctx context.Context, theirs *store.View) error {
	takes, held := m.around(theirs, moldcast.NewDay), moldcast.SetOf(theirs.Coverage())
	awaitsIt := func(v *store.View) bool {
		return slices.ContainsFunc(m.lostMessages[v.Ref()], func(f store.Fault) bool { return held.Overlaps(f.Seqs()) })
	}
	if i := slices.IndexFunc(takes, awaitsIt); i >= 0 {
		if err := m.onlyRetryable(m.Repairer.Fill(ctx, takes[i], theirs)); err != nil {
			return err
		}
	}
	return m.keepRest(ctx, addition{theirs: theirs, wanted: held.Ranges()}, takes)
}

// A looseFile is a segment or a journal that no view of its source reads.
type looseFile struct {
	ref     store.Ref
	name    string
	content content
}

// mergeFiles passes each file to add, as a recording.
func (r *restoration) mergeFiles(ctx context.Context, files []looseFile, add func(merge, *store.View) error) error {
	if len(files) == 0 {
		return nil
	}
	return r.inStage(ctx, withWriter, func(m merge) error {
		for _, file := range files {
			if err := r.withAlone(ctx, file, func(v *store.View) error { return add(m, v) }); err != nil {
				return err
			}
		}
		return r.removeAlone()
	})
}

// withAlone passes one file to use, as the recording of a temporary archive.
func (r *restoration) withAlone(ctx context.Context, file looseFile, use func(*store.View) error) error {
	a, err := r.openAlone(ctx, file.name, file.content)
	if err != nil {
		return err
	}
	defer a.Close()
	if err := a.Seal(ctx, nil); err != nil {
		return err
	}
	v, err := a.LoadOne(file.ref, store.FilesOnly)
	if err != nil {
		return err
	}
	return use(v)
}

// verifyDamaged stores the damage, so that no list calls these recordings complete. It withdraws the faults that a repair has ended.
func (m merge) verifyDamaged(ctx context.Context) {
	if len(m.damaged) == 0 {
		return
	}
	found, err := verify.Run(ctx, m.result, slices.Compact(slices.SortedFunc(maps.Values(m.damaged), store.Ref.Compare)), nil)
	if err != nil {
		m.notef("the damaged files are not checked: %v; run `moldtape verify`", err)
		return
	}
	verified := store.Recordings{Views: m.views()}
	m.report.Faults = slices.DeleteFunc(m.report.Faults, func(f store.Fault) bool {
		ref, wasDamaged := m.damaged[f.File]
		remains := slices.ContainsFunc(found.Faults, func(o store.Fault) bool { return o.File == f.File })
		held, _ := rangesIn(verified, ref)
		return wasDamaged && !remains && moldcast.CountIn(held, f.Seqs()) == f.Seqs().Len()
	})
}

// includes reports whether a source is only an earlier state of the stage.
func (m merge) includes(s *source) bool {
	if s.hasDiverged {
		return false
	}
	stage := store.Recordings{Views: m.views()}
	for ref, held := range s.held {
		// rangesIn returns the held and the pruned messages of the stage, and both count as known.
		if len(without(held, slices.Concat(rangesIn(stage, ref)))) > 0 {
			return false
		}
	}
	return !slices.ContainsFunc(s.segments, m.isOtherSegment)
}

// isOtherSegment reports whether the restored archive has another segment with that number, or none.
func (r *restoration) isOtherSegment(c bucket.Segment) bool {
	ours := r.recording(c.Ref).manifest.Segments[c.Info.Number]
	return ours == nil || ours.SHA256 != c.Info.SHA256 && ours.Magic != c.Info.Magic
}

// ofHistory returns the additions for the recordings of one source.
func (r *restoration) ofHistory(s *source, views []*store.View) (all []addition) {
	for _, theirs := range views {
		x := addition{theirs: theirs}
		known := theirs.Pruned()
		for f := range theirs.Files() {
			ours := r.recording(theirs.Ref()).manifest.Segments[f.Number]
			// A journal has no hash. Unless the source has diverged, our segment with its number is its sealed form.
			numberSuffices := f.SHA256 == "" && !s.hasDiverged
			if ours != nil && (ours.SHA256 == f.SHA256 || numberSuffices) {
				known = append(known, rangesOf(f.Info)...)
			} else {
				x.needsRepair = true
			}
		}
		x.wanted = without(append(theirs.Coverage(), theirs.Extent()), known)
		all = append(all, x)
	}
	return all
}

// ofBucket finds the repairs and holds that were made on the bucket. It leaves out what only other nodes have recorded.
func (r *restoration) ofBucket(views []*store.View) (all []addition) {
	for _, theirs := range views {
		x := addition{theirs: theirs, isJoined: true}
		var isOurs, isOfOthers bool
		for _, f := range theirs.Segments() {
			switch {
			case bucket.IsPatch(f): // A repair of the bucket has stored it.
				x.needsRepair = true
				x.wanted = without(append(x.wanted, rangesOf(f.Info)...), theirs.Pruned())
			case slices.ContainsFunc(r.sources, func(s *source) bool { return s.id == f.Uploader() }):
				isOurs = true
			default:
				isOfOthers = true
			}
		}
		if isOurs || !isOfOthers {
			all = append(all, x)
		}
	}
	return all
}

// mergeFrom opens the archive name, and merges the messages and the holds of the recordings that pick chooses.
func (r *restoration) mergeFrom(ctx context.Context, name string, o bucket.Options, pick func([]*store.View) []addition) error {
	from, err := bucket.Open(name, o)
	if err != nil {
		return err
	}
	defer from.Close()
	found, err := from.Load(store.Query{})
	if err != nil {
		return err
	}
	all := pick(found.Views)
	changed := slices.DeleteFunc(slices.Clone(all), func(x addition) bool {
		return !x.needsRepair || x.theirs.Activity().IsVoid() || x.theirs.Info().IsPruned()
	})
	return r.inStage(ctx, len(changed) > 0, func(m merge) error {
		if err := m.addMessages(ctx, changed); err != nil {
			return err
		}
		for _, x := range all {
			if err := m.placeHolds(ctx, x.theirs); err != nil {
				return err
			}
		}
		return m.placeDateHolds(from)
	})
}

// takesToFill returns our recordings of the same take that Repairer.Sync cannot repair: those that are or may be damaged, and
// those of a raw feed, which has no sequence numbers.
func (m merge) takesToFill(ctx context.Context, x addition) []*store.View {
	damaged := slices.Collect(maps.Values(m.damaged))
	takes := slices.DeleteFunc(m.around(x.theirs, moldcast.NewDay), func(v *store.View) bool {
		held := moldcast.SetOf(v.Coverage())
		mayBeDamaged := x.isJoined && slices.ContainsFunc(x.wanted, held.Overlaps) // The segments that stay in the bucket were not read.
		return !mayBeDamaged && !slices.Contains(damaged, v.Ref()) && !v.Info().IsRaw()
	})
	return sameTakes(ctx, x.theirs, takes)
}

// addMessages repairs the stage from some recordings. It fills the damaged ones first, because Sync refuses a channel with
// damage.
func (m merge) addMessages(ctx context.Context, all []addition) error {
	for _, x := range all {
		for _, ours := range m.takesToFill(ctx, x) {
			if err := m.onlyRetryable(m.Repairer.Fill(ctx, ours, x.theirs)); err != nil {
				return err
			}
		}
	}
	for _, x := range all {
		if err := m.onlyRetryable(m.Repairer.Sync(ctx, m.result, x.theirs)); err != nil {
			return err
		}
	}
	for _, x := range all {
		if err := m.keepRest(ctx, x, m.around(x.theirs, moldcast.NewDay)); err != nil {
			return err
		}
		m.noteLost(x)
		if err := m.addUnsequenced(ctx, x); err != nil {
			return err
		}
	}
	return nil
}

// noteLost remembers what another history has stored and lost. Another source may still fill that hole.
func (m merge) noteLost(x addition) {
	for _, h := range x.theirs.Holes() {
		if h.Reason != moldcast.Damaged || !slices.ContainsFunc(x.wanted, h.Range.Overlaps) {
			continue
		}
		for _, ours := range m.around(x.theirs, 0) {
			fault := store.NewFault(ours.Ref(), ours.Ref().Dir(), h.Range, x.theirs.Archive().Dir()+" knows of these messages, but no copy has them intact")
			m.lostMessages[ours.Ref()] = append(m.lostMessages[ours.Ref()], fault)
		}
	}
}

// onlyRetryable returns the error of a repair only if another attempt may succeed, as after a full disk. Any other error
// becomes a note, and keepRest then saves the messages.
func (m merge) onlyRetryable(err error) error {
	mayPass := errors.Is(err, store.ErrDiskFull) || errors.Is(err, store.ErrUnavailable) || errors.Is(err, context.Canceled)
	if err == nil || mayPass {
		return err
	}
	m.notef("a repair is not finished: %v", err)
	return nil
}

// addUnsequenced copies the packets without sequence numbers that our takes lack. It copies none from a view that may have
// other nodes' packets, and none into a pruned take, from which they may have been deleted on purpose.
func (m merge) addUnsequenced(ctx context.Context, x addition) error {
	takes := m.around(x.theirs, 0)
	isPruned := slices.ContainsFunc(takes, func(v *store.View) bool { return len(v.Pruned()) > 0 })
	if x.isJoined || isPruned || len(takes) == 0 {
		return nil
	}
	return m.Repairer.CopyUnsequenced(ctx, takes, x.theirs)
}

// around returns our recordings that may be of the same session as theirs, and were received within a margin of it.
func (m merge) around(theirs *store.View, margin time.Duration) []*store.View {
	return slices.DeleteFunc(m.views(), func(v *store.View) bool {
		// A dated feed sends no session name. Each capture makes one from the date, so the same session may have two.
		hasItsName := v.Ref().Session == theirs.Ref().Session || feed.IsDated(theirs.Feed())
		return v.Ref().Channel != theirs.Ref().Channel || !hasItsName || v.Activity().IsVoid() || !areNear(v, theirs, margin)
	})
}

// areNear reports whether two recordings were received within a margin of each other. If one has no times, their names decide.
func areNear(ours, theirs *store.View, margin time.Duration) bool {
	a, b := ours.Info(), theirs.Info()
	if a.Earliest == nil || b.Earliest == nil {
		return ours.Ref() == theirs.Ref()
	}
	return a.Overlaps(b.Earliest.Add(-margin), b.Latest.Add(margin+time.Nanosecond)) // The end is exclusive.
}
