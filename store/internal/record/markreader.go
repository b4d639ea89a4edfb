package record

import (
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// A MarkReader reads the marks of a run or a segment, and skips damaged ones.
type MarkReader struct {
	File        *File    // may be nil if there are no extents
	Extents     []Extent // that are not read yet
	Unsequenced uint64   // the packets that these should hold

	// AtEnd receives the number of unsequenced packets that were not found.
	AtEnd func(damaged uint64)
}

// Next returns the intact marks of the next extent. After the last one, it calls AtEnd
// and returns io.EOF.
func (r *MarkReader) Next() (marks []moldcast.Mark, err error) {
	if len(r.Extents) == 0 {
		r.AtEnd(r.Unsequenced)
		return nil, io.EOF
	}
	marks, err = r.File.ReadMarks(r.Extents[0])
	r.Extents = r.Extents[1:]
	for _, m := range marks {
		if m.Kind == moldcast.Unsequenced && r.Unsequenced > 0 {
			r.Unsequenced--
		}
	}
	return marks, err
}

// Each calls visit for each extent.
func (r *MarkReader) Each(visit func([]moldcast.Mark) error) error {
	for {
		marks, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if err := visit(marks); err != nil {
			return err
		}
	}
}

// CountDamaged reads all marks, and counts the unsequenced packets that are not intact.
func (r *MarkReader) CountDamaged() (uint64, error) {
	for {
		err := r.Each(func([]moldcast.Mark) error { return nil })
		if !disk.LostForGood(err) { // Otherwise the next call continues after the unreadable extent.
			return r.Unsequenced, err
		}
	}
}
