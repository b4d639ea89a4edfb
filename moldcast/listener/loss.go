package listener

import (
	"cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// This file decides when a gap is given up, and reports the loss. An ordered delivery stands still behind a gap, so it
// should not wait in vain. With a source of repairs, a gap is given up when its requests have timed out. Without one, only
// another line can still fill it, so it is given up 100 ms after all lines have passed it. A full buffer may end the wait
// earlier; see buffer.go.
//
// A Listener has one delivery, l.take, which passes the messages to the application and buffers those behind a gap. d.done has
// the messages that are delivered, buffered or given up, and d.next is the first one that is still wanted. An ordered delivery
// has passed on each message below d.passed, or its loss. A loss goes to Config.OnLoss, and an error in l.err ends Run.

// A passage notes that all lines had passed the gaps below a number at an instant. A line has passed a gap when it has
// delivered a higher number.
type passage struct {
	below moldcast.Seq
	at    moldcast.Instant
}

// Lose notes a gap whose time is over. The next reviewGaps gives it up.
func (d *delivery) Lose(r moldcast.Range, _ moldcast.HoleReason) { d.expired.Add(r) }

// reviewGaps gives up the gaps that nothing can fill any more. It does nothing while only heartbeats have arrived, because
// they may be from a former sender of the feed, and announce messages that do not exist.
func (l *Listener) reviewGaps(now moldcast.Instant) {
	d := l.take
	if d.isEmpty() && d.end == 0 {
		return
	}
	// If the application is slow, the answers may have arrived in time, and still wait behind other packets.
	// A gap may also have expired before its source came back. It then gets its whole time again with each answer.
	isRevived := d.revivedAt != 0 && now.Sub(d.revivedAt) < cmp.Or(l.cfg.GapTimeout, gap.DefaultTimeout)
	if d.expired.Len() > 0 && !isRevived && l.inbox.Idle() {
		for _, r := range d.expired.Ranges() {
			d.giveUp(r)
		}
		d.expired.Clear()
	}
	t := l.forgetDelivered() // the arbiter's state of the delivered messages, or nil
	if l.hasSources || t == nil || t.Gaps.Open() == 0 || !l.knowsAllLines(now, t) {
		return
	}
	if waitsAtPassedGap := d.next < d.passage.below; waitsAtPassedGap {
		if now.Sub(d.passage.at) >= continuity.ReorderWindow {
			d.giveUp(moldcast.Range{Next: d.passage.below})
		}
		return
	}
	for g := range t.Gaps.Gaps {
		if !t.IsOnItsWay(g.Range) { // No slower line can still deliver it.
			d.passage = passage{below: g.Next, at: now}
		}
	}
}

// knowsAllLines reports whether the positions of the lines in t are up to date. A timer alone must not give up a gap:
// after a pause of this process, its messages may still wait in the kernel, or in the arbiter for a decision.
func (l *Listener) knowsAllLines(now moldcast.Instant, t *merge.Take) bool {
	// Followers are the senders that have recently continued t. Shortly after the beginning, a line may not have sent yet.
	mayStillBegin := t.Followers() < l.sources.Lines && now.Sub(t.Began) <= l.receiver.Arbiter.Silence()
	return t.Followers() > 0 && !mayStillBegin && !t.IsUndecided() && l.inbox.Idle()
}

// giveUp lets the delivery pass over what is missing in r. An ordered delivery reports the loss when it gets there, in skipTo.
func (d *delivery) giveUp(r moldcast.Range) {
	if d.listener.cfg.Unordered && !d.paused {
		for _, missing := range d.done.Missing(r) {
			d.listener.reportLoss(missing)
		}
	}
	d.advance(r)
}

// skipTo reports each number that an ordered delivery passes over, whatever the reason is.
func (d *delivery) skipTo(q moldcast.Seq) {
	if q > d.passed && !d.listener.cfg.Unordered {
		d.listener.reportLoss(moldcast.Range{First: d.passed, Next: q})
		d.passed = q
	}
}

func (l *Listener) reportLoss(r moldcast.Range) {
	if l.err != nil {
		return
	}
	l.totals.Lost += r.Len()
	l.lossWarning.Do(func() { l.warnOfLoss(r) })
	loss := Loss{First: uint64(r.First), Last: uint64(r.Next - 1)}
	if l.cfg.OnLoss == nil {
		l.err = loss
		return
	}
	l.err = l.cfg.OnLoss(loss)
}

func (l *Listener) warnOfLoss(r moldcast.Range) {
	log := l.cfg.Log
	for i, server := range l.sources.Servers {
		if l.receiver.Arbiter.SilentAt(l.clock.Now(), i) != 0 {
			log = log.With("silent_request_server", server.String())
		}
	}
	log.Warn("messages are lost", "range", r, "messages", r.Len())
}
