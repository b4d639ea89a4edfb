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

// This file computes the Info of a recording: the description and the verdict that commands, metrics and the console show. No
// verdict is stored with a recording. View.Info derives it at each call from what the View has in memory:
//
//   - The ledger, which tracks the sequence numbers, gives the holes (missing messages) and the doubts (such as a possible
//     restart of the sender).
//   - The segments and the runs (the recording's parts of the unsealed journals) give the sizes and the times.
//   - The faults are the differences from the audit log, and the damage that readers have found.
//
// Package verdict has the rule that turns this evidence into a verdict. The types are in view_info_types.go.
//
// A viewState is that memory, and the mutex of the View guards it. st.Differences come from the last comparison with the audit
// log, st.findings from reads, and st.Err from a manifest that cannot be read. st.writing is nil unless this process writes.

// Summary returns the Info of the recording, together with the holes that no writer is still trying to fill.
func (v *View) Summary() Summary {
	s := Summary{Info: v.Info(), HoleList: v.Holes()}
	s.DropAwaited()
	return s
}

// DropAwaited removes from the list the holes that a writer may still fill.
func (s *Summary) DropAwaited() {
	s.HoleList = slices.DeleteFunc(s.HoleList, func(h moldcast.Hole) bool { return h.Awaited })
}

// Info describes the recording as it is now, and computes its verdict. It does no I/O, so it knows only the damage that a
// read or a verification has found, and the differences that the last comparison with the audit log has shown.
func (v *View) Info() Info {
	holds := v.Protection().Holds // Protection takes the mutex itself.
	v.mu.Lock()
	defer v.mu.Unlock()
	st := &v.state
	l := &st.ledger
	i := Info{
		Channel:        v.ref.Channel,
		Session:        v.ref.Session.String(),
		Take:           v.ref.Take,
		State:          st.recordingState(),
		Extent:         st.extent(v.lastSegment.Load()),
		Segments:       len(st.segments),
		PrunedMessages: l.Pruned.Count(),
		Hold:           holds.First(),
		Holds:          holds,
		SupersededBy:   l.SupersededBy,
		Feed:           cmp.Or(l.Feed.Name, moldcast.DefaultFeed),
		Unit:           l.Feed.Unit,
		Spec:           l.Feed.Spec,
		LineCopy:       l.Feed.LineCopy,
		LoopOf:         l.Feed.LoopOf,
		IsFixture:      slices.Contains(l.Senders, moldcast.FixtureSender),
		Provenance:     st.provenance(),

		Doubts:   l.RemainingDoubts(st.isWritten()),
		HasEnd:   l.Ended(),
		Unsynced: l.FirstUnsynced() < l.FirstMissing()} // A stored message is not durable yet.
	messages, controls := st.sumFiles(&i)
	st.setTimes(&i, messages, controls)
	i.CountHoles(v.eachHole)
	i.Faults = verdict.Union(st.Differences, st.findings)
	i.Fault = st.firstFault(&i)
	i.Verdict = verdict.Of(st.evidence(&i))
	return i
}

// evidence collects what decides the verdict, from an Info that is otherwise complete.
func (st *viewState) evidence(i *Info) verdict.Evidence {
	lost := i.Missing - i.Awaited // A message that is still requested is not lost yet.
	return verdict.Evidence{
		HasStart: st.ledger.Origin() == 1, // The recording begins with the first message of its session.
		HasEnd:   i.HasEnd,
		Numbered: !i.IsRaw() && !i.IsFixture,
		Pruned:   i.PrunedMessages > 0,
		Pending:  i.Unsynced || st.IsPending || i.Awaited > 0, // A sync, an upload or a requested message is outstanding.
		Missing:  lost + i.UnsequencedLost,
		Damaged:  i.Fault != "",
		Doubts:   i.Doubts,
	}
}

// extent returns the positions of the recording, without the counts of its holes. lastSegment is the highest number of a
// segment, so a journal with a higher number is not sealed yet.
func (st *viewState) extent(lastSegment uint64) Extent {
	l := &st.ledger
	e := Extent{
		FirstSeq:      l.FirstRetained(),
		NextSeq:       l.FirstMissing(),
		DurableSeq:    l.FirstUnsettled(),
		HeadSeq:       l.Head(),
		Messages:      l.Held.Count(),
		NeverRecorded: uint64(max(l.Origin(), 1) - 1), // The origin is the first wanted message, or 0 if there is none.
	}
	// We can read what another process has written before that process has synced it. Only the header of
	// its current journal says how much is durable.
	if st.writtenElsewhere && len(st.runs) > 0 {
		if newest := st.runs[len(st.runs)-1]; newest.journal.Number > lastSegment {
			e.DurableSeq = max(e.FirstSeq, min(e.DurableSeq, newest.durable))
		}
	}
	return e
}

// CountHoles sets Holes, Missing and Awaited from a list of holes. A caller that describes only a part of a recording, such
// as one day, passes the holes of that part.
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

// isWritten reports whether this process or another one has the recording open for writing.
func (st *viewState) isWritten() bool { return st.writing != nil || st.writtenElsewhere }

// firstFault returns the text of Info.Fault, or "" if nothing is wrong. It needs i.Faults and i.Unsynced.
func (st *viewState) firstFault(i *Info) string {
	for _, r := range st.runs {
		if err := r.journal.scanErr.Load(); err != nil {
			return (*err).Error()
		}
		if r.journal.isDamaged.Load() {
			return r.journal.Name() + " is damaged"
		}
	}
	switch {
	case st.Err != nil:
		return st.Err.Error()
	case len(i.Faults) > 0:
		return i.Faults[0].String()
	case i.Unsynced && !st.isWritten():
		return "some messages could not be written"
	}
	return ""
}

// provenance returns the stored facts about the origin and the fate of the recording, except that Deleted is set only when no
// file is left. As long as messages remain, they need their verdict. In a bucket, they may also come from another node, which
// has not deleted its copy.
func (st *viewState) provenance() moldcast.Provenance {
	p := st.ledger.Provenance
	p.Deleted = p.Deleted && len(st.segments)+len(st.runs) == 0
	return p
}

// recordingState returns Info.State. A session that has ended is Ended even while a writer still has it open.
func (st *viewState) recordingState() State {
	switch {
	case st.provenance().Deleted:
		return Deleted
	case st.ledger.Ended() || st.ledger.SupersededBy != "":
		return Ended
	case st.isWritten():
		return Live
	}
	return Stopped
}

// sumFiles adds the bytes and the unsequenced packets of all runs and segments to i. It returns the bounds of
// their messages, and the totals of their control packets.
func (st *viewState) sumFiles(i *Info) (messages ledger.TimedRange, controls record.ControlTotals) {
	// Only the ledger has the bounds of the messages that are still in memory. But its bounds never shrink,
	// so they are of no use once a message is pruned or damaged.
	if l := &st.ledger; st.writing != nil && l.Pruned.Len() == 0 && l.Damaged.Len() == 0 {
		messages = l.Bounds
	}
	add := func(t *record.Totals, size int64, lostControls, damagedControls uint64) {
		messages.Include(t.Bounds)
		controls.Include(t.Controls)
		i.BytesRaw += t.Raw
		i.BytesDisk += uint64(size)
		i.Unsequenced += t.Controls.Unsequenced - damagedControls
		i.UnsequencedLost += lostControls + damagedControls
		i.Strays += t.Controls.Strays
	}
	for _, r := range st.runs {
		add(&r.totals, r.size, r.notes.LostControls, r.damagedControls)
	}
	for _, s := range st.segments {
		if st.file(s.id()).Spare { // Another node has recorded the same packets, and they count only once.
			add(&record.Totals{Bounds: s.Bounds}, s.Size, 0, 0)
			i.Strays += s.Controls.Strays // Each node has its own.
		} else {
			add(&s.Totals, s.Size, s.LostControls, s.damagedControls)
		}
	}
	return messages, controls
}
