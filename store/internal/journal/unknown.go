package journal

import (
	"bytes"

	"github.com/moldtape/moldtape/store/internal/record"
)

// This file keeps a seal from destroying what a later version of moldtape has written. After a downgrade, a journal may have a
// new kind of record, or notes with a new JSON member. The seal rewrites what it understands as a segment and then deletes
// the journal, so it must copy such records into the segment unchanged.
//
// A Scanner reads the records of one journal. It keeps the places of the candidates in s.maybeUnknown, and EachUnknown reads
// them again. The candidates are the records of an unknown kind, and all notes, because only those are JSON.

// noteMaybeUnknown remembers where a record lies that may have an addition of a later version.
func (s *Scanner) noteMaybeUnknown(at int64, r record.Record) {
	if r.Kind == record.KindNotes || !r.Kind.IsKnown() {
		s.maybeUnknown[r.Run] = append(s.maybeUnknown[r.Run], record.Span{At: at, End: at + r.Size()})
	}
}

// EachUnknown visits the scanned records of a run (one recording's part of the journal) that this version could not write
// again.
func (s *Scanner) EachUnknown(run int, visit func(record.Record) error) error {
	for _, span := range s.maybeUnknown[uint16(run)] {
		encoded := make([]byte, span.End-span.At)
		if _, err := s.journal.ReadAt(encoded, span.At); err != nil {
			return err
		}
		r, isIntact := record.Parse(encoded, s.journal.Magic)
		if !isIntact || isUnderstood(r) {
			continue
		}
		if err := visit(r); err != nil {
			return err
		}
	}
	return nil
}

// isUnderstood decodes a record and encodes it again. An unknown JSON member at any depth is then missing from the result.
func isUnderstood(r record.Record) bool {
	notes, ok := Check(r) // ok is false for an unknown kind.
	return ok && bytes.Equal(record.OfNotes(notes).Body, r.Body)
}
