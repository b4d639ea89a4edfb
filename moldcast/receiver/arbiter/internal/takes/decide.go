package takes

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

// This file ends probations. A probation is a series of packets of one sender that did not simply continue a take (the
// recording of one run of a sender's numbers), and waits in memory. Its target is the take that it is compared with.
//
// decide runs after each packet of a probation and at each poll. It lets judge.go decide, and then does one of these:
//
//	suspectRestart   keeps waiting
//	continueTarget   stores the packets in the target
//	move             stores them in another open take, such as one that a faster line has begun
//	beginTake        creates a take for them
//	reject           keeps their messages as strays
//
// pr.same, pr.different and pr.fills count the packets of a probation that equal stored messages of the target, contradict
// them, or fit a hole. The channel is Offline in an import of files.
// pr.expected is the number that the sender would have sent next in the target.
//
// The Router assigns the packets of one session to its open Takes, and each of its senders has at most one probation. The Head of
// a take is one past its highest stored message, and its HighWaterMark one past the highest that is known to exist. A take is
// dormant until a sender continues it. Take.Number converts a number to the take's own, which differs only after a roll-over.

const (
	// undecidedAfter is longer than most decisions take.
	undecidedAfter = 10 * time.Millisecond

	// diskWait is how much longer than usual a decision waits for the disk.
	diskWait = 10 * time.Second
)

// DecideAll ends the probations about which enough is known, or all if force is set. It then marks the takes whose packets
// still wait.
func (r *Router) DecideAll(force bool) {
	for _, snd := range r.senders {
		if snd.probation != nil {
			r.decide(snd, force)
		}
	}
	for _, t := range r.Takes {
		t.SetUndecided(r.isUndecided(t))
	}
}

// isUndecided reports whether killing the process now could lose packets of t, or of its successor, without a trace. That
// is so while a probation with new messages or unsequenced packets has waited for 10 ms or more. The first packets of
// another day do not count, because the holes and hours of their own take would show the loss.
func (r *Router) isUndecided(t *merge.Take) bool {
	for _, snd := range r.senders {
		pr := snd.probation
		hasWaited := pr != nil && pr.target == t && r.channel.Now.Sub(pr.began) >= undecidedAfter
		if hasWaited && slices.ContainsFunc(pr.Packets, pr.isNew) && !pr.mayBeOfOtherDay() {
			return true
		}
	}
	return false
}

// decide ends the probation of snd if enough is known, or if force is set.
func (r *Router) decide(snd *sender, force bool) {
	pr := snd.probation
	if r.channel.Now < r.RetryAt { // The archive has just failed to create a take.
		return
	}
	if pr.target == nil && r.Current != nil {
		// Another sender has begun the session meanwhile.
		for _, p := range r.endProbation(snd) {
			r.Route(&p.Packet)
		}
		return
	}
	pr.prolong() // An import may wait longer.
	// The decision cannot wait if the waiting packets have used up their memory, or the disk is far too slow.
	force = force || r.channel.IsFull() || r.channel.Now >= pr.due.Add(diskWait)
	var d decision
	if pr.target == nil {
		d = r.judgeFirst(pr, force)
	} else {
		if !pr.compare(force) { // The stored messages are still being read.
			return
		}
		if t := r.begunElsewhere(pr); t != nil {
			r.move(snd, t)
			return
		}
		d = pr.judge(pr.weighEvidence(force), r.isOnSecondLine(pr))
	}
	switch {
	case d == wait:
		r.suspectRestart(pr)
		return
	case d == stale: // These are heartbeats or ends from a site that the feed has left.
		pr.target.Outvote(snd.Sender)
		r.reject(snd)
		return
	case d == reject:
		r.endUnconfirmed(snd)
		return
	case d == sameTake && (pr.same > 0 || pr.afterCut()):
		// No other take can match if pr has equal bytes, or follows a short loss.
		r.continueTarget(snd)
		return
	}
	restarted := d != sameTake || pr.conflicts()
	switch other, pending := r.otherTake(snd, restarted); {
	case other != nil:
		r.move(snd, other)
	case pending && !force: // A later call decides, when the disk has been read.
	case d == sameTake:
		r.continueTarget(snd)
	default: // Any other decision is the reason for a new take.
		r.beginTake(snd, d)
	}
}

// judgeFirst judges a probation of a session that has no take.
func (r *Router) judgeFirst(pr *probation, force bool) decision {
	switch {
	case !pr.Empty(), r.channel.NamesSessions: // It spans messages, or the user has selected this session by name.
		return firstTake
	case pr.Packets[0].Kind == moldcast.End && r.host.HasOtherSender(pr.sender.Line, pr.sender.Addr):
		return stale // It is the end of a session that was never received.
	case len(pr.Packets) > 1, r.channel.Offline:
		return firstTake
	}
	// A single packet without messages is not worth a recording.
	return evidence{final: force || !r.channel.Recent(pr.began)}.waitOrReject()
}

// suspectRestart is called while pr waits. If pr may be a restart, the sources of repairs may already hold the new take.
// So they are no longer trusted until they repeat a stored message.
func (r *Router) suspectRestart(pr *probation) {
	unexplained := pr.same == 0 && pr.fills == 0 && !pr.afterCut()
	if !pr.isSuspect && (pr.different > 0 || unexplained) {
		pr.isSuspect = true
		r.distrust()
	}
}

// hasSuspectProbation reports whether snd waits with packets that may be a restart.
func (snd *sender) hasSuspectProbation() bool { return snd.probation != nil && snd.probation.isSuspect }

// otherTake looks for an open take other than the target that holds the bytes of the probation of snd. If restarted is
// set, it also accepts a newer take that another line has just begun, or that waits for its first number.
// pending says that a comparison waits for the disk.
func (r *Router) otherTake(snd *sender, restarted bool) (found *merge.Take, pending bool) {
	pr, newer := snd.probation, true
	for _, t := range slices.Backward(r.Takes) {
		if t == pr.target {
			newer = false
			continue
		}
		if pr.mayOnlyBeginLike(t) { // Each day may begin with these messages, so equal bytes would prove nothing.
			continue
		}
		switch pr.compareEnds(t) {
		case merge.Same:
			return t, false
		case merge.Pending:
			pending = true
		case merge.Unknown: // t holds none of these numbers.
			if found == nil && newer && (pr.mayHaveBegunWith(t, restarted) || restarted && r.Awaited(t)) {
				found = t
			}
		}
	}
	return found, pending
}

// continueTarget adds the probation of snd to its target.
func (r *Router) continueTarget(snd *sender) {
	pr, t := snd.probation, snd.probation.target
	mayBeOtherTake := pr.changesAddressInSilence(r.storedSenders) || pr.followsSeqRegression(r.storedSenders)
	if pr.First <= t.Head && mayBeOtherTake { // A skip after a silence is a discontinuity anyway.
		t.BecomeUnsure(pr.First, pr.began) // The next new message gets a discontinuity, a recorded doubt about a restart.
	}
	packets := r.endProbation(snd)
	if pr.unproven() { // The disk was too slow to compare the repeated messages.
		snd.Continuity.Suspect(moldcast.Late)
	}
	if snd.Take() != t {
		// snd joins t, as if it had sent the messages below high.
		high := min(pr.First, t.HighWaterMark)
		first := &packets[0].Packet
		isPartOfImport := r.channel.Offline && (pr.same == 0 || first.Timed() && t.TimeApart(first) <= r.channel.Silence())
		if !pr.targetLive && !isPartOfImport {
			// A sender that repeats the take is compared until it reaches the head.
			high = pr.expected
		}
		snd.Follow(t, high, pr.port)
	}
	if t.IsDormant() && pr.First > t.HighWaterMark { // t was only loaded, and messages were sent while no capture ran.
		t.ContinueAbove(snd.Sender, pr.First, packets[0].Stamp)
	}
	if !pr.targetLive {
		t.EndSilence(r.channel.Now)
	}
	snd.Activate(t)
	r.acceptAll(t, snd, packets)
}

// endUnconfirmed ends a probation that nothing has confirmed.
func (r *Router) endUnconfirmed(snd *sender) {
	if r.channel.Offline {
		r.storeUnconfirmed(snd)
	} else {
		r.reject(snd)
	}
}

// reject keeps the messages in the probation of snd as strays.
func (r *Router) reject(snd *sender) {
	pr := snd.probation
	packets := r.endProbation(snd)
	snd.rejected = pr
	if pr.different > 0 && snd.BelongsTo(pr.target) && snd.Near(pr.Next, pr.target.Head, continuity.NearPackets) {
		snd.Continuity.Suspect(moldcast.Conflict) // Its next packet may continue either stream.
	}
	for _, p := range packets {
		switch {
		case p.First == 0: // Nothing speaks against a packet without a number.
			r.routeUnnumbered(snd, &p.Packet)
		case pr.different > 0:
			r.channel.Counters.Packets++
			r.channel.Counters.Conflicts += uint64(p.Msgs.Len())
		default:
			r.channel.Counters.Implausible++
		}
		r.keepStray(pr.target, &p.Packet)
	}
}

// keepStray stores the messages of p beside the take t, unless an open take of the same day holds them. Two days may begin
// alike. t may be nil only if p has no messages.
func (r *Router) keepStray(t *merge.Take, p *merge.Packet) {
	holdsIt := func(o *merge.Take) bool {
		isOfSameDay := moldcast.SameDay(p.Stamp, o.LastStamp) || r.channel.Offline && o.TimeApart(p) < continuity.NewDay
		return isOfSameDay && o.Holds(p)
	}
	if p.Kind == moldcast.Data && !slices.ContainsFunc(r.Takes, holdsIt) {
		t.Refuse(p)
	}
}

// move makes snd follow t instead of its target, and stores the packets of its probation there.
func (r *Router) move(snd *sender, t *merge.Take) {
	pr := snd.probation
	packets := r.endProbation(snd)
	high := t.Number(pr.First) // snd joins t, as if it had sent the messages below high.
	if t.IsDormant() && t.HasMessages() {
		high = t.Head
	}
	snd.ResetFor(t, high, pr.port)
	snd.Activate(t)
	if pr.target != nil && pr.target.Followers() == 0 {
		pr.target.ConfirmEnd() // No sender is left that could contradict its End of Session.
	}
	packets[0].First = t.Number(packets[0].First)
	r.accept(t, snd, &packets[0].Packet)
	for _, p := range packets[1:] {
		r.Route(&p.Packet) // The probation may contain the next restart.
	}
	r.Elect()
}

// beginTake creates a take for the probation of snd.
func (r *Router) beginTake(snd *sender, cause decision) {
	pr := snd.probation
	switch t, err := r.createTake(&pr.Packets[0].Packet, string(cause)); err {
	case nil:
		if cause == followsEnd { // The sender may also have continued after its End of Session, so that end is put in doubt.
			old := pr.target
			old.Discontinuities.Open(moldcast.Conflict, old.Continuity.RangeToNeighbour(old.Head))
		}
		first, stamp := t.Number(pr.First), pr.Packets[0].Stamp
		if pr.reset {
			t.StartIgnoringFrom(first, stamp) // No lower numbers exist, so they are not requested.
		} else {
			t.Start(first, stamp)
		}
		pr.doubtEarlyRestart()
		r.move(snd, t)
	case errTooManyTakes:
		r.reject(snd)
	case ErrUnwanted:
		r.channel.Counters.WrongSession += uint64(len(r.endProbation(snd)))
	default:
		r.RetryAt = r.channel.Now.Add(SinkRetry)
	}
}

// doubtEarlyRestart is called when pr leaves its target for a new take. If the target has only its first numbers, another line
// may lose the restart and then hit the next number:
//
//	line A   1 2 3 4   1 2 3 4 5 6 …
//	line B   1 2 3 4           5 6 …
//
// So whatever other lines add to the target around that time is in doubt.
func (pr *probation) doubtEarlyRestart() {
	t, reached := pr.target, pr.sender.Reached() // It is 0 if that line has lost all packets.
	if t == nil || t.IsDormant() || pr.newAddress || pr.channel.Offline || cmp.Or(reached, t.Head) > merge.MaxRepeat {
		return
	}
	t.HasRestarted = true
	if t.Head > reached && pr.began.Sub(t.StoredAt) <= lineWait && t.End == 0 {
		t.Discontinuities.Open(moldcast.Conflict, moldcast.Range{First: max(reached, 2) - 1, Next: t.Head})
	}
}

var errTooManyTakes = errors.New("too many takes are open")

// createTake adds an empty take for its first packet. If too many takes are open, it first closes an unused one.
func (r *Router) createTake(first *merge.Packet, cause string) (*merge.Take, error) {
	if len(r.Takes) >= r.channel.Limits.Takes {
		i := slices.IndexFunc(r.Takes, r.isUnused)
		if i < 0 {
			return nil, errTooManyTakes
		}
		r.host.CloseTake(r.Takes[i])
	}
	t, err := r.host.CreateTake(first, cause)
	if err != nil {
		return nil, err
	}
	r.distrust()
	r.Takes = append(r.Takes, t)
	if r.Current == nil {
		r.Current = t
	}
	t.SetCurrent(t == r.Current)
	return t, nil
}

// distrust makes each source of repairs repeat a stored message before its answers are trusted again.
func (r *Router) distrust() {
	for _, t := range r.Takes {
		t.Distrust()
	}
}
