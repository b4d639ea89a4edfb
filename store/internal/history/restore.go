package history

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/disk"
)

// This file replaces damaged lines of a log with their bytes from a copy, such as a backup. The log cannot simply be replaced,
// because it may have grown since the copy was made. The hash chain proves that the copied lines are the original ones:
//
//	log     | line 7 | damaged bytes   | line 10 |
//	copy    | line 7 | line 8 | line 9 |
//
// Line 8 must have the hash of line 7, and line 10 that of line 9. A line that lacks the hash of its predecessor is a break.

// A Copy is a file that may hold the bytes of a log from Offset up to End.
type Copy struct {
	Name        string
	Offset, End int64
	Open        disk.Opener
}

// Restored describes consecutive lines that were replaced by their copy.
type Restored struct {
	At, Size int64
	Source   string

	// BreakID is set if the next line was appended after the damage. That line has the hash of the damaged one, so it is now a
	// break. No line is missing there, so Entries acknowledges the break under this ID.
	BreakID string
}

// Entries returns what the audit log must say about its restored lines.
func (r Restored) Entries() []AuditEntry {
	reason := fmt.Sprintf("%d bytes at offset %d are restored from %s", r.Size, r.At, r.Source)
	entries := []AuditEntry{{Event: AuditDamage, File: disk.AuditFile, Reason: reason}}
	if r.BreakID == "" {
		return entries
	}
	reason = "the line after the restored ones was appended while they were damaged"
	return append(entries, AuditEntry{Event: AuditAcknowledged, File: disk.AuditFile, Reason: reason, SHA256: r.BreakID})
}

// damagedLines are consecutive damaged lines of a log, with their intact neighbours.
type damagedLines struct {
	at      int64
	damaged []byte
	mended  []byte // the same bytes, overwritten by the copies so far
	before  string // the hash of the intact line before them
	last    string // the hash of the last damaged line, as it is now
	next    []byte // the intact line after them, or nil
}

// Restore replaces the damaged lines of a log. Damage on a disk does not move bytes, so the lines lie at the same offsets in a
// copy. They are written only if they close the chain. Restore calls copies only if the log is damaged.
func Restore(d disk.Dir, name string, copies func() []Copy) (all []Restored, err error) {
	parts, err := findDamage(d, name)
	if len(parts) == 0 {
		return nil, err
	}
	for _, c := range copies() {
		var unmended []damagedLines // are left for the next copy
		for _, s := range parts {
			s.readFrom(c)
			breakID, fits := s.check()
			if !fits {
				unmended = append(unmended, s)
				continue
			}
			if err := edit(d, name, s.write); err != nil {
				return all, err
			}
			all = append(all, Restored{s.at, int64(len(s.mended)), c.Name, breakID})
		}
		parts = unmended
	}
	return all, nil
}

// findDamage returns the damaged parts of a log. That includes what seems to be an unfinished append, because a zeroed last
// sector looks the same.
func findDamage(d disk.Dir, name string) (parts []damagedLines, err error) {
	size, err := d.Size(name)
	if size == 0 {
		return nil, err
	}
	f, err := d.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var s damagedLines
	var intact []byte // the line before s
	room := MaxLine   // The damaged bytes stay in memory, so the search ends after this many.
	lines := Lines(io.NewSectionReader(f, 0, size))
	for room > 0 && lines.Scan() {
		line, _ := wholeLine(lines.Bytes())
		if !Intact(line) {
			s.damaged = append(s.damaged, lines.Bytes()...)
			s.last = HashOf(line)
			room -= len(lines.Bytes())
			continue
		}
		parts = s.addTo(parts, intact, line)
		intact = append(intact[:0], line...)
		s = damagedLines{at: s.at + int64(len(s.damaged)+len(lines.Bytes()))}
	}
	return s.addTo(parts, intact, nil), lines.Err()
}

// addTo adds s to a list, with the intact lines before and after it. It needs at least one of those, because otherwise the log
// of any archive would fit.
func (s damagedLines) addTo(parts []damagedLines, before, next []byte) []damagedLines {
	if s.damaged == nil || before == nil && next == nil {
		return parts
	}
	if before != nil {
		s.before = HashOf(before)
	}
	s.next = slices.Clone(next)
	s.mended = slices.Clone(s.damaged)
	return append(parts, s)
}

// readFrom overwrites s.mended with the bytes that a copy has. It ignores errors, because check rejects wrong bytes.
func (s damagedLines) readFrom(c Copy) {
	from := max(s.at, c.Offset)
	to := min(s.at+int64(len(s.mended)), c.End)
	if from >= to {
		return
	}
	f, err := c.Open()
	if err != nil {
		return
	}
	defer f.Close()
	_, _ = f.ReadAt(s.mended[from-s.at:to-s.at], from-c.Offset)
}

// check reports whether the mended bytes are whole lines that link the neighbours. The next line may instead have the hash of
// the damaged one, because it was appended later. check then returns the ID of the break that this leaves.
func (s damagedLines) check() (breakID string, fits bool) {
	c := Chain{prev: s.before} // Parsing follows the hashes from there. It notes each break, and how far whole lines reach.
	Parse[struct{}](s.mended, &c)
	if len(c.Breaks) > 0 || c.Offset != int64(len(s.mended)) {
		return "", false
	}
	if s.next == nil || follows(s.next, c.prev) { // c.prev is now the hash of the last mended line.
		return "", true
	}
	return c.breakID(s.next), follows(s.next, s.last)
}

var errChanged = errors.New("the end of the log has changed meanwhile; run the repair again")

// write stores the mended bytes, unless an append has overwritten the damaged ones meanwhile.
func (s damagedLines) write(f vfs.File) error {
	now, _ := io.ReadAll(io.NewSectionReader(f, s.at, int64(len(s.damaged))))
	if !bytes.Equal(now, s.damaged) {
		return errChanged
	}
	if _, err := f.WriteAt(s.mended, s.at); err != nil {
		return err
	}
	return f.SyncData()
}
