package retransmit

import (
	"errors"
	"io"
	"log/slog"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/soup"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/snapshot"
)

// Snapshot is an open snapshot of an application's state.
type Snapshot interface {
	Seq() moldcast.Seq // the first message after it
	Size() uint64      // in bytes
	Sum() [32]byte     // its SHA-256

	// Next appends 1 to soup.MaxSnapshotData bytes, or returns io.EOF.
	Next(dst []byte) ([]byte, error)
	Close() error
}

// sendSnapshot accepts a login that requests a snapshot at or below q.
func (r *reader) sendSnapshot(q moldcast.Seq) {
	var state Snapshot
	var frame, piece []byte
	send := func(p soup.SnapshotPacket) {
		frame = soup.AppendSnapshot(frame[:0], p)
		if r.write(frame) {
			r.server.locked(func() { r.server.stats.Bytes += uint64(len(p.Data)) })
		}
	}
	err := r.fromDisk(func() (err error) {
		state, err = r.feed.rec.Snapshot(q)
		return err
	})
	if errors.Is(err, snapshot.ErrNone) {
		r.accept(r.firstAvailable(1))
		send(soup.SnapshotPacket{Kind: soup.SnapshotNone})
		return
	}
	if err != nil {
		r.end(&ending{StreamFailed, endRejected.frame, slog.LevelError, err.Error()})
		return
	}
	defer state.Close()
	r.accept(state.Seq())
	send(soup.SnapshotPacket{Kind: soup.SnapshotBegin, Seq: state.Seq(), Size: state.Size(), Sum: state.Sum()})
	for at := uint64(0); err == nil; at += uint64(len(piece)) {
		err = r.fromDisk(func() (err error) {
			piece, err = state.Next(piece[:0])
			return err
		})
		switch err {
		case nil:
			send(soup.SnapshotPacket{Kind: soup.SnapshotData, At: at, Data: piece})
		case io.EOF:
			send(soup.SnapshotPacket{Kind: soup.SnapshotEnd, Size: at})
		default:
			r.end(unreadable("the snapshot cannot be read; log in again to get the previous one", err))
		}
	}
}

// skipDamagedFor is how long a damaged snapshot is skipped. It is then tried again,
// because a repair may have restored it.
const skipDamagedFor = time.Minute

type snapshotKey struct {
	ref store.Ref
	seq moldcast.Seq
}

// Snapshot implements Recording. It skips damaged snapshots.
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
		file, err := snapshot.Open(r.View, q)
		if bad, ok := errors.AsType[*snapshot.DamageError](err); ok {
			r.catalog.log.Error("a snapshot is damaged; the previous one is sent instead", "err", err,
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
	return nil, snapshot.ErrNone
}

// storedSnapshot reports damage to its catalog while it is sent.
type storedSnapshot struct {
	*snapshot.Reader
	catalog *Catalog
	key     snapshotKey
}

func (s storedSnapshot) Seq() moldcast.Seq { return s.key.seq }
func (s storedSnapshot) Size() uint64      { return s.Info().Bytes }

func (s storedSnapshot) Next(dst []byte) ([]byte, error) {
	dst, err := s.Reader.Next(dst)
	if errors.As(err, new(*snapshot.DamageError)) {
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
