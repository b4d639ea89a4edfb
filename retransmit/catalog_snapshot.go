package retransmit

import (
	"errors"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// skipDamagedFor is how long logins get the snapshot before a damaged one. A
// repair may have restored it afterwards.
const skipDamagedFor = time.Minute

type snapshotKey struct {
	ref store.Ref
	seq moldcast.Seq
}

// Snapshot implements Snapshots. It skips damaged snapshots.
func (r recording) Snapshot(q moldcast.Seq) (Snapshot, error) {
	if err := r.Refresh(); err != nil { // Another process may just have pruned.
		return nil, err
	}
	first, head := r.Bounds()
	if end, ok := r.Ended(); ok {
		head = max(head, end)
	}
	if q == 0 || q > head {
		q = head
	}
	for lowest := max(r.Joinable(), first, 1); q >= lowest; {
		file, err := r.catalog.archive.OpenSnapshot(r.Ref(), q)
		if bad, ok := errors.AsType[*store.SnapshotError](err); ok {
			r.catalog.log.Error("a snapshot is damaged; the one before is sent", "err", err,
				"help", "`moldtape repair --from` restores it from another archive")
			q = bad.Seq - 1
			continue
		}
		if err != nil {
			return nil, err
		}
		s := storedSnapshot{file, r.catalog, snapshotKey{r.Ref(), file.Info().Seq}}
		if s.Seq() >= lowest && !s.isDamaged() {
			return s, nil
		}
		s.Close()
		q = s.Seq() - 1
	}
	return nil, store.ErrNoSnapshot
}

// storedSnapshot reports damage to its catalog while it is sent.
type storedSnapshot struct {
	*store.SnapshotReader
	catalog *Catalog
	key     snapshotKey
}

func (s storedSnapshot) Seq() moldcast.Seq { return s.key.seq }
func (s storedSnapshot) Size() uint64      { return s.Info().Bytes }

func (s storedSnapshot) Next(dst []byte) ([]byte, error) {
	dst, err := s.SnapshotReader.Next(dst)
	if errors.As(err, new(*store.SnapshotError)) {
		s.catalog.mu.Lock()
		defer s.catalog.mu.Unlock()
		s.catalog.damaged[s.key] = time.Now().Add(skipDamagedFor)
	}
	return dst, err
}

func (s storedSnapshot) isDamaged() bool {
	s.catalog.mu.Lock()
	defer s.catalog.mu.Unlock()
	return time.Now().Before(s.catalog.damaged[s.key])
}
