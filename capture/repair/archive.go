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

// An archiveSource supplies a repair with the messages of a recording in another archive. Unlike those of a server, its
// packets keep their times, boundaries, lines and flags. Its consecutive messages are known to be of one take (no restart of
// the sender lies between them), except where the recording has a doubt itself. So they count as one long answer of a server.
type archiveSource struct {
	site string // the name of the archive
	*listing.Recording
}

// matchingTake searches all channels of a for the recording that can repair ours. It compares only messages and needs no
// times, so it also serves a damaged recording. Errors wrap store.ErrNotFound or store.ErrAmbiguous.
func matchingTake(ctx context.Context, a *store.Archive, ours *store.View) (*store.View, error) {
	ref := ours.Ref()
	all, err := a.Refs("")
	if err != nil {
		return nil, err
	}
	if hasSessionNames := !feed.IsDated(ours.Feed()); hasSessionNames {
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
	sameName := slices.IndexFunc(best, func(v *store.View) bool { return v.Ref() == ref })
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case best == nil:
		return nil, fmt.Errorf("%w: %v in %s", store.ErrNotFound, ref, a.Dir())
	case sameName < 0 && len(best) > 1 && agreement == compare.Incomparable: // Neither a message nor the name decides.
		return nil, fmt.Errorf("%w: %s has %v and %v, not %v", store.ErrAmbiguous, a.Dir(), best[0].Ref(), best[1].Ref(), ref)
	}
	// Among equal matches, the one with our name wins. Even the best may be another take. The repair then refuses it, and names
	// the message that differs.
	return best[max(sameName, 0)], nil
}

func (s *archiveSource) Name() string { return s.site + ":" + s.Ref().String() }

func (s *archiveSource) Coverage() []moldcast.Range {
	return intersect(s.View.Coverage(), setOf([]moldcast.Range{s.offered()}))
}

// offered returns the range that the source may supply. That is less than its View has if the source stands for only one part
// of a recording that mixes takes.
func (s *archiveSource) offered() moldcast.Range { return setOf(s.Held).Bounds().Intersect(s.Extent) }

func (s *archiveSource) Describe(context.Context) *listing.Recording { return s.Recording }

// Edge limits how many messages are compared on each side of a hole.
func (*archiveSource) Edge() uint64 { return edgeMessages }

func (*archiveSource) Close() {}

// checkDay fails if the source has received its message q on another day than we have received the nearest stored messages,
// whose time is ours. It passes if either time is unknown.
func (s *archiveSource) checkDay(q moldcast.Seq, ours moldcast.Stamp) error {
	theirs := pieceAt(s.View, q).Time
	if !areOfTwoDays(ours, theirs) {
		return nil
	}
	apart := time.Duration(theirs - ours).Abs()
	return fmt.Errorf("%s is probably %w: its message %d was received %v from the nearest stored ones", s.Name(), errOtherTake, q, apart.Round(time.Minute))
}

// areOfTwoDays reports whether two times are known and lie on different days. An unknown time is 0.
func areOfTwoDays(a, b moldcast.Stamp) bool {
	return min(a, b) != 0 && !moldcast.SameDay(a, b)
}

// pieceAt returns the piece that begins with q, or the zero value if that cannot be read.
func pieceAt(v *store.View, q moldcast.Seq) moldcast.Piece {
	p, _ := v.Cursor(q).Next()
	return p
}

// Reach has nothing to check, because the archive is open.
func (s *archiveSource) Reach(_ context.Context, _, _ []moldcast.Range) error { return nil }

// Fetch skips missing and damaged messages. It adds one message on each side of each wanted range, so that the caller can
// compare those with its stored ones.
func (s *archiveSource) Fetch(ctx context.Context, q query, fn func(answer) error) error {
	offered := s.offered()
	for _, r := range intersect(q.want, setOf([]moldcast.Range{offered})) {
		if err := s.fetch(ctx, r.Widen().Intersect(offered), fn); err != nil {
			return err
		}
	}
	return nil
}

// fetch passes the stored messages of r to fn. Each piece comes with the range that it shows to be of one take.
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
			// Declared is where the source itself suspects a restart, so the answer proves nothing there.
			if err := answers.add(p, continuity.Shown{Range: shown, Declared: s.Declared(shown)}); err != nil {
				return err
			}
		}
	}
	return answers.flush()
}
