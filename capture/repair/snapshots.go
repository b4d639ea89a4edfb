package repair

import (
	"context"
	"errors"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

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
		list, err := src.archive.Snapshots(src.view.Ref())
		if err != nil {
			return nil, err
		}
		for _, info := range list {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			switch copied, err := j.restoreSnapshot(a, src, info.Seq); {
			case errors.As(err, new(*store.SnapshotError)), errors.Is(err, store.ErrSnapshotExists),
				errors.Is(err, store.ErrNoSnapshot), errors.Is(err, store.ErrSnapshotSeq):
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
	r, err := src.archive.OpenSnapshot(src.view.Ref(), seq)
	if err != nil {
		return false, err
	}
	defer r.Close()
	if r.Info().Seq != seq {
		return false, nil // It was deleted after it was listed.
	}
	return a.RestoreSnapshot(j.ours.Ref(), r, j.By, src.Name())
}
