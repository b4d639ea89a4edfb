// Package steady corrects the faults of the clock that stamped a recording. It
// returns the packets in sequence order, with times that never decrease.
//
// It compares the time of each packet with the highest time before it, and with
// that of the next packet:
//
//   - Disorder of up to Tolerance is normal for two lines. Such a packet gets the
//     highest time. So does a repaired packet that lies further back.
//   - An outlier is a packet whose neighbours agree with each other, but not with it.
//     It also gets the highest time. Up to eight packets in a row are outliers if
//     they are more than EdgePause off and the times then return.
//   - After a step, the next packet lies back as well. The size of the step is added
//     to all later times, so they keep their spacing.
//
// In a slow feed, a step back resembles an outlier. So a packet is no outlier if it
// keeps the previous interval to the packet before it or, if it lies back, after it.
//
// A step forwards looks like a pause and is kept. The first and the last packet have
// only one neighbour. They are outliers if they are out of order, or if a pause of
// more than EdgePause separates them from it.
package steady

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// The limits of normal times.
const (
	Tolerance = 250 * time.Millisecond
	EdgePause = 6 * time.Hour
)

const (
	lookBehind  = 1024 // messages; more than fit into an Ethernet frame
	lookAhead   = 64   // packets and holes
	maxOutliers = 8    // packets in a row
)

// Cursor returns packets as store.Cursor does. They are valid until the next call.
type Cursor interface {
	NextBlock() ([]moldcast.Piece, error)
}

// Opener returns a Cursor that begins at a sequence number.
type Opener func(from moldcast.Seq) (Cursor, error)

// Kind is a kind of Fault.
type Kind uint8

// The kinds of faults.
const (
	None Kind = iota
	Step
	Outlier
)

// Fault describes the wrong time of a packet.
type Fault struct {
	Kind Kind
	Jump time.Duration // the recorded time minus the expected one
}

// Clock joins the Readers of recordings that were made side by side. Those that
// find the same step correct it by the same amount, so they stay aligned.
// The zero value is ready to use. One goroutine owns a Clock and its Readers.
type Clock struct{ newest *step }

// A step is a period of recorded time that occurs twice. A recording shows only a
// part of it, because the clock is set between two packets.
type step struct{ from, to moldcast.Stamp }

// Reader reads one recording.
type Reader struct {
	Uncorrected bool // Next returns the recorded times

	clock *Clock
	open  Opener
	src   Cursor
	from  moldcast.Seq

	current moldcast.Piece
	queue   []result         // read ahead, after current
	block   []moldcast.Piece // the rest of what src has returned, after queue

	seen, begun bool           // a packet was read; a packet was returned
	high        moldcast.Stamp // the highest recorded time since the last step
	interval    moldcast.Stamp // by which high last advanced
	step        *step          // the last step
	earlier     moldcast.Stamp // the sum of the steps before it
}

type result struct {
	piece moldcast.Piece
	err   error
}

// NewReader begins at the packet that contains from. It also reads some earlier
// packets, because it needs them to judge the time of that one.
func (c *Clock) NewReader(open Opener, from moldcast.Seq) (*Reader, error) {
	src, err := open(max(from, lookBehind+1) - lookBehind)
	return &Reader{clock: c, open: open, src: src, from: from, step: new(step)}, err
}

// Reopen continues at from with a new Cursor. It keeps the corrections.
func (r *Reader) Reopen(from moldcast.Seq) (err error) {
	r.from = from
	r.queue = nil
	r.block = nil
	r.src, err = r.open(from)
	return err
}

// Offset is what the Reader now adds to recorded times. It is 0 at the first packet.
func (r *Reader) Offset() moldcast.Stamp { return r.earlier + r.step.to - r.step.from }

// Next returns the next packet with its corrected time, or the error of the Cursor.
// The packet is never nil. The caller may use and change it until the next call.
func (r *Reader) Next() (*moldcast.Piece, Fault, error) {
	for p := &r.current; ; {
		err := r.pop(p)
		if hole, isHole := errors.AsType[*moldcast.HoleError](err); isHole && hole.Hole.Range.Next <= r.from {
			continue
		} else if err != nil {
			return p, Fault{}, err
		}
		var fault Fault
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
func (r *Reader) correct(p *moldcast.Piece) Fault {
	kind, t := r.judge(p), p.Time
	if kind == None && r.seen && t > r.high {
		r.interval = t - r.high
	}
	switch {
	case kind == Step && r.begun:
		r.stepBack(t)
	case kind == Outlier && !r.begun:
		// The replay must not begin with the pause before its first packet.
		if next := r.followers(p, maxOutliers); len(next) > 0 {
			normal := func(later moldcast.Stamp) bool { return !r.seen || distance(later, r.high) <= uint64(EdgePause) }
			r.high = next[max(0, slices.IndexFunc(next, normal))]
		}
	case kind == None && r.begun:
		r.high = max(r.high, t)
	case kind != Outlier:
		r.high = t
		kind = None // A step before the first packet does not matter.
	}
	r.seen = true
	switch kind {
	case Step:
		jump := time.Duration(t - r.high)
		r.high = t
		return Fault{Step, jump}
	case Outlier:
		return Fault{Outlier, time.Duration(t - r.high)}
	}
	return Fault{}
}

// judge compares the time of p with those of its neighbours.
func (r *Reader) judge(p *moldcast.Piece) Kind {
	if !r.seen {
		return r.judgeFirst(p)
	}
	t, jump := p.Time, distance(p.Time, r.high)
	repairedEarlier := t < r.high && p.Flags&moldcast.Repaired != 0
	if jump <= uint64(Tolerance) || r.inRhythm(r.high, t) || repairedEarlier {
		return None
	}
	returns := func(later moldcast.Stamp) bool { return distance(later, r.high) < distance(later, t) }
	if jump > uint64(EdgePause) && slices.ContainsFunc(r.followers(p, maxOutliers), returns) {
		return Outlier
	}
	next := r.followers(p, 1)
	if p.Flags&moldcast.Repaired != 0 {
		next = r.followers(p, 2) // Its time may be derived from an outlier.
	}
	if len(next) == 0 {
		if t < r.high || jump > uint64(EdgePause) {
			return Outlier
		}
		return None
	}
	after := slices.Min(next)
	switch {
	case t < r.high && (!returns(after) || r.inRhythm(t, after)):
		return Step
	case t < r.high || returns(after) && distance(after, r.high) < jump:
		return Outlier
	}
	return None
}

// inRhythm reports whether b follows a after the previous interval, give or take a quarter.
func (r *Reader) inRhythm(a, b moldcast.Stamp) bool {
	return distance(b-a, r.interval) <= uint64(r.interval/4)
}

// judgeFirst needs two followers, because the second packet may be the outlier.
func (r *Reader) judgeFirst(p *moldcast.Piece) Kind {
	next := r.followers(p, 2)
	if len(next) == 0 {
		return None
	}
	limit, last := EdgePause, next[len(next)-1]
	if p.Time > next[0] {
		limit = Tolerance
	}
	if distance(p.Time, next[0]) > uint64(limit) && distance(last, next[0]) < distance(last, p.Time) {
		return Outlier
	}
	return None
}

// stepBack records that the clock was set from r.high back to t.
func (r *Reader) stepBack(t moldcast.Stamp) {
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

func (r *Reader) pop(p *moldcast.Piece) error {
	if len(r.queue) == 0 {
		return r.read(p)
	}
	first := r.queue[0]
	r.queue = slices.Delete(r.queue, 0, 1)
	*p = first.piece
	return first.err
}

// read sets p to the next packet of the Cursor, or to zero if that fails.
func (r *Reader) read(p *moldcast.Piece) error {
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
func (r *Reader) followers(p *moldcast.Piece, n int) (times []moldcast.Stamp) {
	keep(p)
	for i := 0; len(times) < n; i++ {
		if i == lookAhead {
			return append(times, p.Time)
		}
		if i == len(r.queue) {
			var piece moldcast.Piece
			err := r.read(&piece)
			keep(&piece)
			r.queue = append(r.queue, result{piece, err})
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

// keep copies the messages of p out of the buffer of the Cursor.
func keep(p *moldcast.Piece) {
	p.Msgs = moldcast.MessagesOf(bytes.Clone(p.Msgs.Framed()), p.Msgs.Len())
}

func isHole(err error) bool {
	_, ok := errors.AsType[*moldcast.HoleError](err)
	return ok
}
