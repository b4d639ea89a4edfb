package store

import (
	"cmp"
	"context"
	"io"
	"iter"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file collects the evidence of when the packets of a recording were on the wire. Our own times are not enough: a
// message that was fetched later may have only an estimated time. So a repair also copies what the other site has observed,
// as a Witness, and the verdict of a date uses both. Package listing offers our own observations to other sites in the same
// way.

// ThisSite is the Witness.Site of our own times.
const ThisSite = ledger.ThisSite

// Witnesses yields the witnesses that are stored in some recordings, each with the node that has stored it (File.Uploader).
// It does no I/O.
func Witnesses(views ...*View) iter.Seq2[string, Witness] {
	return func(yield func(string, Witness) bool) {
		for _, f := range FilesOf(views) {
			for _, w := range f.Witnesses {
				if !yield(f.Uploader(), w) {
					return
				}
			}
		}
	}
}

// Witnessed merges all that other sites have observed of the recording. The times of the result may come from several clocks.
func (v *View) Witnessed() (all Witness) {
	for _, w := range Witnesses(v) {
		all.Include(w)
	}
	return all
}

// PacketTimes returns the times of the first and the last packet of a recording, at any site. It does no I/O.
func (v *View) PacketTimes() (t Times) {
	activity := v.Activity()
	t.Add(activity.FirstTime, activity.LastTime)
	for f := range v.Files() {
		// Control packets count too, from the heartbeats that announce messages to the last one that a line has delivered.
		t.Add(f.Controls.Announced.Since, f.Controls.Last)
	}
	for _, s := range v.Witnessed().Packets {
		t.Add(s.Time)
	}
	return t
}

// CaptureBegan returns when a capture has first written to a recording, or 0. It dates a recording
// that has no packet, because a full disk has refused them or retention has deleted them.
func (v *View) CaptureBegan() (began moldcast.Stamp) {
	v.locked(func(st *viewState) { began = st.captureBegan() })
	return began
}

// Period returns the period in which the recording has begun. It is zero for an older recording.
func (v *View) Period() (p moldcast.Period) {
	v.locked(func(st *viewState) { p = st.ledger.Period })
	return p
}

// Quiet returns the longest time that the feed of the recording stays silent when it is idle, which is its heartbeat
// interval. It returns 0 if that is unknown.
func (v *View) Quiet() time.Duration {
	var stored time.Duration
	v.locked(func(st *viewState) { stored = st.ledger.Quiet })
	return cmp.Or(stored, v.Info().Properties().Quiet)
}

// Idle says when the lines kept delivering packets that bridge no outage. See Witness.Awaited and Witness.Repeated.
type Idle struct {
	Awaited  TimeSet // the heartbeats with the number 1
	Repeated TimeSet // the heartbeats and ends after the last message
}

// ReadObservations calls use for each stored heartbeat and End of Session that has a sequence number and was received on a
// line. end is the number after the last message.
func (v *View) ReadObservations(ctx context.Context, end moldcast.Seq, use func(Observation)) (idle Idle, _ error) {
	// Each packet vouches for some heartbeat intervals before it. A receiver does not store the first repetitions of an End of
	// Session, because it still waits for the confirmation of that end.
	const intervals = 5
	lookBack := moldcast.Stamp(intervals * max(v.Quiet(), time.Second))
	silence := judge.Silence(max(v.Quiet(), time.Second))
	for c := v.Controls(0); ctx.Err() == nil; {
		m, err := c.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return idle, err
		}
		hasNumber := !m.Unnumbered && m.Kind != moldcast.Unsequenced
		wasFetched := m.Line == moldcast.AnswerLine // It was requested from a server, so its time may be an estimate.
		if !hasNumber || wasFetched {
			continue
		}
		current := c.files[0].Number // of the file that the cursor is reading
		use(Observation{First: m.Next, Next: m.Next, Time: m.Stamp, IsEnd: m.Kind == moldcast.End, File: current})
		if m.Next == end {
			idle.Repeated.Add(Times{From: m.Stamp - lookBack, To: m.Stamp})
		}
		if m.Next == 1 && m.Kind == moldcast.Heartbeat {
			idle.Awaited.Add(Times{From: m.Stamp, To: m.Stamp + silence})
		}
	}
	return idle, ctx.Err()
}
