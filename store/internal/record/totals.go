package record

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// Totals count the messages and control packets that one journal or segment has of a recording. A segment's totals are stored
// in its trailer (the seal) and in the manifest of its recording, so that the recording can be described without reading its
// packets.
type Totals struct {
	Bounds   ledger.TimedRange `json:"bounds"`
	Messages uint64            `json:"messages"`
	Raw      uint64            `json:"bytes_raw"` // bytes of the messages, with their length fields
	Controls ControlTotals     `json:"marks,omitzero"`
}

// Count adds messages that take raw bytes with their length fields.
func (t *Totals) Count(r ledger.TimedRange, raw uint64) {
	t.Bounds.Include(r)
	t.Messages += r.Seqs().Len()
	t.Raw += raw
}

// ControlTotals sum up control packets, which use no sequence numbers: heartbeats, Ends of Session and unsequenced data.
type ControlTotals struct {
	Unsequenced uint64 `json:"unsequenced,omitempty"`

	ledger.Times // the earliest and the latest time of the control packets whose datagram is stored

	// These say to which days a recording belongs although it has no message on them.
	UnsequencedTimes ledger.Times        `json:"unsequenced_times,omitzero"`
	Announced        ledger.Announcement `json:"announced,omitzero"`

	// Last is the time of the latest control packet that a line has delivered. A capture was still running then.
	Last moldcast.Stamp `json:"last,omitempty"`

	// Strays counts the messages of the strays. No other member includes them.
	Strays uint64 `json:"strays,omitempty"`
}

// Count adds one control packet.
func (t *ControlTotals) Count(m moldcast.ControlPacket) {
	if m.Kind == moldcast.Stray {
		t.Strays += uint64(m.Piece().Msgs.Len())
		return
	}
	if m.Kind == moldcast.Unsequenced {
		t.Unsequenced++
		t.UnsequencedTimes.Add(m.Stamp)
	} else if !m.Unnumbered { // This heartbeat or End of Session announces the next sequence.
		t.Announced.Include(ledger.Announcement{Since: m.Stamp, Next: m.Next, Time: m.Stamp})
	}
	if m.Line != moldcast.AnswerLine { // The answer to a request has not come from a line.
		t.Last = max(t.Last, m.Stamp)
	}
	if len(m.Datagram) > 0 {
		t.Times.Add(m.Stamp)
	}
}

// Include adds other totals.
func (t *ControlTotals) Include(o ControlTotals) {
	t.Unsequenced += o.Unsequenced
	t.UnsequencedTimes.Include(o.UnsequencedTimes)
	t.Announced.Include(o.Announced)
	t.Times.Include(o.Times)
	t.Last = max(t.Last, o.Last)
	t.Strays += o.Strays
}

// ControlTotals counts the control packets of a record of KindControls or KindStrays. Other records have none.
func (r Record) ControlTotals() (t ControlTotals) {
	if r.Kind != KindControls && r.Kind != KindStrays {
		return t
	}
	for m := range ParseControls(r.Body) {
		t.Count(m)
	}
	return t
}
