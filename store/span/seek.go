package span

import (
	"io"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/steady"
)

// This file finds messages by their time. That is harder than a binary search, because recorded times need not
// increase: the host's clock may step, a single packet may have a wrong time (an outlier; see package steady), and a
// repaired message has only an estimate. A missing message has no time at all, so a hole may lie on either side of an instant.

// packetAt returns the first stored packet at or after seq, or io.EOF. The packet is never nil.
// If its time is an outlier, it gets the time of a neighbour. Earlier steps of the clock are not corrected.
func packetAt(v *store.View, seq moldcast.Seq) (*moldcast.Piece, error) {
	if _, head := v.Bounds(); seq >= head {
		return new(moldcast.Piece), io.EOF // The reader would first fetch the last block, to compare times with it.
	}
	open := func(from moldcast.Seq) (steady.Cursor, error) { return v.Cursor(from), nil }
	r, _ := new(steady.Clock).NewReader(open, seq) // Only open could fail.
	for {
		if p, _, err := r.Next(); !moldcast.IsHole(err) {
			return p, err
		}
	}
}

// TimeOf returns the recorded time of the first stored message at or after seq.
// For an outlier, it returns the time of a neighbour. The error is io.EOF if there
// is no such message.
func TimeOf(v *store.View, seq moldcast.Seq) (moldcast.Stamp, error) {
	p, err := packetAt(v, seq)
	return p.Time, err
}

// SeqAt returns the first stored message at or after from whose time is at or after t. Unlike RecordedSeqAt, it never stops
// at an outlier. If the clock was set back so that t occurs twice, the first occurrence counts. A search from the start also
// finds a time that occurs only after such a step.
func SeqAt(v *store.View, from moldcast.Seq, t moldcast.Stamp) (moldcast.Seq, error) {
	held := v.Extent()
	if stepped := firstAfterStepBack(v, t); from <= held.First && stepped != 0 {
		if seq, err := seqAtSkippingOutliers(v, stepped, t); seq < held.Next {
			return seq, err
		}
	}
	return seqAtSkippingOutliers(v, from, t)
}

// firstAfterStepBack handles a clock that was set back to before the beginning of the recording. For example, the recording
// begins at 10:00, the clock steps from 10:05 to 09:00, and t is 09:30. An ordinary search would stop at the first message.
// The result is the first message after the step, or 0 if t is no such time.
func firstAfterStepBack(v *store.View, t moldcast.Stamp) moldcast.Seq {
	if first, err := TimeOf(v, 0); err != nil || time.Duration(first-t) <= steady.Tolerance { // t is not clearly before the first message.
		return 0
	}
	// Find the first message with a time up to t. If an error concerns the result, the ordinary search reports it.
	seq, _ := FirstWithin(v, v.Extent(), 0, t+1)
	if corrected, _ := TimeOf(v, seq); corrected > t {
		return 0 // It is an outlier.
	}
	return seq
}

// seqAtSkippingOutliers repeats RecordedSeqAt until it finds a packet whose corrected time is at or after t too.
func seqAtSkippingOutliers(v *store.View, from moldcast.Seq, t moldcast.Stamp) (moldcast.Seq, error) {
	for {
		seq, err := RecordedSeqAt(v, from, t)
		if err != nil {
			return seq, err
		}
		p, err := packetAt(v, seq)
		switch {
		case err == io.EOF:
			return seq, nil
		case err != nil || p.Time >= t:
			return seq, err
		}
		from = p.Range().Next
	}
}

// FirstSince is SeqAt for the beginning of a range. If t lies within a hole, it returns the
// beginning of that hole, because each missing message may belong to the range.
func FirstSince(v *store.View, t moldcast.Stamp) (moldcast.Seq, error) {
	seq, err := SeqAt(v, 0, t)
	if err != nil {
		return seq, err
	}
	return withHoleBefore(v, seq, t), nil
}

// withHoleBefore moves seq to the beginning of the hole before it, if that hole may have a message from t on.
func withHoleBefore(v *store.View, seq moldcast.Seq, t moldcast.Stamp) moldcast.Seq {
	if found, err := TimeOf(v, seq); err == nil && found <= t { // Then all earlier messages precede t.
		return seq
	}
	for _, h := range slices.Backward(v.Holes()) {
		if h.Range.Next == seq {
			seq = h.Range.First
		}
	}
	return seq
}

// SeqsOfDay returns the messages of a day, by the times that a replay uses. Each stored message lies in
// exactly one day. A hole at a border lies in both, unless heartbeats show its side.
// A message with an estimated time lies on the side that the packets of another site show.
func SeqsOfDay(v *store.View, day hours.Day) (moldcast.Range, error) {
	return SeqsBetween(v, store.Times{From: moldcast.StampOf(day.Begin), To: moldcast.StampOf(day.End)})
}

// SeqsBetween is SeqsOfDay for the beginning and the end of a day.
func SeqsBetween(v *store.View, day store.Times) (moldcast.Range, error) {
	begin, err := borderAt(v, day.From)
	if err != nil {
		return begin, err
	}
	end, err := borderAt(v, day.To)
	return v.Extent().Intersect(moldcast.Range{First: begin.First, Next: end.Next}), err
}

// borderAt returns where a recording passes an instant for the first time: the messages below border.First are before t, and
// those from border.Next on are not. The missing messages between the two may lie on either side, so the range is usually
// empty. A later instant never has an earlier border.
func borderAt(v *store.View, t moldcast.Stamp) (border moldcast.Range, err error) {
	p, err := packetAt(v, 0)
	if err == nil && p.Time < t {
		var seq moldcast.Seq
		seq, err = seqAtSkippingOutliers(v, 0, t)
		if err != nil {
			return border, err
		}
		p, err = packetAt(v, seq)
	}
	border.Next = p.First
	if err == io.EOF {
		border.Next = v.Extent().Next
	} else if err != nil {
		return border, err
	}
	border.Next = adjustForLonePacket(v, border.Next, t)
	border.Next, err = adjustForWitnesses(v, border.Next, t)
	if err != nil {
		return border, err
	}
	border.First = withHoleBefore(v, border.Next, t)
	return narrowByHeartbeats(v, border, t), nil
}

// adjustForLonePacket moves a border across a first or last packet that only looks like an outlier, because a night
// separates it from the other messages. The heartbeat after that packet shows that its time is right. A verdict also counts
// the packet on its own date, and the two must agree.
func adjustForLonePacket(v *store.View, border moldcast.Seq, t moldcast.Stamp) moldcast.Seq {
	first, head := v.Bounds()
	activity := v.Activity()
	// The border lies before or after all messages, although a recorded time lies on its other side.
	hidesFirst := border <= first && activity.FirstTime < t
	hidesLast := border >= head && activity.LastTime >= t
	if !hidesFirst && !hidesLast {
		return border
	}
	recorded, seekErr := RecordedSeqAt(v, 0, t)
	lone, readErr := v.Cursor(min(recorded, border)).Next()
	if seekErr != nil || readErr != nil { // The caller gets the error when it reads these messages.
		return border
	}
	heartbeat, err := v.Controls(lone.Range().Next).Next()
	if err != nil || time.Duration(heartbeat.Stamp-lone.Time).Abs() > time.Minute {
		return border
	}
	return recorded
}

// adjustForWitnesses moves a border across messages with estimated times, if another site (a witness) has received them on
// the other side of t. For example, a node that joins on Tuesday gets the messages of Monday from a request server, with
// times of Tuesday. The packets of its peer then prove Monday, so Monday must also select those messages.
func adjustForWitnesses(v *store.View, border moldcast.Seq, t moldcast.Stamp) (_ moldcast.Seq, err error) {
	// By the witnesses, the messages below highest were sent before t, and those from lowest on were not.
	lowest, highest := border, border
	for _, p := range v.Witnessed().Packets {
		switch {
		case p.Seqs().Empty(): // A heartbeat may be from before or after a restart of the sender.
		case p.Time < t:
			highest = max(highest, p.Next)
		default:
			lowest = min(lowest, p.First)
		}
	}
	isEstimated := func(p moldcast.Piece) bool { return p.Flags&moldcast.Repaired != 0 }
	if highest > border {
		for p := range piecesIn(v, moldcast.Range{First: border, Next: highest}) {
			if !isEstimated(p) && p.Time >= t { // Earlier packets may follow the estimated ones, as after an import.
				return max(p.First, border), nil
			}
		}
		if p, readErr := packetAt(v, highest); readErr == nil && p.Time < t { // The estimates have ended the search too early.
			border, err = seqAtSkippingOutliers(v, highest, t)
		}
		return min(max(border, highest), v.Extent().Next), err
	}
	// Move the border back across the estimated packets just before it. A measured one in between stops that.
	moved := border
	for p := range piecesIn(v, moldcast.Range{First: lowest, Next: border}) {
		if isEstimated(p) {
			moved = min(moved, max(p.First, lowest))
		} else {
			moved = border
		}
	}
	return moved, nil
}

// piecesIn yields the stored packets that have a message of r. It ends silently at an error, which the caller of the search
// gets when it reads these messages.
func piecesIn(v *store.View, r moldcast.Range) iter.Seq[moldcast.Piece] {
	return func(yield func(moldcast.Piece) bool) {
		for c := v.Cursor(r.First); !r.Empty(); {
			p, err := c.NextHeld()
			if err != nil || p.First >= r.Next || !yield(p) {
				return
			}
		}
	}
}

// narrowByHeartbeats removes from a hole the messages that heartbeats show to lie before or after t. A heartbeat has the
// next number of its sender, so all lower numbers were sent before it. After an error, the rest of the hole stays.
func narrowByHeartbeats(v *store.View, hole moldcast.Range, t moldcast.Stamp) moldcast.Range {
	for c := v.Controls(hole.First); !hole.Empty(); {
		switch m, err := c.Next(); {
		case err != nil:
			return hole
		case m.Unnumbered, m.Kind == moldcast.Unsequenced: // These do not have the sender's next number.
		case m.Stamp < t:
			hole.First = min(max(hole.First, m.Next), hole.Next)
		default:
			hole.Next = min(max(hole.First, m.Next), hole.Next)
			return hole
		}
	}
	return hole
}

// SeqsOf returns the messages of the period [from, to), as --from-time and --to-time select them.
func SeqsOf(v *store.View, from, to moldcast.Stamp) (seqs moldcast.Range, err error) {
	seqs.First, err = FirstSince(v, from)
	if err != nil {
		return seqs, err
	}
	seqs.Next, err = SeqAt(v, seqs.First, to)
	return seqs.Intersect(v.Extent()), err
}

// TimeSpan returns the recorded times of the first and the last stored message in r;
// see TimeOf. Unlike the bounds in Info, they are not widened by an outlier.
// It returns those bounds if the messages cannot be read. They are zero if v has no packet.
func TimeSpan(v *store.View, r moldcast.Range) (first, last time.Time) {
	return FirstTime(v, r), LastTime(v, r)
}

// FirstTime returns the time of the first stored message in r, or Info.FirstTime if that message cannot be read.
func FirstTime(v *store.View, r moldcast.Range) time.Time {
	if t, err := TimeOf(v, r.First); err == nil {
		return t.Time()
	}
	return moldcast.TimeOrZero(v.Info().FirstTime)
}

// LastTime returns the time of the last stored message in r, or Info.LastTime if that message cannot be read. The result is
// never after Info.LastTime.
func LastTime(v *store.View, r moldcast.Range) time.Time {
	lastSeq := r.First
	for _, held := range v.Coverage() {
		if part := held.Intersect(r); !part.Empty() {
			lastSeq = part.Next - 1
		}
	}
	if t, err := TimeOf(v, lastSeq); err == nil {
		return t.Time()
	}
	return moldcast.TimeOrZero(v.Info().LastTime)
}

// RecordedSeqAt returns the lowest stored message at or after from whose recorded time is at or after t. If t is
// not after the earliest message, it returns the first sequence of the recording. If t is
// after the latest message, it returns the sequence after the last one. It never returns less than from.
func RecordedSeqAt(v *store.View, from moldcast.Seq, t moldcast.Stamp) (moldcast.Seq, error) {
	first, head := v.Bounds()
	if t <= v.Activity().FirstTime {
		return max(first, from), nil
	}
	seq, err := FirstWithin(v, ledger.Onward(from), t, math.MaxInt64)
	if seq == 0 {
		return max(head, from), err
	}
	return seq, nil
}

// FirstWithin returns the first stored message of r whose recorded time is in [since, before), or 0. It does not assume that
// the times increase, so it also finds a message that a selection by SeqAt has left out.
func FirstWithin(v *store.View, r moldcast.Range, since, before moldcast.Stamp) (moldcast.Seq, error) {
	for {
		r.First = v.SkipToTimes(r.First, since, before)
		if r.First >= r.Next {
			return 0, nil
		}
		c := v.Cursor(r.First)
		block, err := c.NextBlock()
		switch {
		case err == io.EOF:
			return 0, nil
		case err != nil && !moldcast.IsHole(err):
			return 0, err
		}
		for _, p := range moldcast.Below(block, r.Next) {
			if since <= p.Time && p.Time < before {
				return p.First, nil
			}
		}
		r.First = c.Seq()
	}
}
