package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/store"
)

// Archive is a recording of another archive as a Source. Its packets keep their
// times, boundaries, lines and flags.
type Archive struct {
	a    *store.Archive
	v    *store.View
	name string
	log  *slog.Logger
}

// OpenArchive selects the recording of a that can repair ours. Take numbers are
// local to an archive, so it prefers a take with equal messages, and then one
// that cannot be compared. Errors wrap store.ErrNotFound or store.ErrAmbiguous.
func OpenArchive(a *store.Archive, ours *store.View, log *slog.Logger) (*Archive, error) {
	ref := ours.Ref()
	all, err := a.Sessions()
	if err != nil {
		return nil, err
	}
	byMatch := map[arbiter.Match][]store.Ref{}
	for _, info := range all {
		if r := info.Ref(); r.Session == ref.Session {
			v, err := a.View(r)
			if err != nil {
				return nil, err
			}
			match := compareNewest(ours, v)
			byMatch[match] = append(byMatch[match], r)
		}
	}
	// Run refuses a different take, and names the message that differs.
	for _, match := range []arbiter.Match{arbiter.Same, arbiter.Unknown, arbiter.Different} {
		found := byMatch[match]
		switch {
		case len(found) == 0:
			continue
		case slices.Contains(found, ref):
			found = []store.Ref{ref}
		case len(found) > 1 && match == arbiter.Unknown:
			return nil, fmt.Errorf("%w: %s has %v, not %v", store.ErrAmbiguous, a.Dir(), found, ref)
		}
		v, err := a.View(found[len(found)-1])
		return &Archive{a: a, v: v, name: fmt.Sprintf("%s:%v", a.Dir(), found[len(found)-1]), log: log}, err
	}
	return nil, fmt.Errorf("%w: %v in %s", store.ErrNotFound, ref, a.Dir())
}

// compareNewest compares the highest message that two recordings hold, because
// takes may begin with the same messages. A damaged one counts as not held.
func compareNewest(ours, theirs *store.View) arbiter.Match {
	common := intersect(ours.Coverage(), theirs.Coverage())
	if len(common) == 0 {
		return arbiter.Unknown
	}
	q := common[len(common)-1].Next - 1
	framed, n, _ := theirs.Append(nil, q, 1, 1, true)
	c, _ := ours.Compare(q, moldcast.MessagesOf(framed, n), true)
	return arbiter.MatchOf(c.Same, c.Different)
}

// Name implements Source.
func (s *Archive) Name() string { return s.name }

// Coverage implements Source.
func (s *Archive) Coverage() ([]moldcast.Range, bool) { return s.v.Coverage(), true }

// Reach implements Source.
func (s *Archive) Reach(_ context.Context, _, _ []moldcast.Range) error { return nil }

// Fetch implements Source. It skips missing and damaged messages.
func (s *Archive) Fetch(ctx context.Context, want []moldcast.Range, fn func(moldcast.Piece) error) error {
	for _, r := range want {
		if err := s.fetch(ctx, r, fn); err != nil {
			return err
		}
	}
	return nil
}

func (s *Archive) fetch(ctx context.Context, r moldcast.Range, fn func(moldcast.Piece) error) error {
	c := s.v.Cursor(r.First)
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
		if over := p.Range().Next; over > r.Next {
			p.Msgs, _ = p.Msgs.Split(int(r.Next - p.First))
		}
		if err := fn(p); err != nil {
			return err
		}
	}
	return ctx.Err()
}
