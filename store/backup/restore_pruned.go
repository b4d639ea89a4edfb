package backup

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/history"
)

// A backup keeps the segments that retention has since deleted (pruned) in the original. By default they stay pruned in a
// restore. With RestoreOptions.Pruned, this file brings them back, to undo a prune that was a mistake.
//
// The messages may have been imported again after the prune, into another take (recording of that session). Restoring
// the file would then store them twice. So such a file stays pruned, and the other take gets only the messages that it lacks.
//
// A restore reads several sources, which are states of one archive at different times, and builds the new archive in a folder
// called the stage. r.log is the restored audit log, and r.recorded what that says of this recording. A foundSegment has the
// copies of one segment in all sources, and r.list enters it in the manifest that will be written.
//
// A restoredRecording keeps three lists of messages. r.deleted has those of the segments that stay pruned, r.returned those of
// the pruned files that come back, and r.secured all that need no further copy.

// wasUnpruned reports whether an earlier restore has undone the pruning of a segment, and a source still has it.
func (r *restoredRecording) wasUnpruned(x foundSegment) bool {
	isItsLine := func(e store.AuditEntry) bool { return e.File == x.name } // the entry that unprune has written
	return len(x.files) > 0 && slices.ContainsFunc(r.log.actions[r.ref.String()], isItsLine)
}

// leavePruned lists a segment as pruned, without its file.
func (r *restoredRecording) leavePruned(x foundSegment) {
	if isInAuditLog := r.recorded.Pruned[x.info.Number]; isInAuditLog {
		r.manifest.Removed[x.info.Number] = true
	} else {
		// Only the bucket has pruned it. The manifest sends readers there, where they learn of that, as on the lost disk.
		x.upload.Moved = true
	}
	r.deleted = append(r.deleted, rangesOf(x.info)...)
	r.list(x)
}

// unwanted returns the messages that no journal needs to supply.
func (r *restoredRecording) unwanted() []moldcast.Range {
	ranges := r.secured
	if !r.Pruned {
		ranges = slices.Concat(ranges, r.deleted)
	}
	set := moldcast.SetOf(ranges)
	return set.Ranges()
}

func (r *restoredRecording) stillDeleted() []moldcast.Range { return without(r.deleted, r.secured) }

func count(ranges []moldcast.Range) uint64 {
	set := moldcast.SetOf(ranges)
	return set.Count()
}

// unprune restores a pruned segment if that is possible, and records it in the audit log.
func (r *restoredRecording) unprune(ctx context.Context, x foundSegment) error {
	canReturn, err := r.canReturn(ctx, x)
	if err != nil {
		return err
	}
	if !canReturn {
		r.leavePruned(x)
		return nil
	}
	if err := r.copySegment(ctx, x); err != nil {
		return err
	}
	r.noteReturned(rangesOf(x.info))
	return r.audit(store.AuditEntry{
		Event: history.AuditRestore, Session: r.ref.String(), File: x.name, SHA256: x.info.SHA256,
		Messages: x.info.Messages, Reason: "the pruned segment is restored",
	})
}

// canReturn reports whether a source has a pruned segment, and the archive lacks its messages.
func (r *restoredRecording) canReturn(ctx context.Context, x foundSegment) (bool, error) {
	if isOnlyTake := len(r.otherTakes())+len(r.returnedTakes()) == 0; isOnlyTake {
		return len(x.files) > 0, nil
	}
	best, _, err := x.bestFile(ctx)
	if best == nil {
		return false, err
	}
	var isHeld bool
	file := looseFile{r.ref, x.name, contentOf(best)}
	// A comparison needs a View, so the best copy is opened as the only file of a temporary archive.
	err = r.withAlone(ctx, file, func(v *store.View) (err error) {
		isHeld, err = r.isHeldAgain(ctx, v, file)
		return err
	})
	return !isHeld, err
}

// otherTakes returns the recordings of the sources that may have the same messages.
func (r *restoredRecording) otherTakes() (views []*store.View) {
	for _, a := range r.from {
		views = append(views, takesOf(a, r.ref)...)
	}
	return slices.DeleteFunc(views, func(v *store.View) bool { return len(r.keptElsewhere(v)) == 0 })
}

// keptElsewhere returns the messages of a source's recording that the archive gets under another name.
func (r *restoredRecording) keptElsewhere(v *store.View) (kept []moldcast.Range) {
	// All of the newest source is restored, including its journals.
	if isOfNewest := v.Archive() == r.sources[0].archive; isOfNewest && v.Ref() != r.ref {
		return v.Coverage()
	}
	// Of an older source, only those segments are restored that the audit log has with the same hash, and has not pruned.
	for _, f := range v.Segments() {
		recorded := r.log.Recordings[f.Recording]
		isOfOtherTake := recorded != nil && f.Recording != r.ref.String()
		if isOfOtherTake && recorded.Segments[f.Number].SHA256 == f.SHA256 && !recorded.Pruned[f.Number] {
			kept = append(kept, rangesOf(f.Info)...)
		}
	}
	return without(kept, v.Pruned())
}

func (r *restoredRecording) noteReturned(messages []moldcast.Range) {
	r.returned = append(r.returned, messages...)
	r.isListed = false // The manifest lacks that file, so viewIn must write it again.
	r.report.Unpruned++
}

// returnedTakes returns the other takes of the session that have got pruned files back.
func (r *restoredRecording) returnedTakes() (takes []*restoredRecording) {
	for ref, other := range r.recordings {
		if ref.Session == r.ref.Session && ref.Channel == r.ref.Channel && other != r && len(other.returned) > 0 {
			takes = append(takes, other)
		}
	}
	return takes
}

// viewIn loads the recording from the stage, with the files that were restored so far. It first writes their manifest.
func (r *restoredRecording) viewIn(ctx context.Context, stage *store.Archive) (*store.View, error) {
	if !r.isListed {
		if err := r.addManifest(ctx); err != nil {
			return nil, err
		}
		r.isListed = true
	}
	return stage.LoadOne(r.ref, store.FilesOnly)
}

// isHeldAgain reports whether another recording has messages of a pruned file, as after a second import. It adds such a
// file to r.overlaps, for mergeOverlaps.
func (r *restoredRecording) isHeldAgain(ctx context.Context, pruned *store.View, file looseFile) (bool, error) {
	others := r.otherTakes()
	if takes := r.returnedTakes(); len(takes) > 0 {
		stage, err := bucket.Open(r.to.stage().Root, r.Options)
		if err != nil {
			return false, err
		}
		defer stage.Close()
		for _, take := range takes {
			v, err := take.viewIn(ctx, stage)
			if err != nil {
				return false, err
			}
			others = append(others, v)
		}
	}
	same, err := sharingMessages(ctx, pruned, others)
	if len(same) > 0 {
		r.overlaps = append(r.overlaps, file)
		r.secured = append(r.secured, pruned.Coverage()...)
	}
	return len(same) > 0, err
}

// sharingMessages returns the candidates whose messages show that they are of the same take as v. It leaves out void ones,
// such as deleted recordings, which count in no verdict.
func sharingMessages(ctx context.Context, v *store.View, candidates []*store.View) (same []*store.View, _ error) {
	for _, other := range candidates {
		agreement, err := compare.Agree(ctx, v, other)
		if err != nil {
			return nil, err
		}
		if agreement.IsSameTake() && !other.Activity().IsVoid() {
			same = append(same, other)
		}
	}
	return same, nil
}

// mergeOverlaps handles the files that stay pruned because another take has some of their messages. That take gets the rest of
// them.
func (r *restoration) mergeOverlaps(ctx context.Context) error {
	return r.mergeFiles(ctx, r.overlaps, func(m merge, pruned *store.View) error { return m.addOverlap(ctx, pruned) })
}

// addOverlap stores those messages of one pruned file that the restored archive, m.result, still lacks.
func (m merge) addOverlap(ctx context.Context, pruned *store.View) error {
	same, err := sharingMessages(ctx, pruned, takesOf(m.result, pruned.Ref()))
	if err != nil {
		return err
	}
	held := moldcast.SetOf(pruned.Coverage())
	m.notef("the messages %v of %v stay pruned there, because another take of that session has them now", held.Bounds(), pruned.Ref())
	// The file fills only a single take, because with two it would repeat the messages of one in the other.
	// Whatever is left then gets a new take from keepRest.
	if len(same) == 1 && len(without(held.Ranges(), same[0].Coverage())) > 0 {
		m.report.Unpruned++
		if err := m.onlyRetryable(m.Repairer.Fill(ctx, same[0], pruned)); err != nil {
			return err
		}
	}
	return m.keepRest(ctx, addition{theirs: pruned, wanted: held.Ranges()}, same)
}
