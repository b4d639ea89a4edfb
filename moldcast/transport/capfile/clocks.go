package capfile

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// This file finds the lines of a capture whose timestamps are wrong, so that an import can correct them. The lines of a
// channel, such as A and B, receive each message at nearly the same time. So each sampled message that they share shows the
// difference of their clocks at that moment, whether the wrong clock runs, stands still or steps. If A has message 4096 at
// 14:00:00 and B has it at 09:00:00, the packets of B near that message are moved by five hours.
//
// A Flow is the datagrams to one address and port, so each line is one Flow. The Survey, which is the first pass over the
// files, has left a sample of its messages in Flow.best.sessions.

const (
	maxClockError   = moldcast.NotableSkew // A smaller difference may be the lag of a line.
	maxOutliers     = 16                   // Up to this many odd times among many right ones do not make a clock wrong.
	maxCopyDistance = 32                   // frames between the copies of a packet, in a file that is in order of arrival
	maxOccurrences  = 4 * maxSamples       // bounds a sample; if a session name is reused, each day adds its own messages
)

// A messageID identifies a sampled message by its number and its hash, because the number may be used again on another day.
type messageID struct {
	seq moldcast.Seq
	sum uint32
}

// An occurrence is the place and time of the first frame in which a flow had a message.
type occurrence struct {
	file  int32
	frame int64
	at    moldcast.Stamp

	// isRepeated is set if the flow has the same message again much later, as with the reference data of each day. Such a
	// message cannot serve as a reference for the time.
	isRepeated bool
}

func occurrenceOf(p *dissect.Packet) occurrence {
	return occurrence{file: p.File, frame: p.Frame, at: p.Stamp}
}

func (s occurrence) compare(o occurrence) int {
	return cmp.Or(cmp.Compare(s.file, o.file), cmp.Compare(s.frame, o.frame))
}

// An anchor is one message on two lines: its occurrence on the line with the wrong clock, and on the reference line, whose
// clock is taken as right.
type anchor struct {
	occurrence
	reference occurrence
}

// A WrongClock converts the times of one line to those of another.
type WrongClock struct {
	Line, Reference netip.AddrPort
	Difference      time.Duration // a typical one; it is positive if Line is ahead

	// IsMisplaced says that the corrected times may not fit the order of the file. That is so if the
	// clock stands still, if the wrong times have sorted the file, or if Line has a file of its own.
	IsMisplaced bool

	anchors []anchor // in the order of the files
}

func (c *WrongClock) String() string {
	return fmt.Sprintf("the clock of %v differs by %v from that of %v", c.Line, c.Difference.Round(time.Second), c.Reference)
}

// Correct changes the Stamp of a datagram of c.Line by the difference at the nearest common message.
// That message must be of the same day, because the clock may have been set meanwhile.
func (c *WrongClock) Correct(p *dissect.Packet) {
	here := occurrenceOf(p)
	i, _ := slices.BinarySearchFunc(c.anchors, here, anchor.compare)
	neighbours := c.anchors[max(i-1, 0):min(i+1, len(c.anchors))]
	nearest := slices.MinFunc(neighbours, func(a, b anchor) int {
		byTime := cmp.Compare(distance(a.at, here.at), distance(b.at, here.at))
		byFile := cmp.Compare(distance(a.file, here.file), distance(b.file, here.file))
		byFrame := cmp.Compare(distance(a.frame, here.frame), distance(b.frame, here.frame))
		return cmp.Or(byTime, byFile, byFrame)
	})
	if moldcast.SameDay(nearest.at, p.Stamp) {
		p.Stamp += nearest.reference.at - nearest.at
		p.IsExact = false // The time is now an estimate.
	}
	// Arrival keeps the uncorrected time, unless that is from a clock that was never set.
	if !p.Arrival.IsSet() {
		p.Arrival = p.Stamp
	}
}

func distance[T ~int32 | ~int64](a, b T) T { return max(a, b) - min(a, b) }

func apart(a, b moldcast.Stamp) time.Duration { return time.Duration(distance(a, b)) }

// WrongClocks compares the clocks of the multicast streams that carry the same messages.
// Call it after Finish. Of two clocks that differ, the right one is found by these rules:
//
//  1. It does not stand still, and lies between 1980 and now.
//  2. It is nearer to the venue's send times, or else to the times of the records.
//  3. Its line comes first in SurveyOptions.Only, or has the lower address.
func (s *Survey) WrongClocks(now moldcast.Stamp) (clocks []*WrongClock) {
	lines := slices.DeleteFunc(slices.Clone(s.order), func(f *Flow) bool {
		return f.Feed == nil || f.Resends || !f.Dst.Addr().IsMulticast() // Retransmissions are late anyway.
	})
	slices.SortFunc(lines, func(a, b *Flow) int {
		byEvidence := cmp.Compare(a.clockError(now), b.clockError(now))
		byChoice := slices.Index(s.options.Only, a.Dst) - slices.Index(s.options.Only, b.Dst)
		byAddress := a.Dst.Compare(b.Dst)
		return cmp.Or(byEvidence, byChoice, byAddress)
	})
	for i, f := range lines {
		for _, reference := range lines[:i] {
			if c := f.clockAgainst(reference); c != nil {
				clocks = append(clocks, c)
				break
			}
		}
	}
	return clocks
}

// clockError estimates how wrong the clock of f is, without regard to other lines.
func (f *Flow) clockError(now moldcast.Stamp) time.Duration {
	standsStill, isImpossible := f.From == f.To, !f.From.IsSet() || f.To > now
	if standsStill || isImpossible {
		return math.MaxInt64
	}
	// skew is the distance from the venue's send times, or else from the times of the records. It is rounded, so that two
	// good clocks tie, and the next rule decides.
	return f.best.skew.Truncate(maxClockError / 2)
}

// clockAgainst returns the correction for f if it has the messages of reference, but at other times. Otherwise it returns
// nil.
func (f *Flow) clockAgainst(reference *Flow) *WrongClock {
	if max(apart(f.From, reference.From), apart(f.To, reference.To)) <= maxClockError {
		return nil // This saves the comparison of nearly all pairs.
	}
	anchors, different := f.anchorsIn(reference)
	areLines := len(anchors) >= 3*different // As in Agreeing, at least three quarters of the common messages are equal.
	slices.SortFunc(anchors, func(a, b anchor) int {
		return cmp.Or(a.compare(b.occurrence), cmp.Compare(a.reference.at, b.reference.at))
	})
	// One anchor for each frame is enough.
	anchors = slices.CompactFunc(anchors, func(a, b anchor) bool { return a.occurrence == b.occurrence })
	wrong := slices.DeleteFunc(slices.Clone(anchors), func(a anchor) bool { return apart(a.at, a.reference.at) <= maxClockError })
	areOutliers := len(wrong) <= min(len(anchors)/2, maxOutliers)
	if !areLines || areOutliers {
		return nil
	}
	typical := wrong[len(wrong)/2]
	liesApart := typical.file != typical.reference.file || distance(typical.frame, typical.reference.frame) > maxCopyDistance
	return &WrongClock{
		Line: f.Dst, Reference: reference.Dst, Difference: time.Duration(typical.at - typical.reference.at), anchors: anchors,
		IsMisplaced: liesApart || f.From == f.To,
	}
}

// anchorsIn returns the messages that f shares with reference. different counts the sequence numbers that both have, but
// never with an equal message. One equal message is enough, because a sender that restarts uses its numbers again.
func (f *Flow) anchorsIn(reference *Flow) (anchors []anchor, different int) {
	for id, ours := range f.best.sessions {
		theirs := reference.best.sessions[id]
		if theirs == nil {
			continue
		}
		agrees := map[moldcast.Seq]bool{} // for each number of f: whether reference has an equal message
		for m, seen := range ours.occurrences {
			other, isShared := theirs.occurrences[m]
			agrees[m.seq] = agrees[m.seq] || isShared
			if isShared && !other.isRepeated {
				anchors = append(anchors, anchor{seen, other})
			}
		}
		for q := range theirs.hashes {
			if isShared, isOurs := agrees[q]; isOurs && !isShared {
				different++
			}
		}
	}
	return anchors, different
}
