package takes

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file is the path of each packet through the Router. It relies on these parts of other files:
//
//   - r.channel has the current time, the limits and the counters that all sessions of the channel share.
//   - A probation (probation.go) compares its packets with one take, its target. It counts in different the packets whose bytes
//     contradict that take, and in rivals the packets that have continued the take since the probation last grew.
//   - Some feeds have numbers of 32 bits, which roll over. Take.Number converts such a number to the take's own count.
//   - Near(a, b, n) reports whether at most n packets of a sender lie between two numbers.

// SinkRetry is the pause after an error of the archive.
const SinkRetry = 100 * time.Millisecond

// Host opens and closes the takes of a Router.
type Host interface {
	// CreateTake returns a new take for its first packet. See arbiter.Sink for the cause.
	CreateTake(first *merge.Packet, cause string) (*merge.Take, error)

	// CloseTake closes a take, and calls Router.Remove.
	CloseTake(*merge.Take)

	// HasOtherSender reports whether another address on the line is sending any session.
	HasOtherSender(line int, old netip.Addr) bool
}

// ErrUnwanted is the error of a Host that refuses a take for good. After any other error, the call is repeated.
var ErrUnwanted = errors.New("the recording is not wanted")

// A Router assigns each packet of one session to a take, which is the recording of one run of a sender's numbers.
//
// A packet that does not fit may be late or damaged, or the first one after a restart. Only later packets show which. So
// the Router stores a packet at once if it certainly continues the take of its sender, and keeps any other in a probation
// until decide has enough evidence. A sender has at most one probation, and the established stream is stored meanwhile:
//
//	5000 5001   continue take 1, and are stored at once
//	1           goes back with other bytes, and begins a probation
//	2 … 16      join the probation, and confirm it; take 2 begins with all 16 packets
//
// Had 5002, 5003, … followed instead of 2, they would have been stored, and packet 1 kept as a stray.
// Other packages only read the fields, except RetryAt.
type Router struct {
	Takes      []*merge.Take    // the open ones, oldest first
	Current    *merge.Take      // nil before the first take
	Probations int              // the number of probations that wait for a decision
	Loaded     bool             // The stored takes are known.
	RetryAt    moldcast.Instant // Nothing is decided before this instant, because the archive has failed.

	channel       *merge.Channel
	host          Host
	senders       []*sender
	storedSenders []netip.Addr // the addresses that the current stored take lists
	reset         reset        // the newest sequence reset that the venue has announced
	checks        []Check      // the buffer for the result of Checks
}

// A sender is one address on one line (one of the redundant copies of the feed), with the state that only the Router needs.
// High is the next number expected of it. Last is its position before a pause, and Previous that before a restart.
type sender struct {
	*merge.Sender
	channel    *merge.Channel
	stamp      moldcast.Stamp // of its newest packet
	repeatable moldcast.Seq   // the number of its newest packet, if the venue may use that once more
	probation  *probation     // nil unless packets wait for a decision
	rejected   *probation     // its last rejected probation, without the packets; see continueRejected
}

// NewRouter returns a Router without takes. Call Begin before the first packet.
func NewRouter(ch *merge.Channel, host Host) *Router { return &Router{channel: ch, host: host} }

// Begin sets the stored takes, the current one last, and the addresses that have sent that one.
func (r *Router) Begin(stored []*merge.Take, senders []netip.Addr) {
	r.Takes = stored
	r.storedSenders = senders
	r.Loaded = true
	if len(stored) > 0 {
		r.Current = stored[len(stored)-1]
		r.Current.RecallCurrent()
	}
}

// Remove forgets a closed take.
func (r *Router) Remove(t *merge.Take) {
	r.Takes = slices.DeleteFunc(r.Takes, func(o *merge.Take) bool { return o == t })
	for _, snd := range r.senders {
		snd.Forget(t)
	}
}

// Finish decides about all waiting packets, because no more arrive.
func (r *Router) Finish() {
	const force = true
	const restarts = 16 // A decision can begin another probation, if the sender has restarted twice.
	for range restarts {
		r.DecideAll(force)
	}
	for _, snd := range r.senders {
		switch pr := snd.probation; {
		case pr == nil:
		case pr.target != nil:
			r.reject(snd)
		default: // The archive has failed to create the first take.
			pr.Discard(r.channel)
			r.endProbation(snd)
		}
	}
}

// IsInStep reports whether Route may treat a batch as one packet. That is so if it continues its sender exactly and at once, while
// nothing waits for a decision.
func (r *Router) IsInStep(p *merge.Packet) bool {
	snd := r.findSender(p)
	if r.Probations > 0 || snd == nil || snd.Take() == nil || snd.Previous().Take() != nil {
		return false
	}
	t := snd.Take()
	isPrompt := r.channel.Recent(snd.ActiveAt()) && time.Duration(p.Stamp-snd.stamp) <= r.channel.Heartbeat
	return isPrompt && t.Number(p.First) == snd.High() && t.IsInStep(p)
}

// Route passes a packet to the take of its sender, or to a probation.
func (r *Router) Route(p *merge.Packet) {
	if r.channel.Feed.Counts == feed.CountsArrivals {
		r.routeArrival(p) // The feed has no sequence numbers, so its datagrams are numbered as they arrive.
		return
	}
	snd := r.senderOf(p)
	if snd == nil {
		r.channel.Counters.WrongSession++
		if r.Current != nil {
			r.keepStray(r.Current, p)
		}
		return
	}
	if r.channel.Feed.RollsOver {
		p.First = r.targetOf(snd, p).Number(p.First)
	}
	if snd.repeats(p) { // The venue has reused a number, so p is kept as a packet without one.
		p.Kind = moldcast.Unsequenced
		p.First = 0
		p.Msgs = moldcast.Messages{}
	}
	if p.First == 0 {
		r.routeUnnumbered(snd, p)
		return
	}
	snd.repeatable = 0
	if p.Repeatable {
		snd.repeatable = p.First
	}
	r.routeNumbered(snd, p)
}

// routeNumbered routes a packet with a sequence number. Nearly all packets continue the take of their sender, and
// leave at the call of accept. A probation that p does not fit is decided first, and p is then routed again.
func (r *Router) routeNumbered(snd *sender, p *merge.Packet) {
	if !r.screen(snd, p) {
		r.channel.Counters.Packets++
		return
	}
	snd.Continuity.NoteSize(p.Size())
	// During a pause the sender may have restarted. Arrival times show a pause
	// even if this process was suspended.
	if snd.Take() != nil && (!r.channel.Recent(snd.ActiveAt()) || r.channel.Paused(snd.stamp, p)) {
		snd.Pause()
	}
	snd.stamp = p.Stamp
	if snd.Previous().Take() != nil && snd.probation == nil {
		r.returnIfContinued(snd, p)
	}
	if snd.Take() != nil && !snd.probationClaims(p) && r.continues(snd, p) {
		r.accept(snd.Take(), snd, p)
		return
	}
	if r.routeIfImported(snd, p) {
		return
	}
	if pr := snd.probation; pr != nil && pr.isBrokenBy(p) {
		pr.consecutive = false // Packets in random order are not a stream.
		if pr.resumesTarget(p) {
			pr.noteRival()
			// The sender may also have restarted, and then been cut off.
			snd.Continuity.Interrupt()
			snd.Continuity.Suspect(moldcast.Skipped)
		}
		const force = true
		r.decide(snd, force)
		if snd.probation != pr {
			r.Route(p)
			return
		}
	}
	r.addToProbation(snd, p)
	r.decide(snd, false) // Without force, the probation stays if the evidence is not enough yet.
}

// screen notes the number that p reports. It returns false if p is a heartbeat or an end that must be ignored.
func (r *Router) screen(snd *sender, p *merge.Packet) bool {
	snd.NoteReport(r.channel.Now, p)
	if p.Kind == moldcast.Data {
		return true
	}
	if t := r.targetOf(snd, p); t != nil {
		pr := snd.probation
		// p continues waiting packets that contradict the take, or that reuse numbers which retention has deleted.
		followsRestart := pr != nil && p.First == pr.Next && (pr.conflicts() || pr.repeatsPruned())
		return t.ScreenControl(snd.Sender, p, followsRestart)
	}
	return !snd.IsOutvoted() // An outvoted address is a site that the feed has left.
}

// targetOf returns the take that the packets of snd are compared with, or nil.
func (r *Router) targetOf(snd *sender, p *merge.Packet) *merge.Take {
	if snd.probation != nil {
		return snd.probation.target
	}
	if t := snd.PresentOrLast().Take(); t != nil {
		return t
	}
	return r.Nearest(p)
}

func (r *Router) findSender(p *merge.Packet) *sender {
	for _, snd := range r.senders {
		if snd.Line == p.Line && snd.Addr == p.Sender.Addr() {
			return snd
		}
	}
	return nil
}

// senderOf finds or adds the sender of p. It returns nil if the table is full.
func (r *Router) senderOf(p *merge.Packet) *sender {
	if snd := r.findSender(p); snd != nil {
		return snd
	}
	if len(r.senders) >= r.channel.Limits.Senders {
		return nil
	}
	isListed := slices.Contains(r.storedSenders, p.Sender.Addr())
	snd := &sender{channel: r.channel, Sender: merge.NewSender(r.channel.Now, p, isListed)}
	r.senders = append(r.senders, snd)
	return snd
}

// returnIfContinued moves snd back to its previous take if p continues that one.
// The packet is then late, or the restart was only a few damaged packets.
func (r *Router) returnIfContinued(snd *sender, p *merge.Packet) {
	old := snd.Previous()
	q, samePort := old.Take().Number(p.First), old.Port() == snd.Port()
	fitsOld := p.Sender.Port() == old.Port() && snd.Near(q, old.High(), ConfirmPackets)
	isNearerToNew := continuity.Distance(p.First, snd.High()) < continuity.Distance(q, old.High())
	fitsNew := isNearerToNew || snd.Near(p.First, snd.High(), continuity.NearPackets)
	switch {
	case !r.channel.Recent(old.ActiveAt()), samePort && snd.Near(snd.High(), old.High(), continuity.NearPackets):
		snd.ForgetPrevious() // The two takes cannot be distinguished any more.
	case !fitsOld, samePort && fitsNew: // p stays with the new take.
	case merge.MatchOf(old.Take().Writer.CompareRecent(q, p.Msgs)) != merge.Different:
		// p fits the old take, and no stored bytes contradict it.
		p.First = q
		snd.ReturnToPrevious()
	}
}

// probationClaims reports whether p belongs to the probation of snd rather than to its take. One address may send both
// streams at once. The source port tells them apart if it differs, and else the nearer number does.
func (snd *sender) probationClaims(p *merge.Packet) bool {
	pr, port := snd.probation, p.Sender.Port()
	switch {
	case pr == nil:
		return false
	case (port == pr.port) != (port == snd.Port()): // The port matches exactly one of the two.
		return port == pr.port
	}
	return continuity.Distance(p.First, pr.Next) <= continuity.Distance(p.First, snd.High())
}

// continues reports whether p certainly belongs to the take of snd.
func (r *Router) continues(snd *sender, p *merge.Packet) bool {
	t := snd.Take()
	switch {
	case r.resets(snd, p), snd.goesBackInEmpty(t, p):
		return false
	case r.channel.GoesBack(p.First, snd.High()):
		return snd.probation == nil && t.FitsHole(p.Range())
	case t.EndsBefore(p):
		return false
	case snd.mayHideReset(p.First, t), t.SkipsUnchecked(snd.Sender, p): // The skip may hide a reset or a restart.
		return false
	case snd.contradictsLikeRestart(p):
		return false
	case p.First > t.HighWaterMark && p.Sender.Port() != snd.Port(): // A restarted sender usually has another port.
		return snd.Near(p.First, t.HighWaterMark, continuity.NearPackets)
	}
	return !r.channel.Jumps(p.First, t.HighWaterMark)
}

// contradictsLikeRestart reports whether p has other bytes than the stored messages, at a number that a standby does not explain.
func (snd *sender) contradictsLikeRestart(p *merge.Packet) bool {
	isOlder := p.First+merge.MaxRepeat < snd.High() // It goes back further than a standby would.
	return isOlder && p.Kind == moldcast.Data && merge.MatchOf(snd.Take().Writer.CompareRecent(p.First, p.Msgs)) == merge.Different
}

// goesBackInEmpty reports whether t has no message to compare, and p lies below what snd itself has announced in it. The
// announced messages are then lost, and those of a restart must not take their place.
func (snd *sender) goesBackInEmpty(t *merge.Take, p *merge.Packet) bool {
	isOnlyOvertaken := time.Duration(p.Stamp-t.LastStamp) <= continuity.ReorderWindow
	return !t.HasMessages() && snd.BelongsTo(t) && p.First < snd.Reached() && !isOnlyOvertaken && !snd.channel.Offline
}

// addToProbation adds p to the probation of snd, and begins one if necessary.
func (r *Router) addToProbation(snd *sender, p *merge.Packet) {
	if snd.probation == nil {
		r.beginProbation(snd, p)
	} else if p.First == snd.probation.Next {
		snd.probation.consecutive = true
	}
	pr := snd.probation
	pr.First = min(pr.First, p.First)
	pr.Next = max(pr.Next, p.Range().Next)
	pr.rivals = 0
	pr.Queue.Push(r.channel, p)
}

// beginProbation gives snd an empty probation for p, and converts p to the numbers of its target.
func (r *Router) beginProbation(snd *sender, p *merge.Packet) {
	pr := &probation{
		channel: r.channel, sender: snd, target: snd.Take(), followsTarget: snd.Take() != nil,
		port: p.Sender.Port(), began: r.channel.Now, due: r.channel.Now.Add(2 * r.channel.Heartbeat), reset: r.resets(snd, p),
	}
	switch {
	case pr.followsTarget: // The target is the take of snd.
	case r.staysWithLast(snd, p):
		pr.target = snd.Last().Take()
	default:
		pr.target = r.Nearest(p)
	}
	p.First = pr.target.Number(p.First)
	pr.Range = p.Range()
	if t := pr.target; t != nil {
		pr.expected = cmp.Or(snd.High(), t.Head)
		pr.targetLive = r.channel.Recent(t.ActiveAt()) && !r.channel.Paused(t.LastStamp, p)
		if !pr.targetLive && !r.channel.Offline { // A take without messages has stopped at the number of its last heartbeat.
			pr.expected = cmp.Or(pr.expected, t.HighWaterMark)
		}
		pr.newPort = snd.Last().Take() == t && snd.Last().Port() != pr.port
		pr.newAddress = !snd.BelongsTo(t) && len(t.SendersOn(snd.Line)) > 0
		pr.leavesEmpty = snd.goesBackInEmpty(t, p)
		if !pr.targetLive {
			t.ConfirmEnd() // Nothing has contradicted an End of Session during the silence.
		}
		pr.continueRejected(snd.rejected)
	}
	// A heartbeat or end from a new address waits for the next packet of the established sender, which may be idle.
	if !snd.BelongsTo(pr.target) && p.Kind != moldcast.Data {
		pr.due = r.channel.Now.Add(2 * r.channel.Interval())
	}
	if p.Reset && !r.beganWith(pr.target, p) {
		r.announce(reset{target: pr.target, first: p.First, at: r.channel.Now})
	}
	snd.probation = pr
	snd.rejected = nil
	r.Probations++
}

// staysWithLast reports whether p is compared with the take that snd followed before a pause, and not with the current one.
func (r *Router) staysWithLast(snd *sender, p *merge.Packet) bool {
	last, current := snd.Last(), r.Current
	t := last.Take()
	switch {
	case t == nil:
		return false
	case p.First == last.High():
		return true
	case r.channel.Offline: // The time of a packet selects its take.
		return false
	}
	isNearer := continuity.Distance(p.First, last.High()) <= continuity.Distance(p.First, current.HighWaterMark)
	if t.Began <= current.Began { // Only a slow line still delivers the take before a restart.
		return isNearer && p.First > last.High() && time.Duration(p.Stamp-current.FirstStamp) <= lineWait
	}
	return isNearer // snd has begun a newer take, which is not current yet.
}

func (r *Router) endProbation(snd *sender) []*waitingPacket {
	pr := snd.probation
	snd.probation = nil
	r.Probations--
	return pr.PopAll(r.channel)
}

// accept passes a packet to a take.
func (r *Router) accept(t *merge.Take, snd *sender, p *merge.Packet) {
	if continues := t.Accept(snd.Sender, p); continues && r.Probations > 0 {
		r.noteRival(snd, p)
	}
}

func (r *Router) acceptAll(t *merge.Take, snd *sender, packets []*waitingPacket) {
	for _, p := range packets {
		p.Proved = p.match == merge.Same
		if p.match == merge.Pending { // The disk was too slow to show that it is a duplicate.
			t.Refuse(&p.Packet)
		}
		if p.match == merge.Different {
			t.RecordConflict(snd.Sender, &p.Packet)
		} else {
			r.accept(t, snd, &p.Packet)
		}
	}
}

// noteRival tells the probations on the line of rival that the established stream has continued with p, which speaks
// against a restart. A site that the feed has left may still send heartbeats, so those do not count against the messages
// of another address.
func (r *Router) noteRival(rival *sender, p *merge.Packet) {
	for _, snd := range r.senders {
		pr := snd.probation
		if pr == nil || snd.Line != rival.Line || pr.target != rival.Take() {
			continue
		}
		if p.QueuedAt != 0 && p.Stamp < pr.Packets[0].Stamp { // It has arrived before the probation, and has only waited in another one.
			continue
		}
		// A heartbeat counts only against its own address, or against a probation without messages.
		if p.Kind == moldcast.Data || snd == rival || pr.data == 0 {
			pr.noteRival()
		}
	}
}
