package evidence

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/statement"
	"github.com/moldtape/moldtape/store/verify"
)

// This file writes the main part of a statement, the signed text for an auditor. It has one account for each recording that
// has changed since the earlier statements.
//
// An account lists the new ranges of sealed messages with their hashes, and gives the recording's current state, such as its
// verdict and its holes.
//
// A message is called listed once a statement has its hash. That happens once in the whole chain of statements. So a daily
// statement reads only the new segments, however large the archive is.
//
// The signer is one call of Sign. It compares the archive (s.recordings) with the earlier statements (s.chain), and adds the
// accounts to s.next, the statement that is being written. s.result is for the user: problemf and notef add lines to it, and do
// not stop the signing. s.meter shows the progress in messages.

// A subject is a recording that the next statement may have to describe. It is in the archive, in the earlier statements, or in
// both.
type subject struct {
	ref      store.Ref
	view     *store.View         // nil if it has vanished without a trace
	stated   statement.Recording // what the earlier statements say about it
	unlisted []unlistedRange     // the ranges that no statement lists yet
}

// An unlistedRange is a range that is to be listed, with the segment from which it is read.
type unlistedRange struct {
	seqs moldcast.Range
	file *store.File
}

// addAccounts describes each recording that has changed. One that cannot be read is left for
// the next statement, so that it does not cost the others their timestamp.
func (s *signer) addAccounts(ctx context.Context) error {
	subjects := s.subjects()
	for _, x := range subjects {
		for _, p := range x.unlisted {
			s.meter.Total += p.seqs.Len()
		}
	}
	for _, x := range subjects {
		accounts, problems := len(s.next.Accounts), len(s.result.Problems)
		err := s.addAccount(ctx, x)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			s.problemf("%v is left out of this statement: %v", x.ref, err)
		}
		isUnchanged := len(x.unlisted) == 0 && len(s.next.Accounts) == accounts && len(s.result.Problems) == problems
		if !isUnchanged {
			delete(s.sources, x.ref) // The next run must load it again.
		}
	}
	return nil
}

// subjects returns the recordings of the earlier statements and of the archive, in order. It leaves out those that are
// known to be unchanged.
func (s *signer) subjects() []*subject {
	all := map[store.Ref]*subject{}
	for ref, stated := range s.chain.Recordings {
		all[ref] = &subject{ref: ref, stated: *stated}
	}
	for _, v := range s.recordings.Views {
		x := all[v.Ref()]
		if x == nil {
			x = &subject{ref: v.Ref()}
		}
		x.view = v
		x.unlisted = unlistedRanges(v, &x.stated.Listed)
		all[x.ref] = x
	}
	maps.DeleteFunc(all, func(ref store.Ref, x *subject) bool { return x.view == nil && s.isSkipped[ref] })
	return slices.SortedFunc(maps.Values(all), func(a, b *subject) int { return a.ref.Compare(b.ref) })
}

// unlistedRanges returns the sealed ranges that are stored and not listed, in order. It cuts them at the edges of all segments.
// Retention deletes whole segments, so it then never removes only a part of a listed range, whose rest could no longer be
// checked.
func unlistedRanges(v *store.View, listed *moldcast.Set) (parts []unlistedRange) {
	remaining := moldcast.SetOf(v.Coverage())
	for _, r := range listed.Ranges() {
		remaining.Remove(r)
	}
	segments := slices.DeleteFunc(v.Segments(), func(f store.File) bool { return f.State == store.Pruned })
	edges := edgesOf(segments)
	for i := range slices.Backward(segments) { // If two segments have a message, readers use the later segment.
		for _, r := range segments[i].Ranges {
			for rest := range remaining.Parts(r.Seqs(), true) { // the remaining messages of this range
				remaining.Remove(rest)
				for !rest.Empty() {
					edge, _ := slices.BinarySearch(edges, rest.First+1) // the first edge above rest.First
					seqs := moldcast.Range{First: rest.First, Next: min(rest.Next, edges[edge])}
					parts = append(parts, unlistedRange{seqs, &segments[i]})
					rest.First = seqs.Next
				}
			}
		}
	}
	slices.SortFunc(parts, func(a, b unlistedRange) int { return cmp.Compare(a.seqs.First, b.seqs.First) })
	return parts
}

// edgesOf returns the sorted sequences at which a range of any segment begins or ends.
func edgesOf(segments []store.File) (edges []moldcast.Seq) {
	for _, f := range segments {
		for _, r := range f.Ranges {
			edges = append(edges, r.First, r.Next)
		}
	}
	slices.Sort(edges)
	return edges
}

// addAccount hashes the new ranges of a recording, and adds its account to the next statement if anything has changed.
func (s *signer) addAccount(ctx context.Context, x *subject) error {
	stored, files, err := s.hashUnlisted(ctx, x)
	if err != nil {
		return err
	}
	x.stated.Stored = append(x.stated.Stored, stored...)
	state := stateOf(x.view, x.stated)
	if x.view != nil && state.hasChanged(x.stated.State, stored) {
		if err := x.checkFiles(ctx, files, state.verdict); err != nil {
			return err
		}
		state = stateOf(x.view, x.stated) // The check may have found a fault.
	}
	s.reportLosses(x, state)
	if !state.hasChanged(x.stated.State, stored) {
		return nil
	}
	stated := state.summary(x.ref)
	for i := range stored {
		stored[i].Remark = fmt.Sprintf("%s, %s; times from %v; host clock %v", originOf(files[i]), state.verdict, files[i].Timings(), files[i].Clock)
		stated.Messages += stored[i].Range.Len()
	}
	if slices.ContainsFunc(files, func(f *store.File) bool { return f.Clock.State == ledger.Unsynchronized }) {
		s.notef("messages were captured with an unsynchronized clock, and the statement names them")
	}
	s.next.Accounts = append(s.next.Accounts, statement.Account{Ref: x.ref, Stored: stored, State: state.lines})
	s.result.Recordings = append(s.result.Recordings, stated)
	return nil
}

// reportLosses tells the user about the messages that no auditor can get. A listed range that has vanished is reported by each
// call of Sign. Messages that were never listed are reported only once, because not even a prune could end a repeated report.
func (s *signer) reportLosses(x *subject, now recordingState) {
	var vanished, pruned moldcast.Set
	for _, line := range now.lines {
		wasListed := x.stated.Listed.Contains(line.Range.First)
		isNew := !x.stated.Has(line.Kind, line.Range) // No earlier statement has this line.
		switch {
		case line.Kind == statement.Vanished && (wasListed || isNew):
			vanished.Add(line.Range)
		case line.Kind == statement.Pruned && !wasListed && isNew:
			pruned.Add(line.Range)
		}
	}
	if vanished.Len() > 0 {
		s.problemf("%v: messages within %v have vanished without a prune; run `moldtape verify`, and `moldtape repair` with a backup", x.ref, vanished.Bounds())
	}
	if pruned.Len() > 0 {
		s.notef("%v: messages within %v were pruned before a statement listed them", x.ref, pruned.Bounds())
	}
}

// hashUnlisted returns the new ranges with their hashes, and the segment of each. If it finds damage within a range, it lists the
// intact ranges on both sides.
func (s *signer) hashUnlisted(ctx context.Context, x *subject) (stored []statement.Stored, files []*store.File, _ error) {
	for _, p := range x.unlisted {
		for rest := p.seqs; !rest.Empty(); {
			d, err := compare.DigestOf(ctx, x.view, rest)
			if err != nil {
				return nil, nil, err
			}
			if d.Range.Empty() {
				break
			}
			stored = append(stored, statement.Stored{Range: d.Range, Segment: p.file.Number, Messages: d.Hash, Times: d.Times})
			files = append(files, p.file)
			rest.First = d.Range.Next
		}
		s.meter.Add(p.seqs.Len())
	}
	return stored, files, nil
}

// checkFiles keeps a changed file from getting a good verdict. It always checks the segments that were read for this statement.
// If the verdict has improved, it also reads the seals of the others, because an edited manifest could hide an earlier doubt.
// A seal is the description inside a segment, of which the manifest has a copy.
func (x *subject) checkFiles(ctx context.Context, read []*store.File, now store.Verdict) error {
	isRead := map[string]bool{}
	for _, f := range read {
		isRead[f.Name] = true
	}
	hasImproved := isBetter(now, verdictIn(x.stated.State))
	var decoded, others []store.File
	for f := range x.view.Files() {
		if isRead[f.Name] {
			decoded = append(decoded, f)
		} else if hasImproved && f.State != store.InJournal {
			others = append(others, f)
		}
	}
	return verify.Quick(ctx, x.view, decoded, others)
}

// originOf says which command has written a segment.
func originOf(f *store.File) string {
	isRepaired := len(f.Fills) > 0
	switch {
	case f.IsCaptured() && isRepaired:
		return "captured and repaired"
	case f.IsCaptured():
		return "captured"
	case len(f.Imports) > 0:
		return "imported"
	case isRepaired:
		return "repaired"
	}
	return "of unknown origin"
}
