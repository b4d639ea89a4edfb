package takes

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

const (
	// ConfirmPackets is how many packets in a row are a stream, and not a few isolated ones.
	ConfirmPackets = 16

	// maxEqual is the size in bytes up to which a probation that only repeats stored messages may extend its wait.
	maxEqual = 8 << 20
)

// A probation is a series of packets of one sender that does not simply continue a take (the recording of one run of a
// sender's numbers). The word is RTP's (RFC 3550, A.1). The packets wait in memory, and none is stored until the Router
// has decided where all of them belong.
//
// Meanwhile the probation collects evidence against one take, its target. Suppose that the target holds 1 to 5000:
//
//	1 2 3 … with other bytes       different and streak grow: the sender has restarted
//	4990 4991 … with equal bytes   same grows: a standby repeats the newest messages
//	900000, and then 5001 5002 …   rivals grows: the old stream continues, so 900000 was a stray packet
//
// This file collects the evidence. conditions.go interprets it, and judge.go decides.
type probation struct {
	Queue
	moldcast.Range // from its lowest to its highest number
	packetCounts
	channel    *merge.Channel
	target     *merge.Take // the take that it would continue; nil in a new session
	sender     *sender
	expected   moldcast.Seq     // the number that the sender would have sent next in target
	port       uint16           // the source port of its first packet
	began, due moldcast.Instant // at due, the normal waiting time is over

	followsTarget bool // its sender followed target when the probation began
	newAddress    bool // target has had only other senders on its line
	newPort       bool // its sender used another port before a pause
	targetLive    bool // target was receiving packets when the probation began
	reset         bool // it begins with a sequence reset that the venue has announced
	leavesEmpty   bool // it begins below the heartbeats of its sender, in a target without messages
	isSuspect     bool // it may be a restart, so the sources of repairs are no longer trusted

	// A rival is a packet that continues target on the same line.
	rivals  int // since the last packet of the probation
	rivalAt moldcast.Instant

	probe probe // asks the sources of repairs whether one take holds both the probation and its target
}

// packetCounts counts the packets of a probation by the result of their comparison with its target.
type packetCounts struct {
	compared, data, ends   int  // all packets so far; those with messages; the End of Session packets
	same, different, fills int  // packets with equal bytes; with other bytes; that fit a hole
	agreeing               int  // equal packets since the last conflict
	streak                 int  // packets since the last equal or rival one
	consecutive            bool // one packet has exactly continued another
	unread                 bool // the stored messages for a packet could not be read in time
}

// isBrokenBy reports whether p cannot be part of pr, so that pr must be decided before p is routed.
func (pr *probation) isBrokenBy(p *merge.Packet) bool {
	// isFar means that p looks like a restart, or lies implausibly far above pr. isNear means that at most ConfirmPackets
	// packets lie between the two.
	isFar := pr.channel.GoesBack(p.First, pr.Next) || pr.channel.Jumps(p.First, pr.Next)
	isNear := pr.sender.Near(p.First, pr.Next, ConfirmPackets)
	return pr.resumesTarget(p) || isFar && !isNear
}

// resumesTarget reports whether p returns from the conflicts in pr to the place where its sender had left the target.
// After a pause, the real stream waits in a probation too. It must not join damaged packets there, and confirm them.
func (pr *probation) resumesTarget(p *merge.Packet) bool {
	snd := pr.sender
	// p is near the number that was expected in the target, and not near the end of pr.
	skipsToHead := snd.Near(p.First, pr.expected, continuity.NearPackets) && !snd.Near(p.First, pr.Next, continuity.NearPackets)
	return snd.BelongsTo(pr.target) && pr.different > 0 && skipsToHead
}

func (pr *probation) noteRival() {
	pr.rivals++
	pr.streak = 0
	pr.rivalAt = pr.channel.Now
}

// continueRejected lets pr inherit the evidence of a probation that it exactly continues.
// On a very quiet feed, each packet of a restart arrives after the previous probation was rejected.
// The same holds for a slow test sender beside the venue.
func (pr *probation) continueRejected(old *probation) {
	continuesOld := old != nil && old.target == pr.target && old.Next == pr.First
	// For the target's own address, the old evidence holds only if the target has been silent since.
	if continuesOld && (pr.newAddress || pr.target.ActiveAt() <= old.began) {
		pr.First = old.First
		pr.consecutive = true
		pr.streak = old.streak
		pr.different = old.different
	}
}

// compare compares the new packets of pr with its target. It returns false while
// the disk is being read, unless the decision cannot wait.
func (pr *probation) compare(force bool) bool {
	for _, p := range pr.Packets[pr.compared:] {
		if p.Kind == moldcast.Data {
			p.match = pr.target.Compare(&p.Packet)
			if p.match == merge.Pending && !force {
				return false
			}
			pr.data++
			pr.unread = pr.unread || p.match == merge.Pending
		}
		pr.compared++
		if p.First == 0 { // A packet without a sequence number is no evidence.
			continue
		}
		pr.streak++
		switch {
		case p.Kind == moldcast.End:
			pr.ends++
		case p.match == merge.Different:
			pr.different++
			pr.agreeing = 0
		case p.match == merge.Same:
			pr.agree()
		case pr.target.FitsHole(p.Range()):
			pr.fills++
		}
	}
	return true
}

// unproven reports whether pr repeats numbers of its target, but the disk was too slow to show that any of them is equal.
func (pr *probation) unproven() bool { return pr.unread && pr.same == 0 }

// agree counts a packet that equals stored messages.
func (pr *probation) agree() {
	pr.same++
	pr.agreeing++
	if pr.different < 2 { // One conflict may be damage. After two, an equal packet no longer speaks against a restart.
		pr.streak = 0
	}
	// A restarted sender may begin with the same messages, and its new take would need them. So the wait is extended while
	// all packets are equal, which delays nothing new. Equal messages of another day are new themselves, and must not wait.
	if pr.same == pr.data && pr.Bytes < maxEqual && !pr.mayHideNewDay() {
		pr.due = pr.channel.Now.Add(2 * pr.channel.Heartbeat)
	}
}

// compareEnds compares the first and the last 16 packets of pr with t. That bounds the cost for a long probation.
func (pr *probation) compareEnds(t *merge.Take) (result merge.Match) {
	n := min(len(pr.Packets), ConfirmPackets)
	for _, p := range slices.Concat(pr.Packets[:n], pr.Packets[max(n, len(pr.Packets)-n):]) {
		result = max(result, t.Compare(&p.Packet)) // The order is Unknown, Same, Different, Pending.
	}
	return result
}

// prolong lets a probation of a file wait through a silence. Files often lack the
// heartbeats that would confirm it, and no client waits for the decision. Offline means an import.
func (pr *probation) prolong() {
	fits := pr.same == 0 || pr.Bytes < maxEqual
	if pr.channel.Offline && pr.rivalAt == 0 && fits && pr.channel.Now.Sub(pr.began) < continuity.NewDay {
		pr.due = max(pr.due, pr.channel.Now+1) // So the wait is not over yet.
	}
}

// isNew reports whether p holds anything that the target of pr is not known to hold.
func (pr *probation) isNew(p *waitingPacket) bool {
	if p.Kind != moldcast.Data {
		return p.Kind == moldcast.Unsequenced
	}
	return p.match != merge.Same || pr.target.FirstNew(p.Range()) != 0
}
