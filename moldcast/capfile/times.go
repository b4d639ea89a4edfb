package capfile

import (
	"cmp"

	"github.com/moldtape/moldtape/moldcast"
)

// These limits bound the search for the next frame that has a time.
const (
	maxAheadFrames = 4096
	maxAheadBytes  = 4 << 20
)

// lookAhead holds the frames that were read early to interpolate their times.
type lookAhead struct {
	frames []frame
	next   int    // index of the frame to deliver
	data   []byte // holds the bytes of the frames
	err    error  // follows the frames
}

// nextFrame sets r.frame to the next record, and gives it a time if it has none.
func (r *Reader) nextFrame() error {
	a := &r.ahead
	if a.next == len(a.frames) {
		if a.err != nil {
			return a.err
		}
		before := r.frame.stamp
		if err := r.f.next(&r.s, &r.frame); err != nil || r.frame.stamp != 0 {
			return err
		}
		r.interpolate(before)
	}
	r.frame = a.frames[a.next]
	a.next++
	return nil
}

// interpolate queues r.frame and its successors up to one that has a time. It
// spaces them evenly between before and that time. If only one of the two times
// is known, all frames get it. If neither is known, their time stays 0.
func (r *Reader) interpolate(before moldcast.Stamp) {
	a, f := &r.ahead, &r.frame
	*a = lookAhead{frames: a.frames[:0], data: a.data[:0]}
	var after moldcast.Stamp
	for a.err == nil {
		a.data = append(a.data, f.data...)
		f.data = a.data[len(a.data)-len(f.data):]
		a.frames = append(a.frames, *f)
		after = f.stamp
		if after != 0 || len(a.frames) == maxAheadFrames || len(a.data) >= maxAheadBytes {
			break
		}
		a.err = r.f.next(&r.s, f)
	}
	before = cmp.Or(before, after)
	step := max(0, after-before) / moldcast.Stamp(len(a.frames))
	kind := TimeInterpolated
	if before == 0 {
		kind = TimeMissing
	}
	for i := range a.frames {
		if f := &a.frames[i]; f.stamp == 0 {
			f.stamp = before + step*moldcast.Stamp(i+1)
			if !f.invalid {
				r.notes.corrected(kind, f.num)
			}
		}
	}
}
