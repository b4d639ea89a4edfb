package backup

import (
	"context"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
)

// wasUnpruned reports whether an earlier restore has undone the pruning of a segment, and a source still has it.
func (r *rebuilt) wasUnpruned(x sought) bool {
	isItsLine := func(e store.AuditEntry) bool { return e.File == x.name }
	return len(x.files) > 0 && slices.ContainsFunc(r.log.actions[r.ref.String()], isItsLine)
}

func (r *rebuilt) leavePruned(x sought) {
	if r.recorded.Pruned[x.info.Number] {
		r.wanted.Removed[x.info.Number] = true
	} else { // Readers learn of this prune from the bucket, as on the lost disk.
		x.upload.Moved = true
	}
	r.deleted = append(r.deleted, rangesOf(x.info)...)
	r.list(x)
}

// unwanted returns the messages that no journal needs to supply.
func (r *rebuilt) unwanted() []moldcast.Range {
	ranges := r.secured
	if !r.Pruned {
		ranges = slices.Concat(ranges, r.deleted)
	}
	set := moldcast.SetOf(ranges)
	return set.Ranges()
}

func (r *rebuilt) stillDeleted() []moldcast.Range { return without(r.deleted, r.secured) }

func count(ranges []moldcast.Range) uint64 {
	set := moldcast.SetOf(ranges)
	return set.Count()
}

func (r *rebuilt) unprune(ctx context.Context, x sought) error {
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
	r.report.Unpruned++
	return r.audit(store.AuditEntry{
		Event: history.AuditRestore, Session: r.ref.String(), File: x.name, SHA256: x.info.SHA256,
		Messages: x.info.Messages, Reason: "the pruned segment is restored",
	})
}

// canReturn reports whether a source has a pruned segment, and the archive lacks its messages.
func (r *rebuilt) canReturn(ctx context.Context, x sought) (bool, error) {
	if len(r.otherTakes()) == 0 {
		return len(x.files) > 0, nil
	}
	best, sum, err := x.bestFile(ctx)
	if err != nil || sum != x.info.SHA256 { // A damaged file would hide some of its messages from the comparison.
		return best != nil, err
	}
	a, err := r.openAlone(ctx, x.name, contentOf(best))
	if err != nil {
		return false, err
	}
	defer a.Close()
	v, err := a.View(r.ref)
	if err != nil {
		return false, err
	}
	return !r.isHeldAgain(ctx, v), nil
}

// otherTakes returns the recordings of the sources that may have the same messages.
func (r *rebuilt) otherTakes() (views []*store.View) {
	for _, a := range r.from {
		views = append(views, takesOf(a, r.ref)...)
	}
	return slices.DeleteFunc(views, func(v *store.View) bool { return len(r.keptElsewhere(v)) == 0 })
}

// keptElsewhere returns the messages of a source's recording that the archive gets under another name.
func (r *rebuilt) keptElsewhere(v *store.View) (kept []moldcast.Range) {
	if v.Archive() == r.sources[0].archive && v.Ref() != r.ref { // This includes its journals.
		return v.Coverage()
	}
	for _, f := range v.Segments() {
		recorded := r.log.Recordings[f.Recording]
		isOfOtherTake := recorded != nil && f.Recording != r.ref.String()
		if isOfOtherTake && recorded.Segments[f.Number].SHA256 == f.SHA256 && !recorded.Pruned[f.Number] {
			kept = append(kept, rangesOf(f.Info)...)
		}
	}
	return without(kept, v.Pruned())
}

// isHeldAgain reports whether another recording has all messages of a pruned file, as after a second import.
func (r *rebuilt) isHeldAgain(ctx context.Context, pruned *store.View) bool {
	same := sameTakes(ctx, pruned, r.otherTakes())
	if len(same) == 0 {
		return false
	}
	lacking := pruned.Coverage()
	for _, v := range same {
		lacking = without(lacking, r.keptElsewhere(v))
	}
	held := moldcast.SetOf(pruned.Coverage())
	if len(lacking) > 0 {
		r.notef("%v has the messages %v again, and %v repeats a part of them; compare both with `moldtape sessions`, and prune one", r.ref, held.Bounds(), same[0].Ref())
		return false
	}
	r.notef("the messages %v of %v stay pruned, because %v has them", held.Bounds(), r.ref, same[0].Ref())
	r.secured = append(r.secured, held.Ranges()...)
	return true
}
