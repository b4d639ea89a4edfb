package backup

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/statement"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// RestoreOptions configure Restore.
type RestoreOptions struct {
	// Options are those of the new archive. Segments that are older than KeepLocal stay in the bucket.
	bucket.Options

	Pruned   bool                 // also restore the pruned segments of which a source has the file
	By       string               // the user, for the audit log
	Beside   string               // the directory of another archive that a capture may use, or ""
	Repairer Repairer             // adds the messages that cannot be restored as whole files
	Progress func(store.Progress) // in recordings; it may be nil
}

// Restored is the result of Restore, and the output of "restore --json".
type Restored struct {
	Newest      string        `json:"newest"` // the source whose audit log is continued
	Time        time.Time     `json:"time"`   // of the last line of that log
	Recordings  int           `json:"recordings"`
	Messages    uint64        `json:"messages"`
	Holds       int           `json:"holds"`
	Statements  int           `json:"statements"`
	InBucket    int           `json:"in_bucket"`    // segments that have no local file
	Unpruned    int           `json:"unpruned"`     // pruned segments that are restored
	StillPruned uint64        `json:"still_pruned"` // pruned messages that are not restored
	Faults      []store.Fault `json:"faults"`       // what is not restored
	Notes       []string      `json:"notes"`
}

// Restore rebuilds one archive in the empty folder dir, from at least one backup or bucket. It only reads them.
// The newest audit log says what the archive has had, and each file comes from any source that has it intact.
// After an error or a crash, dir has all or nothing, and the next call uses the files that were copied.
func Restore(ctx context.Context, from []*store.Archive, dir string, o RestoreOptions) (_ Restored, err error) {
	r := &restoration{RestoreOptions: o, from: from, recordings: map[store.Ref]*restoredRecording{}, damaged: map[string]store.Ref{}, lostMessages: map[store.Ref][]store.Fault{}}
	r.FS = from[0].Options().FS
	r.now = from[0].Now().UTC()
	r.sources, err = readSources(from)
	if err != nil {
		return Restored{}, err
	}
	if err := r.openTarget(dir); err != nil {
		return Restored{}, err
	}
	defer func() { r.to.close(err) }()
	newest := r.sources[0]
	r.report = Restored{Newest: newest.name, Time: newest.last.Time, Notes: []string{}}
	steps := []func(context.Context) error{
		r.addLog, r.addRecordings, r.addJournals, r.addManifests, r.addStatements, r.addIdentity,
		r.mergeOverlaps, r.mergeSources, r.commit,
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return Restored{}, err
		}
	}
	return r.report, nil
}

// A restoration is one call of Restore.
//
// Its sources are states of one archive at different times, and each may be damaged. The newest audit log decides what the
// archive has had: it names each segment with its hash, and each prune and hold. A source whose log is a beginning of that one
// is an ancestor, and supplies files as they are. A source with other lines has diverged, as after a disk that went back in
// time. Only a repair can add its messages.
//
//	addLog           the newest audit log                      restore_log.go
//	addRecordings    the segments and snapshots that it names  restore_segments.go, restore_pruned.go
//	addJournals      the messages that were not sealed yet     restore_journals.go
//	addManifests     the lists of those files                  restore_manifest.go
//	mergeSources     what only other histories have            restore_merge.go
//
// All that happens in the stage, a folder that readers ignore. The last step publishes it with one rename.
//
// r.to is the new archive, and r.to.add copies a file into its stage. An error ends the restore. What merely cannot be
// restored becomes a fault in r.report, and the restore goes on.
type restoration struct {
	RestoreOptions
	now     time.Time
	from    []*store.Archive
	sources []*source // the newest one first
	to      *target
	report  Restored

	log          restoredLog
	lastJournal  uint64 // the highest number in use so far; the archive must continue above it
	recordings   map[store.Ref]*restoredRecording
	damaged      map[string]store.Ref        // by the name of a file without an intact copy
	lostMessages map[store.Ref][]store.Fault // what a diverged source has stored and lost; a fault if it stays a hole
	overlaps     []looseFile                 // pruned files whose messages another recording has; see mergeOverlaps
}

// openTarget opens the empty folder root. An archive needs a reserve of free space to go on recording. So if a source or the
// archive Beside shares the disk of root, the restore leaves that reserve free too.
func (r *restoration) openTarget(root string) (err error) {
	dir := disk.Dir{FS: r.FS, Root: root}
	recordings, _ := dir.List(disk.RecordingsDir) // If this fails, so does openTarget below.
	if len(recordings) > 0 || !dir.Missing(disk.AuditFile) || !dir.Missing(disk.IncomingDir) {
		return fmt.Errorf("%s has an archive already, which is never overwritten; name an empty folder", root)
	}
	if isForeign, _ := dir.IsForeign(); isForeign { // If this fails, so does openTarget below.
		return fmt.Errorf("%s has other files; name an empty folder", root)
	}
	model := disk.Dir{FS: r.FS, Root: dir.Path("..")} // It gives a new root its permissions.
	if directories := r.directories(); len(directories) > 0 {
		model = directories[0].dir
	}
	r.to, err = openTarget(model, root, r.MinFree)
	if err != nil {
		return err
	}
	r.to.space = &disk.Guard{Dir: dir, Reserve: uint64(r.MinFree), Advice: "name a larger disk, or set keep_local to leave old segments in the bucket"}
	others := []string{r.Beside}
	for _, s := range r.directories() {
		others = append(others, s.name)
	}
	for _, name := range others {
		if other := (disk.Dir{FS: r.FS, Root: name}); !other.Missing(disk.AuditFile) {
			r.to.space.Reserve = max(r.to.space.Reserve, guardOf(other, dir, r.MinFree).Reserve)
		}
	}
	return nil
}

func (r *restoration) addFault(ref store.Ref, file string, seqs moldcast.Range, problem string) {
	r.report.Faults = append(r.report.Faults, store.NewFault(ref, file, seqs, problem))
}

func (r *restoration) notef(format string, args ...any) {
	r.report.Notes = append(r.report.Notes, fmt.Sprintf(format, args...))
}

// audit appends to the log of the new archive.
func (r *restoration) audit(e store.AuditEntry) error {
	e.Time = r.now
	e.By = r.By
	e.Node = r.Node
	e.Reason = shortened(e.Reason)
	return history.Append(r.to.dir, staged(disk.AuditFile), e)
}

func shortened(reason string) string {
	return strings.ToValidUTF8(reason[:min(len(reason), history.MaxReason)], "")
}

// ancestors returns the sources that hold an earlier state of the restored archive, the newest one first.
func (r *restoration) ancestors() []*source {
	return slices.DeleteFunc(slices.Clone(r.sources), func(s *source) bool { return s.hasDiverged })
}

// addRecordings restores the files of each recording that the audit log names, or of which an ancestor has messages.
func (r *restoration) addRecordings(ctx context.Context) error {
	for ref := range r.log.Refs {
		r.recording(ref) // This adds it to r.recordings.
	}
	for _, s := range r.ancestors() {
		for ref := range s.held {
			r.recording(ref)
		}
	}
	refs := slices.SortedFunc(maps.Keys(r.recordings), store.Ref.Compare)
	if err := r.to.checkNames(refs); err != nil {
		return err
	}
	meter := background.Meter{Total: uint64(len(r.recordings)), Report: r.Progress}
	for _, ref := range refs {
		if err := r.recordings[ref].addFiles(ctx); err != nil {
			return err
		}
		meter.Add(1)
	}
	return nil
}

// addStatements restores the signed statements. It takes each file from the newest source in which its statement is sound, or
// else from the newest one that has it at all.
func (r *restoration) addStatements(ctx context.Context) error {
	sound, damaged := map[string]disk.Reader{}, map[string]disk.Reader{}
	for _, s := range slices.Backward(r.ancestors()) {
		chain, err := statement.Read(ctx, s.statements, noRecording)
		if err != nil {
			return err
		}
		names, err := s.statements.List(disk.EvidenceDir)
		if err != nil {
			return err
		}
		for _, number := range disk.NumbersIn(names, statement.TextSuffix) {
			files := sound
			if hasFault(chain, number) {
				files = damaged
			}
			for _, suffix := range statement.Suffixes {
				if _, exists := slices.BinarySearch(names, statement.Name(number, suffix)); exists {
					files[statement.Path(number, suffix)] = s.statements
				}
			}
		}
	}
	best := damaged
	maps.Copy(best, sound)
	for name, files := range best {
		if err := r.to.add(ctx, name, contentOf(disk.OpenerOf(files, name))); err != nil {
			return err
		}
	}
	return nil
}

// addIdentity writes the identity file, which makes the stage an archive, and records the restore in the audit log. The
// archive keeps the ID of its newest ancestor that has one.
func (r *restoration) addIdentity(ctx context.Context) error {
	id := identity.New()
	var names []string
	var earlier []byte // The newest identity file. It stays as it is if it has a member that this version does not know.
	for _, s := range slices.Backward(r.ancestors()) {
		names = append(names, s.name)
		if s.id != "" {
			id.ID, _ = hex.DecodeString(s.id) // An ID has only such digits.
		}
		if s.identity != nil {
			earlier = s.identity
		}
	}
	id.LastJournal = r.lastJournal
	// Starts counts the starts of this archive, and a publisher ignores acknowledgements with a lower count than it has seen.
	// No source knows the last count, so the time serves as one that is surely higher.
	id.Starts = uint64(r.now.Unix())
	if err := r.to.add(ctx, disk.IdentityFile, contentAt(bytes.NewReader(earlier))); err != nil {
		return err
	}
	if err := identity.Write(r.to.stage(), id); errors.Is(err, store.ErrUnknown) {
		r.notef("%s is copied unchanged, because %v", disk.IdentityFile, errors.Unwrap(err))
	} else if err != nil {
		return err
	}
	if err := r.audit(store.AuditEntry{Event: history.AuditRestore, Reason: "the archive is restored from " + strings.Join(names, " and ")}); err != nil {
		return err
	}
	// An interrupted restore may have left files in the stage that this one has not added.
	if _, err := r.to.dropStale("."); err != nil {
		return err
	}
	return r.to.stage().CreateRoot(0o700) // An archive needs its top folders, and dropStale has removed empty ones.
}

// commit publishes the stage, verifies the recordings with damaged files, and completes the report.
func (r *restoration) commit(ctx context.Context) error {
	if err := r.to.publish(); err != nil {
		return err
	}
	a, err := bucket.Open(r.to.dir.Root, r.Options)
	if err != nil {
		return err
	}
	defer a.Close()
	merge{r, a}.verifyDamaged(ctx)
	return r.check(ctx, a)
}

// check reads the result as any other command does, and compares it with its audit log. It adds the totals to the report,
// and the faults of the files that the report does not name yet.
func (r *restoration) check(ctx context.Context, a *store.Archive) error {
	all, err := a.Load(store.Query{}) // all recordings, with the strictest check
	if err != nil {
		return err
	}
	chain, err := readChain(ctx, r.to.dir)
	if err != nil {
		return err
	}
	r.report.Statements = len(chain.Links)
	found := slices.Concat(all.Shared.Faults, all.Shared.Unassigned, chain.Faults)
	for _, v := range all.Views {
		found = append(found, slices.Concat(v.Sealed().Differences, v.JournalFaults())...)
		for _, f := range r.lostMessages[v.Ref()] {
			if slices.ContainsFunc(v.Holes(), func(h moldcast.Hole) bool { return h.Range.Overlaps(f.Seqs()) }) {
				found = append(found, f)
			}
		}
		r.report.Recordings++
		// The View still counts messages that were pruned in the bucket, until it tries to read them.
		r.report.Messages += count(without(v.Coverage(), r.recording(v.Ref()).stillDeleted()))
		if v.Protection().IsHeld() {
			r.report.Holds++
		}
	}
	isReported := map[string]bool{}
	for _, f := range r.report.Faults {
		isReported[f.File] = true
	}
	found = slices.DeleteFunc(found, func(f store.Fault) bool { return isReported[f.File] })
	for _, recording := range r.recordings {
		r.report.StillPruned += count(recording.stillDeleted())
	}
	r.report.Faults = verdict.Union(r.report.Faults, found)
	return nil
}
