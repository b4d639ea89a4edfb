package importer

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// This file defends against single wrong times in a capture file. A silence of continuity.NewDay (12 hours) may begin a new take
// (another recording), so one such time could split a day, or join two:
//
//	message   41         42               43
//	time      09:30:00   1970-01-01       09:30:01       42 is an outlier, and stays in the take
//
// So a packet that is so far from its predecessor waits for its followers, and moldcast.JudgeTime compares it with both sides.
// The arbiter, which chooses the take, sees an outlier with the time of a neighbour, but its own time is stored.
//
// The first and the last packet of a batch (the files that are read together) have neighbours on one side only. They belong to
// the day of those neighbours if the sequence numbers of their line continue.
//
// A channel is the import's state of one feed. Here it holds the packets back in c.waiting, and then passes them to the arbiter
// with c.offer. That method also notes the time of the packet in c.previous, which is 0 at the beginning of a batch, and its
// position in c.lastOnLine. c.im is the whole import, whose field err keeps its failure.

const (
	maxWaiting = 16  // packets; enough to include the next one of the same line
	maxLost    = 256 // messages between two packets that continue each other; a few full packets
)

// A position describes a packet of a line. The zero value continues with nothing.
type position struct {
	stamp moldcast.Stamp
	id    arbiter.ID   // its session and unit
	next  moldcast.Seq // the number after its last message, or 0 if the packet has no number
}

func positionOf(p *merge.Packet) position {
	return position{p.Stamp, arbiter.ID{Session: p.Session, Unit: p.Unit}, p.Range().Next}
}

func (at position) continuesWith(p *merge.Packet) bool {
	isNear := at.next <= p.First && p.First-at.next <= maxLost
	return at.next != 0 && at.id == positionOf(p).id && isNear
}

// add imports a packet, which must have an Origin. An error ends the import.
func (c *channel) add(p *merge.Packet) error {
	if c.im.DryRun {
		c.count(p)
		return nil
	}
	if len(c.waiting) == 0 && !c.isSuspicious(p) {
		c.offer(p)
		return c.im.err
	}
	c.waiting = append(c.waiting, new(p.Clone()))
	// The oldest packet is judged once it has enough followers. Those that are near it in time then follow at once.
	for len(c.waiting) == maxWaiting || len(c.waiting) > 0 && !c.isSuspicious(c.waiting[0]) {
		c.releaseFirst()
	}
	return c.im.err
}

// isSuspicious reports whether p is far in time from the previous packet. That includes the first packet of a batch.
func (c *channel) isSuspicious(p *merge.Packet) bool {
	return !p.Origin.Untimed && (c.previous == 0 || !moldcast.SameDay(c.previous, p.Stamp))
}

// releaseAll offers the packets that wait, because no other one follows.
func (c *channel) releaseAll() {
	for len(c.waiting) > 0 {
		c.releaseFirst()
	}
}

// releaseFirst offers the oldest waiting packet, with a corrected time if it is an outlier.
func (c *channel) releaseFirst() {
	p := c.waiting[0]
	c.waiting = c.waiting[1:]
	before, after := c.neighboursOf(p)
	isFar := c.isSuspicious(p) && !moldcast.SameDay(before, p.Stamp)
	if isFar && moldcast.JudgeTime(before, p.Stamp, after, continuity.NewDay/2) == moldcast.Outlier {
		c.im.report.notef("%s: channel %s: the packet at sequence %d has the wrong time %s; it is stored, but begins no new take",
			c.im.files[p.File].Name, c.name, p.First, p.Stamp.Time().UTC().Format(time.RFC3339))
		p.Origin.Time = p.Stamp // This time is stored.
		p.Stamp = before
	}
	c.offer(p)
}

// neighboursOf returns two times to compare p with. Both are its own if it has no neighbours.
func (c *channel) neighboursOf(p *merge.Packet) (before, after moldcast.Stamp) {
	isFirst, isLast := c.previous == 0, len(c.waiting) == 0 // in the batch
	switch {
	case !isFirst && !isLast:
		return c.previous, c.waiting[0].Stamp
	case isFirst && c.isContinued(p):
		return c.waiting[0].Stamp, c.waiting[min(1, len(c.waiting)-1)].Stamp
	case isLast && c.lastOnLine[p.Line].continuesWith(p):
		return c.previous, c.previous
	}
	return p.Stamp, p.Stamp
}

// isContinued reports whether the next packet on the line of p continues its numbers.
func (c *channel) isContinued(p *merge.Packet) bool {
	i := slices.IndexFunc(c.waiting, func(q *merge.Packet) bool { return q.Line == p.Line && q.Unit == p.Unit })
	return i >= 0 && positionOf(p).continuesWith(c.waiting[i])
}

// ignoreOutliers corrects what the arbiter receives about a stored take: the times of its ends (h), and of its highest message
// (held). An outlier keeps its own time in the archive, so the take would otherwise seem to reach into another day. The median
// of the first or the last packets replaces such a time.
func (t *take) ignoreOutliers(held *moldcast.Held, h *merge.History) {
	const reach = maxWaiting * maxLost // messages that hold maxWaiting packets
	coverage := t.View().Coverage()
	if len(coverage) == 0 {
		return
	}
	lowest, highest := coverage[0], coverage[len(coverage)-1]
	lowest.Next = lowest.First + min(lowest.Next-lowest.First, reach)
	highest.First = highest.Next - min(highest.Next-highest.First, reach)
	first, last := t.timesOf(lowest), t.timesOf(highest)
	if len(first) == 0 || len(last) == 0 {
		return
	}
	begin, end := median(first[:min(len(first), maxWaiting)]), median(last[max(0, len(last)-maxWaiting):])
	if h.From < begin && !moldcast.SameDay(h.From, begin) {
		h.From = begin
	}
	if h.To > end && !moldcast.SameDay(h.To, end) {
		h.To = end
	}
	if !moldcast.SameDay(held.HeadTime, end) {
		held.HeadTime = end
	}
}

// timesOf returns the times of the stored packets in r, as far as they can be read.
func (t *take) timesOf(r moldcast.Range) (times []moldcast.Stamp) {
	for cursor := t.View().Cursor(r.First); cursor.Seq() < r.Next; {
		piece, err := cursor.Next()
		if err != nil {
			break
		}
		times = append(times, piece.Time)
	}
	return times
}

func median(times []moldcast.Stamp) moldcast.Stamp {
	return slices.Sorted(slices.Values(times))[len(times)/2]
}
