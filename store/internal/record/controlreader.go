package record

import (
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// A ControlReader reads the control packets of one recording in a journal or a segment, and skips damaged ones.
//
// Control packets, such as heartbeats, use no sequence numbers, so a lost one leaves no hole. But unsequenced packets carry
// data, and their loss must show. The reader therefore begins with the number that the file should hold, and counts down.
type ControlReader struct {
	File        *File    // may be nil if there are no extents
	Extents     []Extent // the parts of the file that are not read yet; each is read at once
	Unsequenced uint64   // the unsequenced packets that are expected and not found yet

	// AtEnd receives the number of unsequenced packets that were not found.
	AtEnd func(damaged uint64)
}

// Next returns the intact control packets of the next extent. After the last one, it calls AtEnd
// and returns io.EOF.
func (r *ControlReader) Next() (controls []moldcast.ControlPacket, err error) {
	if len(r.Extents) == 0 {
		r.AtEnd(r.Unsequenced)
		return nil, io.EOF
	}
	controls, err = r.File.ReadControls(r.Extents[0])
	r.Extents = r.Extents[1:]
	for _, m := range controls {
		if m.Kind == moldcast.Unsequenced && r.Unsequenced > 0 {
			r.Unsequenced--
		}
	}
	return controls, err
}

// Each calls visit with the intact control packets of each remaining extent.
func (r *ControlReader) Each(visit func([]moldcast.ControlPacket) error) error {
	for {
		controls, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if err := visit(controls); err != nil {
			return err
		}
	}
}

// CountDamaged reads all control packets, and counts the unsequenced packets that are not intact.
func (r *ControlReader) CountDamaged() (uint64, error) {
	for {
		err := r.Each(func([]moldcast.ControlPacket) error { return nil })
		if !disk.LostForGood(err) {
			return r.Unsequenced, err
		}
		// The disk has lost an extent. Its packets stay in the count, and Each continues after it.
	}
}
