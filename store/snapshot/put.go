package snapshot

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"path"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/record"
)

// Put stores src durably as the state of an application after all messages below seq.
// It works while any process writes the recording. Storing the same bytes again changes
// nothing, or replaces a damaged file. Errors wrap ErrSeq, ErrPruned, ErrExists,
// store.ErrInBucket or store.ErrDiskFull.
func Put(v *store.View, seq moldcast.Seq, src io.Reader, by string) (Info, error) {
	now := v.Archive().Now().UTC()
	return put(v, Info{Seq: seq, Time: now}, src, store.AuditEntry{Event: history.AuditSnapshot, By: by})
}

// Restore copies a snapshot from another archive, named source. It does nothing if the
// recording has an intact one at that sequence, or has removed it on purpose. Errors are
// those of Put.
func Restore(v *store.View, from *Reader, by, source string) (restored bool, err error) {
	info := from.Info()
	s, wasListed := v.Sealed().Snapshots[info.Seq]
	wasRemoved := wasListed && s == nil
	isUnwanted := wasRemoved || info.Seq < v.Joinable() // Joinable is the sequence after the highest pruned message.
	isIntact := s != nil && s.Sum == info.Sum && readAll(v, s) == nil
	if isUnwanted || isIntact {
		return false, nil
	}
	_, err = put(v, info, from, store.AuditEntry{Event: history.AuditSnapshot, By: by, Reason: "restored from " + source})
	return err == nil, err
}

// checkSeq returns nil if an application that loads a snapshot at seq can continue with the messages of the recording.
func checkSeq(v *store.View, seq moldcast.Seq) error {
	switch end, ended := v.Ended(); {
	case seq == 0:
		return fmt.Errorf("%v: %w: 0; want 1 or more", v.Ref(), ErrSeq)
	case ended && seq > end:
		return fmt.Errorf("%v: %w: %d is beyond the end of the session; want at most %d", v.Ref(), ErrSeq, seq, end)
	case seq < v.Joinable():
		return fmt.Errorf("%v: messages after %d were %w; want a snapshot at %d or later", v.Ref(), seq, ErrPruned, v.Joinable())
	}
	return nil
}

// A draft is a snapshot that is being written under a temporary name. It becomes visible in three steps:
//
//  1. create checks the sequence, and creates and locks the temporary file.
//  2. write copies the bytes, and syncs them.
//  3. publish checks the sequence again, renames the file, and lists it in the audit log and the manifest.
//
// Readers only open what the manifest lists, so they never see a part of a snapshot. After a crash, the temporary file has
// no lock, and RemoveLeftovers deletes it.
type draft struct {
	view  *store.View
	dir   disk.Dir
	entry history.Snapshot // its future line in the manifest
	temp  string
	file  vfs.File // nil until create
	lock  *disk.Lock
}

// put holds the lock of View.Change only at its beginning and its end, because src may be slow. A prune may run between the
// two.
func put(v *store.View, info Info, src io.Reader, e store.AuditEntry) (Info, error) {
	dir, err := v.Archive().Disk()
	if err != nil {
		return info, fmt.Errorf("store a snapshot: %w", err)
	}
	d := &draft{view: v, dir: dir, entry: history.Snapshot{SnapshotInfo: info, Magic: record.NewMagic()}}
	// The magic is a random number that marks the records of this file. It also keeps concurrent calls from sharing a name.
	d.temp = fmt.Sprintf("%s.%08x%s", fileName(v, info.Seq), d.entry.Magic, disk.TempSuffix)
	defer d.discard()
	if err := v.Change(d.create); err != nil {
		return info, err
	}
	if err := d.write(src); err != nil {
		return info, err
	}
	err = v.Change(func(c *store.Change) error { return d.publish(c, e) })
	return d.entry.SnapshotInfo, err
}

func (d *draft) create(*store.Change) (err error) {
	if err := checkSeq(d.view, d.entry.Seq); err != nil {
		return err
	}
	if err := d.dir.Mkdir(path.Dir(d.temp)); err != nil {
		return err
	}
	f, err := d.dir.Create(d.temp)
	if err != nil {
		return err
	}
	d.file = f
	d.lock, err = d.dir.TryLock(d.temp) // RemoveLeftovers deletes temporary files without a lock.
	return err
}

// discard removes the temporary file, unless it was published.
func (d *draft) discard() {
	if d.file != nil {
		_ = d.dir.Remove(d.temp) // RemoveLeftovers tries again.
		d.file.Close()
		d.lock.Release()
	}
}

// write copies src to the file, syncs it, and sets the size and the hash.
func (d *draft) write(src io.Reader) error {
	f := disk.WithSteadyWriteback(d.file)
	s := &d.entry
	h := sha256.New()
	var piece bytes.Buffer
	var encoded []byte
	for s.Bytes = 0; ; piece.Reset() {
		n, err := io.CopyN(&piece, src, MaxPiece)
		if err != nil && err != io.EOF {
			return err
		}
		if n == 0 {
			s.Sum = hex.EncodeToString(h.Sum(nil))
			return f.Sync()
		}
		if err := d.view.Archive().CheckRoom(); err != nil {
			return err
		}
		h.Write(piece.Bytes())
		r := record.Record{Kind: record.KindBytes, Body: piece.Bytes(), First: moldcast.Seq(s.Bytes)} // In a snapshot, First is the offset.
		encoded = r.AppendTo(encoded[:0], s.Magic)
		if _, err := f.Write(encoded); err != nil {
			return err
		}
		s.Bytes += uint64(n)
	}
}

// publish makes the draft the snapshot at its sequence, unless an intact one is there.
func (d *draft) publish(c *store.Change, e store.AuditEntry) error {
	v, s := d.view, &d.entry
	if err := checkSeq(v, s.Seq); err != nil {
		return err
	}
	old := v.Sealed().Snapshots[s.Seq]
	switch {
	case old != nil && old.Sum != s.Sum:
		return fmt.Errorf("%v, %d: %w; run `moldtape snapshot rm` first", v.Ref(), s.Seq, ErrExists)
	case old != nil && readAll(v, old) == nil:
		*s = *old // The same bytes are stored already, and intact.
		return nil
	}
	// Replacing an existing file loses nothing. If the manifest lists it, it is a damaged copy of the same bytes.
	// Otherwise it was removed, or never completely stored. disk.Copied gives Replace that assurance.
	if err := d.dir.Replace(d.temp, fileName(v, s.Seq), disk.Copied(nil)); err != nil {
		return err
	}
	if err := audit(c, e, s); err != nil {
		return err
	}
	return c.Append(history.Entry{Snapshot: s})
}
