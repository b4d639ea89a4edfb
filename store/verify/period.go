package verify

import (
	"cmp"
	"context"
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

	// IsRunning says that the period is not over yet, so it cannot be complete.
	IsRunning bool `json:"is_running,omitempty"`

	// IsUnconfirmed says that another recording follows within the period, and that messages
	// may be lost between the two. Judge sets it.
	IsUnconfirmed bool `json:"is_unconfirmed,omitempty"`
}

// overlaps is store.Info.Overlaps.
func (p Period) overlaps(i store.Info) bool {
	forever := store.Forever.Time()
	return i.Overlaps(p.From, cmp.Or(p.To, forever))
}

// narrow replaces each recording that has a trial by its part in that period. A period is
// complete only if stored packets enclose it. Faults of other messages become notes.
func (r *Report) narrow(ctx context.Context, h *hearing) error {
	meter := &background.Meter{Report: h.Progress}
	verified := map[store.Ref]Recording{}
	for _, recording := range r.Recordings {
		verified[recording.Ref()] = recording
		meter.Total += recording.BytesDisk
	}
	narrowed := h.narrowed()
	r.Recordings = slices.DeleteFunc(r.Recordings, func(x Recording) bool {
		return slices.Contains(narrowed, x.Ref()) && !slices.Contains(h.whole, x.Ref())
	})
	for _, t := range h.trials {
		t, enclosures, err := t.enclose(ctx, h, verified, meter)
		if err != nil {
			return err
		}
		t.day.seen = t.seen
		if slices.ContainsFunc(enclosures, t.isRecorded) {
			t.day.Absence, t.day.Verdict = "", ""
		}
		for _, e := range enclosures {
			r.addPart(t, e, verified[e.view.Ref()])
		}
	}
	slices.SortStableFunc(r.Recordings, func(a, b Recording) int { return a.Ref().Compare(b.Ref()) })
	return nil
}

// enclose returns the trial that counts, with an enclosure for each of its recordings.
func (t *trial) enclose(ctx context.Context, h *hearing, verified map[store.Ref]Recording, meter *background.Meter) (*trial, []*enclosure, error) {
	if t.possible != nil {
		possible, enclosures, err := t.possible.enclose(ctx, h, verified, meter)
		showsLoss := func(e *enclosure) bool { return possible.showsLoss(e, verified[e.view.Ref()]) }
		if err != nil || slices.ContainsFunc(enclosures, showsLoss) {
			return possible, enclosures, err
		}
	}
	var enclosures []*enclosure
	var channel []*store.View
	for _, ref := range t.all() {
		channel = h.channels[ref.Channel]
		e, err := enclose(ctx, h.archive.Loaded(ref), t.period, meter)
		if err != nil {
			return nil, nil, err
		}
		enclosures = append(enclosures, e)
	}
	present := slices.DeleteFunc(slices.Clone(enclosures), func(e *enclosure) bool { return !t.isPresent(e) })
	watched := store.Watched(channel...)
	if !slices.ContainsFunc(present, (*enclosure).isCaptured) { // Files cannot show an outage.
		watched.Add(store.Times{To: store.Forever})
		linkChanges(enclosures, watched)
		return t, enclosures, nil
	}
	for _, e := range present {
		watched.Remove(e.cut...) // A cut line or a full disk can hide a session, as an outage does.
	}
	linkChanges(enclosures, watched)
	t.blind = t.blindTimes(watched, enclosures, h.Now)
	return t, enclosures, nil
}

// showsLoss reports whether a verified recording lacks something of the period, or is in doubt there.
func (t *trial) showsLoss(e *enclosure, part Recording) bool {
	part.narrow(e)
	joinsLate := part.Messages > 0 && part.NeverRecorded > 0 && !e.HasStart
	lacksProof := t.needsProof && part.Verdict != store.Complete
	return t.isPresent(e) && (joinsLate || lacksProof || !part.Verdict.Sound())
}

// isPresent reports whether a recording has a part in the period.
func (t *trial) isPresent(e *enclosure) bool {
	return e.hasPacket() || slices.Contains(t.refs, e.view.Ref())
}

// isRecorded is isPresent, but heartbeats around a period without any packet are not enough.
// They may be those of an old session.
func (t *trial) isRecorded(e *enclosure) bool {
	return e.hasPacket() || t.isPresent(e) && !e.seqs.Empty()
}

// addPart adds the part of a verified recording that lies in the period of a trial, if that says anything.
func (r *Report) addPart(t *trial, e *enclosure, part Recording) {
	outside := slices.DeleteFunc(slices.Clone(part.Faults), e.isTouchedBy)
	r.Notes = verdict.Union(r.Notes, outside)
	part.narrow(e)
	hasLoss := !part.Verdict.Sound() && slices.Contains(t.suspects, part.Ref())
	part.Blind = t.blind
	part.judge()
	part.Outages = e.view.Explain(part.HoleList, part.Doubts)
	if t.isPresent(e) || hasLoss || e.isLinked {
		r.Recordings = append(r.Recordings, part)
		t.day.add(part)
	}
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

	packets   ledger.Times   // of all that have a measured time
	alive     ledger.Times   // of those before the end of the session
	cut       []ledger.Times // after that end, in which no line has delivered its repetitions
	lowest    moldcast.Seq   // that a packet of a line has begun with or announced
	confirmed ledger.Times   // of the heartbeats and ends that follow all messages
	repaired  ledger.Times   // of the repaired messages
	isLinked  bool           // see linkChanges

	next, afterEnd moldcast.Seq // one past all messages; see afterLastMessage
	venue          *venueTimes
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
	e.packets.Add(at)
}

// hasPacket reports whether a packet has arrived after the beginning of the period, and not after its end.
func (e *enclosure) hasPacket() bool { return e.start.inside > e.end.outside }

// checked also has the messages that enclose the period, because a discontinuity may lie next to them.
func (e *enclosure) checked() moldcast.Range {
	return moldcast.Range{First: max(e.seqs.First, 1) - 1, Next: min(e.seqs.Next, ledger.MaxSeq-1) + 1}
}

func enclose(ctx context.Context, v *store.View, p Period, meter *background.Meter) (*enclosure, error) {
	e := &enclosure{Period: p, view: v, seqs: ledger.Onward(1), inside: moldcast.Range{First: ledger.MaxSeq}}
	e.start = border{outer: math.MaxInt64, inner: math.MaxInt64}
	e.end = e.start
	e.lowest = ledger.MaxSeq
	e.from, e.to = stampOf(p.From), stampOf(p.To)
	if p.To.IsZero() {
		e.to = store.Forever
	}
	if err := e.readMessages(ctx, meter); err != nil {
		return nil, err
	}
	e.alive = e.packets
	e.next = v.Extent().Next
	e.afterEnd = afterLastMessage(v)
	e.addEvidence()
	if err := e.readControls(ctx); err != nil {
		return nil, err
	}
	end, hasEnded := v.Ended()
	// Nothing precedes message 1 or follows an End of Session, whatever their times are.
	e.HasStart = e.HasStart && (e.start.isCertain() || v.Info().NeverRecorded == 0)
	e.HasEnd = e.HasEnd && (e.end.isCertain() || hasEnded && e.seqs.Next == end)
	// A repaired message also encloses the period if another node has measured its time.
	// That is so if it lies before or after all of our own packets, because an estimate lies between them.
	if at := e.repaired.From; at != 0 && at < e.packets.From {
		e.HasStart = e.HasStart || at < e.from
		e.alive.Add(at)
	}
	if at := e.repaired.To; at > e.packets.To {
		e.HasEnd = e.HasEnd || at > e.to
		e.alive.Add(at)
	}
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
		if e.venue == nil {
			e.venue = newVenueTimes(e, block)
		}
		e.venue.add(block)
		for i := range block {
			if p := &block[i]; p.Flags&moldcast.Repaired == 0 { // The time of an answer is only an estimate.
				e.addPacket(p.Range(), p.Time)
				e.addTime(p.Time)
				e.lowest = min(e.lowest, p.First)
			} else if p.Time != p.Arrival { // Without a neighbour, it has the time of the repair.
				e.repaired.Add(p.Time)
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

// addEvidence adds the packets that other sites have seen, and the venue's times of fetched messages.
func (e *enclosure) addEvidence() {
	witnessed := store.Witnessed(e.view).Packets
	for _, s := range witnessed {
		e.lowest = min(e.lowest, s.First)
	}
	// A packet with a wrong time must not be confirmed by its own copy; see border.isCertain.
	isCopy := func(s store.Sighting) bool {
		return slices.Contains([]moldcast.Stamp{e.packets.From, e.packets.To}, s.Time)
	}
	evidence := append(slices.DeleteFunc(witnessed, isCopy), e.venue.packets()...)
	for _, s := range evidence {
		if e.from < s.Time && s.Time < e.to {
			e.inside = moldcast.Range{First: min(e.inside.First, s.First), Next: max(e.inside.Next, s.Next)}
		}
	}
	for _, s := range evidence {
		e.addSighting(s)
	}
}

// readControls lets heartbeats enclose the period more closely than the messages do.
func (e *enclosure) readControls(ctx context.Context) error {
	repeated, err := store.ReadSightings(ctx, e.view, func(s store.Sighting) {
		e.lowest = min(e.lowest, s.Next)
		e.addSighting(s)
	})
	e.cut = repeated.Missing(store.Times{From: max(e.alive.To, e.packets.From), To: e.packets.To})
	return err
}

// addSighting follows the calls of addPacket.
func (e *enclosure) addSighting(s store.Sighting) {
	e.addTime(s.Time)
	if !s.IsEnd && s.First != e.afterEnd {
		e.alive.Add(s.Time)
	}
	if s.First == e.next {
		e.confirmed.Add(s.Time)
	}
	if s.Time <= e.from && s.Next <= e.inside.First {
		e.HasStart = true
		e.seqs.First = max(e.seqs.First, s.Next)
	}
	if s.Time >= e.to && s.First >= e.inside.Next {
		e.HasEnd = true
		e.seqs.Next = min(e.seqs.Next, s.First)
	}
}

// narrow removes from r what lies outside of a period, and judges the rest.
func (r *Recording) narrow(e *enclosure) {
	r.Period = &e.Period
	r.seqs = e.seqs
	hadListedFaults := len(r.Faults) > 0
	r.Faults = slices.DeleteFunc(slices.Clone(r.Faults), func(f store.Fault) bool { return !e.isTouchedBy(f) })
	if hadListedFaults && len(r.Faults) == 0 {
		r.Fault = ""
	}
	r.Doubts = slices.DeleteFunc(slices.Clone(r.Doubts), func(d moldcast.Doubt) bool { return !e.isDoubtedBy(d) })
	r.countWithin(e.view, e.seqs)
	r.judge()
}

func (r *Recording) judge() {
	p := r.Period
	r.Judge(verdict.Evidence{HasStart: p.HasStart, HasEnd: p.HasEnd, Pending: p.IsRunning, Blind: len(r.Blind) > 0})
}

// isTouchedBy reports whether a fault may affect the period.
func (e *enclosure) isTouchedBy(f store.Fault) bool {
	return f.Touches(e.checked()) && f.Since <= max(e.to, 0) && e.from < cmp.Or(f.Until, store.Forever)
}

func (e *enclosure) isDoubtedBy(d moldcast.Doubt) bool {
	switch {
	case d.Reason == moldcast.Unexplained:
		return true
	case d.Reason == moldcast.Conflict, d.Reason == moldcast.Several:
		return true // The wrong sender may also have supplied messages that the other one lost. Merged discontinuities may include a conflict.
	case d.IsDiscontinuity():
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
