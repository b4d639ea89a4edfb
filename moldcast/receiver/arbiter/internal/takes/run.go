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

	maxEqual = 8 << 20 // bytes of a run that only repeats stored messages
)

// A run is a series of packets that does not simply continue a take.
type run struct {
	Queue
	moldcast.Range // from its lowest to its highest number
	tally
	channel    *merge.Channel
	home       *merge.Take // the take that it would continue; nil in a new session
	sender     *sender
	from       moldcast.Seq
	port       uint16
	began, due moldcast.Instant

	known      bool // its sender follows home
	newAddress bool // home has had only other senders on its line
	newPort    bool // its sender used another port before a pause
	homeLive   bool // home was receiving packets when the run began
	reset      bool // see Router.resets
	doubted    bool // see Router.doubt

	// A rival is a packet that continues home on the same line.
	rivals  int // since the last packet of the run
	rivalAt moldcast.Instant

	probe probe
}

// A tally counts the packets of a run by their comparison with its home.
type tally struct {
	compared, data, ends   int
	same, different, fills int
	agreeing               int  // equal packets since the last conflict
	streak                 int  // packets since the last equal or rival one
	consecutive            bool // one packet has exactly continued another
	unread                 bool // the stored messages for a packet could not be read in time
}

// breaksRun reports whether p lies too far from r to belong to it.
func (r *run) breaksRun(p *merge.Packet) bool {
	isFar := r.channel.GoesBack(p.First, r.Next) || r.channel.Jumps(p.First, r.Next)
	return r.resumesHome(p) || isFar && !r.sender.Near(p.First, r.Next, ConfirmPackets)
}

// resumesHome reports whether a sender of the home skips from the conflicts of r back to the head.
// After a pause its stream waits in a run too, where it must not confirm damaged packets.
func (r *run) resumesHome(p *merge.Packet) bool {
	snd := r.sender
	skipsToHead := snd.Near(p.First, r.from, continuity.NearPackets) && !snd.Near(p.First, r.Next, continuity.NearPackets)
	return snd.BelongsTo(r.home) && r.different > 0 && skipsToHead
}

func (r *run) noteRival() {
	r.rivals++
	r.streak = 0
	r.rivalAt = r.channel.Now
}

// continueRejected lets r inherit the evidence of a run that it exactly continues.
// On a very quiet feed, each packet of a restart arrives after the previous run was rejected.
// The same holds for a slow test sender beside the venue.
func (r *run) continueRejected(old *run) {
	if old != nil && old.home == r.home && old.Next == r.First && (r.newAddress || r.home.Active <= old.began) {
		r.First = old.First
		r.consecutive = true
		r.streak = old.streak
		r.different = old.different
	}
}

// compare compares the new packets of r with its home. It returns false while
// the disk is being read, unless the decision cannot wait.
func (r *run) compare(force bool) bool {
	for _, p := range r.Packets[r.compared:] {
		if p.Kind == moldcast.Data {
			p.match = r.home.Compare(&p.Packet)
			if p.match == merge.Pending && !force {
				return false
			}
			r.data++
			r.unread = r.unread || p.match == merge.Pending
		}
		r.compared++
		if p.First == 0 {
			continue
		}
		r.streak++
		switch {
		case p.Kind == moldcast.End:
			r.ends++
		case p.match == merge.Different:
			r.different++
			r.agreeing = 0
		case p.match == merge.Same:
			r.agree()
		case r.home.FitsHole(p.Range()):
			r.fills++
		}
	}
	return true
}

// unproven reports whether r repeats numbers, and none of them could be compared.
func (r *run) unproven() bool { return r.unread && r.same == 0 }

func (r *run) agree() {
	r.same++
	r.agreeing++
	if r.different < 2 {
		r.streak = 0
	}
	// A restarted sender may begin with the same messages. They are kept for its
	// take, and nothing new waits behind them.
	if r.same == r.data && r.Bytes < maxEqual {
		r.due = r.channel.Now.Add(2 * r.channel.Heartbeat)
	}
}

// sample compares both ends of r with a take.
func (r *run) sample(t *merge.Take) (result merge.Match) {
	n := min(len(r.Packets), ConfirmPackets)
	for _, p := range slices.Concat(r.Packets[:n], r.Packets[max(n, len(r.Packets)-n):]) {
		result = max(result, t.Compare(&p.Packet))
	}
	return result
}

// prolong lets a run of a file wait through a silence. Files often lack the
// heartbeats that would confirm it, and no client waits for the decision.
func (r *run) prolong() {
	fits := r.same == 0 || r.Bytes < maxEqual
	if r.channel.Offline && r.rivalAt == 0 && fits && r.channel.Now.Sub(r.began) < continuity.NewDay {
		r.due = max(r.due, r.channel.Now+1)
	}
}

// isNew reports whether p holds anything that the home of r is not known to hold.
func (r *run) isNew(p *waitingPacket) bool {
	if p.Kind != moldcast.Data {
		return p.Kind == moldcast.Unsequenced
	}
	return p.match != merge.Same || r.home.FirstNew(p.Range()) != 0
}
