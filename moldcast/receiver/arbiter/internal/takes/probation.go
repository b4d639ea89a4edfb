package takes

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
)

const (
	// ConfirmPackets is how many packets in a row are a stream, and not a few stray ones.
	ConfirmPackets = 16

	maxEqual = 8 << 20 // bytes of a probation that only repeats stored messages
)

// A probation is a series of packets that does not simply continue a take.
type probation struct {
	Queue
	moldcast.Range // from its lowest to its highest number
	packetCounts
	channel    *merge.Channel
	target     *merge.Take // the take that it would continue; nil in a new session
	sender     *sender
	expected   moldcast.Seq
	port       uint16
	began, due moldcast.Instant

	followsTarget bool // its sender follows target
	newAddress    bool // target has had only other senders on its line
	newPort       bool // its sender used another port before a pause
	targetLive    bool // target was receiving packets when the probation began
	reset         bool // see Router.resets
	isSuspect     bool // see Router.doubt

	// A rival is a packet that continues target on the same line.
	rivals  int // since the last packet of the probation
	rivalAt moldcast.Instant

	probe probe
}

// A packetCounts counts the packets of a probation by their comparison with its target.
type packetCounts struct {
	compared, data, ends   int
	same, different, fills int
	agreeing               int  // equal packets since the last conflict
	streak                 int  // packets since the last equal or rival one
	consecutive            bool // one packet has exactly continued another
	unread                 bool // the stored messages for a packet could not be read in time
}

// isBrokenBy reports whether p lies too far from pr to belong to it.
func (pr *probation) isBrokenBy(p *merge.Packet) bool {
	isFar := pr.channel.GoesBack(p.First, pr.Next) || pr.channel.Jumps(p.First, pr.Next)
	isNear := pr.sender.Near(p.First, pr.Next, ConfirmPackets)
	isRestart := pr.different > 1 // Otherwise the disk may still be read, and a forced decision would discard pr.
	return pr.resumesTarget(p) || isFar && (!isNear || isRestart && pr.isContradictedBy(p))
}

// isContradictedBy reports whether p has other bytes than a packet of pr with the same number, as after a second restart.
func (pr *probation) isContradictedBy(p *merge.Packet) bool {
	own := pr.dataAt(p.First)
	return p.Kind == moldcast.Data && own != nil && own.First == p.First && !sameFirstMessage(own.Msgs, p.Msgs)
}

// resumesTarget reports whether a sender of the target skips from the conflicts of pr back to the head.
// After a pause its stream waits in a probation too, where it must not confirm damaged packets.
func (pr *probation) resumesTarget(p *merge.Packet) bool {
	snd := pr.sender
	skipsToHead := snd.Near(p.First, pr.expected, continuity.NearPackets) && !snd.Near(p.First, pr.Next, continuity.NearPackets)
	mayRestartAgain := pr.channel.GoesBack(p.First, pr.expected) // The first numbers are near the head of a very short take too.
	return snd.BelongsTo(pr.target) && pr.different > 0 && skipsToHead && !mayRestartAgain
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
	if old != nil && old.target == pr.target && old.Next == pr.First && (pr.newAddress || pr.target.ActiveAt() <= old.began) {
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
		if p.First == 0 {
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

// unproven reports whether pr repeats numbers, and none of them could be compared.
func (pr *probation) unproven() bool { return pr.unread && pr.same == 0 }

func (pr *probation) agree() {
	pr.same++
	pr.agreeing++
	if pr.different < 2 {
		pr.streak = 0
	}
	// A restarted sender may begin with the same messages. They are kept for its
	// take, and nothing new waits behind them. Those of another day are new themselves.
	if pr.same == pr.data && pr.Bytes < maxEqual && !pr.mayHideNewDay() {
		pr.due = pr.channel.Now.Add(2 * pr.channel.Heartbeat)
	}
}

// compareEnds compares both ends of pr with a take.
func (pr *probation) compareEnds(t *merge.Take) (result merge.Match) {
	n := min(len(pr.Packets), ConfirmPackets)
	for _, p := range slices.Concat(pr.Packets[:n], pr.Packets[max(n, len(pr.Packets)-n):]) {
		result = max(result, t.Compare(&p.Packet))
	}
	return result
}

// prolong lets a probation of a file wait through a silence. Files often lack the
// heartbeats that would confirm it, and no client waits for the decision.
func (pr *probation) prolong() {
	fits := pr.same == 0 || pr.Bytes < maxEqual
	if pr.channel.Offline && pr.rivalAt == 0 && fits && pr.channel.Now.Sub(pr.began) < continuity.NewDay {
		pr.due = max(pr.due, pr.channel.Now+1)
	}
}

// isNew reports whether p holds anything that the target of pr is not known to hold.
func (pr *probation) isNew(p *waitingPacket) bool {
	if p.Kind != moldcast.Data {
		return p.Kind == moldcast.Unsequenced
	}
	return p.match != merge.Same || pr.target.FirstNew(p.Range()) != 0
}
