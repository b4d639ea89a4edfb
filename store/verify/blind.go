package verify

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file has the rules for the times in which our own capture was down.

// isCaptured reports whether the recording is from a capture, ours or that of a source.
func (e *enclosure) isCaptured() bool {
	files := slices.Collect(e.view.Files())
	isImported := slices.ContainsFunc(files, func(f store.File) bool { return len(f.Imports) > 0 })
	return slices.ContainsFunc(files, store.File.IsCaptured) || !isImported && len(store.Witnessed(e.view).Packets) > 0
}

// blindTimes returns the parts of the period in which messages may have been sent unseen. No capture
// was running then, and no take has packets on both sides. It adds to watched, and sets t.seen.
func (t *trial) blindTimes(watched *store.TimeSet, enclosures []*enclosure, now time.Time) (blind store.Outages) {
	var packets store.Times
	for _, e := range enclosures {
		watched.Add(e.alive)
		packets.Include(e.packets)
	}
	judged := packets // An open side of the period ends with them.
	if !t.period.From.IsZero() {
		judged.From = stampOf(t.period.From)
	}
	if !t.period.To.IsZero() {
		judged.To = min(stampOf(t.period.To), stampOf(now))
	}
	late := slices.DeleteFunc(slices.Clone(enclosures), func(e *enclosure) bool { return e.HasStart || !e.hasPacket() })
	isFilled := len(late) > 0 && !slices.ContainsFunc(late, func(e *enclosure) bool { return e.view.Info().NeverRecorded > 0 })
	isRunning := slices.ContainsFunc(enclosures, func(e *enclosure) bool { return e.view.Activity().Writing })
	t.seen = store.Times{From: judged.From, To: min(judged.To, packets.To)}
	for _, gap := range watched.Missing(judged) {
		o := store.Outage{From: gap.From.Time(), To: gap.To.Time(), IsOpen: gap.To == judged.To}
		isExcused := o.IsBrief()
		switch { // No packet encloses such a side, so the period is at best intact.
		case gap.From == judged.From:
			isExcused = isFilled
		case gap.To == judged.To:
			isExcused = isRunning && gap.From >= packets.To // The lines are only silent.
		}
		if !isExcused {
			blind = append(blind, o)
			t.seen.Add(gap.To)
		}
	}
	return blind
}

// venueTimes finds the venue's own times in the fetched messages of a recording. They count unless
// the packets of the lines show another clock, as those of a replay do.
type venueTimes struct {
	protocol *fields.Protocol
	calendar fields.Calendar
	nearest  *ledger.Nearest

	isCompared, agrees bool
}

// newVenueTimes needs the first messages of the recording.
func newVenueTimes(e *enclosure, sample []moldcast.Piece) *venueTimes {
	v := &venueTimes{nearest: ledger.NewNearest(e.from, e.to)}
	v.protocol, v.calendar = fields.Detect(e.view.Feed(), sample)
	return v
}

// add reads a block. The time in a packet's header is of no use, because it may be that of the retransmission.
func (v *venueTimes) add(block []moldcast.Piece) {
	if v.protocol == nil || !v.protocol.Timed {
		return
	}
	for i := range block {
		p := &block[i]
		if p.Flags&moldcast.Repaired != 0 {
			v.addFetched(*p)
		} else if !v.agrees {
			at, _ := v.protocol.Time(new(p.Msgs).Next(), p.Time, &v.calendar)
			v.isCompared = true
			v.agrees = time.Duration(at-p.Time).Abs() <= moldcast.ClockSkew
		}
	}
}

func (v *venueTimes) addFetched(p moldcast.Piece) {
	for q := p.First; p.Msgs.Len() > 0; q++ {
		if at, ok := v.protocol.Time(p.Msgs.Next(), p.Time, &v.calendar); ok && at <= p.Arrival {
			v.nearest.Add(store.Sighting{First: q, Next: q + 1, Time: at})
		}
	}
}

// packets returns the messages next to the ends of the period. v is nil for a recording without messages.
func (v *venueTimes) packets() []store.Sighting {
	if v == nil || v.isCompared && !v.agrees {
		return nil
	}
	return v.nearest.Packets()
}

// afterLastMessage returns the number of the heartbeats that follow an end message, or else 0.
func afterLastMessage(v *store.View) moldcast.Seq {
	end, _ := v.Ended()
	if last, err := v.Cursor(end - 1).Next(); err == nil && feed.EndsSession(v.Feed().Name, last.Msgs) {
		return end
	}
	return 0
}
