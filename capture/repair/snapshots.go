package repair

import (
	"context"
	"errors"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/snapshot"
)

// Restored is a snapshot that was copied from another archive.
type Restored struct {
	Seq    moldcast.Seq `json:"seq"`
	Bytes  uint64       `json:"bytes"`
	Source string       `json:"source"`
}

// restoreSnapshots copies the stored snapshots (the state of a feed at one sequence number) that are missing or damaged in a,
// from the sources that are archives. It does not bring back deleted ones. It skips those that are damaged in the source, or
// differ from ours.
//
// A Job repairs one recording, j.ours. j.archives are its sources that are archives, each with a View of its own recording.
func (j *Job) restoreSnapshots(ctx context.Context, a *store.Archive) (restored []Restored, err error) {
	for _, src := range j.archives {
		for _, info := range snapshot.List(src.View) {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			switch copied, err := j.restoreSnapshot(a, src, info.Seq); {
			case concernsOneSnapshot(err):
				j.Log.Warn("a snapshot was not copied", "supplier", src.Name(), "seq", info.Seq, "err", err)
			case err != nil:
				return nil, err
			case copied:
				restored = append(restored, Restored{info.Seq, info.Bytes, src.Name()})
			}
		}
	}
	return restored, nil
}

// concernsOneSnapshot reports whether the repair can continue after err. The snapshot is then damaged or missing in the source,
// differs from the one that we have, or has a sequence number that does not fit our recording.
func concernsOneSnapshot(err error) bool {
	return errors.As(err, new(*snapshot.DamageError)) || errors.Is(err, snapshot.ErrNone) ||
		errors.Is(err, snapshot.ErrExists) || errors.Is(err, snapshot.ErrSeq)
}

// restoreSnapshot copies the snapshot at seq. If seq lies beyond the end of the session, snapshot.Open returns an earlier one.
// That one is stored already, so nothing is copied.
func (j *Job) restoreSnapshot(a *store.Archive, src *archiveSource, seq moldcast.Seq) (copied bool, err error) {
	r, err := snapshot.Open(src.View, seq)
	if err != nil {
		return false, err
	}
	defer r.Close()
	v, err := a.LoadOne(j.ours.Ref(), store.FilesOnly) // FilesOnly does not read the audit log.
	if err != nil {
		return false, err
	}
	return snapshot.Restore(v, r, j.By, src.Name())
}
