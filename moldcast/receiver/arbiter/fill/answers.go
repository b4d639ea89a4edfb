package fill

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// This file decides whether the answer to a request is stored. The danger is a source that holds another take (another run
// of the sender) with the same numbers. So a request for the gap 11 to 19 includes the stored neighbours 10 and 20:
//
//	the answer has 10 or 20 with equal bytes   it is of our take, and is stored
//	it has one of them with other bytes        it is of another take, and is discarded
//	it has neither                             it is stored only if its source is trusted
//
// A source is trusted for a short time after an equal answer. Messages that rest on trust alone get a discontinuity, a
// doubt that lasts until further answers connect them to a stored message. Takes may begin alike, so equal bytes among
// the first messages do not count if the source has received them before our take.
//
// A source is a MoldUDP64 request server, a recovery stream from another recorder, or a batch server, which is a venue's own
// service and may have a quota. Each take has a repairer. The take's Head is one past its highest stored message.
//
// The Filler has the repairers of one session. A repairer requests what its take lacks, and uses this state:
//
//	t.Gaps             the missing ranges of the take, and when to request them
//	t.Sources          for each source, whether its recent answers were equal to our messages
//	t.Discontinuities  the open doubts about a restart; Admit may open one, and Show may end some
//	rp.proofs          the schedule of the requests that are to end those doubts
//	rp.router          knows the other takes, and whether packets that look like a restart wait for a decision
//	ch.Gap.Sources     the kind of each source

// Answer holds messages from a source of repairs.
type Answer struct {
	merge.Packet
	Source    int            // the index in gap.Config.Sources
	Unchecked moldcast.Range // the range in which a recovery stream has declared discontinuities of its own
	Time      moldcast.Stamp // when the source has received the messages, or 0

	repairer *repairer // is set if the answer is known to be meant for this repairer's take
}

// AsRepair returns the messages of p as repaired ones, with the time of the source.
func (p *Answer) AsRepair() moldcast.Piece {
	piece := p.Packet.AsRepair()
	piece.Time = p.Time
	return piece
}

// Receipt tells a source what to do after Deliver.
type Receipt uint8

// The values of Receipt.
const (
	Stop     Receipt = iota // No more messages of this request are wanted now.
	Continue                // The answers are handled.
	Repeat                  // The disk is being read. The source may deliver the same answers again soon.
)

// FirstAnswer returns the leading packets that continue each other. They count as one answer.
func FirstAnswer(packets []Answer) []Answer {
	n := 1
	for n < len(packets) && packets[n].follows(&packets[n-1]) {
		n++
	}
	return packets[:n]
}

func (p *Answer) follows(before *Answer) bool {
	return p.First == before.Range().Next && p.Unit == before.Unit && p.Sender == before.Sender
}

// IsShared reports whether p is a venue's answer to another customer. Some venues send all answers to one multicast group.
func (p *Answer) IsShared(ch *merge.Channel) bool {
	return p.repairer == nil && ch.Gap.Sources[p.Source].IsBatch()
}

func rangeOf(answer []Answer) moldcast.Range {
	return answer[0].Range().Span(answer[len(answer)-1].Range())
}

// Deliver stores the missing messages of one answer. The answer may not say which take it is for, so it is offered to each
// take, newest first, and also to the router's probes.
func (f *Filler) Deliver(answer []Answer) Receipt {
	ch, first := f.channel, &answer[0]
	for i := range answer {
		if p := &answer[i]; p.IsShared(ch) {
			p.First = f.router.Current.Number(p.First) // It has the 32-bit number from the wire, which may have rolled over.
		} else if p.repairer == nil || slices.Contains(f.repairers, p.repairer) { // The answer for a closed take would look like a restart.
			f.router.NoteAnswer(p.Source, &p.Packet)
		}
	}
	// The first take that stores the answer ends the search. If none does, Repeat outranks Stop.
	receipt := Stop
	for _, rp := range slices.Backward(f.repairers) {
		if receipt != Continue && rp.mayReceive(first) {
			if own := rp.receive(answer); own != Stop {
				receipt = own
			}
		}
	}
	if receipt != Repeat && !ch.Gap.Sources[first.Source].IsStream() {
		ch.Counters.Packets += uint64(len(answer))
	}
	return receipt
}

// mayReceive reports whether p can be meant for the take.
func (rp *repairer) mayReceive(p *Answer) bool {
	source := rp.channel.Gap.Sources[p.Source]
	switch {
	case p.repairer != nil && p.repairer != rp:
		return false
	case source.IsBatch():
		return rp.router.AtVenue(rp.take) // A venue serves only its newest take.
	}
	return rp.take.Name == p.Session && rp.channel.AnswersFor(p.Source, &p.Packet, rp.take.Sender)
}

// receive compares an answer with the stored messages, and stores it if it belongs to the take.
func (rp *repairer) receive(answer []Answer) Receipt {
	t := rp.take
	ch, first := rp.channel, &answer[0]
	whole := rangeOf(answer)
	match := merge.Unknown
	var lastEqual *Answer
	for i := range answer {
		result := t.Compare(&answer[i].Packet)
		if result == merge.Same {
			lastEqual = &answer[i]
		}
		match = max(match, result)
	}
	isFromServer := !ch.Gap.Sources[first.Source].IsStream() && !first.IsShared(ch)
	isOfEarlierDay := rp.leadOf(first) >= continuity.NewDay // A peer that lacks today's session answers from yesterday's.
	showsRestart := match == merge.Different && !isOfEarlierDay
	if isFromServer || showsRestart {
		rp.respondedAt = ch.Now // A source is alive, so the doubt at a failover must not end for lack of a server.
	}
	switch {
	case match == merge.Pending:
		return Repeat
	case match == merge.Different:
		// The difference counts as a conflict only once, and only if nothing explains it: another take, packets that wait
		// for a decision (a probation), or an open discontinuity.
		isSurprise := len(rp.router.Takes) == 1 && rp.router.Probations == 0 && !t.Discontinuities.Touches(whole)
		if t.Sources[first.Source].Reject(ch.Now) && isSurprise {
			ch.Counters.Conflicts++
		}
		return Stop
	case rp.isAheadOfIdleLines(first): // So what this peer has supplied is of another take.
		t.Sources[first.Source].Reject(ch.Now)
		t.Discontinuities.Open(moldcast.Replaced, moldcast.Range{First: t.First, Next: t.HighWaterMark})
		return Stop
	case match == merge.Unknown && !rp.trusts(first), match == merge.Same && rp.mayOnlyBeginAlike(lastEqual):
		rp.checkSource(first.Source, whole)
		return Stop
	case rp.mayEndInLaterTake(&answer[len(answer)-1]):
		return Stop
	case ch.Gap.Sources[first.Source].IsStream() && !t.Writer.Room(first.First):
		return Stop
	}
	if match == merge.Same {
		rp.repeatRefused(first.Source)
	}
	rp.storeAnswer(answer, match)
	return Continue
}

// mayOnlyBeginAlike reports whether the equal packet p may be of an earlier take. A peer that has not seen today's session
// answers from yesterday's, whose first messages may be equal. Only the peer's time for them shows that. A wrong clock looks
// the same, so the source is still used after an equal check of a later message.
func (rp *repairer) mayOnlyBeginAlike(p *Answer) bool {
	isEarlier := rp.leadOf(p) > moldcast.LongestLag
	isChecked := rp.take.Sources[p.Source].WasAcceptedWithin(rp.channel.Now, rp.trustLasts(p.Source))
	return p.First <= moldcast.LongestAlike && isEarlier && !isChecked
}

// isAheadOfIdleLines reports whether a peer has received p before heartbeats of ours that do not announce it. Nothing else can
// contradict a peer that has filled an empty take, so storeAnswer requests that message.
func (rp *repairer) isAheadOfIdleLines(p *Answer) bool {
	t := rp.take
	isEarlier := p.Time != 0 && time.Duration(t.LastStamp-p.Time) > moldcast.LongestLag
	return p.First == rp.unannounced && p.First == t.HighWaterMark && isEarlier
}

// mayEndInLaterTake reports whether p may belong to the take after a restart. That is so if it lies above our head, and a peer has
// received it after our last packet. A peer that has missed the restart continues the old take with the new messages, so its equal
// neighbour shows nothing. A lagging peer looks the same, and is left to the repair that compares both takes.
func (rp *repairer) mayEndInLaterTake(p *Answer) bool {
	t := rp.take
	extendsTake := t.HasMessages() && p.Range().Next > t.Head
	return extendsTake && p.Time > t.LastStamp && (!t.IsCurrent() || rp.router.MayRestart(t))
}

// leadOf returns by how long a peer has received p before this process has received the take. It is 0 if p has no time.
func (rp *repairer) leadOf(p *Answer) time.Duration {
	if p.Time == 0 {
		return 0
	}
	t := rp.take
	receivedSince := min(cmp.Or(t.History.From, t.HeadStamp), t.HeadStamp) // A restarted capture has no earlier History.
	return time.Duration(receivedSince - p.Time)
}

// checkSource requests the newest stored message from a source whose answer was refused for lack of trust. If that message
// is equal, the refused range is requested again. A batch server gets no check, because its requests cost quota.
func (rp *repairer) checkSource(source int, refused moldcast.Range) {
	t := rp.take
	ch := rp.channel
	missing := t.Gaps.Missing(refused)
	if !missing.Empty() && t.HasMessages() && !ch.Gap.Sources[source].IsBatch() && ch.Gap.Pace.Allow(ch.Now) {
		t.Sources[source].NoteRefused(missing)
		rp.check(source, t.Head-1, t.Sender)
	}
}

// repeatRefused requests again what a source has sent before it was trusted.
func (rp *repairer) repeatRefused(source int) {
	t := rp.take
	switch refused := t.Sources[source].Refused(); {
	case refused.Empty():
	case rp.channel.Gap.Sources[source].IsStream():
		t.Gaps.Hurry(rp.channel.Now, refused)
	default:
		rp.request(Request{Range: refused, Source: source, Check: true}, t.Sender)
	}
}

// trusts reports whether p may be stored although it repeats no stored message.
func (rp *repairer) trusts(p *Answer) bool {
	t := rp.take
	ch, source := rp.channel, &t.Sources[p.Source]
	wouldSeeRestart := t.End != 0 || !ch.Overdue(t.ActiveAt()) // The lines are live, or the session has ended.
	switch {
	case source.Continues(ch.Now, p.First): // p is a further packet of an accepted answer.
		return true
	case source.Differs(), rp.router.MayRestart(rp.take):
		return false
	case p.IsShared(ch):
		return wouldSeeRestart && !t.Gaps.ExpectsAnswer(p.Range()) // Our own request gets the same messages with a proof.
	case source.WasAcceptedWithin(ch.Now, rp.trustLasts(p.Source)):
		return true
	case ch.Venue(), !rp.router.Alone(rp.take):
		return false // p may be of another take. For a venue's feed, a peer may even have guessed the channel and the day.
	case !t.HasMessages():
		return true
	}
	// A source that ignores the checks holds none of our messages. If a restart were the reason, live lines would have shown it by then.
	holdsNone := source.NoteUncompared(ch.Now)
	return holdsNone && wouldSeeRestart
}

// trustLasts returns how long a source is trusted after an equal answer. That is just long enough for one more request, so
// that the source has hardly time to restart.
func (rp *repairer) trustLasts(source int) time.Duration {
	switch limits := rp.channel.Gap.Sources[source]; {
	case limits.IsBatch():
		return gap.Forever // A check would cost quota.
	case limits.IsStream():
		return time.Second / 2 // The request needs a new connection and a login.
	}
	return rp.channel.Gap.Pace.Retry(source, 1) // the timeout of a first request
}

// storeAnswer stores the messages of an answer that are known to be missing. Unlike a packet of a line, an answer never
// raises the high-water mark.
func (rp *repairer) storeAnswer(answer []Answer, match merge.Match) {
	t := rp.take
	ch, first := rp.channel, &answer[0]
	whole := rangeOf(answer)
	if !t.HasMessages() && first.Time != 0 {
		rp.unannounced = t.HighWaterMark
		rp.check(first.Source, rp.unannounced, t.Sender)
	}
	var shown continuity.Shown // the range that this answer shows to be of one take
	for i := range answer {
		part := t.Sources[first.Source].Accept(ch.Now, answer[i].First, answer[i].Msgs)
		shown.Range = shown.Span(part.Range)
		shown.Declared = cmp.Or(first.Unchecked, part.Declared)
	}
	isBatch := ch.Gap.Sources[first.Source].IsBatch()
	if isBatch {
		shown.Range = whole // Its answers arrive whole, so none continues another one.
	}
	// A client has requested these messages below the take, so the take now begins with them.
	if first.First < t.First && rp.wanted.Contains(first.First) && !first.IsShared(ch) {
		rp.forClients = gap.ProbeLimiter{}                   // The server has such messages, so further requests need no pause.
		t.ExtendDown(first.First, first.First, t.FirstStamp) // All new numbers count as missing, so fillGaps stores them below.
	}
	// An answer that was compared with no stored message shows nothing in two cases. A batch may consist of the answers to
	// other customers. And if the answer reaches beyond the hole, it has stored messages that could not be read.
	isUnreadable := !t.Gaps.Hole(whole.First).Range.Includes(whole)
	if match == merge.Unknown && (isBatch || isUnreadable) {
		shown = continuity.Shown{}
	}
	t.Gaps.Answered(ch.Now, first.Source, whole)
	rp.proofs.Answered(ch.Now, first.Source, whole)
	var stored uint64
	for i := range answer {
		stored += rp.fillGaps(answer[i].AsRepair(), first.Source, func(missing moldcast.Range) {
			missing.Next = min(t.Gaps.HoleAround(missing).Next, whole.Next)
			rp.admit(missing, shown, nil)
		})
	}
	if ch.Gap.Sources[first.Source].IsStream() {
		ch.Counters.Streamed += stored
	}
	rp.show(shown, first)
}

// show uses a stored answer as a proof: the messages of one answer are of one take, so no restart lies between them. That
// holds only if none of them is still missing.
func (rp *repairer) show(shown continuity.Shown, first *Answer) {
	t := rp.take
	shown.Range = shown.Intersect(t.Stored())
	if missing := t.Gaps.Missing(shown.Range); !missing.Empty() {
		return
	}
	if !rp.proofs.Complete() {
		// The schedule of proofs need not request these boundaries between messages again. That includes a boundary
		// between two adjoining answers, which shown does not count yet.
		progress := continuity.Shown{Range: shown.Range, Declared: first.Unchecked}
		for _, boundaries := range progress.Boundaries() {
			rp.proofs.Fill(rp.channel.Now, gap.Arrival{Range: boundaries, Source: first.Source})
		}
	}
	t.Discontinuities.Show(shown)
}

// fillGaps stores the missing messages of a piece, and calls admit before each range of them.
// The source is gap.Live if nobody has requested them.
func (rp *repairer) fillGaps(rest moldcast.Piece, source int, admit func(moldcast.Range)) (stored uint64) {
	for needless := rest.Range().Len(); ; {
		missing := rp.take.Gaps.Missing(rest.Range())
		if missing.Empty() {
			rp.channel.Counters.Duplicates += needless
			return stored
		}
		admit(missing)
		rest.Cut(int(missing.First - rest.First))
		stored += uint64(rp.take.StoreRepair(rest.Cut(int(missing.Len())), source))
		needless -= missing.Len()
	}
}

// admit is called before the messages r are stored, which no line has delivered. It opens a discontinuity unless shown
// connects them to a stored message. by identifies the sender of unrequested retransmissions, and is nil for an answer.
func (rp *repairer) admit(r moldcast.Range, shown continuity.Shown, by any) {
	t := rp.take
	if !t.HasMessages() {
		if rp.channel.Overdue(t.ActiveAt()) {
			t.Continuity.NoteReplaced() // The lines are silent, so the whole range may be from before a restart.
		}
		t.Continuity.Unlink() // The first message of each line then needs a proof against these messages.
		return
	}
	hole := moldcast.Range{First: t.Head, Next: max(t.HighWaterMark, r.Next)}
	if r.First < t.Head {
		hole = t.HoleAt(r.First).Range
	}
	t.Discontinuities.Admit(continuity.Fill{New: r, Hole: hole, HasLower: r.First > t.Lowest, HasUpper: r.First < t.Head, Shown: shown, By: by})
}
