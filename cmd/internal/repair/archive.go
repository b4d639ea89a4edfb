package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/moldtape/moldtape/moldcast"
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

// OpenArchive looks for ref in a: the same channel, session and take, or the
// one recording that a has of the session. Errors wrap store.ErrNotFound or
// store.ErrAmbiguous.
func OpenArchive(a *store.Archive, ref store.Ref, log *slog.Logger) (*Archive, error) {
	v, err := a.View(ref)
	if errors.Is(err, store.ErrNotFound) {
		var all []store.Info
		if all, err = a.Sessions(); err != nil {
			return nil, err
		}
		var found []store.Ref
		for _, i := range all {
			if r := i.Ref(); r.Session == ref.Session {
				found = append(found, r)
			}
		}
		switch len(found) {
		case 0:
			return nil, fmt.Errorf("%w: %v in %s", store.ErrNotFound, ref, a.Dir())
		case 1:
			v, err = a.View(found[0])
		default:
			return nil, fmt.Errorf("%w: %s has %v, not %v", store.ErrAmbiguous, a.Dir(), found, ref)
		}
	}
	if err != nil {
		return nil, err
	}
	return &Archive{a: a, v: v, name: a.Dir() + ":" + v.Ref().String(), log: log}, nil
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
