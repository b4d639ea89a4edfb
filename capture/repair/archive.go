package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
)

// An archiveSource is a recording of another archive. Its packets keep their
// times, boundaries, lines and flags.
type archiveSource struct {
	archive *store.Archive
	view    *store.View
}

// matchingTake selects the recording of a that can repair ours. Take numbers are
// local to an archive, so it prefers the take whose messages are equal furthest.
// Dates as session names are local too. Errors wrap store.ErrNotFound or store.ErrAmbiguous.
func matchingTake(ctx context.Context, a *store.Archive, ours *store.View) (*store.View, error) {
	ref := ours.Ref()
	all, err := a.Sessions()
	if err != nil {
		return nil, err
	}
	dated := feed.IsDated(ours.Feed())
	var best []*store.View // equally good ones
	var bestScore compare.Agreement
	for _, info := range all {
		if info.Ref().Session != ref.Session && !dated {
			continue
		}
		v, err := a.View(info.Ref())
		if err != nil {
			return nil, err
		}
		if len(compare.SharedSegments(v, ours)) > 0 { // That also works if nothing of ours can be read.
			return v, nil
		}
		if v.Feed() != ours.Feed() {
			continue
		}
		score, err := compare.Agree(ctx, ours, v)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil { // Another take or source may do. If this one is selected, the repair reports the error.
			score = compare.Incomparable
		}
		if best == nil || score > bestScore {
			best, bestScore = []*store.View{v}, score
		} else if score == bestScore {
			best = append(best, v)
		}
	}
	i := slices.IndexFunc(best, func(v *store.View) bool { return v.Ref() == ref })
	switch {
	case best == nil:
		return nil, fmt.Errorf("%w: %v in %s", store.ErrNotFound, ref, a.Dir())
	case i < 0 && len(best) > 1 && bestScore == compare.Incomparable:
		return nil, fmt.Errorf("%w: %s has %v and %v, not %v", store.ErrAmbiguous, a.Dir(), best[0].Ref(), best[1].Ref(), ref)
	}
	return best[max(i, 0)], nil // The repair refuses a different take, and names the message that differs.
}

func (s *archiveSource) Name() string { return s.archive.Dir() + ":" + s.view.Ref().String() }

func (s *archiveSource) Coverage() []moldcast.Range { return s.view.Coverage() }

// Doubts also has the accepted doubts, and the faults. A backup has those of its original.
func (s *archiveSource) Doubts() (ranges []moldcast.Range) {
	info := s.view.Info()
	for _, d := range info.Doubts {
		ranges = append(ranges, d.Range)
	}
	for _, f := range info.Faults {
		switch {
		case f.Unreadable: // These messages are not delivered.
		case f.FirstSeq != 0:
			ranges = append(ranges, f.Seqs())
		default:
			ranges = append(ranges, s.view.Extent())
		}
	}
	return ranges
}

func (s *archiveSource) Reach(_ context.Context, _, _ []moldcast.Range) error { return nil }

// Fetch skips missing and damaged messages.
func (s *archiveSource) Fetch(ctx context.Context, want []moldcast.Range, fn func(moldcast.Piece) error) error {
	for _, r := range want {
		if err := s.fetch(ctx, r, fn); err != nil {
			return err
		}
	}
	return nil
}

func (s *archiveSource) fetch(ctx context.Context, r moldcast.Range, fn func(moldcast.Piece) error) error {
	c := s.view.Cursor(r.First)
	for ctx.Err() == nil {
		p, err := c.Next()
		var hole *moldcast.HoleError
		switch {
		case errors.As(err, &hole):
			if hole.Hole.Range.Next >= r.Next {
				return nil
			}
			continue
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case p.First >= r.Next:
			return nil
		}
		if p.Range().Next > r.Next {
			p.Msgs, _ = p.Msgs.Split(int(r.Next - p.First))
		}
		if err := fn(p); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (*archiveSource) Edge() uint64 { return edgeMessages }
