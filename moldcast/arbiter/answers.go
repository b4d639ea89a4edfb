package arbiter

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/joins"
)

// This file applies the rule of package joins to the answers of all sources.

// Answer holds messages from a source of repairs.
type Answer struct {
	Packet
	Source    int            // the index in gap.Config.Sources
	Unchecked moldcast.Range // the joins that a recovery stream has declared

	take *Take // if the source has chosen its recording for that take
}

// AsRepair returns the messages of p as repaired ones, without a time.
func (p *Packet) AsRepair() moldcast.Piece {
	return moldcast.Piece{First: p.First, Msgs: p.Msgs, Arrival: p.Stamp, Line: moldcast.AnswerLine, Flags: moldcast.Repaired, Header: p.Header}
}

// Receipt tells a source what to do after Deliver.
type Receipt uint8

// The values of Receipt.
const (
	Stop     Receipt = iota // No more messages of this request are wanted now.
	Continue                // The answers are handled.
	Repeat                  // The disk is being read. The source may deliver the same answers again soon.
)

// Deliver stores the missing messages of packets from one source. Packets that continue each
// other count as one answer. A venue's server may also pass those that it has not requested.
func (a *Arbiter) Deliver(now moldcast.Instant, packets []Answer) (receipt Receipt) {
	a.now = now
	for len(packets) > 0 && receipt != Repeat {
		n := 1
		for n < len(packets) && packets[n].follows(&packets[n-1]) {
			n++
		}
		receipt = a.deliver(packets[:n])
		packets = packets[n:]
	}
	return receipt
}

func (p *Answer) follows(before *Answer) bool {
	return p.First == before.Range().Next && p.Unit == before.Unit && p.Sender == before.Sender
}

func (a *Arbiter) deliver(answer []Answer) Receipt {
	first := &answer[0]
	s := a.sessionOf(first)
	if s == nil || first.Kind != moldcast.Data {
		a.Counters.WrongSession += uint64(len(answer))
		return Stop
	}
	if a.isShared(first) {
		for i := range answer {
			answer[i].First = s.current.number(answer[i].First)
		}
	} else {
		s.noteAnswer(answer, a.cfg.Gap.Sources[first.Source])
	}
	receipt := Stop
	for _, t := range slices.Backward(s.takes) {
		if receipt != Continue && t.mayReceive(first) {
			receipt = cmp.Or(t.receive(answer), receipt)
		}
	}
	if receipt != Repeat && !a.cfg.Gap.Sources[first.Source].IsStream() {
		a.Counters.Packets += uint64(len(answer))
	}
	return receipt
}

// isShared reports whether p is from a venue's server, and belongs to no request of ours.
func (a *Arbiter) isShared(p *Answer) bool {
	return p.take == nil && a.cfg.Gap.Sources[p.Source].IsBatch()
}

// sessionOf returns the session that p answers for, or nil.
func (a *Arbiter) sessionOf(p *Answer) *session {
	switch {
	case p.take != nil:
		return p.take.session
	case a.isShared(p):
		return a.find(p.ID())
	}
	return a.named(p.Session)
}

// answersFor reports whether p can be about the stream of snd, which may be nil.
func (p *Answer) answersFor(snd *sender, source gap.Limits) bool {
	return !source.AtSender || snd != nil && snd.addr == p.Sender.Addr()
}

// noteAnswer passes an answer to the probes.
func (s *session) noteAnswer(answer []Answer, source gap.Limits) {
	for _, snd := range s.senders {
		if r := snd.run; r != nil && r.probe.sources != nil && answer[0].answersFor(snd, source) {
			for i := range answer {
				r.noteAnswer(&answer[i])
			}
		}
	}
}

// mayReceive reports whether p can be meant for t.
func (t *Take) mayReceive(p *Answer) bool {
	source := t.arbiter.cfg.Gap.Sources[p.Source]
	switch {
	case p.take != nil && p.take != t:
		return false
	case source.IsBatch():
		return t.atVenue()
	}
	return t.name == p.Session && p.answersFor(t.sender, source)
}

// receive compares an answer with the stored messages, and stores it if it belongs to t.
func (t *Take) receive(answer []Answer) Receipt {
	a, first := t.arbiter, &answer[0]
	whole := first.Range().Span(answer[len(answer)-1].Range())
	match := Unknown
	for i := range answer {
		match = max(match, t.compare(&answer[i].Packet))
	}
	switch {
	case match == Pending:
		return Repeat
	case match == Different:
		// An open join or another take explains the difference.
		isSurprise := len(t.session.takes) == 1 && t.session.runs == 0 && !t.joins.Touches(whole)
		if t.sources[first.Source].Reject() && isSurprise {
			a.Counters.Conflicts++
		}
		return Stop
	case match == Unknown && !t.believes(first):
		t.checkSource(first.Source, whole)
		return Stop
	case a.cfg.Gap.Sources[first.Source].IsStream() && !t.rec.Room(first.First):
		return Stop
	}
	if match == Same {
		t.repeatRefused(first.Source)
	}
	t.storeAnswer(answer, match)
	return Continue
}

// checkSource requests the newest message after an answer was not believed. If that message is equal,
// the refused range is requested again. A batch server is spared, because its requests cost quota.
func (t *Take) checkSource(source int, refused moldcast.Range) {
	a := t.arbiter
	missing, _ := t.gaps.Missing(refused)
	if !missing.Empty() && t.lowest != 0 && !a.cfg.Gap.Sources[source].IsBatch() && a.cfg.Gap.Pace.Allow(a.now) {
		t.sources[source].Refused = missing
		t.check(source, t.head-1, t.sender)
	}
}

// repeatRefused requests again what a source has sent before it was believed.
func (t *Take) repeatRefused(source int) {
	switch refused := t.sources[source].Refused; {
	case refused.Empty():
	case t.arbiter.cfg.Gap.Sources[source].IsStream():
		t.gaps.Hurry(t.arbiter.now, refused)
	default:
		t.request(Request{Range: refused, Source: source, Check: true}, t.sender)
	}
}

// believes reports whether p may be stored behind a join, although it repeats no stored message.
func (t *Take) believes(p *Answer) bool {
	a, source := t.arbiter, &t.sources[p.Source]
	limits := a.cfg.Gap.Sources[p.Source]
	wouldSeeRestart := t.end != 0 || !a.overdue(t.active)
	switch {
	case source.Continues(a.now, p.First, p.Msgs):
		return true
	case source.Differs(), t.mayRestart():
		return false
	case a.isShared(p):
		return wouldSeeRestart && !t.gaps.ExpectsAnswer(p.Range()) // Our own request gets the same messages with a proof.
	case limits.IsBatch():
		return source.Holds(a.now, gap.Forever)
	case source.Holds(a.now, maxDelay+a.cfg.Gap.Pace.Retry(p.Source, 1)):
		return true
	case a.venue(), !t.alone():
		return false // The peer of a venue's feed may have guessed the channel and the day.
	case t.lowest == 0:
		return true
	}
	// The source holds none of our messages. If it has restarted, the lines show that in a moment.
	hasWaited := a.now.Sub(source.Refuse(a.now)) > maxDelay
	return hasWaited && wouldSeeRestart
}

// storeAnswer stores the missing messages of an answer. An answer reveals no others.
func (t *Take) storeAnswer(answer []Answer, match Match) {
	a, first := t.arbiter, &answer[0]
	shown := joins.Shown{Declared: first.Unchecked}
	for i := range answer {
		shown.Range = shown.Span(t.sources[first.Source].Accept(a.now, answer[i].First, answer[i].Msgs))
	}
	whole := moldcast.Range{First: first.First, Next: shown.Next}
	if first.First < t.first && t.wanted.Contains(first.First) && !a.isShared(first) {
		t.forClients = gap.Ration{}
		t.extendDown(first.First, first.First, t.firstStamp)
	}
	if match == Unknown && !t.gaps.Hole(whole.First).Range.Includes(whole) {
		shown = joins.Shown{} // Its stored messages cannot be read any more.
	}
	t.gaps.Answered(a.now, first.Source, whole)
	t.proofs.Answered(a.now, first.Source, whole)
	var stored uint64
	for i := range answer {
		stored += t.fillGaps(&answer[i].Packet, first.Source, func(missing moldcast.Range) {
			missing.Next = min(t.gaps.HoleAround(missing).Next, whole.Next)
			t.admit(missing, shown, nil)
		})
	}
	if a.cfg.Gap.Sources[first.Source].IsStream() {
		a.Counters.Streamed += stored
	}
	t.show(shown, first.Source)
}

// show passes a stored answer to the joins.
func (t *Take) show(shown joins.Shown, source int) {
	shown.Range = shown.Intersect(t.stored())
	if missing, _ := t.gaps.Missing(shown.Range); !missing.Empty() {
		return
	}
	for _, seams := range t.joins.Show(shown) {
		t.proofs.Fill(t.arbiter.now, gap.Arrival{Range: seams, Source: source})
	}
}

// fillGaps stores the missing messages of p, and calls admit before each range of them.
// The source is gap.Live if nobody has requested them.
func (t *Take) fillGaps(p *Packet, source int, admit func(moldcast.Range)) (stored uint64) {
	rest := p.AsRepair()
	for needless := p.Range().Len(); ; {
		missing, at := t.gaps.Missing(rest.Range())
		if missing.Empty() {
			t.arbiter.Counters.Duplicates += needless
			return stored
		}
		admit(missing)
		rest.Cut(int(missing.First - rest.First))
		piece := rest.Cut(int(missing.Len()))
		piece.Time = cmp.Or(at, p.Stamp)
		stored += uint64(t.store(piece, source))
		needless -= missing.Len()
	}
}

// admit precedes the storing of the new messages r, which no line has delivered. by is nil for an answer to us.
func (t *Take) admit(r moldcast.Range, shown joins.Shown, by any) {
	if t.lowest == 0 {
		if t.arbiter.overdue(t.active) {
			t.noteReplaced()
		}
		t.unlinkLines() // Their first message is then compared with the source.
		return
	}
	hole := moldcast.Range{First: t.head, Next: max(t.known, r.Next)}
	if r.First < t.head {
		hole = t.holeAt(r.First).Range
	}
	t.joins.Admit(joins.Fill{New: r, Hole: hole, HasLower: r.First > t.lowest, HasUpper: r.First < t.head, Shown: shown, By: by})
}

// alone reports whether t is the only take that answers could belong to.
func (t *Take) alone() bool {
	s := t.session
	return t.active != 0 && len(s.takes) == 1 && (s.runs == 0 || !slices.ContainsFunc(s.senders, doubted))
}

// doubt makes the sources of a session repeat a stored message, because the run may be a restart.
func (a *Arbiter) doubt(s *session, r *run) {
	unexplained := r.same == 0 && r.fills == 0 && !r.afterCut()
	if !r.doubted && (r.different > 0 || unexplained) {
		r.doubted = true
		s.distrust()
	}
}

func doubted(snd *sender) bool { return snd.run != nil && snd.run.doubted }

// mayRestart reports whether a sender of t seems to have restarted: a doubted run
// has gone back in t, or a newer take is being received.
func (t *Take) mayRestart() bool {
	return slices.ContainsFunc(t.session.senders, func(snd *sender) bool {
		newer := snd.take != nil && snd.take.began > t.began && snd.take.followedBy(snd)
		return newer || doubted(snd) && snd.run.home == t && t.arbiter.goesBack(snd.run.First, snd.run.from)
	})
}

func (s *session) distrust() {
	for _, t := range s.takes {
		t.distrust()
	}
}

func (t *Take) distrust() {
	for i := range t.sources {
		t.sources[i].Forget()
	}
}

// Retransmitted reports whether p looks like an answer. That is so if its numbers
// are known, and the live stream on its line comes from a different socket.
func (a *Arbiter) Retransmitted(p *Packet) bool {
	s := a.find(p.ID())
	return s != nil && p.Kind == moldcast.Data && slices.ContainsFunc(s.senders, func(snd *sender) bool {
		live := snd.line == p.Line && snd.take != nil && a.recent(snd.active)
		return live && p.First < snd.take.known && netip.AddrPortFrom(snd.addr, snd.port) != p.Sender
	})
}
