package merge

import (
	"cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A Take is an open recording: one run of a sender's sequence numbers, from its start to its end or restart.
//
// Its packets arrive on several redundant lines, late, twice or not at all. A Take stores each message once, as soon as
// any line delivers it, and keeps track of the rest. Its invariant: each number from First up to HighWaterMark is either
// stored or listed in Gaps. For example, with two lines:
//
//	line A: 1 2 5     1, 2 and 5 are stored; Head is 6; 3 and 4 are missing, but may only be late
//	line B: 1 2 3 5   1, 2 and 5 count as duplicates; 3 is stored
//	5 ms later        4 becomes a gap, and is requested
//	heartbeat: 8      HighWaterMark is 8, while Head stays 6; 6 and 7 are missing
//
// The embedded Extent has those numbers. First is the lowest one that the take expects, and Lowest the lowest that it has stored.
// Head is one past the highest stored message, and HighWaterMark one past the highest that is known to exist. A discontinuity
// is a range within which the sender may have restarted unseen. It is proved when the range turns out to be of one run.
//
// This file has the life cycle of a Take. Packets enter through Accept (accept.go), and repairs through StoreRepair. Only
// the goroutine that owns the arbiter may use a Take. Other packages only read its fields.
type Take struct {
	continuity.Extent // which messages are stored, and which are missing
	arrivalTimes
	controlEvidence
	Name    moldcast.Session
	Writer  TakeWriter
	History History
	Packets int // counts the numbered packets of all lines

	End   moldcast.Seq // the number in an End of Session, or 0
	Ended bool         // The end is confirmed; see ConfirmEnd.

	// HasRestarted says that one line has shown a restart which the others can miss. Their next new message is in doubt.
	HasRestarted bool
	claim        claim // the newest heartbeat above the head, or End of Session

	current   bool // It answers the requests for its session name.
	undecided bool // see IsUndecided

	refused moldcast.Piece // a packet that a full disk has refused; see keepRefused

	Discontinuities *continuity.Table   // the places where the sender may have restarted
	Continuity      *continuity.Lines   // opens and ends the discontinuities between the packets of the lines
	Sources         []continuity.Source // what is known of each source of repairs, by its index

	Sender    *Sender    // the address that gets our requests under --request-server source:PORT; may be nil
	senders   []*Sender  // all senders that have followed the take
	sendersOn []*Sender  // the buffer for the result of SendersOn, which must not allocate
	lineWaits []lineWait // for each line, if there are several

	deletedBelow moldcast.Seq  // see NotePruned
	strays       *recentStrays // nil before the first one

	channel   *Channel
	repairs   Repairs
	lineStats *measure.Lines
}

// Repairs fetches what a take lacks. Package fill implements it.
type Repairs interface {
	gap.Owner

	// DiscontinuityEnded says that the discontinuity with this range needs no more requests.
	DiscontinuityEnded(moldcast.Range)
}

// NewTake returns a take without messages. Call Start or Resume next, unless its first packet has no number.
func NewTake(ch *Channel, name moldcast.Session, rec TakeWriter, repairs Repairs) *Take {
	t := &Take{channel: ch, Name: name, Writer: rec, repairs: repairs, Began: ch.Now, Seniority: moldcast.Never}
	t.seqRegressions = map[*Sender]moldcast.Seq{}
	for _, source := range ch.Gap.Sources {
		t.Sources = append(t.Sources, continuity.Source{IsServer: !source.Reports}) // Only a MoldUDP64 server never reports a request's end.
	}
	t.Discontinuities = continuity.New(t.reportDiscontinuity)
	isEqual := func(first moldcast.Seq, m moldcast.Messages) bool { return t.compareAt(first, m) == Same }
	t.Continuity = continuity.NewLines(t.Discontinuities, &t.Extent, isEqual, ch.Quiet(), ch.Offline)
	schedule := ch.Gap
	if ch.Lines > 1 && ch.Feed.Covers != feed.CoversLine { // The lines share their numbers, so one can fill another's gap.
		t.lineWaits = make([]lineWait, ch.Lines)
		schedule.Awaited = t.awaits
	}
	measuring := measure.LinesConfig{WaitsInFull: ch.Offline, Report: rec.AddLineStats}
	if ch.Feed.Covers == feed.CoversChannel {
		measuring.Expected = ch.Lines
	}
	t.lineStats = measure.NewLines(measuring)
	t.Gaps = gap.New(schedule, repairs, &ch.Counters.Counters)
	return t
}

// Start begins an empty take whose first packet has the sequence q. The messages from Channel.From on are wanted.
func (t *Take) Start(q moldcast.Seq, stamp moldcast.Stamp) {
	t.RaiseFloor(t.channel.From)
	t.StartIgnoringFrom(q, stamp)
}

// StartIgnoringFrom is Start without regard to Channel.From. The take begins at q, unless it already has a floor (the lowest
// wanted number). It then begins there, and the messages up to q are missing.
func (t *Take) StartIgnoringFrom(q moldcast.Seq, stamp moldcast.Stamp) {
	t.First = cmp.Or(t.Floor(), q)
	t.HighWaterMark = max(t.First, q)
	t.Writer.Start(t.First)
	t.addBelow(moldcast.Hole{Range: moldcast.Range{First: t.First, Next: q}, After: stamp})
}

// Resume makes t continue a take that an earlier process has stored. Its holes become gaps again, and its open
// discontinuities can still be proved. idleUntil is the time of the last stored heartbeat that continues it, or 0.
func (t *Take) Resume(h moldcast.Held, history History, idleUntil moldcast.Stamp) {
	t.Seniority = 0 // A stored take is older than any new one.
	t.History = history
	t.LowestStamp = history.From
	t.Pruned = history.Pruned
	t.First = h.First
	t.RaiseFloor(h.Floor)
	t.deletedBelow = h.Floor
	t.HighWaterMark = h.HighWaterMark
	t.End, t.Ended = h.End, h.Ended
	t.HeadStamp = h.HeadTime.Shift(-h.Skew) // Stored times may be a card's, but the arbiter uses the host's.
	t.LastStamp = t.HeadStamp
	var stored moldcast.Set
	stored.Add(moldcast.Range{First: h.First, Next: h.HighWaterMark})
	for _, hole := range h.Holes {
		stored.Remove(hole.Range)
		t.Gaps.AddOld(t.channel.Now, hole.WithSkew(h.Skew))
	}
	t.Lowest = stored.Bounds().First
	t.Head = max(stored.Bounds().Next, h.Floor)
	t.IdleUntil = t.HeadStamp
	if t.Head == h.HighWaterMark { // Heartbeats above missing messages do not show that the stored take was alive.
		t.IdleUntil = max(t.IdleUntil, idleUntil.Shift(-h.Skew))
	}
	t.Continuity.ContinueAt(t.Head, t.IdleUntil)
	for _, d := range h.Discontinuities {
		t.Discontinuities.Load(d)
	}
	// A discontinuity whose first or last message is damaged needs a wider range, which reaches an intact one.
	for _, d := range h.WidenedDiscontinuities() {
		t.Discontinuities.Open(d.Reason, d.Range)
	}
}

// SetCurrent sets and records whether t answers the requests for its session name.
func (t *Take) SetCurrent(current bool) {
	t.current = current
	t.Writer.SetCurrent(current)
}

// Repairing reports whether a gap is open. A dormant take, which was loaded but never continued, has none.
func (t *Take) Repairing() bool { return !t.IsDormant() && t.Gaps.Open() > 0 }

// Forget stops requesting and storing the messages below floor.
func (t *Take) Forget(floor moldcast.Seq) {
	if floor > t.Floor() {
		t.RaiseFloor(floor)
		t.First = max(t.First, floor)
		t.HighWaterMark = max(t.HighWaterMark, floor)
		t.Gaps.Forget(moldcast.Range{First: 1, Next: floor})
	}
}

// NotePruned is Forget for the messages that retention has deleted. A line that delivers their numbers again has strays.
func (t *Take) NotePruned(floor moldcast.Seq) {
	t.deletedBelow = floor
	t.Forget(floor)
}

// JoinAt stops requesting the messages below first. Unlike Forget, it still lets a source supply them.
func (t *Take) JoinAt(first moldcast.Seq) {
	t.First = moldcast.MinNonZero(first, t.Lowest)
	t.Gaps.Forget(moldcast.Range{First: 1, Next: t.First})
}

// reportDiscontinuity passes a new or proved discontinuity to the writer. All conflicts of a take form one doubt, so only
// the first is counted.
func (t *Take) reportDiscontinuity(d moldcast.Doubt) {
	if d.State == moldcast.Proved {
		t.repairs.DiscontinuityEnded(d.Range)
		d.State = moldcast.Open // The writer identifies the doubt by the form in which it was opened.
		t.Writer.EndDiscontinuity(d)
		return
	}
	if d.Reason != moldcast.Conflict || t.Discontinuities.Conflicts().Empty() {
		t.channel.Counters.Discontinuities++
	}
	t.Writer.OpenDiscontinuity(d)
}

// Distrust is called when the sender may have restarted. A source of repairs may then hold the new take, so each source
// must repeat a stored message before it is trusted again.
func (t *Take) Distrust() {
	for i := range t.Sources {
		t.Sources[i].Forget()
	}
}

// Compare compares p with all stored messages. It may begin to read the disk.
func (t *Take) Compare(p *Packet) Match {
	if p.Kind != moldcast.Data {
		return Unknown
	}
	return t.compareAt(t.Number(p.First), p.Msgs)
}

func (t *Take) compareAt(first moldcast.Seq, m moldcast.Messages) Match {
	if first >= t.Head {
		return Unknown
	}
	return t.Writer.Compare(first, m)
}

// SkipsUnchecked reports whether p skips numbers in a way that may hide a restart, so that storing it would open a
// discontinuity.
func (t *Take) SkipsUnchecked(snd *Sender, p *Packet) bool {
	return t.Continuity.SkipsUnchecked(&snd.Continuity, p.ForContinuity())
}

// Review is called periodically. It confirms an End of Session that nothing has contradicted in time, and lets the
// statistics of the lines advance during a silence.
func (t *Take) Review() {
	ch := t.channel
	if ch.Overdue(t.claim.at) {
		t.ConfirmEnd()
	}
	t.lineStats.Age(ch.Now)
}

// Close ends t, and returns its last measurements. next is the take or session with which the sender has continued, or
// nil.
func (t *Take) Close(next *Take) *measure.LineTotals {
	t.ConfirmEnd()
	t.lineStats.Close(t.End)
	stats := t.Stats()
	t.Writer.Close(t, next)
	return stats
}

// Stats returns a copy of the measurements of t.
func (t *Take) Stats() *measure.LineTotals {
	return &measure.LineTotals{Lines: t.lineStats.Stats(), Repair: *t.Gaps.RepairTimes()}
}

// measure adds p to the statistics of its line. stored is the number of its new messages.
func (t *Take) measure(p *Packet, stored int) {
	if p.Batch.Parts == nil {
		t.measurePiece(p.Line, &moldcast.Piece{First: p.First, Msgs: p.Msgs, Time: p.storedTime(), Header: p.Header}, stored)
	}
	for i := range p.Batch.Parts {
		part := &p.Batch.Parts[i]
		t.measurePiece(p.Line, part, min(stored, part.Msgs.Len())) // All parts are new, or none.
	}
}

func (t *Take) measurePiece(line int, p *moldcast.Piece, stored int) {
	sent := feed.SendTime(t.channel.Feed.Name, p.Msgs, p.Header)
	t.lineStats.Add(&measure.Arrival{Line: line, Range: p.Range(), Stamp: p.Time, Sent: sent, Bytes: p.Msgs.PayloadBytes(), Stored: stored})
}
