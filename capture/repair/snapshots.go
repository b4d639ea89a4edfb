package repair

import (
	"context"
	"errors"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/snapshot"
)

var errNotValid = errors.New("it lies beyond the end of the session, or it was just deleted")

// Restored is a snapshot that was copied from another archive.
type Restored struct {
	Seq    moldcast.Seq `json:"seq"`
	Bytes  uint64       `json:"bytes"`
	Source string       `json:"source"`
}

// restoreSnapshots copies the snapshots that are missing or damaged in a, except
// deleted ones. It skips those that are damaged in the source or differ from ours.
func (j *Job) restoreSnapshots(ctx context.Context, a *store.Archive) (restored []Restored, err error) {
	for _, src := range j.archives {
		if err := src.view.Refresh(); err != nil {
			return nil, err
		}
		for _, info := range snapshot.List(src.view) {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			switch copied, err := j.restoreSnapshot(a, src, info.Seq); {
			case errors.As(err, new(*snapshot.DamageError)), errors.Is(err, snapshot.ErrExists),
				errors.Is(err, errNotValid), errors.Is(err, snapshot.ErrSeq):
				j.Log.Warn("a snapshot was not copied", "source", src.Name(), "seq", info.Seq, "err", err)
			case err != nil:
				return nil, err
			case copied:
				restored = append(restored, Restored{info.Seq, info.Bytes, src.Name()})
			}
		}
	}
	return restored, nil
}

func (j *Job) restoreSnapshot(a *store.Archive, src *archiveSource, seq moldcast.Seq) (copied bool, err error) {
	r, err := snapshot.Open(src.view, seq)
	if errors.Is(err, snapshot.ErrNone) {
		return false, errNotValid
	}
	if err != nil {
		return false, err
	}
	defer r.Close()
	if r.Info().Seq != seq {
		return false, errNotValid
	}
	v, err := a.View(j.ours.Ref())
	if err != nil {
		return false, err
	}
	return snapshot.Restore(v, r, j.By, src.Name())
}
