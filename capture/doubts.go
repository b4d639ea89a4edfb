package capture

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// This file stores the losses and discontinuities that only the capture can see. Without that, a
// recording would look intact after a stop or a kill.

const (
	dropsEvery = 50 * time.Millisecond // between two looks at the counters of the sockets

	// A take that is opened within this time after a drop may begin with packets from before it.
	dropReach = time.Minute
)

// drops is what a channel knows of the packets that this host has dropped.
type drops struct {
	due     moldcast.Instant
	ofLine  [MaxLines]uint64 // that are holes of raw recordings
	total   uint64
	noticed moldcast.Stamp // when the total last rose, or 0
}

// noteDrops stores what this host has dropped. The kernel does not say which line of a ring
// has lost a datagram, so each of them is affected.
func (c *Channel) noteDrops(now moldcast.Instant) {
	d := &c.drops
	d.due = now.Add(dropsEvery)
	var total uint64
	for i := range c.cfg.Lines {
		line := c.inbox.Line(i)
		dropped := line.SharedDropped + line.QueueDropped
		total += dropped
		c.noteRawDrops(now, i, dropped)
	}
	if total <= d.total {
		return
	}
	d.total = total
	c.noteUnknownLoss()
}

// noteUnknownLoss stores that packets have arrived, but were not read.
func (c *Channel) noteUnknownLoss() {
	c.drops.noticed = c.clock.Wall()
	for t := range c.receiver.Arbiter.Takes {
		if t.IsCurrent() {
			recordingOf(t).noteDrop()
		}
	}
}

// noteRawDrops turns dropped datagrams into holes, because a raw feed has no numbers that would show them.
func (c *Channel) noteRawDrops(now moldcast.Instant, line int, dropped uint64) {
	raw := c.receiver.LineCopies
	if c.feed.Counts == feed.CountsArrivals {
		raw = c.receiver.Arbiter
	}
	noted := &c.drops.ofLine[line]
	if raw != nil && dropped > *noted && raw.Dropped(now, line, dropped-*noted) {
		*noted = dropped
	}
}

// noteDrop stores a recent drop as a loss of unknown size. A later packet ends it.
func (r *recording) noteDrop() {
	c := r.sink.channel
	isRecent := time.Duration(c.clock.Wall()-c.drops.noticed) < dropReach
	if isRecent && r.sink.feed.Counts != feed.CountsArrivals {
		r.AddDoubt(moldcast.Doubt{Reason: moldcast.Dropped, Time: c.drops.noticed})
	}
}

// noteUndecided stores whether a kill would lose packets that wait for a decision.
func (r *recording) noteUndecided(undecided bool) {
	d := moldcast.Doubt{Reason: moldcast.Undecided, State: moldcast.Provisional}
	switch {
	case undecided == r.undecided:
	case undecided:
		r.AddDoubt(d)
	default:
		r.EndDoubt(d)
	}
	r.undecided = undecided
}

// noteTail stores the highest gap. The archive does not know a gap that only an End of
// Session has announced, until that end is confirmed.
func (r *recording) noteTail(t *merge.Take) {
	if g, ok := t.Gaps.Highest(); ok && t.Repairing() {
		r.Expect(g.Next)
	}
}

// OpenDiscontinuity stores a discontinuity. Most are proved within milliseconds, so the report waits.
func (r *recording) OpenDiscontinuity(d moldcast.Doubt) {
	d.Time = r.sink.channel.clock.Wall()
	if r.unreported == 0 {
		r.unreported = d.Time
	}
	r.AddDoubt(d)
}

func (r *recording) EndDiscontinuity(d moldcast.Doubt) { r.EndDoubt(d) }

// reportDiscontinuitiesIfDue calls reportDiscontinuities when a proof has had its time.
func (r *recording) reportDiscontinuitiesIfDue() {
	if r.unreported != 0 && time.Duration(r.sink.channel.clock.Wall()-r.unreported).Abs() >= warnEvery {
		r.reportDiscontinuities()
	}
}

// reportDiscontinuities writes the first new discontinuity that is still open to the log and to the audit log.
// The recording has them all, and there may be very many.
func (r *recording) reportDiscontinuities() {
	since := r.unreported
	r.unreported = 0
	if since == 0 {
		return
	}
	r.sink.background.Go(func() {
		doubts := r.View().Info().Doubts
		i := slices.IndexFunc(doubts, func(d moldcast.Doubt) bool { return d.IsOpenDiscontinuity() && d.Time >= since })
		if i < 0 {
			return
		}
		discontinuity := doubts[i].Range
		text := doubts[i].ExplainDiscontinuity()
		if outages := r.View().Explain(nil, doubts[i:i+1]); len(outages) > 0 {
			text += "; " + outages[0].Describe(time.UTC)
		}
		r.log.Warn("possible restart of the sender", "reason", doubts[i].Reason, "cause", text,
			"do", "to check that, run `moldtape repair "+r.Ref().String()+" --from SOURCE`")
		entry := store.AuditEntry{Event: store.AuditUnchecked, Session: r.Ref().String(), FirstSeq: discontinuity.First, LastSeq: discontinuity.Next - 1, Reason: text}
		if err := r.Archive.Audit(entry); err != nil {
			r.log.Error("the audit log cannot be written", "err", err)
		}
	})
}
