package store

import (
	"cmp"
	"iter"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Summary says what the recording holds and lacks.
func (v *View) Summary() Summary {
	s := Summary{Info: v.Info(), HoleList: v.Holes()}
	s.DropAwaited()
	return s
}

// DropAwaited removes from the list the holes that a writer may still fill.
func (s *Summary) DropAwaited() {
	s.HoleList = slices.DeleteFunc(s.HoleList, func(h moldcast.Hole) bool { return h.Awaited })
}

// Info describes the recording.
func (v *View) Info() Info {
	hold := v.Protection().Hold
	v.mu.Lock()
	defer v.mu.Unlock()
	h := &v.state
	l := &h.ledger
	i := Info{
		Channel: v.ref.Channel, Session: v.ref.Session.String(), Take: v.ref.Take, State: h.state(),
		Extent: Extent{
			FirstSeq: l.FirstRetained(), NextSeq: l.FirstMissing(), DurableSeq: l.FirstUnsettled(), HeadSeq: l.Head(),
			Messages: l.Held.Count(), NeverRecorded: uint64(max(l.Origin(), 1) - 1),
		},
		PrunedMessages: l.Pruned.Count(), Segments: len(h.segments), Hold: hold, SupersededBy: l.SupersededBy,
		Assessment: Assessment{Doubts: l.RemainingDoubts(h.isWritten()), HasEnd: l.Ended(), Unsynced: l.FirstUnsynced() < l.FirstMissing()},
		Feed:       cmp.Or(l.Feed.Name, moldcast.DefaultFeed), Unit: l.Feed.Unit, Spec: l.Feed.Spec, LineCopy: l.Feed.LineCopy,
		LoopOf: l.Feed.LoopOf, Provenance: h.provenance(),
	}
	if h.writtenElsewhere && len(h.runs) > 0 {
		if newest := h.runs[len(h.runs)-1]; newest.journal.Number > v.lastSegment.Load() {
			i.DurableSeq = max(i.FirstSeq, min(i.DurableSeq, newest.durable))
		}
	}
	h.sumFiles(&i)
	i.CountHoles(v.eachHole)
	i.Faults = verdict.Union(h.Differences, h.found)
	i.Fault = h.firstFault(&i)
	i.Verdict = verdict.Of(verdict.Evidence{
		HasStart: l.Origin() == 1, HasEnd: i.HasEnd, Numbered: !i.IsRaw(), Pruned: i.PrunedMessages > 0,
		Pending: i.Unsynced || h.IsPending || i.Awaited > 0,
		Missing: i.Missing - i.Awaited + i.UnsequencedLost, Damaged: i.Fault != "", Doubts: i.Doubts,
	})
	return i
}

// CountHoles sets Holes, Missing and Awaited.
func (i *Info) CountHoles(holes iter.Seq[moldcast.Hole]) {
	i.Holes = 0
	i.Missing = 0
	i.Awaited = 0
	for hole := range holes {
		i.Holes++
		i.Missing += hole.Range.Len()
		if hole.Awaited {
			i.Awaited += hole.Range.Len()
		}
	}
}

func (h *viewState) isWritten() bool { return h.writing != nil || h.writtenElsewhere }

// firstFault returns the text of Info.Fault.
func (h *viewState) firstFault(i *Info) string {
	for _, r := range h.runs {
		if err := r.journal.scanErr.Load(); err != nil {
			return (*err).Error()
		}
		if r.journal.isDamaged.Load() {
			return r.journal.Name() + " is damaged"
		}
	}
	switch {
	case h.Err != nil:
		return h.Err.Error()
	case len(i.Faults) > 0:
		return i.Faults[0].String()
	case i.Unsynced && !h.isWritten():
		return "some messages could not be written"
	}
	return ""
}

// provenance lets a deletion count only when no file is left. Until then the messages need their
// verdict. A bucket may also join the recording with the copy of another node.
func (h *viewState) provenance() moldcast.Provenance {
	p := h.ledger.Provenance
	p.Deleted = p.Deleted && len(h.segments)+len(h.runs) == 0
	return p
}

func (h *viewState) state() State {
	switch {
	case h.provenance().Deleted:
		return Deleted
	case h.ledger.Ended() || h.ledger.SupersededBy != "":
		return Ended
	case h.isWritten():
		return Live
	}
	return Stopped
}

// sumFiles adds the totals of the runs and segments to i.
func (h *viewState) sumFiles(i *Info) {
	var bounds ledger.TimedRange
	var controls record.ControlTotals
	if l := &h.ledger; h.writing != nil && l.Pruned.Len() == 0 && l.Damaged.Len() == 0 {
		bounds = l.Bounds // This includes the messages that are not written yet.
	}
	add := func(t *record.Totals, size int64, lost, damaged uint64) {
		bounds.Include(t.Bounds)
		controls.Include(t.Controls)
		i.BytesRaw += t.Raw
		i.BytesDisk += uint64(size)
		i.Unsequenced += t.Controls.Unsequenced - damaged
		i.UnsequencedLost += lost + damaged
	}
	for _, r := range h.runs {
		add(&r.totals, r.size, r.notes.LostControls, r.damagedControls)
	}
	for _, s := range h.segments {
		if h.file(s.id()).Spare {
			add(&record.Totals{Bounds: s.Bounds}, s.Size, 0, 0)
		} else {
			add(&s.Totals, s.Size, s.LostControls, s.damagedControls)
		}
	}
	if h.ledger.Bounds.Next == 0 { // It has never had a message.
		bounds.From, bounds.To = controls.From, controls.To
	}
	i.FirstTime, i.LastTime = bounds.From.TimeOrNil(), bounds.To.TimeOrNil()
	if l := &h.ledger; l.Pruned.Len() > 0 && l.Bounds.From != 0 {
		bounds = l.Bounds
	}
	controls.Include(h.prunedControls)
	all := h.ledger.LossTimes(controls.Announced)
	all.Add(bounds.From, bounds.To)
	all.Include(controls.UnsequencedTimes)
	all.Include(h.LostTimes)
	all.From = moldcast.MinNonZero(all.From, h.firstRefusal())
	messages, packets := h.witnessedTimes()
	all.Include(messages)
	if all.From == 0 { // A copy of a recording with only heartbeats has no other time. Its hole would then fail all dates.
		all = packets
	}
	i.Earliest, i.Latest = all.From.TimeOrNil(), all.To.TimeOrNil()
}

// firstRefusal returns when a capture has opened the recording, if a full disk may have refused its first messages. Otherwise it returns 0.
// Nothing else shows on which date that hole begins: a disk may be full from Monday to Friday, while a peer supplies only Wednesday onwards.
func (h *viewState) firstRefusal() moldcast.Stamp {
	if h.ledger.Refused == 0 || !h.ledger.LacksBeginning() {
		return 0
	}
	return h.captureBegan()
}

func (h *viewState) captureBegan() (began moldcast.Stamp) {
	add := func(captures []CaptureInfo) {
		for _, c := range captures {
			began = moldcast.MinNonZero(began, moldcast.StampOf(c.Began))
		}
	}
	for _, s := range h.segments {
		add(s.Captures)
	}
	for _, r := range h.runs {
		add(r.notes.Captures)
	}
	return began
}

// witnessedTimes returns when other sites have received the messages, and any packets. Our own times of those may be only estimates.
func (h *viewState) witnessedTimes() (messages, packets Times) {
	add := func(witnesses []Witness) {
		for _, w := range witnesses {
			for _, p := range w.Packets {
				packets.Add(p.Time)
				if !p.Seqs().Empty() {
					messages.Add(p.Time)
				}
			}
		}
	}
	for _, s := range h.segments {
		add(s.Witnesses)
	}
	for _, r := range h.runs {
		add(r.notes.Witnesses)
	}
	return messages, packets
}
