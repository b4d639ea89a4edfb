package store

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
)

// SnapshotPiece is the most bytes that SnapshotReader.Next appends.
const SnapshotPiece = 32 << 10

// SnapshotInfo describes a snapshot: the state of an application after all
// messages below Seq.
type SnapshotInfo struct {
	Seq   moldcast.Seq `json:"seq"`
	Bytes uint64       `json:"bytes"`
	Sum   string       `json:"sha256"` // hexadecimal
	Time  time.Time    `json:"time"`   // when it was stored
}

// SnapshotError reports a damaged snapshot. An older one may still be intact.
type SnapshotError struct {
	Session string // CHANNEL/SESSION[@TAKE]
	Seq     moldcast.Seq
	Err     error
}

func (e *SnapshotError) Error() string {
	return fmt.Sprintf("%s: the snapshot at %d is damaged: %v", e.Session, e.Seq, e.Err)
}

// storedSnapshot is the line of a snapshot in the manifest. Its file is a series
// of records of kindBytes. First of each record is its offset in the snapshot.
type storedSnapshot struct {
	SnapshotInfo
	Magic magic `json:"magic"`
}

func snapshotName(seq moldcast.Seq) string { return fmt.Sprintf("%s/%d", snapshotsDir, seq) }

// snapshot returns the snapshot at seq, or nil and whether one was removed.
func (v *View) snapshot(seq moldcast.Seq) (s *storedSnapshot, removed bool) {
	v.manifest.mu.Lock()
	defer v.manifest.mu.Unlock()
	s, listed := v.manifest.snapshots[seq]
	return s, listed && s == nil
}

func (v *View) snapshotInfos() []SnapshotInfo {
	v.manifest.mu.Lock()
	defer v.manifest.mu.Unlock()
	infos := []SnapshotInfo{}
	for _, s := range v.manifest.snapshots {
		if s != nil {
			infos = append(infos, s.SnapshotInfo)
		}
	}
	slices.SortFunc(infos, func(a, b SnapshotInfo) int { return cmp.Compare(a.Seq, b.Seq) })
	return infos
}

// Snapshots lists the snapshots of a recording by sequence. It does not check
// their files. Errors wrap ErrNotFound for an unknown recording.
func (a *Archive) Snapshots(r Ref) ([]SnapshotInfo, error) {
	v, err := a.View(r)
	if err != nil {
		return nil, err
	}
	return v.snapshotInfos(), nil
}

// PutSnapshot stores src durably as the state of an application after all
// messages below seq. It works while any process writes the recording. Storing
// the same bytes again changes nothing, or replaces a damaged file. Errors wrap
// ErrNotFound, ErrSnapshotSeq, ErrPruned, ErrSnapshotExists or ErrDiskFull.
func (a *Archive) PutSnapshot(r Ref, seq moldcast.Seq, src io.Reader, by string) (SnapshotInfo, error) {
	v, err := a.View(r)
	if err != nil {
		return SnapshotInfo{}, err
	}
	return v.putSnapshot(SnapshotInfo{Seq: seq, Time: a.opts.Clock().UTC()}, src, AuditEntry{By: by})
}

// RestoreSnapshot copies a snapshot from another archive, named source. It does
// nothing if this archive has an intact one at that sequence, or has removed it
// on purpose. Errors are those of PutSnapshot.
func (a *Archive) RestoreSnapshot(r Ref, from *SnapshotReader, by, source string) (restored bool, err error) {
	v, err := a.View(r)
	if err != nil {
		return false, err
	}
	info := from.Info()
	s, removed := v.snapshot(info.Seq)
	if removed || info.Seq < v.Joinable() || s != nil && s.Sum == info.Sum && v.checkSnapshot(s) == nil {
		return false, nil
	}
	_, err = v.putSnapshot(info, from, AuditEntry{By: by, Reason: "restored from " + source})
	return err == nil, err
}

// checkSnapshotSeq returns nil if the recording can continue a snapshot at seq.
func (v *View) checkSnapshotSeq(seq moldcast.Seq) error {
	switch end, ended := v.Ended(); {
	case seq == 0:
		return fmt.Errorf("%v: %w: 0; want 1 or more", v.ref, ErrSnapshotSeq)
	case ended && seq > end:
		return fmt.Errorf("%v: %w: %d is beyond the end of the session; want at most %d", v.ref, ErrSnapshotSeq, seq, end)
	case seq < v.Joinable():
		return fmt.Errorf("%v: messages after %d were %w; want a snapshot at %d or later", v.ref, seq, ErrPruned, v.Joinable())
	}
	return nil
}

func (v *View) putSnapshot(info SnapshotInfo, src io.Reader, e AuditEntry) (SnapshotInfo, error) {
	if v.archive.catalog != nil {
		return info, fmt.Errorf("store a snapshot: %w", ErrInBucket)
	}
	dir, name := v.archive.dir, v.ref.file(snapshotName(info.Seq))
	s := &storedSnapshot{info, newMagic()}
	temp := fmt.Sprintf("%s.%08x%s", name, s.Magic, tempSuffix)
	var f vfs.File
	err := v.change(func() (err error) {
		if err := cmp.Or(v.checkSnapshotSeq(s.Seq), dir.mkdir(path.Dir(name))); err != nil {
			return err
		}
		if f, err = dir.create(temp); err != nil {
			return err
		}
		return tryLock(f) // Prune deletes temporary files without a lock.
	})
	if f != nil {
		defer f.Close()
		defer dir.remove(temp)
	}
	if err == nil {
		err = v.archive.writeSnapshot(f, s, src)
	}
	if err != nil {
		return info, err
	}
	err = v.change(func() error {
		if err := v.checkSnapshotSeq(s.Seq); err != nil {
			return err
		}
		if old, _ := v.snapshot(s.Seq); old != nil && old.Sum != s.Sum {
			return fmt.Errorf("%v, %d: %w; remove it first", v.ref, s.Seq, ErrSnapshotExists)
		} else if old != nil && v.checkSnapshot(old) == nil {
			s = old
			return nil
		}
		if err := dir.publish(temp, name); err != nil {
			return err
		}
		e.Event = AuditSnapshot
		if err := v.auditSnapshot(e, s); err != nil {
			return err
		}
		return v.appendManifest(manifestEntry{Snapshot: s})
	})
	return s.SnapshotInfo, err
}

// writeSnapshot copies src to f, syncs it, and sets the size and hash of s.
func (a *Archive) writeSnapshot(f vfs.File, s *storedSnapshot, src io.Reader) error {
	f = withSteadyWriteback(f)
	h := sha256.New()
	var piece bytes.Buffer
	var encoded []byte
	for s.Bytes = 0; ; piece.Reset() {
		n, err := io.CopyN(&piece, src, SnapshotPiece)
		if err != nil && err != io.EOF {
			return err
		}
		if n == 0 {
			s.Sum = hex.EncodeToString(h.Sum(nil))
			return f.Sync()
		}
		// The margin leaves the last free space to the capture.
		if err := a.checkFree(true); err != nil {
			return err
		}
		h.Write(piece.Bytes())
		r := record{kind: kindBytes, timedRange: timedRange{First: moldcast.Seq(s.Bytes)}, body: piece.Bytes()}
		encoded = r.appendTo(encoded[:0], s.Magic)
		if _, err := f.Write(encoded); err != nil {
			return err
		}
		s.Bytes += uint64(n)
	}
}

func (v *View) auditSnapshot(e AuditEntry, s *storedSnapshot) error {
	e.Session, e.File = v.ref.String(), v.ref.file(snapshotName(s.Seq))
	e.FirstSeq, e.LastSeq, e.Bytes, e.SHA256 = s.Seq, s.Seq, s.Bytes, s.Sum
	return v.archive.Audit(e)
}

// RemoveSnapshot removes the snapshot at seq. Errors wrap ErrNotFound,
// ErrNoSnapshot or ErrOnHold.
func (a *Archive) RemoveSnapshot(r Ref, seq moldcast.Seq, by string) error {
	v, err := a.View(r)
	if err != nil {
		return err
	}
	return v.change(func() error {
		if hold, damaged := v.protection(); hold != nil || damaged != nil {
			return fmt.Errorf("%v: %w", r, cmp.Or(damaged, ErrOnHold))
		}
		return v.removeSnapshot(seq, by, "")
	})
}

// removeSnapshot runs within View.change.
func (v *View) removeSnapshot(seq moldcast.Seq, by, reason string) error {
	s, _ := v.snapshot(seq)
	if s == nil {
		return fmt.Errorf("%v: %w at %d", v.ref, ErrNoSnapshot, seq)
	}
	if err := v.auditSnapshot(AuditEntry{Event: AuditSnapshotRemoved, By: by, Reason: reason}, s); err != nil {
		return err
	}
	if err := v.appendManifest(manifestEntry{SnapshotRemoved: seq}); err != nil {
		return err
	}
	return v.archive.dir.remove(v.ref.file(snapshotName(seq)))
}

// removeSnapshotLeftovers deletes the files of interrupted uploads and removals.
// It runs within View.change.
func (v *View) removeSnapshotLeftovers() error {
	dir := v.archive.dir
	names, err := dir.list(v.ref.file(snapshotsDir))
	for _, base := range names {
		name := v.ref.file(snapshotsDir + "/" + base)
		leftover := strings.HasSuffix(name, tempSuffix) && !dir.claimed(name)
		if seq, bad := strconv.ParseUint(base, 10, 64); bad == nil {
			s, removed := v.snapshot(moldcast.Seq(seq))
			leftover = removed || s == nil && moldcast.Seq(seq) < v.Joinable()
		}
		if leftover {
			err = cmp.Or(err, dir.remove(name))
		}
	}
	return err
}

// OpenSnapshot opens the newest snapshot at or before q. With 0 it opens the
// newest one. Errors wrap ErrNotFound or ErrNoSnapshot, or are *SnapshotError.
func (a *Archive) OpenSnapshot(r Ref, q moldcast.Seq) (*SnapshotReader, error) {
	v, err := a.View(r)
	if err != nil {
		return nil, err
	}
	var later []moldcast.Seq
	for _, info := range slices.Backward(v.snapshotInfos()) {
		if s, _ := v.snapshot(info.Seq); s != nil && s.Seq <= cmp.Or(q, maxSeq) {
			return v.openSnapshot(s)
		}
		later = append(later, info.Seq)
	}
	if len(later) == 0 {
		return nil, fmt.Errorf("%v: %w", r, ErrNoSnapshot)
	}
	return nil, fmt.Errorf("%v: %w at or before %d; the oldest is at %d", r, ErrNoSnapshot, q, slices.Min(later))
}

// OpenValidSnapshot is like OpenSnapshot, but skips snapshots beyond the end of
// the session. They were stored before the end was known, and describe no state.
func (a *Archive) OpenValidSnapshot(r Ref, q moldcast.Seq) (*SnapshotReader, error) {
	v, err := a.View(r)
	if err != nil {
		return nil, err
	}
	if end, ended := v.Ended(); ended && (q == 0 || q > end) {
		q = end
	}
	return a.OpenSnapshot(r, q)
}

func (v *View) openSnapshot(s *storedSnapshot) (*SnapshotReader, error) {
	r := &SnapshotReader{ref: v.ref, stored: s, hash: sha256.New()}
	if end, ended := v.Ended(); ended && s.Seq > end {
		return nil, r.damaged(fmt.Errorf("it is beyond the end of the session at %d; remove it", end))
	}
	var err error
	if r.file, err = v.archive.dir.open(v.ref.file(snapshotName(s.Seq))); lostForGood(err) {
		return nil, r.damaged(err)
	} else if err != nil {
		return nil, err
	}
	r.buf = make([]byte, recordHeader+SnapshotPiece)
	return r, nil
}

// checkSnapshot reads a whole snapshot.
func (v *View) checkSnapshot(s *storedSnapshot) error {
	r, err := v.openSnapshot(s)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(io.Discard, r)
	return err
}

// SnapshotReader reads a snapshot, even if it is removed meanwhile. It checks
// each piece before it returns it. It belongs to one goroutine.
type SnapshotReader struct {
	ref    Ref
	stored *storedSnapshot
	file   vfs.File
	at     int64  // in the file
	done   uint64 // bytes of the snapshot
	hash   hash.Hash
	buf    []byte
	unread []byte // of the current piece, for Read
}

func (r *SnapshotReader) damaged(err error) error {
	return &SnapshotError{Session: r.ref.String(), Seq: r.stored.Seq, Err: err}
}

// Info describes the snapshot.
func (r *SnapshotReader) Info() SnapshotInfo { return r.stored.SnapshotInfo }

// Sum returns the SHA-256 of the snapshot.
func (r *SnapshotReader) Sum() (sum [sha256.Size]byte) {
	decoded, _ := hex.DecodeString(r.stored.Sum) // Next reports a wrong hash.
	copy(sum[:], decoded)
	return sum
}

// Next appends the next piece of 1 to SnapshotPiece bytes. It returns io.EOF
// after the last piece, or a *SnapshotError.
func (r *SnapshotReader) Next(dst []byte) ([]byte, error) {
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
	rec, ok := parseRecord(r.buf[:n], r.stored.Magic)
	if !ok || uint64(rec.First) != r.done {
		return dst, r.damaged(fmt.Errorf("the piece at byte %d fails its checksum", r.done))
	}
	r.hash.Write(rec.body)
	r.at += rec.size()
	r.done += uint64(len(rec.body))
	return append(dst, rec.body...), nil
}

// Read implements io.Reader.
func (r *SnapshotReader) Read(p []byte) (n int, err error) {
	if len(r.unread) == 0 {
		r.unread, err = r.Next(r.buf[:0])
	}
	n = copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, err
}

// Close closes the file.
func (r *SnapshotReader) Close() error { return r.file.Close() }
