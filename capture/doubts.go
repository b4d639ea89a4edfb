package capture

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// This file stores doubts: possible losses and restarts that the sequence numbers cannot show. For example, the kernel drops
// the packets after message 3, and the capture is then stopped. The recording 1..3 has no hole, and would look intact.
//
// Only the running capture knows of such events, and it may be killed at any time. So it stores each doubt at once, and ends
// it when a later packet or the answer to a request has settled it.
//
// A take is one recording of a session. A discontinuity is a doubt whether the sender has restarted between two messages.
//
// The Channel reads the sockets, and its arbiter assigns the packets to takes. The type recording is the writer of one take. It
// embeds a store.Recording, whose AddDoubt and EndDoubt store the doubts, and it reaches its Channel through r.sink.

const (
	dropsEvery = 50 * time.Millisecond // between two readings of the drop counters of the sockets

	// A take that is opened within dropReach after a drop gets the doubt too, because its packets may precede that drop.
	dropReach = time.Minute
)

// drops is what a channel knows of the packets that this host has dropped.
type drops struct {
	due       moldcast.Instant // the next reading of the counters
	ofLine    [MaxLines]uint64 // the drops that noteRawDrops has turned into holes
	total     uint64           // of all lines, at the last reading
	noticedAt moldcast.Stamp   // when the total last rose, or 0
}

// noteDrops stores what this host has dropped. Several lines may share a receive ring, and the kernel does not say which of them
// has lost a datagram. So such a drop counts for each of them.
func (c *Channel) noteDrops(now moldcast.Instant) {
	d := &c.drops
	d.due = now.Add(dropsEvery)
	var total uint64
	for i := range c.cfg.Lines {
		dropped := c.inbox.Dropped(i)
		total += dropped
		c.noteRawDrops(now, i, dropped)
	}
	if total <= d.total {
		return
	}
	d.total = total
	c.noteUnknownLoss()
}

// noteUnknownLoss stores in each current take that packets have arrived, but were not read.
func (c *Channel) noteUnknownLoss() {
	c.drops.noticedAt = c.clock.Wall()
	for t := range c.receiver.Arbiter.Takes {
		if t.IsCurrent() {
			recordingOf(t).noteDrop()
		}
	}
}

// noteRawDrops turns dropped datagrams into holes in recordings that number datagrams by arrival, where no gap would show them.
// Those are the recordings of a raw feed, and the copies of single lines (Config.RecordLines). dropped is the line's total.
func (c *Channel) noteRawDrops(now moldcast.Instant, line int, dropped uint64) {
	raw := c.receiver.LineCopies // the arbiter of such recordings, or nil
	if c.feed.Counts == feed.CountsArrivals {
		raw = c.receiver.Arbiter
	}
	noted := &c.drops.ofLine[line]
	// Dropped returns false while the line has no recording. The next reading then tries again.
	if raw != nil && dropped > *noted && raw.Dropped(now, line, dropped-*noted) {
		*noted = dropped
	}
}

// noteDrop stores a recent drop as a loss of unknown size. A later packet ends that doubt, because its number shows what is
// missing. A raw feed gets holes instead; see noteRawDrops.
func (r *recording) noteDrop() {
	c := r.sink.channel
	isRecent := time.Duration(c.clock.Wall()-c.drops.noticedAt) < dropReach
	if isRecent && r.sink.feed.Counts != feed.CountsArrivals {
		r.AddDoubt(moldcast.Doubt{Reason: moldcast.Dropped, Time: c.drops.noticedAt})
	}
}

// noteUndecided stores whether packets wait in the arbiter's memory until it knows their take. A kill would lose them, so the
// recording has a provisional doubt for as long as they wait.
func (r *recording) noteUndecided(undecided bool) {
	d := moldcast.Doubt{Reason: moldcast.Undecided, State: moldcast.Provisional}
	switch {
	case undecided == r.undecided: // Nothing has changed.
	case undecided:
		r.AddDoubt(d)
	default:
		r.EndDoubt(d)
	}
	r.undecided = undecided
}

// noteTail stores that the messages of the highest open gap exist. If only an End of Session has announced them, the archive
// would otherwise not know of them until that end is confirmed.
func (r *recording) noteTail(t *merge.Take) {
	if g, ok := t.Gaps.Highest(); ok && t.Repairing() {
		r.Expect(g.Next)
	}
}

// OpenDiscontinuity stores a possible restart of the sender. Most are ruled out within milliseconds, so it is not logged yet.
func (r *recording) OpenDiscontinuity(d moldcast.Doubt) {
	d.Time = r.sink.channel.clock.Wall()
	if r.unreportedSince == 0 {
		r.unreportedSince = d.Time
	}
	r.AddDoubt(d)
}

func (r *recording) EndDiscontinuity(d moldcast.Doubt) { r.EndDoubt(d) }

// reportDiscontinuitiesIfDue calls reportDiscontinuities once the oldest unreported one has had warnEvery to be ruled out.
func (r *recording) reportDiscontinuitiesIfDue() {
	if r.unreportedSince != 0 && time.Duration(r.sink.channel.clock.Wall()-r.unreportedSince).Abs() >= warnEvery {
		r.reportDiscontinuities()
	}
}

// reportDiscontinuities writes the first new discontinuity that is still open to the log and to the audit log.
// The recording has them all, and there may be very many.
func (r *recording) reportDiscontinuities() {
	since := r.unreportedSince
	r.unreportedSince = 0
	if since == 0 {
		return
	}
	// The audit log is on the disk, for which the channel must not wait.
	r.sink.background.Go(func() {
		doubts := r.View().Info().Doubts
		i := slices.IndexFunc(doubts, func(d moldcast.Doubt) bool { return d.IsOpenDiscontinuity() && d.Time >= since })
		if i < 0 {
			return
		}
		discontinuity := doubts[i].Range
		text := doubts[i].ExplainDiscontinuity()
		if outages := r.View().Explain(nil, doubts[i:i+1]); len(outages) > 0 {
			text += "; " + outages[0].Describe(time.UTC) // An outage of the capture may explain the doubt.
		}
		r.log.Warn("possible restart of the sender", "reason", doubts[i].Reason, "cause", text,
			"do", "to check that, run `moldtape repair "+r.Ref().String()+" --from SUPPLIER`")
		entry := store.AuditEntry{Event: store.AuditUnchecked, Session: r.Ref().String(), FirstSeq: discontinuity.First, LastSeq: discontinuity.Next - 1, Reason: text}
		if err := r.Archive.Audit(entry); err != nil {
			r.log.Error("the audit log cannot be written", "err", err)
		}
	})
}
