package retransmit

import (
	"errors"
	"io"
	"log/slog"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store/snapshot"
)

// An application can store its own state in the archive with `moldtape snapshot put`, together with the number of the next
// message that it needs. After a restart, it requests that snapshot in the login of a recovery stream, and then gets only
// the later messages. The server treats the snapshot as opaque bytes. The venues' snapshots of order books are in package
// venue.
//
// A reader is the server's state for one client, and r.shared.rec is the recording that its login has named. r.accept answers
// the login, and sets the message with which the stream begins after the snapshot. r.fromDisk runs a read when it is this
// client's turn at the disk. A failure is not returned: r.end, or a failed r.write, ends the client's stream.

// Snapshot is an open snapshot of an application's state.
type Snapshot interface {
	Seq() moldcast.Seq // the first message after it
	Size() uint64      // in bytes
	Sum() [32]byte     // its SHA-256

	// Next appends 1 to soup.MaxSnapshotData bytes, or returns io.EOF.
	Next(dst []byte) ([]byte, error)
	Close() error
}

// sendSnapshot accepts a login, and sends the newest snapshot at or below message q, or of all if q is 0. If there
// is none, it tells the client, and the stream begins with the first available message.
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
		state, err = r.shared.rec.Snapshot(q)
		return err
	})
	if errors.Is(err, snapshot.ErrNone) {
		r.accept(r.firstAvailable(1))
		send(soup.SnapshotPacket{Kind: soup.SnapshotNone})
		return
	}
	if err != nil {
		// The login is not accepted yet, so the client gets a rejection.
		r.end(&ending{why: StreamFailed, frame: endRejected.frame, level: slog.LevelError, detail: err.Error()})
		return
	}
	defer state.Close()
	r.accept(state.Seq())
	send(soup.SnapshotPacket{Kind: soup.SnapshotBegin, Seq: state.Seq(), Size: state.Size(), Sum: state.Sum()})
	// The reader queues for the disk again for each piece, so that a large snapshot does not block the other readers.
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
			r.end(unreadableEnding("the snapshot cannot be read", err))
		}
	}
}

// Snapshot implements Recording.
func (r recording) Snapshot(q moldcast.Seq) (Snapshot, error) {
	if err := r.Refresh(); err != nil { // Another process may just have deleted old messages.
		return nil, err
	}
	first, head := r.Bounds()
	end, _ := r.Ended()
	head = max(head, end, 1) // one past the last message that is known to exist
	if q == 0 || q > head {
		q = head
	}
	file, err := snapshot.Open(r.View, q)
	if err != nil {
		return nil, err
	}
	// Joinable is the number after the highest deleted message. The stream could not continue from an earlier snapshot.
	if file.Info().Seq < max(r.Joinable(), first) {
		file.Close()
		return nil, snapshot.ErrNone
	}
	return storedSnapshot{file}, nil
}

type storedSnapshot struct{ *snapshot.Reader }

func (s storedSnapshot) Seq() moldcast.Seq { return s.Info().Seq }
func (s storedSnapshot) Size() uint64      { return s.Info().Bytes }
