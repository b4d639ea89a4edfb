package merge

import (
	"math/bits"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// This file has the failover rule. If no server of the venue can be asked, two lines rule out a restart:
// each has received the old address up to some number, and the new one from exactly there.

// A failover is the latest change of address that needs a proof.
type failover struct {
	head  moldcast.Seq     // where the new address has begun
	began moldcast.Instant // when its first packet has arrived
	lines uint64           // a bit for each line that has seen the new address begin there
}

// LinesAt says which lines have delivered or announced all messages below a number.
type LinesAt struct {
	next  moldcast.Seq
	lines uint64 // a bit for each
}

// LinesAtHead returns what a successor of the arbiter needs for this rule; see RecallLines.
func (t *Take) LinesAtHead() LinesAt {
	at := LinesAt{next: t.Head}
	for line := range t.channel.Lines {
		if t.hasLineAt(line, t.Head) {
			at.lines |= 1 << line
		}
	}
	return at
}

// RecallLines sets the positions of the lines at the predecessor of the arbiter. No packet may be lost between the two.
func (t *Take) RecallLines(at LinesAt) { t.earlierLines = at }

// hasLineAt reports whether an address on a line has reached exactly the number next.
func (t *Take) hasLineAt(line int, next moldcast.Seq) bool {
	wasThere := t.earlierLines.next == next && t.earlierLines.lines&(1<<line) != 0
	return wasThere || slices.ContainsFunc(t.SendersOn(line), func(snd *Sender) bool { return snd.reached == next })
}

// BecomeUnsure makes the packet that continues or ends the take at its head open a discontinuity.
// The new address has begun with the number first, at the instant began.
func (t *Take) BecomeUnsure(first moldcast.Seq, began moldcast.Instant) {
	t.unsureHead = t.Head
	if first != t.failover.head { // A slow line shows the same failover again.
		t.failover = failover{head: first, began: began}
	}
}

// noteFailover precedes a packet at the head of the failover. Without a server, there is no answer to wait for.
func (t *Take) noteFailover(snd *Sender) {
	head := t.failover.head
	followsOld := snd.reached < head && t.hasLineAt(snd.Line, head)
	if !followsOld || t.HasRegressedAt(head) {
		return
	}
	t.failover.lines |= 1 << snd.Line
	hasServer := slices.ContainsFunc(t.channel.Gap.Sources, func(l gap.Limits) bool { return !l.IsStream() })
	if t.linesShowFailover() && !hasServer {
		t.unsureHead = 0
		t.Discontinuities.End(t.IsAtFailover)
	}
}

// markFailover follows such a packet, which may have opened the discontinuity. The mark outlasts the next failover.
func (t *Take) markFailover() {
	open := t.Discontinuities.Provable()
	for i := range open {
		if t.linesShowFailover() && t.IsAtFailover(&open[i]) {
			open[i].FailoverAt = t.failover.began
		}
	}
}

func (t *Take) linesShowFailover() bool {
	return bits.OnesCount64(t.failover.lines) > 1 && !t.HasRegressedAt(t.failover.head)
}

// IsAtFailover reports whether d lies exactly at the latest change of address.
func (t *Take) IsAtFailover(d *continuity.Discontinuity) bool {
	return d.Reason == moldcast.Skipped && d.Range.Len() == 2 && d.Range.Contains(t.failover.head-1)
}

// SettleFailovers ends the discontinuities that two lines have ruled out, and for which a proof was requested in vain.
// A server that has responded since the failover is not dead. It has or may have another take, so the doubt stays.
func (t *Take) SettleFailovers(respondedAt moldcast.Instant) {
	t.Discontinuities.End(func(d *continuity.Discontinuity) bool {
		return d.IsOverdue && respondedAt < d.FailoverAt
	})
}
