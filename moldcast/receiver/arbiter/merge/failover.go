package merge

import (
	"math/bits"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// This file tells a failover from a restart when no server can prove it, by answering with messages from both sides.
// A take is the recording of one run of a sender's numbers, and its head is one past its highest stored message.
//
// When a new address continues a take after a silence, it may be a standby with the same messages, or a restarted sender
// that has reached the same number. The take therefore gets a discontinuity, a place of possible restart. Two lines rule
// the restart out if each has received the old address up to some number, and the new address from exactly that number:
//
//	line A   10.0.0.1: … 498 499   silence   10.0.0.2: 500 501 …
//	line B   10.0.1.1: … 498 499   silence   10.0.1.2: 500 501 …
//
// A restarted sender would have sent 1 to 499 first, and both lines would have had to lose exactly those.
//
// A Sender is one address on one line, and snd.reached is the number up to which it has delivered or announced messages. The Take
// collects the evidence in t.failover. t.unsureHead is the head at which a discontinuity is still to be opened, or 0, and
// t.Discontinuities has the open ones. Ending one of those declares that the sender has not restarted there.

// A failover is the latest change of address that needs a proof.
type failover struct {
	head  moldcast.Seq     // where the new address has begun
	began moldcast.Instant // when its first packet has arrived
	lines uint64           // a bit for each line that has seen the new address begin there
}

// LinesAt says which lines have delivered or announced all messages below a number. It carries that evidence across a
// reload, which replaces the arbiter.
type LinesAt struct {
	next  moldcast.Seq
	lines uint64 // a bit for each
}

// LinesAtHead returns which lines have reached the head, for RecallLines in the next arbiter.
func (t *Take) LinesAtHead() LinesAt {
	at := LinesAt{next: t.Head}
	for line := range t.channel.Lines {
		if t.hasLineAt(line, t.Head) {
			at.lines |= 1 << line
		}
	}
	return at
}

// RecallLines restores the result of LinesAtHead. It is valid only if no packet was lost between the two arbiters.
func (t *Take) RecallLines(at LinesAt) { t.earlierLines = at }

// hasLineAt reports whether an address on a line has reached exactly the number next.
func (t *Take) hasLineAt(line int, next moldcast.Seq) bool {
	wasThere := t.earlierLines.next == next && t.earlierLines.lines&(1<<line) != 0
	return wasThere || slices.ContainsFunc(t.SendersOn(line), func(snd *Sender) bool { return snd.reached == next })
}

// BecomeUnsure notes a change of address that may be a restart. The next packet that continues or ends the take at its
// head opens a discontinuity. The new address has begun with the number first, at the instant began.
func (t *Take) BecomeUnsure(first moldcast.Seq, began moldcast.Instant) {
	t.unsureHead = t.Head
	if first != t.failover.head { // A slow line shows the same failover again.
		t.failover = failover{head: first, began: began}
	}
}

// noteFailover is called before a packet at the number of the failover is stored, and counts its line as a witness. If no
// server could give a better proof, the second line ends the doubt at once.
func (t *Take) noteFailover(snd *Sender) {
	head := t.failover.head
	// snd is the new address, and an old one on its line has stopped exactly at head. But a heartbeat below that head
	// (a regression) has shown a sender that lacks messages, and so rules out a clean failover.
	followsOld := snd.reached < head && t.hasLineAt(snd.Line, head)
	if !followsOld || t.HasRegressedAt(head) {
		return
	}
	t.failover.lines |= 1 << snd.Line
	// A stream comes from another recorder. Only the other sources count as servers.
	hasServer := slices.ContainsFunc(t.channel.Gap.Sources, func(l gap.Limits) bool { return !l.IsStream() })
	if t.linesShowFailover() && !hasServer {
		t.unsureHead = 0
		t.Discontinuities.End(t.IsAtFailover)
	}
}

// markFailover follows noteFailover, once the packet has had the chance to open a discontinuity. It stores the evidence of
// the lines in the discontinuity itself, because the next failover overwrites t.failover.
func (t *Take) markFailover() {
	open := t.Discontinuities.Provable()
	for i := range open {
		if t.linesShowFailover() && t.IsAtFailover(&open[i]) {
			open[i].FailoverAt = t.failover.began
		}
	}
}

// linesShowFailover reports whether at least two lines have witnessed the failover, and no heartbeat contradicts them.
func (t *Take) linesShowFailover() bool {
	return bits.OnesCount64(t.failover.lines) > 1 && !t.HasRegressedAt(t.failover.head)
}

// IsAtFailover reports whether d lies exactly at the latest change of address: its range is the last message of the old
// address and the first of the new one.
func (t *Take) IsAtFailover(d *continuity.Discontinuity) bool {
	return d.Reason == moldcast.Skipped && d.Range.Len() == 2 && d.Range.Contains(t.failover.head-1)
}

// SettleFailovers ends the discontinuities that two lines have ruled out, once the requests for a proof have timed out.
// respondedAt is when a server last responded. A server that has responded since the failover is alive and yet gives no
// proof. It may hold another take, so the doubt stays.
func (t *Take) SettleFailovers(respondedAt moldcast.Instant) {
	t.Discontinuities.End(func(d *continuity.Discontinuity) bool {
		// FailoverAt is 0 unless markFailover has set it, so other discontinuities stay open.
		return d.IsOverdue && respondedAt < d.FailoverAt
	})
}
