package replay

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file corrects the faults of the clock that stamped a recording. It
// returns the packets in sequence order, with times that never decrease.
//
// It compares the time of each packet with the highest time before it, and with
// that of the next packet:
//
//   - Disorder of up to Tolerance is normal for two lines. Such a packet gets the
//     highest time. So does a repaired packet that lies further back.
//   - An outlier is a packet whose neighbours agree with each other, but not with it.
//     It also gets the highest time. Up to eight packets in a row are outliers if
//     they are more than edgePause off and the times then return.
//   - After a step, the next packet lies back as well. The size of the step is added
//     to all later times, so they copyMessages their spacing.
//
// In a slow feed, a step back resembles an outlier. So a packet is no outlier if it
// keeps the previous interval to the packet before it or, if it lies back, after it.
//
// A step forwards looks like a pause and is kept. The first and the last packet have
// only one neighbour. They are outliers if they are out of order, or if a pause of
// more than edgePause separates them from it.

// The limits of normal times.
const (
	Tolerance = 250 * time.Millisecond
	edgePause = 6 * time.Hour
)

const (
	lookBehind  = 1024 // messages; more than fit into an Ethernet frame
	lookAhead   = 64   // packets and holes
	maxOutliers = 8    // packets in a row
)

// cursor returns packets as store.Cursor does. They are valid until the next call.
type cursor interface {
	NextBlock() ([]moldcast.Piece, error)
}

// opener returns a cursor that begins at a sequence number.
type opener func(from moldcast.Seq) (cursor, error)

// faultKind is a kind of timeFault.
type faultKind uint8

// The kinds of faults.
const (
	noFault faultKind = iota
	stepFault
	outlierFault
)

// timeFault describes the wrong time of a packet.
type timeFault struct {
	Kind faultKind
	Jump time.Duration // the recorded time minus the expected one
}

// steadyClock joins the readers of recordings that were made side by side. Those that
// find the same step correct it by the same amount, so they stay aligned.
// The zero value is ready to use. One goroutine owns a steadyClock and its readers.
type steadyClock struct{ newest *step }

// A step is a period of recorded time that occurs twice. A recording shows only a
// part of it, because the clock is set between two packets.
type step struct{ from, to moldcast.Stamp }

// steadyReader reads one recording.
type steadyReader struct {
	Uncorrected bool // Next returns the recorded times

	clock *steadyClock
	open  opener
	src   cursor
	from  moldcast.Seq

	current moldcast.Piece
	queue   []readResult     // read ahead, after current
	block   []moldcast.Piece // the rest of what src has returned, after queue

	seen, begun bool           // a packet was read; a packet was returned
	high        moldcast.Stamp // the highest recorded time since the last step
	interval    moldcast.Stamp // by which high last advanced
	step        *step          // the last step
	earlier     moldcast.Stamp // the sum of the steps before it
}

type readResult struct {
	piece moldcast.Piece
	err   error
}

// NewReader begins at the packet that contains from. It also reads some earlier
// packets, because it needs them to judge the time of that one.
func (c *steadyClock) NewReader(open opener, from moldcast.Seq) (*steadyReader, error) {
	src, err := open(max(from, lookBehind+1) - lookBehind)
	return &steadyReader{clock: c, open: open, src: src, from: from, step: new(step)}, err
}

// Reopen continues at from with a new cursor. It keeps the corrections.
func (r *steadyReader) Reopen(from moldcast.Seq) (err error) {
	r.from = from
	r.queue = nil
	r.block = nil
	r.src, err = r.open(from)
	return err
}

// Offset is what the steadyReader now adds to recorded times. It is 0 at the first packet.
func (r *steadyReader) Offset() moldcast.Stamp { return r.earlier + r.step.to - r.step.from }

// Next returns the next packet with its corrected time, or the error of the cursor.
// The packet is never nil. The caller may use and change it until the next call.
func (r *steadyReader) Next() (*moldcast.Piece, timeFault, error) {
	for p := &r.current; ; {
		err := r.pop(p)
		if hole, isHole := errors.AsType[*moldcast.HoleError](err); isHole && hole.Hole.Range.Next <= r.from {
			continue
		} else if err != nil {
			return p, timeFault{}, err
		}
		var fault timeFault
		if r.Uncorrected {
			r.high = p.Time
		} else {
			fault = r.correct(p)
		}
		if p.Range().Next > r.from {
			r.begun = true
			p.Time = r.high + r.Offset()
			return p, fault, nil
		}
	}
}

// correct moves r.high to the time at which p is sent.
func (r *steadyReader) correct(p *moldcast.Piece) timeFault {
	kind, t := r.judge(p), p.Time
	if kind == noFault && r.seen && t > r.high {
		r.interval = t - r.high
	}
	switch {
	case kind == stepFault && r.begun:
		r.stepBack(t)
	case kind == outlierFault && !r.begun:
		// The replay must not begin with the pause before its first packet.
		if next := r.followers(p, maxOutliers); len(next) > 0 {
			normal := func(later moldcast.Stamp) bool { return !r.seen || distance(later, r.high) <= uint64(edgePause) }
			r.high = next[max(0, slices.IndexFunc(next, normal))]
		}
	case kind == noFault && r.begun:
		r.high = max(r.high, t)
	case kind != outlierFault:
		r.high = t
		kind = noFault // A step before the first packet does not matter.
	}
	r.seen = true
	switch kind {
	case stepFault:
		jump := time.Duration(t - r.high)
		r.high = t
		return timeFault{stepFault, jump}
	case outlierFault:
		return timeFault{outlierFault, time.Duration(t - r.high)}
	}
	return timeFault{}
}

// judge compares the time of p with those of its neighbours.
func (r *steadyReader) judge(p *moldcast.Piece) faultKind {
	if !r.seen {
		return r.judgeFirst(p)
	}
	t, jump := p.Time, distance(p.Time, r.high)
	repairedEarlier := t < r.high && p.Flags&moldcast.Repaired != 0
	if jump <= uint64(Tolerance) || r.inRhythm(r.high, t) || repairedEarlier {
		return noFault
	}
	returns := func(later moldcast.Stamp) bool { return distance(later, r.high) < distance(later, t) }
	if jump > uint64(edgePause) && slices.ContainsFunc(r.followers(p, maxOutliers), returns) {
		return outlierFault
	}
	next := r.followers(p, 1)
	if p.Flags&moldcast.Repaired != 0 {
		next = r.followers(p, 2) // Its time may be derived from an outlier.
	}
	if len(next) == 0 {
		if t < r.high || jump > uint64(edgePause) {
			return outlierFault
		}
		return noFault
	}
	after := slices.Min(next)
	switch {
	case t < r.high && (!returns(after) || r.inRhythm(t, after)):
		return stepFault
	case t < r.high || returns(after) && distance(after, r.high) < jump:
		return outlierFault
	}
	return noFault
}

// inRhythm reports whether b follows a after the previous interval, give or take a quarter.
func (r *steadyReader) inRhythm(a, b moldcast.Stamp) bool {
	return distance(b-a, r.interval) <= uint64(r.interval/4)
}

// judgeFirst needs two followers, because the second packet may be the outlier.
func (r *steadyReader) judgeFirst(p *moldcast.Piece) faultKind {
	next := r.followers(p, 2)
	if len(next) == 0 {
		return noFault
	}
	limit, last := edgePause, next[len(next)-1]
	if p.Time > next[0] {
		limit = Tolerance
	}
	if distance(p.Time, next[0]) > uint64(limit) && distance(last, next[0]) < distance(last, p.Time) {
		return outlierFault
	}
	return noFault
}

// stepBack records that the clock was set from r.high back to t.
func (r *steadyReader) stepBack(t moldcast.Stamp) {
	r.earlier = r.Offset()
	s := r.clock.newest
	overlapsOtherStep := s != nil && s != r.step && t < s.to && s.from < r.high
	if overlapsOtherStep {
		s.from, s.to = min(s.from, t), max(s.to, r.high)
	} else {
		r.clock.newest = &step{t, r.high}
	}
	r.step = r.clock.newest
}

func distance(a, b moldcast.Stamp) uint64 { return uint64(max(a, b)) - uint64(min(a, b)) }

func (r *steadyReader) pop(p *moldcast.Piece) error {
	if len(r.queue) == 0 {
		return r.read(p)
	}
	first := r.queue[0]
	r.queue = slices.Delete(r.queue, 0, 1)
	*p = first.piece
	return first.err
}

// read sets p to the next packet of the cursor, or to zero if that fails.
func (r *steadyReader) read(p *moldcast.Piece) error {
	if len(r.block) == 0 {
		block, err := r.src.NextBlock()
		if err != nil {
			*p = moldcast.Piece{}
			return err
		}
		r.block = block
	}
	*p = r.block[0]
	r.block = r.block[1:]
	return nil
}

// followers returns the times of the n packets after p, or fewer at the end. It
// skips repaired packets, whose times were derived from their neighbours. If too
// many of them follow, it repeats the time of p.
func (r *steadyReader) followers(p *moldcast.Piece, n int) (times []moldcast.Stamp) {
	copyMessages(p)
	for i := 0; len(times) < n; i++ {
		if i == lookAhead {
			return append(times, p.Time)
		}
		if i == len(r.queue) {
			var piece moldcast.Piece
			err := r.read(&piece)
			copyMessages(&piece)
			r.queue = append(r.queue, readResult{piece, err})
		}
		next := r.queue[i]
		if next.err == nil && next.piece.Flags&moldcast.Repaired == 0 {
			times = append(times, next.piece.Time)
		} else if next.err != nil && !isHole(next.err) {
			break
		}
	}
	return times
}

// copyMessages copies the messages of p out of the buffer of the cursor.
func copyMessages(p *moldcast.Piece) {
	p.Msgs = moldcast.MessagesOf(bytes.Clone(p.Msgs.Framed()), p.Msgs.Len())
}

func isHole(err error) bool {
	_, ok := errors.AsType[*moldcast.HoleError](err)
	return ok
}
