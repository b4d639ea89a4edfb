// Package steady corrects the faults of the clock that stamped a recording. A replay waits from one packet's time to the next,
// and a seek searches by time. Both go wrong if the clock was set back, or if a single time is far off.
//
// A [Reader] returns the packets in sequence order, with times that never decrease. After a step back, its size is added to
// all later times, so they keep their spacing. An outlier, and any other packet that lies back, gets the highest time before
// it:
//
//	              an outlier          a step back
//	recorded     10 11 99 13 14      10 11 12  7  8  9
//	corrected    10 11 11 13 14      10 11 12 12 13 14
//
// moldcast.JudgeTime decides which of the two a wrong time is. That needs the following packet, so the Reader reads ahead.
package steady

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Tolerance is the disorder of arrival times that is normal for two lines.
const Tolerance = 250 * time.Millisecond

const (
	// edgeTolerance applies to the first and the last packet. With only one neighbour,
	// nothing but its length tells a wrong time from a pause.
	edgeTolerance = 6 * time.Hour

	// lookBehind is how many messages before its start a Reader reads. That is more than fit into an Ethernet frame, so it gets
	// at least one earlier packet to compare with.
	lookBehind = 1024

	// lookAhead limits the packets and holes (missing ranges) that are queued in the search for the next measured time.
	lookAhead = 64
)

// Cursor returns consecutive packets, a *moldcast.HoleError, or io.EOF. They are valid until the next call.
type Cursor interface {
	NextBlock() ([]moldcast.Piece, error)
}

// Opener returns a cursor that begins at a sequence number.
type Opener func(from moldcast.Seq) (Cursor, error)

// Fault describes the wrong time of a packet.
type Fault struct {
	Kind moldcast.TimeFault
	Jump time.Duration // the recorded time minus the expected one
}

// Clock joins the readers of recordings that were made side by side. Those that
// find the same step correct it by the same amount, so they stay aligned.
// The zero value is ready to use. One goroutine owns a Clock and its readers.
type Clock struct{ newest *step }

// A step is a period of recorded time that occurs twice. A recording shows only a
// part of it, because the clock is set between two packets.
type step struct{ from, to moldcast.Stamp }

// A Reader reads one recording, and corrects the times of its packets.
type Reader struct {
	Uncorrected bool // Next returns the recorded times

	clock *Clock
	open  Opener
	src   Cursor
	from  moldcast.Seq

	current moldcast.Piece
	queue   []readResult     // read ahead, after current
	block   []moldcast.Piece // the rest of what src has returned, after queue

	// These say that at least one packet was read, and returned. The packets before from are read, but not returned.
	hasRead, hasReturned bool
	high                 moldcast.Stamp // the highest recorded time since the last step
	interval             moldcast.Stamp // the recorded time of the last packet, minus the value of high before it
	step                 *step          // the last step
	earlierSteps         moldcast.Stamp // the sum of the steps before it
}

type readResult struct {
	piece moldcast.Piece
	err   error
}

// NewReader begins at the packet that contains from. It also reads some earlier
// packets, because it needs them to judge the time of that one.
func (c *Clock) NewReader(open Opener, from moldcast.Seq) (*Reader, error) {
	src, err := open(max(from, lookBehind+1) - lookBehind)
	return &Reader{clock: c, open: open, src: src, from: from, step: new(step)}, err
}

// Reopen continues at from with a new cursor. It keeps the corrections.
func (r *Reader) Reopen(from moldcast.Seq) (err error) {
	r.from = from
	r.queue = nil
	r.block = nil
	r.src, err = r.open(from)
	return err
}

// Offset is what the Reader now adds to recorded times. It is 0 at the first packet.
func (r *Reader) Offset() moldcast.Stamp { return r.earlierSteps + r.step.to - r.step.from }

// Next returns the next packet with its corrected time, or the error of the cursor.
// The packet is never nil. The caller may use and change it until the next call.
func (r *Reader) Next() (*moldcast.Piece, Fault, error) {
	for p := &r.current; ; {
		err := r.pop(p)
		if hole, isHole := errors.AsType[*moldcast.HoleError](err); isHole && hole.Hole.Range.Next <= r.from {
			continue // The hole lies among the packets that are only read for comparison.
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
			r.hasReturned = true
			p.Time = r.high + r.Offset()
			return p, fault, nil
		}
	}
}

// correct judges the time of p, and moves r.high to the recorded time at which p should be sent.
func (r *Reader) correct(p *moldcast.Piece) Fault {
	fault := Fault{r.judge(p), time.Duration(p.Time - r.high)}
	r.hasRead = true
	switch {
	case fault.Kind == moldcast.Outlier && !r.hasReturned:
		r.high = cmp.Or(r.timeAhead(p, 1), r.high) // The replay must not begin with a pause.
		fault.Jump = time.Duration(p.Time - r.high)
	case !r.hasReturned:
		r.high = p.Time
		return Fault{} // A step before the first packet does not matter.
	case fault.Kind == moldcast.StepBack:
		r.stepBack(p.Time)
		r.high = p.Time
	case fault.Kind == moldcast.NoFault:
		r.high = max(r.high, p.Time)
	}
	return fault
}

// judge compares the time of p with those of its neighbours. The time of a repaired packet is an estimate, so it shows no step.
func (r *Reader) judge(p *moldcast.Piece) moldcast.TimeFault {
	if !r.hasRead { // The first packet has no predecessor, so the second one takes that role.
		second, third := cmp.Or(r.timeAhead(p, 1), p.Time), cmp.Or(r.timeAhead(p, 2), p.Time)
		if p.Time > second { // This cannot be a pause.
			return moldcast.JudgeTime(second, p.Time, third, Tolerance)
		}
		return moldcast.JudgeTime(second, p.Time, third, edgeTolerance)
	}
	rhythm := r.interval
	r.interval = p.Time - r.high
	isRepairedEarlier := p.Time < r.high && p.Flags&moldcast.Repaired != 0
	if time.Duration(p.Time-r.high).Abs() <= Tolerance || isRepairedEarlier {
		return moldcast.NoFault // Nearly all packets need no look ahead, which copies them.
	}
	after := r.timeAhead(p, 1)
	if after == 0 { // p is the last packet.
		return moldcast.JudgeTime(r.high, p.Time, r.high, edgeTolerance)
	}
	// In a slow feed, the times on both sides of a small step look like outliers. But each keeps the rhythm to one neighbour.
	// An interval keeps the rhythm if it is within 10% of the previous one.
	keepsRhythm := func(d moldcast.Stamp) bool { return time.Duration(d-rhythm).Abs() < time.Duration(rhythm/10) }
	if keepsRhythm(r.interval) || keepsRhythm(after-p.Time) {
		after = p.Time // The next time then does not return to the old one, so JudgeTime finds no outlier.
	}
	return moldcast.JudgeTime(r.high, p.Time, after, Tolerance)
}

// stepBack records that the clock was set from r.high back to t. If another reader has found a step that overlaps, it is the
// same one, and both readers use the union.
func (r *Reader) stepBack(t moldcast.Stamp) {
	r.earlierSteps = r.Offset()
	s := r.clock.newest
	overlapsOtherStep := s != nil && s != r.step && t < s.to && s.from < r.high
	if overlapsOtherStep {
		s.from, s.to = min(s.from, t), max(s.to, r.high)
	} else {
		r.clock.newest = &step{t, r.high}
	}
	r.step = r.clock.newest
}

func (r *Reader) pop(p *moldcast.Piece) error {
	if len(r.queue) == 0 {
		return r.read(p)
	}
	first := r.queue[0]
	r.queue = slices.Delete(r.queue, 0, 1)
	*p = first.piece
	return first.err
}

// read sets p to the next packet of the cursor, or to zero if that fails.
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

// timeAhead returns the time of the n-th packet after p, or 0 at the end. It skips repaired
// packets, whose times were derived from their neighbours. After lookAhead tries, it returns the time of p.
func (r *Reader) timeAhead(p *moldcast.Piece, n int) moldcast.Stamp {
	p.Msgs = p.Msgs.Clone() // The cursor may reuse its buffer.
	for i := range lookAhead {
		if i == len(r.queue) {
			var piece moldcast.Piece
			err := r.read(&piece)
			piece.Msgs = piece.Msgs.Clone()
			r.queue = append(r.queue, readResult{piece, err})
		}
		switch next := r.queue[i]; {
		case moldcast.IsHole(next.err), next.piece.Flags&moldcast.Repaired != 0: // Neither has a measured time.
		case next.err != nil:
			return 0
		case n == 1:
			return next.piece.Time
		default:
			n--
		}
	}
	return p.Time
}
