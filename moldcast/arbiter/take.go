package arbiter

import (
	"cmp"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/joins"
	"github.com/moldtape/moldtape/moldcast/measure"
)

// Take is an open recording. Only the owner of the Arbiter may use it.
type Take struct {
	arbiter *Arbiter
	session *session
	name    moldcast.Session
	rec     Recording
	gaps    *gap.Schedule

	first        moldcast.Seq // where the recording begins
	floor        moldcast.Seq // nothing below is wanted
	lowest, head moldcast.Seq // the bounds of the stored messages; lowest is 0 without any
	known        moldcast.Seq // one past the highest message that is known to exist

	began  moldcast.Instant
	active moldcast.Instant // when a sender last continued it; 0 if it is only loaded
	joined moldcast.Instant // when it last continued after a silence
	closed bool

	storedAt moldcast.Instant // when a line last delivered a new message
	since    moldcast.Instant // its seniority; see shareSeniority

	packets               int
	firstStamp, lastStamp moldcast.Stamp // of its packets
	headStamp             moldcast.Stamp // of its highest message
	lowestStamp           moldcast.Stamp // of its lowest message, or 0
	history               History

	unnumberedAt    moldcast.Instant // of its newest packet without a sequence number
	unnumberedStamp moldcast.Stamp   // of the newest one that is no heartbeat

	patience   []patience // for each line, if there are several
	resenders  []*resender
	uncompared moldcast.Range // includes all that resenders have supplied without evidence

	claim claim
	end   moldcast.Seq // from an End of Session, or 0
	ended bool         // the end is confirmed

	unsure     moldcast.Seq     // the head at which another address has taken over after a silence, or 0
	edge       point            // after the newest packet of the lines that needs no further proof
	edgeAt     moldcast.Instant // when it was set
	joins      *joins.Table
	conflicts  moldcast.Range // includes all joins with the reason Conflict
	fileServer resender       // of the answers in files

	sender     *sender // receives the requests of --rerequest source:PORT
	sources    []joins.Source
	proofs     *gap.Schedule
	wanted     moldcast.Range
	forClients gap.Ration // see requestBelow
	lines      measure.Lines
}

// A claim is a heartbeat above the head, or an End of Session. It has no bytes
// to compare, so it counts only until it is contradicted.
type claim struct {
	by   *sender
	at   moldcast.Instant
	mark moldcast.Mark
	from moldcast.Seq // what was known before
}

func (a *Arbiter) newTake(s *session, rec Recording, name moldcast.Session) *Take {
	t := &Take{arbiter: a, session: s, name: name, rec: rec, began: a.now, since: moldcast.Never, sources: make([]joins.Source, len(a.cfg.Gap.Sources))}
	for i, source := range a.cfg.Gap.Sources {
		t.sources[i].IsServer = !source.Reports
	}
	t.joins = joins.New(t.report)
	schedule := a.cfg.Gap
	proofs := gap.Config{Sources: schedule.Sources, Threshold: schedule.Threshold, Pace: schedule.Pace, Seed: schedule.Seed, OldestFirst: true, Seams: true}
	t.proofs = gap.New(proofs, prover{requester{t}}, new(gap.Counters))
	if a.cfg.Lines > 1 && a.cfg.Feed.Covers != feed.CoversLine {
		t.patience = make([]patience, a.cfg.Lines)
		schedule.Awaited = t.awaits
	}
	t.gaps = gap.New(schedule, requester{t}, &a.Counters.Counters)
	s.takes = append(s.takes, t)
	return t
}

// start begins an empty take whose first packet has the sequence q.
func (t *Take) start(q moldcast.Seq, stamp moldcast.Stamp) {
	t.first = cmp.Or(t.floor, q)
	t.known = max(t.first, q)
	t.rec.Start(t.first)
	t.addBelow(moldcast.Hole{Range: moldcast.Range{First: t.first, Next: q}, After: stamp})
}

// resume continues a stored take.
func (t *Take) resume(h moldcast.Held) {
	t.first = h.First
	t.floor = h.Floor
	t.known = h.Head
	t.end, t.ended = h.End, h.Ended
	t.headStamp, t.lastStamp = h.HeadTime, h.HeadTime
	var stored moldcast.Set
	stored.Add(moldcast.Range{First: h.First, Next: h.Head})
	for _, hole := range h.Holes {
		stored.Remove(hole.Range)
		t.addOld(hole)
	}
	t.lowest = stored.Bounds().First
	t.head = max(stored.Bounds().Next, h.Floor)
	t.edge = point{t.head, h.HeadTime}
	for _, d := range h.Joins {
		t.joins.Load(d)
		t.noteConflicts(d)
	}
	for _, d := range h.WidenedJoins() {
		t.noteUnchecked(d.Reason, d.Range)
	}
}

func (t *Take) addOld(h moldcast.Hole) {
	if !h.Range.Empty() && h.Range.First != 0 {
		t.gaps.AddOld(t.arbiter.now, h)
	}
}

// Session is the name of the take.
func (t *Take) Session() moldcast.Session { return t.name }

// Recording is what the Sink returned for the take.
func (t *Take) Recording() Recording { return t.rec }

// Gaps holds the missing ranges. The caller must not change it.
func (t *Take) Gaps() *gap.Schedule { return t.gaps }

// Repairing reports whether a gap is open. A take that is only loaded has none.
func (t *Take) Repairing() bool { return t.active != 0 && t.gaps.Open() > 0 }

// Current reports whether the take answers for its session name.
func (t *Take) Current() bool { return t == t.session.current }

// Ended reports whether the End of Session is confirmed.
func (t *Take) Ended() bool { return t.ended }

// HasMessages reports whether a message is stored.
func (t *Take) HasMessages() bool { return t.lowest != 0 }

// Forget stops requesting and storing the messages below floor.
func (t *Take) Forget(floor moldcast.Seq) {
	if floor > t.floor {
		t.floor = floor
		t.first = max(t.first, floor)
		t.known = max(t.known, floor)
		t.gaps.Forget(moldcast.Range{First: 1, Next: floor})
	}
}

func (t *Take) followedBy(snd *sender) bool { return snd.take == t && t.arbiter.recent(snd.active) }

func (t *Take) followedOn(line int) bool {
	return slices.ContainsFunc(t.session.senders, func(snd *sender) bool { return snd.line == line && t.followedBy(snd) })
}

func (t *Take) followers() (n int) {
	for _, snd := range t.session.senders {
		if t.followedBy(snd) {
			n++
		}
	}
	return n
}

func (t *Take) unused() bool {
	return !t.Current() && !slices.ContainsFunc(t.session.senders, func(snd *sender) bool {
		return t.followedBy(snd) || snd.run != nil && snd.run.home == t
	})
}

// successor returns the take with which the sender has continued, or nil.
func (t *Take) successor() *Take {
	a := t.arbiter
	if !t.Current() {
		return t.session.current
	}
	if a.now.Sub(t.active) <= closeAfter {
		return nil
	}
	for o := range a.Takes {
		nextSession := o.session != t.session && o.session.id.Unit == t.session.id.Unit && o.began >= t.active
		if nextSession {
			return o
		}
	}
	return nil
}

// closable reports whether nothing needs t any more. The current take is closed after all others.
func (t *Take) closable() bool {
	// An old site that still sends heartbeats would load the take again, and nothing would show that they are old.
	outlivesOthers := t.Current() && (len(t.session.takes) > 1 || t.arbiter.now.Sub(t.session.active) <= closeAfter)
	return t.idle() && t.over() && !t.awaited() && !outlivesOthers
}

// idle reports whether t has long received nothing, and expects no repair.
func (t *Take) idle() bool {
	now := t.arbiter.now
	silent := now.Sub(max(t.active, t.began, t.unnumberedAt)) > closeAfter
	return silent && (t.active == 0 || !t.gaps.Busy(now))
}

// over reports whether no more live messages are expected.
func (t *Take) over() bool {
	return t.ended || t.followers() == 0 && (t.packets < confirmPackets || t.successor() != nil)
}

func (t *Take) compare(p *Packet) Match {
	if p.Kind != moldcast.Data || t.number(p.First) >= t.head {
		return Unknown
	}
	return t.rec.Compare(t.number(p.First), p.Msgs)
}

// fitsHole reports whether all messages of p are missing between stored ones.
func (t *Take) fitsHole(p *Packet) bool {
	missing, _ := t.gaps.Missing(p.Range())
	return p.First > t.lowest && missing == p.Range()
}

func (t *Take) acceptAll(snd *sender, packets []*waitingPacket) {
	for _, p := range packets {
		p.proved = p.proved || p.match == Same
		if p.match == Different {
			t.dispute(snd, &p.Packet)
		} else {
			t.accept(snd, &p.Packet)
		}
	}
}

// repeatsStored reports whether p, which has no conflict, is known to repeat a stored message.
func (t *Take) repeatsStored(p *Packet, same int) bool {
	if !t.arbiter.cfg.Offline || p.Kind != moldcast.Data {
		return same > 0
	}
	// An import compares all stored messages, but counts only the different ones.
	below := p.Range().Intersect(moldcast.Range{First: t.lowest, Next: t.head})
	return !below.Empty() && t.gaps.Hole(below.First).Range.Next < below.Next
}

// accept stores the new messages of a packet that belongs to t.
func (t *Take) accept(snd *sender, p *Packet) {
	if p.First == 0 {
		t.acceptUnnumbered(snd, p)
		return
	}
	a := t.arbiter
	var same, different, stored int
	if p.Kind == moldcast.Data && p.First < t.head {
		same, different = t.rec.CompareRecent(p.First, p.Msgs)
	}
	if different > 0 {
		t.dispute(snd, p)
		return
	}
	if t.first == 0 {
		t.floor = max(t.floor, a.cfg.From)
		t.start(p.First, p.Stamp) // The take was created without a numbered packet.
	}
	a.Counters.Packets++
	t.packets++
	t.reportAddress(snd, p)
	t.history.include(p.Stamp)
	t.firstStamp = cmp.Or(t.firstStamp, p.Stamp)
	t.lastStamp = p.Stamp
	snd.reached = max(snd.reached, p.Range().Next)
	if p.Range().Next > snd.high || p.First == snd.high {
		t.advance(snd, p)
	}
	if t.session.runs > 0 {
		t.session.noteRival(snd, p, a.now)
	}
	if p.Kind == moldcast.Data {
		snd.messageAt = a.now
		if t.claim.yieldsTo(snd, p) {
			t.withdraw(snd)
		}
	}
	equal := t.repeatsStored(p, same)
	t.noteDenial(snd, p, equal)
	t.link(snd, p, equal)
	switch {
	case p.Kind != moldcast.Data:
		t.mark(snd, moldcast.Mark{Kind: p.Kind, Next: p.First, Stamp: p.Stamp, Line: uint8(p.Line), Datagram: p.Datagram})
	case same == p.Msgs.Len():
		a.Counters.Duplicates += uint64(same)
		snd.conflicts = 0
	default:
		stored = t.store(p.piece(), gap.Live)
	}
	if p.Kind == moldcast.Data && t.joins.Reaches(p.First) {
		t.proveByLine(snd, p, stored > 0)
	}
	if p.Last && p.Range().Next >= t.head {
		t.mark(snd, moldcast.Mark{Kind: moldcast.End, Next: p.Range().Next, Stamp: p.Stamp, Line: uint8(p.Line)})
	}
	t.noteSender(snd, stored > 0)
	t.measure(p, stored)
	if t.gaps.Settling() {
		t.settle()
	}
}

// reportAddress calls Config.Sent for the first packet that snd delivers to t. While the head is
// in doubt, a heartbeat is not enough, so that a restart of this node finds that doubt again.
func (t *Take) reportAddress(snd *sender, p *Packet) {
	report := t.arbiter.cfg.Sent
	counts := p.Kind == moldcast.Data || p.First == t.head && t.unsure != t.head
	if snd.reportedTo != t && counts && report != nil {
		snd.reportedTo = t
		report(t.rec, p.Sender.Addr())
	}
}

// noteSender chooses the sender of t. It changes only when it has stopped, or
// when another one delivers the new messages.
func (t *Take) noteSender(snd *sender, stored bool) {
	a, old := t.arbiter, t.sender
	if stored {
		snd.storedAt = a.now
		t.storedAt = a.now
	}
	if snd.take != t {
		return
	}
	t.shareSeniority(snd)
	stopped := old == nil || !t.followedBy(old)
	if stopped || stored && (old.storedAt == 0 || a.now.Sub(old.storedAt) > maxDelay) {
		t.sender = snd
	}
}

func (p *Packet) piece() moldcast.Piece {
	if o := p.Origin; o != nil {
		return moldcast.Piece{First: p.First, Msgs: p.Msgs, Time: cmp.Or(o.Time, p.Stamp), Arrival: o.Arrival, Line: o.Line, Flags: o.Flags, Header: p.Header}
	}
	return moldcast.Piece{First: p.First, Msgs: p.Msgs, Time: p.Stamp, Arrival: p.Stamp, Line: uint8(p.Line), Header: p.Header}
}

// dispute counts a packet that contradicts stored messages. It may also hold new
// messages of a standby, which are stored.
func (t *Take) dispute(snd *sender, p *Packet) {
	snd.conflicts++
	t.refuse(p)
	t.noteConflict(snd, p.Range())
	t.arbiter.Counters.Packets++
	t.arbiter.Counters.Conflicts += p.Range().Intersect(moldcast.Range{Next: t.head}).Len()
	if p.Range().Next > t.head {
		rest := p.piece()
		rest.Cut(int(t.head - p.First))
		t.noteUnchecked(moldcast.Conflict, t.joinAt(t.head))
		t.store(rest, gap.Live)
		t.edge = p.finish()
	}
}

// advance notes that p continues the stream of snd.
func (t *Take) advance(snd *sender, p *Packet) {
	a, next := t.arbiter, p.Range().Next
	if p.Kind == moldcast.Data {
		snd.high = next
		snd.port = p.Sender.Port()
	}
	if snd.line < len(t.patience) {
		t.patience[snd.line] = patience{}
	}
	snd.passed = snd.newest
	snd.newest = p.First
	snd.active, t.active = a.now, a.now
	c := &t.claim
	goesBack := snd == c.by && next < c.mark.Next && a.now.Sub(c.at) > maxDelay
	if goesBack || t.endsBefore(p) {
		t.withdraw(snd)
	}
	if p.Kind == moldcast.Data && t.end == 0 && next >= c.mark.Next {
		c.by = nil
	}
}

// yieldsTo reports whether p lies below c, and is from another address on the same line.
func (c *claim) yieldsTo(snd *sender, p *Packet) bool {
	return c.by != nil && c.by != snd && c.by.line == snd.line && p.Range().Next < c.mark.Next
}

// withdraw cancels the claim because of a packet of snd, and with it the messages that only it announced.
func (t *Take) withdraw(snd *sender) {
	c := &t.claim
	if real := max(t.head, t.first, c.from); c.by != nil && real < t.known {
		t.forgetAbove(snd, real)
		t.known = real
		t.edge = point{t.head, t.headStamp}
	}
	t.claim = claim{}
	t.end, t.ended = 0, false
	t.rec.Withdraw()
}

// forgetAbove forgets the announced messages from q on. If snd itself has announced
// them, it has now gone back, and may have restarted.
func (t *Take) forgetAbove(snd *sender, q moldcast.Seq) {
	goesBack := snd == t.claim.by && snd.report.next < t.known
	if goesBack && t.lowest != 0 {
		t.noteUnchecked(moldcast.Skipped, t.joinAt(t.head))
	}
	t.gaps.Forget(moldcast.Range{First: q, Next: t.known})
}

// mark handles a heartbeat or an End of Session.
func (t *Take) mark(snd *sender, m moldcast.Mark) {
	a := t.arbiter
	newEnd := m.Kind == moldcast.End && t.end == 0 && m.Next >= t.head
	if newEnd {
		t.forgetAbove(snd, min(m.Next, t.known))
	}
	if newEnd || m.Next > t.known {
		if t.claim.by == nil {
			t.claim.from = t.known
		}
		t.claim.by = snd
		t.claim.at = a.now
		t.claim.mark = m
		t.claim.mark.Datagram = nil // It points into the packet, and an end has none.
		t.skipTo(m.Next, 0)
	}
	switch {
	case newEnd:
		t.end = m.Next
		t.known = max(t.end, t.first, t.head)
	case m.Kind == moldcast.Heartbeat:
		t.rec.Mark(m)
	case t.ended && m.Next == t.end:
		t.rec.Mark(m)
		a.sawEnd = true
	}
}

func (t *Take) review() {
	a := t.arbiter
	if a.overdue(t.claim.at) {
		t.confirmEnd()
	}
	t.lines.Age(a.now)
}

func (t *Take) confirmEnd() {
	if t.end != 0 && !t.ended {
		t.ended = true
		t.arbiter.sawEnd = true
		t.rec.Mark(t.claim.mark)
	}
}

// skipTo notes that the messages below q exist. stamp is the time of q, or 0.
func (t *Take) skipTo(q moldcast.Seq, stamp moldcast.Stamp) {
	if q > t.known {
		hole := moldcast.Hole{Range: moldcast.Range{First: t.known, Next: q}, Before: t.headStamp, After: stamp}
		t.gaps.Add(t.arbiter.now, hole, t.SettleTime())
	}
	t.known = max(t.known, q)
}

// store appends a piece, updates what is missing, and returns the number of new
// messages.
func (t *Take) store(p moldcast.Piece, source int) int {
	c := &t.arbiter.Counters
	if p.First < t.floor {
		unwanted := min(t.floor-p.First, moldcast.Seq(p.Msgs.Len()))
		c.Duplicates += uint64(unwanted)
		p.Cut(int(unwanted))
		if p.Msgs.Len() == 0 {
			return 0
		}
	}
	r := p.Range()
	t.skipTo(r.First, p.Time)
	stored, err := t.rec.Append(p)
	if err != nil {
		c.QueueDropped += r.Len()
		t.extendDown(r.First, r.First, p.Time)
		t.skipTo(r.Next, p.Time)
		return 0
	}
	t.count(&p, stored)
	t.extendDown(r.First, r.Next, p.Time)
	inOrder := r.First == t.head && t.head == t.known
	t.known = max(t.known, r.Next)
	if t.lowest == 0 || r.First < t.lowest {
		t.lowest, t.lowestStamp = r.First, p.Time
	}
	if r.Next > t.head {
		t.head, t.headStamp = r.Next, p.Time
	}
	if !inOrder {
		t.gaps.Fill(t.arbiter.now, gap.Arrival{Range: r, Time: p.Time, Source: source, Head: t.head})
	}
	return stored
}

// extendDown lets the take begin at first if that is lower. The messages from
// missing up to its old beginning become a gap.
func (t *Take) extendDown(first, missing moldcast.Seq, stamp moldcast.Stamp) {
	if first < t.first {
		t.addBelow(moldcast.Hole{Range: moldcast.Range{First: missing, Next: t.first}, Before: stamp, After: t.lowestStamp})
		t.first = first
		t.rec.Start(first)
	}
}

func (t *Take) count(p *moldcast.Piece, stored int) {
	c := &t.arbiter.Counters
	c.Messages += uint64(stored)
	c.Duplicates += uint64(p.Msgs.Len() - stored)
	if p.Flags&moldcast.Repaired != 0 {
		c.Repaired += uint64(stored)
	}
	// The new messages of a packet are its last ones, unless it fills a gap.
	skip := p.Msgs.Len() - stored
	if p.Range().Next <= t.head {
		c.Late += uint64(stored)
		if missing, _ := t.gaps.Missing(p.Range()); !missing.Empty() {
			skip = min(skip, int(missing.First-p.First))
		}
	} else if t.gaps.Open() > 0 || t.gaps.Settling() {
		c.Early += uint64(stored)
	}
	_, fresh := p.Msgs.Split(skip)
	fresh, _ = fresh.Split(stored)
	c.Bytes += fresh.PayloadBytes()
}
