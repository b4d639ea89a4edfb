package journal

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// Check reports whether a journal may contain a record whose checksum is right, and
// decodes its notes. A record that fails is of a later version, or of a faulty program.
func Check(r record.Record) (ledger.Notes, bool) {
	switch r.Kind {
	case record.KindPackets:
		return ledger.Notes{}, 0 < r.First && r.First < r.Next
	case record.KindControls:
		return ledger.Notes{}, true
	case record.KindNotes:
		var n ledger.Notes // It is allocated, so the other kinds must not share it.
		err := json.Unmarshal(r.Body, &n)
		return n, err == nil
	}
	return ledger.Notes{}, false
}

// A Scanner reads each record of a journal once, while the journal may still grow.
// It belongs to one goroutine.
type Scanner struct {
	// Damage lists the synced bytes that are no valid records. Invalid bytes after the
	// synced length are an unfinished write, and no damage.
	Damage []record.Span

	journal *Journal
	scanned int64 // offset after the last record or damage
	sectors disk.SectorReader
	others  map[uint16][]record.Span // by run; see noteOther
}

// NewScanner begins at the first record.
func NewScanner(j *Journal) *Scanner {
	return &Scanner{journal: j, scanned: FirstRecord, sectors: disk.SectorReader{File: j}, others: map[uint16][]record.Span{}}
}

// CheckSectors fails if the disk could not read some sectors. It may still return them later,
// so the journal must not be sealed.
func (s *Scanner) CheckSectors() error {
	if bad := s.sectors.Bad; bad > 0 {
		return fmt.Errorf("%s has %d unreadable sectors and is not sealed; to give them up, %s", s.journal.Name(), bad, disk.RestoreAdvice)
	}
	return nil
}

// Scan calls visit for each new intact record of a run that h lists. The body of the
// record is valid only during the call. An error of visit ends the scan.
func (s *Scanner) Scan(h Header, visit func(at int64, r record.Record) error) error {
	size, err := s.fileSize()
	if err != nil {
		return err
	}
	var visitErr error
	err = record.Scan(&s.sectors, s.journal.Magic, record.Span{At: s.scanned, End: size}, func(at int64, r record.Record) bool {
		hasRun := int(r.Run) < len(h.Runs)
		followsUnfinished := at > max(s.scanned, h.Length)
		if h.Growing && at >= h.Length && (followsUnfinished || !hasRun) {
			return false // The next slot explains it.
		}
		if followsUnfinished && s.hasUnwritten(max(s.scanned, h.Length), at) {
			return false // No sync has covered the rest, and the lost part may have held a doubt about it.
		}
		if hasRun {
			s.skipTo(min(at, h.Length))
			s.scanned = at + r.Size()
			s.noteOther(at, r)
			visitErr = visit(at, r)
		}
		return visitErr == nil
	})
	if err := cmp.Or(visitErr, err); err != nil {
		return err
	}
	s.skipTo(h.Length)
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

// skipTo notes the bytes between the last record and end as damaged.
func (s *Scanner) skipTo(end int64) {
	if s.scanned < end {
		s.Damage = append(s.Damage, record.Span{At: s.scanned, End: end})
		s.scanned = end
	}
}

// Count counts what a slot counts for a run.
type Count struct {
	Messages    uint64
	Unsequenced uint64 // packets that are stored, or recorded as refused
}

// Add counts one record.
func (c *Count) Add(rec record.Record) {
	if rec.Kind == record.KindPackets {
		c.Messages += rec.Seqs().Len()
	}
	notes, _ := Check(rec)
	c.Unsequenced += rec.ControlTotals().Unsequenced + notes.LostControls
}
