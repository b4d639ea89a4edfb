package repair

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
	"github.com/moldtape/moldtape/store/listing"
)

// An archiveSource is a source that reads a recording of another archive. Unlike those of a server, its packets keep their
// times, boundaries, lines and flags. It counts as one long answer (see answers.go), except across its own holes and doubts.
type archiveSource struct {
	site string
	*listing.Recording
}

// matchingTake searches all channels of a for the recording that can repair ours. Unlike a pairing, it needs no times, so it
// also serves a damaged recording. Errors wrap store.ErrNotFound or store.ErrAmbiguous.
func matchingTake(ctx context.Context, a *store.Archive, ours *store.View) (*store.View, error) {
	ref := ours.Ref()
	all, err := a.Refs("")
	if err != nil {
		return nil, err
	}
	if !feed.IsDated(ours.Feed()) {
		all = slices.DeleteFunc(all, func(theirs store.Ref) bool { return theirs.Session != ref.Session })
	}
	if len(all) == 0 { // A query without names would select all recordings.
		return nil, fmt.Errorf("%w: %v in %s", store.ErrNotFound, ref, a.Dir())
	}
	candidates, err := a.Load(store.Query{Refs: all})
	if err != nil {
		return nil, err
	}
	best, agreement := compare.Best(ctx, ours, candidates.Views)
	i := slices.IndexFunc(best, func(v *store.View) bool { return v.Ref() == ref })
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case best == nil:
		return nil, fmt.Errorf("%w: %v in %s", store.ErrNotFound, ref, a.Dir())
	case i < 0 && len(best) > 1 && agreement == compare.Incomparable:
		return nil, fmt.Errorf("%w: %s has %v and %v, not %v", store.ErrAmbiguous, a.Dir(), best[0].Ref(), best[1].Ref(), ref)
	}
	return best[max(i, 0)], nil // The repair refuses a different take, and names the message that differs.
}

func (s *archiveSource) Name() string { return s.site + ":" + s.Ref().String() }

func (s *archiveSource) Coverage() []moldcast.Range {
	return intersect(s.View.Coverage(), setOf([]moldcast.Range{s.offered()}))
}

// offered returns the range that the source may supply. That is less than its View has if it is a part of a mixed recording;
// see partsOf.
func (s *archiveSource) offered() moldcast.Range { return setOf(s.Held).Bounds().Intersect(s.Extent) }

func (s *archiveSource) Describe(context.Context) *listing.Recording { return s.Recording }

func (*archiveSource) Edge() uint64 { return edgeMessages }

func (*archiveSource) Close() {}

// checkDay fails if the source has received its message q on another day than the time ours. It passes if either time is
// unknown.
func (s *archiveSource) checkDay(q moldcast.Seq, ours moldcast.Stamp) error {
	theirs := pieceAt(s.View, q).Time
	if !areOfTwoDays(ours, theirs) {
		return nil
	}
	apart := time.Duration(theirs - ours).Abs()
	return fmt.Errorf("%s is probably %w: its message %d was received %v from the nearest stored ones", s.Name(), errOtherTake, q, apart.Round(time.Minute))
}

// areOfTwoDays is false if a time is unknown.
func areOfTwoDays(a, b moldcast.Stamp) bool {
	return min(a, b) != 0 && !moldcast.SameDay(a, b)
}

// pieceAt returns the piece that begins with q, or the zero value if that cannot be read.
func pieceAt(v *store.View, q moldcast.Seq) moldcast.Piece {
	p, _ := v.Cursor(q).Next()
	return p
}

func (s *archiveSource) Reach(_ context.Context, _, _ []moldcast.Range) error { return nil }

// Fetch skips missing and damaged messages. It always includes the neighbours.
func (s *archiveSource) Fetch(ctx context.Context, q query, fn func(answer) error) error {
	offered := s.offered()
	for _, r := range intersect(q.want, setOf([]moldcast.Range{offered})) {
		if err := s.fetch(ctx, r.Widen().Intersect(offered), fn); err != nil {
			return err
		}
	}
	return nil
}

func (s *archiveSource) fetch(ctx context.Context, r moldcast.Range, fn func(answer) error) error {
	answers := collector{deliver: fn}
	var previous moldcast.Range
	for block, err := range s.View.Cursor(r.First).HeldBelow(ctx, r.Next) {
		if err != nil {
			return err
		}
		for _, p := range block {
			shown := p.Range()
			if previous.Next == p.First {
				shown.First-- // The answer continues, so it also shows the boundary to the previous piece.
			}
			previous = p.Range()
			if err := answers.add(p, continuity.Shown{Range: shown, Declared: s.Declared(shown)}); err != nil {
				return err
			}
		}
	}
	return answers.flush()
}
