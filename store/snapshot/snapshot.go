// Package snapshot stores the state of an application beside a recording. A snapshot at
// N is that state after all messages below N. So an application that starts late can load it and continue with
// message N, instead of reading the whole session. The package does not interpret its bytes.
//
// The file is a series of records with checksums. In place of a sequence number, each record has its offset in the snapshot. A
// snapshot exists once the manifest (the recording's list of files) has a line with its size and its SHA-256. Only an archive
// in a directory has snapshots.
//
// A store.View is one recording, and View.Sealed has what its manifest says. A store.Change is the permission to alter that
// recording. While it lasts, nobody can place a legal hold, so a deletion cannot race with one.
package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// Errors that callers test with errors.Is.
var (
	ErrNone   = errors.New("no snapshot")
	ErrExists = errors.New("there is another snapshot at that sequence already")
	ErrSeq    = errors.New("invalid sequence for a snapshot")
	ErrPruned = errors.New("pruned")
)

// Info describes a snapshot: the state of an application after all messages below Seq.
type Info = history.SnapshotInfo

// List lists the snapshots of a recording by sequence. It does not check their files.
func List(v *store.View) []Info {
	infos := []Info{}
	for _, s := range stored(v) {
		infos = append(infos, s.SnapshotInfo)
	}
	return infos
}

// stored returns the lines of the snapshots that were not removed, by sequence.
func stored(v *store.View) (lines []*history.Snapshot) {
	for _, s := range v.Sealed().Snapshots {
		if s != nil { // A nil entry marks a removed snapshot.
			lines = append(lines, s)
		}
	}
	slices.SortFunc(lines, func(a, b *history.Snapshot) int { return cmp.Compare(a.Seq, b.Seq) })
	return lines
}

func fileName(v *store.View, seq moldcast.Seq) string { return v.Ref().File(disk.SnapshotName(seq)) }

// audit completes an entry with the description of a snapshot, and logs it.
func audit(c *store.Change, e store.AuditEntry, s *history.Snapshot) error {
	v := c.View()
	return c.Audit(store.AuditEntry{
		Event: e.Event, By: e.By, Reason: e.Reason, Session: v.Ref().String(), File: fileName(v, s.Seq),
		FirstSeq: s.Seq, LastSeq: s.Seq, Bytes: s.Bytes, SHA256: s.Sum,
	})
}

// Remove removes the snapshot at seq. Errors wrap ErrNone or store.ErrOnHold.
func Remove(v *store.View, seq moldcast.Seq, by string) error {
	if err := v.CheckHolds(); err != nil {
		return err
	}
	return v.Change(func(c *store.Change) error { return RemoveWithin(c, seq, by, "") })
}

// RemoveWithin is Remove for a caller that is already within View.Change.
func RemoveWithin(c *store.Change, seq moldcast.Seq, by, reason string) error {
	v := c.View()
	if err := c.Protection().Err(); err != nil {
		return fmt.Errorf("%v: %w", v.Ref(), err)
	}
	s := v.Sealed().Snapshots[seq]
	if s == nil {
		return fmt.Errorf("%v: %w at %d", v.Ref(), ErrNone, seq)
	}
	dir, err := v.Archive().Disk()
	if err != nil {
		return err
	}
	if err := audit(c, store.AuditEntry{Event: history.AuditSnapshotRemoved, By: by, Reason: reason}, s); err != nil {
		return err
	}
	if err := c.Append(history.Entry{SnapshotRemoved: seq}); err != nil {
		return err
	}
	// The file is deleted last, so that an interruption leaves only a leftover, and no line without a file.
	// No other file takes its place (""), and c.Deletion is the permission that Drop demands.
	return dir.Drop(fileName(v, seq), "", c.Deletion())
}

// Leftovers lists the files that interrupted calls of Put and Remove have left: temporary files without a lock, and unlisted
// snapshots that were removed or precede pruned messages. Outside of a store.Change, it may also list a file on which
// another process is still at work.
func Leftovers(v *store.View) (leftovers []string, err error) {
	dir, err := v.Archive().Disk()
	if err != nil {
		return nil, nil // An archive in a bucket has no snapshots.
	}
	lines := v.Sealed().Snapshots
	names, err := dir.List(v.Ref().File(disk.SnapshotsDir))
	for _, base := range names {
		name := v.Ref().File(disk.SnapshotsDir + "/" + base)
		isLeftover := strings.HasSuffix(name, disk.TempSuffix) && !dir.Claimed(name)
		if seq, parseErr := strconv.ParseUint(base, 10, 64); parseErr == nil { // A finished snapshot is named by its sequence.
			s, wasListed := lines[moldcast.Seq(seq)]
			// Joinable is the sequence after the highest pruned message.
			isLeftover = s == nil && (wasListed || moldcast.Seq(seq) < v.Joinable())
		}
		if isLeftover {
			leftovers = append(leftovers, name)
		}
	}
	return leftovers, err
}

// RemoveLeftovers deletes the files that Leftovers lists.
func RemoveLeftovers(c *store.Change) error {
	dir, _ := c.View().Archive().Disk() // Without a disk, there are no leftovers.
	names, err := Leftovers(c.View())
	for _, name := range names {
		err = errors.Join(err, dir.Drop(name, "", c.Deletion()))
	}
	return err
}
