package verify

import (
	"context"
	"io"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Period is the time that a verdict is about. A zero time means the beginning or the end
// of the recording.
type Period struct {
	From time.Time `json:"from,omitzero"`
	To   time.Time `json:"to,omitzero"`

	// Judge sets these. They say that a stored packet, or the bound of the session, closes that side.
	HasStart bool `json:"has_start"`
	HasEnd   bool `json:"has_end"`

	// IsOutside says that the open side of the period lies beyond all packets. Judge sets it.
	IsOutside bool `json:"is_outside,omitempty"`

	// isOptional leaves the recording out of the report, unless it has a loss or a doubt in the period.
	isOptional bool
}

// overlaps reports whether the stored messages of a recording reach into the period.
func (p Period) overlaps(i store.Info) bool {
	if i.FirstTime == nil {
		return false
	}
	beginsInTime := p.To.IsZero() || i.FirstTime.Before(p.To)
	return beginsInTime && !i.LastTime.Before(p.From)
}

// narrow makes the report one about a period of each recording. A period is complete only
// if stored packets enclose it. Faults of other messages become notes.
func (r *Report) narrow(ctx context.Context, a *store.Archive, periods map[store.Ref]Period) error {
	meter := &background.Meter{Report: r.progress}
	for _, recording := range r.Recordings {
		meter.Total += recording.BytesDisk
	}
	for i := range r.Recordings {
		recording := &r.Recordings[i]
		e, err := enclose(ctx, a.Loaded(recording.Ref()), periods[recording.Ref()], meter)
		if err != nil {
			return err
		}
		for _, f := range recording.Faults {
			if !f.Touches(e.checked()) {
				r.Notes = append(r.Notes, f)
			}
		}
		recording.narrow(e)
	}
	r.Recordings = slices.DeleteFunc(r.Recordings, func(r Recording) bool { return r.Period.isOptional && r.Verdict.Sound() })
	r.sum()
	return nil
}

// An enclosure finds the messages that may have been sent within a period.
type enclosure struct {
	Period
	view     *store.View
	from, to moldcast.Stamp // an open side lies beyond each packet
	seqs     moldcast.Range

	// inside reaches from the lowest message that has arrived within or after the period, to
	// the highest one within or before it. A wrong time thereby never makes seqs narrower.
	inside moldcast.Range

	start, end border
}

// longestSilence exceeds the heartbeat interval of each feed.
const longestSilence = time.Minute

// A border collects the packets on both sides of one end of the period. Distances count
// outwards, so a packet inside has a negative one.
type border struct {
	outside, inside int
	outer, inner    time.Duration // the smallest distance on each side
}

func (b *border) add(distance time.Duration) {
	if distance >= 0 {
		b.outer = min(b.outer, distance)
		b.outside++
	} else {
		b.inner = min(b.inner, -distance)
		b.inside++
	}
}

// isCertain is false if only one packet lies outside, far from all others. Its time may be wrong.
func (b *border) isCertain() bool {
	return b.outside > 1 || b.inside > 0 && b.outer <= longestSilence-b.inner
}

func (e *enclosure) addTime(at moldcast.Stamp) {
	e.start.add(time.Duration(e.from - at))
	e.end.add(time.Duration(at - e.to))
}

// checked also has the messages that enclose the period, because a join may lie next to them.
func (e *enclosure) checked() moldcast.Range {
	return moldcast.Range{First: max(e.seqs.First, 1) - 1, Next: min(e.seqs.Next, ledger.MaxSeq-1) + 1}
}

func enclose(ctx context.Context, v *store.View, p Period, meter *background.Meter) (*enclosure, error) {
	e := &enclosure{Period: p, view: v, seqs: ledger.Onward(1), inside: moldcast.Range{First: ledger.MaxSeq}}
	e.start = border{outer: math.MaxInt64, inner: math.MaxInt64}
	e.end = e.start
	e.from, e.to = stampOf(p.From), stampOf(p.To)
	if p.To.IsZero() {
		e.to = store.Forever
	}
	if err := e.readMessages(ctx, meter); err != nil {
		return nil, err
	}
	if err := e.readMarks(ctx); err != nil {
		return nil, err
	}
	end, hasEnded := v.Ended()
	// Nothing precedes message 1 or follows an End of Session, whatever their times are.
	e.HasStart = e.HasStart && (e.start.isCertain() || v.Info().NeverRecorded == 0)
	e.HasEnd = e.HasEnd && (e.end.isCertain() || hasEnded && e.seqs.Next == end)
	if p.From.IsZero() {
		e.IsOutside = e.end.inside == 0
		e.HasStart = v.Info().NeverRecorded == 0 && !e.IsOutside
	}
	if p.To.IsZero() {
		e.IsOutside = e.start.inside == 0
		e.HasEnd = hasEnded && !e.IsOutside
	}
	return e, nil
}

// stampOf limits a time to the years that a Stamp can hold.
func stampOf(t time.Time) moldcast.Stamp {
	return moldcast.Stamp(t.Sub(time.Unix(0, 0)))
}

func (e *enclosure) readMessages(ctx context.Context, meter *background.Meter) error {
	info := e.view.Info()
	c := e.view.Scan(0)
	for block, err := range c.HeldBelow(ctx, ledger.MaxSeq) {
		if err != nil {
			return err
		}
		for i := range block {
			if p := &block[i]; p.Flags&moldcast.Repaired == 0 { // The time of an answer is only an estimate.
				e.addPacket(p.Range(), p.Time)
				e.addTime(p.Time)
			}
		}
		meter.Add(bytesOf(info, uint64(c.Seq()-block[0].First)))
	}
	return nil
}

// addPacket takes the packets in the order of their numbers.
func (e *enclosure) addPacket(r moldcast.Range, at moldcast.Stamp) {
	if e.inside.First == ledger.MaxSeq {
		if at <= e.from {
			e.HasStart = true
			e.seqs.First = r.Next
		}
		if at >= e.from {
			e.inside.First = r.First
			e.seqs.First = min(e.seqs.First, r.First)
		}
	}
	switch {
	case at < e.to:
		e.inside.Next = r.Next
		e.HasEnd = false
		e.seqs.Next = ledger.MaxSeq
	case !e.HasEnd:
		e.HasEnd = true
		e.seqs.Next = r.First
	}
}

// readMarks lets heartbeats enclose the period more closely than the messages do.
func (e *enclosure) readMarks(ctx context.Context) error {
	for c := e.view.Marks(0); ctx.Err() == nil; {
		m, err := c.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if m.Unnumbered || m.Kind == moldcast.Unsequenced {
			continue
		}
		e.addTime(m.Stamp)
		if m.Stamp <= e.from && m.Next <= e.inside.First {
			e.HasStart = true
			e.seqs.First = max(e.seqs.First, m.Next)
		}
		if m.Stamp >= e.to && m.Next >= e.inside.Next {
			e.HasEnd = true
			e.seqs.Next = min(e.seqs.Next, m.Next)
		}
	}
	return ctx.Err()
}

// narrow removes from r what lies outside of a period, and judges the rest.
func (r *Recording) narrow(e *enclosure) {
	r.Period = &e.Period
	hadListedFaults := len(r.Faults) > 0
	r.Faults = slices.DeleteFunc(r.Faults, func(f store.Fault) bool { return !f.Touches(e.checked()) })
	if hadListedFaults && len(r.Faults) == 0 {
		r.Fault = ""
	}
	r.Doubts = slices.DeleteFunc(r.Doubts, func(d moldcast.Doubt) bool { return !e.isDoubtedBy(d) })
	r.countWithin(e.view, e.seqs)
	r.Judge(verdict.Evidence{HasStart: e.HasStart, HasEnd: e.HasEnd})
}

func (e *enclosure) isDoubtedBy(d moldcast.Doubt) bool {
	switch {
	case d.Reason == moldcast.Unexplained:
		return true
	case d.Reason == moldcast.Conflict, d.Reason == moldcast.Several:
		return true // The wrong sender may also have supplied messages that the other one lost. Merged joins may include a conflict.
	case d.IsJoin():
		return d.Range.Intersect(e.checked()).Len() > 1 || !d.Range.Intersect(e.seqs).Empty()
	}
	// A loss lies after the last packet that had arrived by then.
	return !e.HasEnd || e.seqs.Next > d.Range.First && d.Range.First >= e.seqs.First
}

// countWithin sets the numbers of r to those of some of its messages.
func (r *Recording) countWithin(v *store.View, seqs moldcast.Range) {
	r.FirstSeq = max(r.FirstSeq, seqs.First)
	r.HeadSeq = max(r.FirstSeq, min(r.HeadSeq, seqs.Next))
	r.Messages = moldcast.CountIn(v.Coverage(), moldcast.Range{First: r.FirstSeq, Next: r.HeadSeq})
	r.PrunedMessages = moldcast.CountIn(v.Pruned(), seqs)
	r.HoleList = []moldcast.Hole{}
	for _, h := range v.Holes() {
		h.Range = h.Range.Intersect(seqs)
		if !h.Range.Empty() {
			r.HoleList = append(r.HoleList, h)
		}
	}
	r.CountHoles(slices.Values(r.HoleList))
	r.DropAwaited()
}
