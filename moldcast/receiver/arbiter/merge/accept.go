package merge

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file stores messages in a Take, and keeps its list of missing ranges up to date. Accept runs for each datagram of a
// line, so it must not allocate or wait. StoreRepair does the same for the answer to a request.
//
// The head is one past the highest stored message, and the high-water mark one past the highest known message. A
// discontinuity is a place where the sender may have restarted. It is always recorded before the messages behind it, so
// that a crash cannot leave those messages looking trustworthy. A Sender is one address on one line, and a line is one of
// the redundant copies of the feed.
//
// A Take is the open recording of one run of a sender's numbers. Each number from t.First up to t.HighWaterMark is either stored
// through t.Writer, or listed in t.Gaps, from where it is requested. t.Discontinuities lists the possible restarts, and
// t.Continuity decides when one opens or is ruled out. t.channel has the settings, the counters and the current time.
//
// A Sender has its own position in the take. snd.high is one past its highest message, and snd.reached also counts its heartbeats.
// snd.newest and snd.passed are the first numbers of its last packet and of the one before.

// IsInStep reports whether the packets of a batch would all be treated alike, so that Accept may treat them as one. They must
// all be new and continue the head, or all equal stored messages. No announcement may wait for a packet to contradict it.
func (t *Take) IsInStep(p *Packet) bool {
	_, takesBatches := t.Writer.(BatchWriter)
	if !takesBatches || !t.HasMessages() || t.claim.by != nil || t.End != 0 {
		return false
	}
	first := t.Number(p.First)
	if first >= t.Head {
		return first == t.Head && first == t.HighWaterMark
	}
	same, _ := t.Writer.CompareRecent(first, p.Msgs)
	return same == p.Msgs.Len()
}

// Accept stores the new messages of a packet that the router has assigned to t. It returns false if the packet does not
// continue the take, because it has no number or contradicts stored messages.
func (t *Take) Accept(snd *Sender, p *Packet) bool {
	if p.First == 0 { // The packet has no sequence number.
		t.AcceptUnnumbered(snd, p)
		return false
	}
	ch := t.channel
	ch.File = p.File // An import reads this to learn from which file the stored packet is.
	p.numberParts()
	var same, different, stored int
	switch {
	case p.Kind != moldcast.Data || p.First >= t.Head:
	case p.Batch.Parts != nil: // IsInStep has compared them.
		same = p.Msgs.Len()
	default:
		same, different = t.Writer.CompareRecent(p.First, p.Msgs)
	}
	if different > 0 {
		t.RecordConflict(snd, p)
		return false
	}
	if !t.HasStarted() {
		t.Start(p.First, p.Stamp) // The take was created without a numbered packet.
	}
	packets := max(1, len(p.Batch.Parts))
	ch.Counters.Packets += uint64(packets)
	t.Packets += packets
	t.reportAddress(snd, p)
	t.History.include(p.Stamp)
	t.noteTime(p)
	beginsAtFailover := p.First == t.failover.head // A new address has taken over at this number.
	if beginsAtFailover {
		t.noteFailover(snd)
	}
	snd.reached = max(snd.reached, p.Range().Next)
	isNewFromSender := p.Range().Next > snd.high || p.First == snd.high // The second case is a heartbeat at its position.
	if isNewFromSender {
		t.advance(snd, p)
	}
	if p.Kind == moldcast.Data {
		snd.messageAt = ch.Now
		snd.hasSent = true
		if t.claim.yieldsTo(snd, p) { // Another address has announced more messages than snd shows to exist.
			t.replaceClaim(snd, p)
		}
	}
	onLine := p.ForContinuity()
	t.checkContinuity(snd, p, onLine, same > 0)
	if beginsAtFailover {
		t.markFailover()
	}
	if p.Kind == moldcast.Data {
		stored = t.storeMessages(snd, p, onLine, same)
	} else {
		t.acceptControl(snd, p.control(p.Kind, p.First, p.Datagram))
	}
	if p.Last && p.Range().Next >= t.Head { // Its last message ends the session.
		t.acceptControl(snd, p.control(moldcast.End, p.Range().Next, nil))
	}
	t.noteSender(snd, stored > 0) // It may become the address that gets our requests.
	t.measure(p, stored)          // for the statistics of the line
	if t.Gaps.Settling() {        // Some messages are missing, but may only be out of order.
		t.settle()
	}
	return true
}

// noteTime notes the arrival of p, and whether a silence has preceded it.
func (t *Take) noteTime(p *Packet) {
	ch := t.channel
	if t.FirstStamp == 0 {
		t.FirstStamp = p.Stamp
	}
	received := p.ReceivedAt(ch.Now)
	if received < t.lastAt {
		return // p has waited beside newer packets. Its time would make the next packet seem to follow a silence.
	}
	if time.Duration(p.Stamp-t.LastStamp) > ch.Quiet() {
		t.CutAt = ch.Now
	}
	t.LastStamp = p.Stamp
	t.lastAt = received
}

// storeMessages stores the messages of p, and returns the number of new ones.
// same counts those that are known to equal stored messages.
func (t *Take) storeMessages(snd *Sender, p *Packet, onLine *continuity.Packet, same int) (stored int) {
	if same == p.Msgs.Len() && !t.channel.Offline { // An import counts the duplicates of each take in Append.
		t.channel.Counters.Duplicates += uint64(same)
		snd.conflicts = 0
	} else {
		if p.First < t.deletedBelow { // Nothing is left to compare these messages with.
			t.Refuse(p)
		}
		stored = t.store(p.Piece(), p.Batch.Parts, gap.Live)
	}
	// Only a packet near or below a discontinuity can rule it out. Nearly all packets are above them, and skip the work.
	if t.Discontinuities.Reaches(snd.Continuity.LowestNear(p.First)) {
		t.Continuity.ProveByLine(&snd.Continuity, onLine, stored > 0)
	}
	return stored
}

// checkContinuity opens a discontinuity if the sender may have restarted before p. equal says that p repeats a stored
// message.
func (t *Take) checkContinuity(snd *Sender, p *Packet, onLine *continuity.Packet, equal bool) {
	if t.channel.Feed.Counts == feed.CountsArrivals {
		return // The datagrams are numbered by arrival, so their numbers cannot show a restart.
	}
	t.noteSeqRegression(snd, p, equal)
	if t.HasRestarted && p.Kind == moldcast.Data && t.FirstNew(p.Range()) != 0 {
		t.HasRestarted = false // One doubt is enough.
		snd.Continuity.Suspect(moldcast.Conflict)
	}
	if mayHaveRestarted := t.Continuity.Link(&snd.Continuity, onLine, equal, p.Proved); mayHaveRestarted {
		t.Distrust() // Each source of repairs must now repeat a stored message before it is trusted again.
	}
}

// advance moves the position of snd up to p. It withdraws a claim (an announcement by a heartbeat or an End of Session)
// that p contradicts, and forgets a claim once the announced messages have arrived.
func (t *Take) advance(snd *Sender, p *Packet) {
	ch, next := t.channel, p.Range().Next
	if snd.Line < len(t.lineWaits) {
		t.lineWaits[snd.Line] = lineWait{} // The line is alive, so missing messages may wait for it again.
	}
	snd.passed = snd.newest
	snd.newest = p.First
	snd.Activate(t)
	c := &t.claim
	// c.by has made the claim. A lower packet from it contradicts the claim, unless it may only have been overtaken.
	goesBack := snd == c.by && next < c.control.Next && ch.Now.Sub(c.at) > continuity.ReorderWindow
	if goesBack || t.EndsBefore(p) {
		t.withdraw(snd)
	}
	if p.Kind != moldcast.Data {
		return
	}
	snd.high = next
	snd.port = p.Sender.Port()
	if t.End == 0 && next >= c.control.Next {
		c.by = nil // The announced messages have arrived.
	}
}

// RecordConflict handles a packet that has other bytes for stored messages. The stored bytes stay, those of the packet
// become strays, and the place becomes a discontinuity. The packet may come from a standby that has taken over, so its
// messages above the head are still stored.
func (t *Take) RecordConflict(snd *Sender, p *Packet) {
	snd.conflicts++
	belowHead := p.Range().Intersect(moldcast.Range{Next: t.Head}).Len()
	contradicting, _ := p.Msgs.Split(int(belowHead))
	t.refuse(p, contradicting)
	t.Continuity.NoteConflict(&snd.Continuity, p.Range())
	t.channel.Counters.Packets++
	t.channel.Counters.Conflicts += belowHead
	if p.Range().Next > t.Head {
		rest := p.Piece()
		rest.Cut(int(t.Head - p.First))
		t.Discontinuities.Open(moldcast.Conflict, t.Continuity.RangeToNeighbour(t.Head))
		t.Store(rest, gap.Live)
		t.Continuity.ContinueAt(p.Range().Next, p.Stamp)
	}
}

// AcceptUnnumbered stores a packet without a sequence number as a control packet. It is placed at the number that its own
// line has reached, which keeps it in order with the messages of that line.
func (t *Take) AcceptUnnumbered(snd *Sender, p *Packet) {
	t.channel.File = p.File
	t.channel.Counters.Packets++
	t.UnnumberedAt = t.channel.Now
	if p.Kind == moldcast.Unsequenced {
		t.UnnumberedStamp = p.Stamp
	}
	t.measure(p, 0)
	next := t.HighWaterMark
	if snd.take == t { // Its line may be slower than the one that has set the high-water mark.
		next = max(snd.high, snd.newest)
	} else if t.Sender != nil && t.Sender.Line != snd.Line && p.Stamp-t.FirstStamp < moldcast.Stamp(continuity.ReorderWindow) {
		next = t.First // Another line has only just begun the take, and this one has not reached its first message.
	}
	m := p.control(p.Kind, next, p.Datagram)
	m.Unnumbered = true
	t.Writer.AddControl(m)
}

// SkipTo raises the high-water mark to q, and lists the numbers in between as missing. stamp is the time of message q, or
// 0 if that is unknown.
func (t *Take) SkipTo(q moldcast.Seq, stamp moldcast.Stamp) {
	if q > t.HighWaterMark {
		hole := moldcast.Hole{Range: moldcast.Range{First: t.HighWaterMark, Next: q}, Before: t.HeadStamp, After: stamp, Skew: t.channel.Skew}
		t.Gaps.Add(t.channel.Now, hole, t.SettleTime())
	}
	t.HighWaterMark = max(t.HighWaterMark, q)
}

// Store appends the messages of p, updates what is missing, and returns the number of new messages. source is the index of
// a source of repairs, or gap.Live. Messages that the writer refuses stay missing, so they are requested later. Store may
// change p.
func (t *Take) Store(p *moldcast.Piece, source int) int { return t.store(p, nil, source) }

// store is Store for a piece that may be a batch of parts.
func (t *Take) store(p *moldcast.Piece, parts []moldcast.Piece, source int) int {
	c := t.channel.Counters
	if p.First < t.Floor() {
		unwanted := min(t.Floor()-p.First, moldcast.Seq(p.Msgs.Len()))
		c.Duplicates += uint64(unwanted)
		p.Cut(int(unwanted))
		if p.Msgs.Len() == 0 {
			return 0
		}
	}
	r, at := p.Range(), p.HostTime()
	t.SkipTo(r.First, at)
	stored, err := t.append(p, parts)
	if err != nil {
		c.QueueDropped += r.Len()
		t.ExtendDown(r.First, r.First, at)
		t.SkipTo(r.Next, at)
		t.keepRefused(p)
		return 0
	}
	t.noteStored(p, stored, at, source)
	return stored
}

func (t *Take) append(p *moldcast.Piece, parts []moldcast.Piece) (stored int, err error) {
	if parts == nil {
		return t.Writer.Append(*p)
	}
	return t.Writer.(BatchWriter).AppendBatch(parts)
}

// keepRefused keeps the highest packet that a full disk has refused, while the take has no message. The lines may
// be silent when there is room again. Only this packet can then show that a supplier holds the same take.
func (t *Take) keepRefused(p *moldcast.Piece) {
	isHighest := p.Range().Next > t.refused.Range().Next
	mayBeRestart := t.channel.GoesBack(p.First, t.refused.First) // The packet of the earlier take would contradict a later one.
	if !t.HasMessages() && (isHighest || mayBeRestart) {
		buffer := t.refused.Msgs.Framed()[:0]
		t.refused = *p
		t.refused.Msgs = moldcast.MessagesOf(append(buffer, p.Msgs.Framed()...), p.Msgs.Len())
	}
}

// StoreRefused stores the packet that keepRefused has kept, once the disk has room. Call it before any request is sent,
// because a request includes the stored neighbours of its gap.
func (t *Take) StoreRefused() {
	if t.refused.Msgs.Len() == 0 || !t.Writer.Room(t.refused.First) {
		return
	}
	p := t.refused
	t.refused = moldcast.Piece{}
	isMissing := t.Gaps.Missing(p.Range()) == p.Range()
	if isMissing && !t.HasMessages() {
		t.Store(&p, gap.Live)
	}
}

// StoreRepair stores messages from a source of repairs, all of which must be missing. Their arrival says nothing about
// when they were sent, so moldcast.Hole.Place gives them times that fit between their stored neighbours.
func (t *Take) StoreRepair(p moldcast.Piece, source int) (stored int) {
	hole := t.Gaps.Hole(p.First)
	// A skew is how far the clock of a card or a switch, whose times are stored, is ahead of the host's.
	p.Skew = hole.Skew
	p.Arrival += hole.Skew
	hole = hole.WithSkew(0)
	var first, last moldcast.Stamp
	rest := p
	for rest.Msgs.Len() > 0 {
		placed := hole.Place(&rest)
		n, err := t.Writer.Append(placed)
		if err != nil {
			t.channel.Counters.QueueDropped += uint64(placed.Msgs.Len() + rest.Msgs.Len())
			p = p.Cut(int(placed.First - p.First)) // From here on, p is only the part that was stored.
			break
		}
		stored += n
		if first == 0 {
			first = placed.Time
		}
		last = placed.HostTime()
	}
	if p.Msgs.Len() > 0 {
		p.Time = first
		t.noteStored(&p, stored, last, source)
	}
	// Some feeds end a session with a message instead of a packet. If that message was lost, its repair ends the take.
	if p.Range().Next == t.HighWaterMark && feed.EndsSession(t.channel.Feed.Name, p.Msgs) {
		t.acceptControl(t.Sender, moldcast.ControlPacket{Kind: moldcast.End, Next: t.Head, Stamp: last + p.Skew, Skew: p.Skew, Line: moldcast.AnswerLine})
	}
	return stored
}

// noteStored updates the bounds and the gaps of t after p was stored. last is the host's time of the last message of p.
func (t *Take) noteStored(p *moldcast.Piece, stored int, last moldcast.Stamp, source int) {
	r, at := p.Range(), p.HostTime()
	t.count(p, stored)
	t.ExtendDown(r.First, r.Next, at)
	inOrder := r.First == t.Head && t.Head == t.HighWaterMark
	t.HighWaterMark = max(t.HighWaterMark, r.Next)
	if !t.HasMessages() || r.First < t.Lowest {
		t.Lowest, t.LowestStamp = r.First, at
	}
	if r.Next > t.Head {
		t.Head, t.HeadStamp = r.Next, last
	}
	if !inOrder {
		t.Gaps.Fill(t.channel.Now, gap.Arrival{Range: r, Time: at, Last: last, Source: source, Head: t.Head})
	}
}

// ExtendDown moves the beginning of the take down to first, if that is lower. The messages from firstMissing up to the old
// beginning are listed as missing.
func (t *Take) ExtendDown(first, firstMissing moldcast.Seq, stamp moldcast.Stamp) {
	if first < t.First {
		t.addBelow(moldcast.Hole{Range: moldcast.Range{First: firstMissing, Next: t.First}, Before: stamp, After: t.LowestStamp})
		t.First = first
		t.Writer.Start(first)
	}
}

// count adds a stored piece to the counters of the channel. stored is the number of its messages that were new.
func (t *Take) count(p *moldcast.Piece, stored int) {
	c := t.channel.Counters
	c.Messages += uint64(stored)
	c.Duplicates += uint64(p.Msgs.Len() - stored)
	if p.Flags&moldcast.Repaired != 0 {
		c.Repaired += uint64(stored)
	}
	// The new messages of a packet are its last ones, unless it fills a gap.
	skip := p.Msgs.Len() - stored
	if p.Range().Next <= t.Head {
		c.Late += uint64(stored)
		if missing := t.Gaps.Missing(p.Range()); !missing.Empty() {
			skip = min(skip, int(missing.First-p.First))
		}
	} else if t.Gaps.Open() > 0 || t.Gaps.Settling() {
		c.Early += uint64(stored)
	}
	_, fresh := p.Msgs.Split(skip)
	fresh, _ = fresh.Split(stored)
	c.Bytes += fresh.PayloadBytes()
}
