package journal

import (
	"bytes"

	"github.com/moldtape/moldtape/store/internal/record"
)

// noteOther remembers a record that may have an addition of a later version.
func (s *Scanner) noteOther(at int64, r record.Record) {
	if r.Kind == record.KindNotes || !r.Kind.IsKnown() {
		s.others[r.Run] = append(s.others[r.Run], record.Span{At: at, End: at + r.Size()})
	}
}

// EachUnknown visits the scanned records of a run that this version could not write again. A
// seal copies them, because it would otherwise destroy what a later version has added.
func (s *Scanner) EachUnknown(run int, visit func(record.Record) error) error {
	for _, span := range s.others[uint16(run)] {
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

// isUnderstood finds an unknown member at any depth, because the encoding then lacks it.
func isUnderstood(r record.Record) bool {
	notes, ok := Check(r)
	return ok && bytes.Equal(record.OfNotes(notes).Body, r.Body)
}
