package snapshot

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// MaxPiece is the most bytes that Reader.Next appends.
const MaxPiece = 32 << 10

// DamageError reports a snapshot that is damaged, missing, or beyond the end of its session. An older one may still be intact.
type DamageError struct {
	Session string // CHANNEL/SESSION[@TAKE]
	Seq     moldcast.Seq
	Err     error
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("%s: the snapshot at %d is damaged: %v", e.Session, e.Seq, e.Err)
}

// Open opens the newest snapshot at or before the sequence q. With 0 it opens the newest one. It skips
// snapshots beyond the end of the session: they were stored before the end was known, and
// describe no state. Errors wrap ErrNone, or are *DamageError.
func Open(v *store.View, q moldcast.Seq) (*Reader, error) {
	q = cmp.Or(q, ledger.MaxSeq)
	if end, ended := v.Ended(); ended {
		q = min(q, end)
	}
	lines := stored(v) // The recording's manifest has one line for each snapshot. They are in the order of their sequences.
	for _, s := range slices.Backward(lines) {
		if s.Seq <= q {
			return open(v, s)
		}
	}
	if len(lines) == 0 {
		return nil, fmt.Errorf("%v: %w", v.Ref(), ErrNone)
	}
	return nil, fmt.Errorf("%v: %w at or before %d; the oldest is at %d", v.Ref(), ErrNone, q, lines[0].Seq)
}

func open(v *store.View, s *history.Snapshot) (*Reader, error) {
	r := &Reader{ref: v.Ref(), stored: s, hash: sha256.New()}
	if end, ended := v.Ended(); ended && s.Seq > end {
		return nil, r.damaged(fmt.Errorf("it is beyond the end of the session at %d; remove it with `moldtape snapshot rm`", end))
	}
	dir, err := v.Archive().Disk()
	if err != nil {
		return nil, err
	}
	r.file, err = dir.Open(fileName(v, s.Seq))
	if disk.LostForGood(err) { // Other errors, such as a missing permission, say nothing about the data.
		return nil, r.damaged(err)
	}
	if err != nil {
		return nil, err
	}
	r.buf = make([]byte, record.HeaderSize+MaxPiece)
	return r, nil
}

// Check reads the whole snapshot at seq. It returns nil if that is intact, or if it was
// removed or replaced meanwhile.
func Check(v *store.View, seq moldcast.Seq) error {
	s := v.Sealed().Snapshots[seq]
	if s == nil {
		return nil
	}
	err := readAll(v, s)
	if err == nil {
		return nil
	}
	// Another process may have removed the snapshot, which is no damage.
	_ = v.Refresh()                     // If that fails, the first error counts.
	if v.Sealed().Snapshots[seq] != s { // The manifest no longer has the same line for it.
		return nil
	}
	return err
}

func readAll(v *store.View, s *history.Snapshot) error {
	r, err := open(v, s)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(io.Discard, r)
	return err
}

// A Reader reads a snapshot, even if it is removed meanwhile. A snapshot may be large, so it is stored in pieces, each with
// a checksum that is checked before the piece is returned. The SHA-256 of the whole can only be checked at the end, so a
// caller must read until io.EOF before it trusts the state. A Reader belongs to one goroutine.
type Reader struct {
	ref    store.Ref
	stored *history.Snapshot // its line in the manifest, with its size, its hash, and the magic number of its records
	file   vfs.File
	at     int64  // the offset of the next piece in the file
	done   uint64 // the bytes of the snapshot that were returned so far
	hash   hash.Hash
	buf    []byte
	unread []byte // the rest of the current piece, for Read
}

func (r *Reader) damaged(err error) error {
	return &DamageError{Session: r.ref.String(), Seq: r.stored.Seq, Err: err}
}

// Info describes the snapshot.
func (r *Reader) Info() Info { return r.stored.SnapshotInfo }

// Sum returns the SHA-256 of the snapshot.
func (r *Reader) Sum() (sum [sha256.Size]byte) {
	decoded, _ := hex.DecodeString(r.stored.Sum) // Next reports a wrong hash.
	copy(sum[:], decoded)
	return sum
}

// Next appends the next piece of 1 to MaxPiece bytes. It returns io.EOF
// after the last piece, or a *DamageError.
func (r *Reader) Next(dst []byte) ([]byte, error) {
	if r.done >= r.stored.Bytes {
		if hex.EncodeToString(r.hash.Sum(nil)) != r.stored.Sum {
			return dst, r.damaged(errors.New("its SHA-256 differs from the manifest"))
		}
		return dst, io.EOF
	}
	n, err := r.file.ReadAt(r.buf, r.at)
	if err != nil && err != io.EOF {
		return dst, r.damaged(err)
	}
	rec, ok := record.Parse(r.buf[:n], r.stored.Magic)
	if !ok {
		return dst, r.damaged(fmt.Errorf("the piece at byte %d fails its checksum", r.done))
	}
	r.hash.Write(rec.Body)
	r.at += rec.Size()
	r.done += uint64(len(rec.Body))
	return append(dst, rec.Body...), nil
}

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (n int, err error) {
	if len(r.unread) == 0 {
		r.unread, err = r.Next(r.buf[:0])
	}
	n = copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, err
}

// Close closes the file.
func (r *Reader) Close() error { return r.file.Close() }
