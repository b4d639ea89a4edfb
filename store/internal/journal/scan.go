package journal

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// Check reports whether a record with a right checksum is also valid in a journal, and decodes its notes. Notes are
// what is stored besides packets, such as the reasons for holes. An invalid record was written by a later version, or by a
// faulty program.
func Check(r record.Record) (ledger.Notes, bool) {
	switch r.Kind {
	case record.KindPackets:
		return ledger.Notes{}, 0 < r.First && r.First < r.Next
	case record.KindControls, record.KindStrays:
		return ledger.Notes{}, true
	case record.KindNotes:
		var n ledger.Notes // It is allocated, so the other kinds must not share it.
		err := json.Unmarshal(r.Body, &n)
		return n, err == nil
	}
	return ledger.Notes{}, false
}

// CheckUnderstood reads a finished journal. It returns an error that wraps compat.ErrUnknown if a seal would drop a record, or
// a part of one.
func (j *Journal) CheckUnderstood() error {
	return NewScanner(j).Scan(j.Header(), func(_ int64, r record.Record) error {
		if !r.Kind.IsKnown() {
			return fmt.Errorf("it has a record of the kind %d, and %w", r.Kind, compat.ErrUnknown)
		}
		if r.Kind != record.KindNotes { // Only notes are JSON.
			return nil
		}
		notes, ok := Check(r)
		if !ok {
			return fmt.Errorf("it has a note in another form, and %w", compat.ErrUnknown)
		}
		return compat.CheckMembers(r.Body, notes)
	})
}

// A Scanner reads each record of a journal once, while another process may still append to it.
//
// Its problem is what invalid bytes mean. The header says how much of the file was synced. Invalid bytes below that length are
// damage, which the Scanner reports and skips. Above it, they are a write that is still in progress, or that a crash has
// interrupted, and nothing durable is lost:
//
//	| record | damage | record | record | unfinished write | record? |
//	                                    ^ Header.Length
//
// A Scanner belongs to one goroutine.
type Scanner struct {
	// Damage lists the synced bytes that are no valid records. Invalid bytes after the
	// synced length are an unfinished write, and no damage.
	Damage []record.Span

	journal *Journal
	scanned int64             // offset after the last record or damage
	sectors disk.SectorReader // reads zeros in place of unreadable sectors, and counts them
}

// NewScanner begins at the first record.
func NewScanner(j *Journal) *Scanner {
	return &Scanner{journal: j, scanned: FirstRecord, sectors: disk.SectorReader{File: j}}
}

// CheckSectors fails if the disk could not read some sectors. It may still return them later,
// so the journal must not be sealed.
func (s *Scanner) CheckSectors() error {
	if bad := s.sectors.Bad; bad > 0 {
		return fmt.Errorf("%s has %d unreadable sectors and is not sealed; to give them up, %s", s.journal.Name(), bad, disk.RestoreAdvice)
	}
	return nil
}

// Scan calls visit for each new intact record of a run that h lists. A run is the part of the journal that belongs to one
// recording. The body of the record is valid only during the call. An error of visit ends the scan.
func (s *Scanner) Scan(h Header, visit func(at int64, r record.Record) error) error {
	size, err := s.fileSize()
	if err != nil {
		return err
	}
	var visitErr error
	err = record.Scan(&s.sectors, s.journal.Magic, record.Span{At: s.scanned, End: size}, func(at int64, r record.Record) bool {
		hasRun := int(r.Run) < len(h.Runs)
		followsUnfinished := at > max(s.scanned, h.Length) // Invalid bytes above the synced length precede the record.
		isBeingWritten := h.Growing && at >= h.Length      // The writer is still running, and has not synced the record.
		if isBeingWritten && (followsUnfinished || !hasRun) {
			return false // The writer is ahead of h. The next Scan continues here, with a newer header.
		}
		if followsUnfinished && s.hasUnwritten(max(s.scanned, h.Length), at) {
			// A power failure has lost a part of this write. No sync has covered the records after it, and the lost part may
			// have held a note that casts doubt on them, so they are ignored.
			return false
		}
		if hasRun {
			s.markDamagedUpTo(min(at, h.Length))
			s.scanned = at + r.Size()
			visitErr = visit(at, r)
		}
		return visitErr == nil
	})
	if err := cmp.Or(visitErr, err); err != nil {
		return err
	}
	s.markDamagedUpTo(h.Length)
	return nil
}

// hasUnwritten reports whether a power failure has left zeros up to the end of a sector
// between two offsets. Other damage does not show that a sync was unfinished.
func (s *Scanner) hasUnwritten(from, to int64) bool {
	const sector = 512
	var buffer, zeros [sector]byte
	for end := (from/sector + 1) * sector; end <= to; end += sector {
		part := buffer[:min(sector, end-from)]
		_, err := s.journal.ReadAt(part, end-int64(len(part)))
		if err == nil && bytes.Equal(part, zeros[:len(part)]) {
			return true
		}
	}
	return false
}

func (s *Scanner) fileSize() (size int64, err error) {
	err = s.journal.Use(func(f vfs.File) error {
		info, err := f.Stat()
		if err == nil {
			size = info.Size()
		}
		return err
	})
	return size, err
}

// markDamagedUpTo notes the bytes between the last record and end as damaged, if there are any.
func (s *Scanner) markDamagedUpTo(end int64) {
	if s.scanned < end {
		s.Damage = append(s.Damage, record.Span{At: s.scanned, End: end})
		s.scanned = end
	}
}

// A Count has the two totals that the header stores for each run. A reader counts the intact records in the same way, and the
// difference is what damage has destroyed.
type Count struct {
	Messages    uint64
	Unsequenced uint64 // data packets without sequence numbers that are stored, or recorded as refused
}

// Add counts one record.
func (c *Count) Add(rec record.Record) {
	if rec.Kind == record.KindPackets {
		c.Messages += rec.Seqs().Len()
	}
	notes, _ := Check(rec)
	c.Unsequenced += rec.ControlTotals().Unsequenced + notes.LostControls
}
