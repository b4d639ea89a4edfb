package store

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

// This file computes the two periods of an Info. FirstTime and LastTime are those of the stored messages, and are shown to
// users. Earliest and Latest decide to which dates the recording belongs, so they must also cover what is missing. Otherwise
// a date would look complete just because all its messages are lost:
//
//	Monday 09:30            Monday 16:00      Tuesday 11:00
//	| stored messages ......| hole ...........| a heartbeat announces higher numbers
//	FirstTime, Earliest     LastTime          Latest
//
// Here the recording also counts for Tuesday, whose verdict then shows the hole. The caller holds the mutex of the View.

// setTimes sets the four times of i. messages has the bounds of the stored messages. controls has the times of the control
// packets, which use no sequence number: heartbeats, the End of Session, and unsequenced packets.
func (st *viewState) setTimes(i *Info, messages ledger.TimedRange, controls record.ControlTotals) {
	stored := Times{From: messages.From, To: messages.To}
	if neverHadMessage := st.ledger.Bounds.Next == 0; neverHadMessage {
		stored = Times{From: controls.From, To: controls.To}
	}
	i.FirstTime, i.LastTime = stored.From.TimeOrNil(), stored.To.TimeOrNil()
	widest := st.widestTimes(stored, controls)
	i.Earliest, i.Latest = widest.From.TimeOrNil(), widest.To.TimeOrNil()
}

// widestTimes extends the times of the stored packets by all that the recording has had, or should have had.
func (st *viewState) widestTimes(stored Times, controls record.ControlTotals) Times {
	l := &st.ledger // It tracks which messages were stored, pruned or lost.
	if l.Pruned.Len() > 0 && l.Bounds.From != 0 {
		stored = Times{From: l.Bounds.From, To: l.Bounds.To} // The ledger remembers the pruned messages.
	}
	controls.Include(st.prunedControls) // Those of pruned segments still date the recording.
	// Announced has the times of the control packets that have announced sequence numbers. They date the holes before the
	// first message and after the last one.
	all := l.LossTimes(controls.Announced)
	all.Add(stored.From, stored.To)
	all.Include(controls.UnsequencedTimes)
	all.Include(st.LostTimes) // The audit log shows that journals of these times were deleted.
	all.From = moldcast.MinNonZero(all.From, st.firstRefusal())
	witnessedMessages, witnessedPackets := st.witnessedTimes()
	all.Include(witnessedMessages)
	if all.From == 0 {
		// If a repair has copied a recording of only heartbeats from another site, only that site has times for it. Without
		// any time, its hole would count against all dates.
		return witnessedPackets
	}
	return all
}

// firstRefusal returns when a capture has opened the recording, if a full disk may have refused its first messages. Otherwise
// it returns 0. Nothing else shows on which date that hole begins: a disk may be full from Monday to Friday, while a peer
// supplies only Wednesday onwards.
func (st *viewState) firstRefusal() moldcast.Stamp {
	diskWasFull := st.ledger.Refused != 0 // That is one past the highest message that the disk has refused.
	if !diskWasFull || !st.ledger.LacksBeginning() {
		return 0
	}
	return st.captureBegan()
}

// captureBegan returns when the first capture has opened the recording, or 0 if its files name no capture.
func (st *viewState) captureBegan() (began moldcast.Stamp) {
	add := func(captures []CaptureInfo) {
		for _, c := range captures {
			began = moldcast.MinNonZero(began, moldcast.StampOf(c.Began))
		}
	}
	for _, s := range st.segments {
		add(s.Captures)
	}
	for _, r := range st.runs { // A run is the recording's part of an unsealed journal.
		add(r.notes.Captures)
	}
	return began
}

// witnessedTimes returns the period in which other sites have received messages of the recording, and the period in which
// they have received any packet of it, including heartbeats. These times were measured, while our own times of repaired
// messages may be only estimates.
func (st *viewState) witnessedTimes() (messages, packets Times) {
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
	for _, s := range st.segments {
		add(s.Witnesses)
	}
	for _, r := range st.runs {
		add(r.notes.Witnesses)
	}
	return messages, packets
}
