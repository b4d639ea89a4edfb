package fill

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/internal/takes"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// CloseAfter is the silence after which a take is no longer repaired, and may be closed.
const CloseAfter = time.Minute

// A Filler does the gap fill for one session. It creates the session's takes (each the recording of one run of a sender's
// numbers), and gives each take a repairer.
//
// An answer names only the session and its numbers, and two takes may have the same numbers. The Filler therefore stores
// an answer only where it is known to fit, or else records a doubt. The arbiter calls Poll to collect the requests that
// are due, and Deliver with each answer. Retransmissions that we have not requested wait in the Filler until their take is
// known.
type Filler struct {
	channel   *merge.Channel
	router    *takes.Router
	repairers []*repairer // one for each open take
	requests  []Request   // collects the requests of all repairers until the next Poll

	answers  []merge.Packet   // answers in an imported file, which wait for their take
	resent   takes.Queue      // retransmissions on a line, which wait for their take
	resentAt moldcast.Instant // since when the first packet of resent has waited, or 0
}

// A repairer fetches what one take lacks: its missing messages, and the proofs for its discontinuities (the places where
// the sender may have restarted). A proof is an answer that holds the stored messages on both sides of such a place.
type repairer struct {
	channel  *merge.Channel
	router   *takes.Router
	take     *merge.Take
	unit     uint32     // selects one of several independent sequences in the feed
	requests *[]Request // points to Filler.requests
	isClosed bool

	hadMessages bool         // The take had a message at an earlier poll.
	unannounced moldcast.Seq // the next number of the lines when a peer supplied the first messages

	proofs     *gap.Schedule    // schedules the proofs; its number n stands for the boundary between messages n-1 and n
	wanted     moldcast.Range   // includes what clients have requested below the take's first message
	forClients gap.ProbeLimiter // limits what such requests cost at a venue's server

	// respondedAt is when a server has last answered or refused a request of ours, or a source has shown a possible restart.
	respondedAt moldcast.Instant

	resenders  map[resenderID]*resender // the senders of retransmissions on the lines
	fileServer resender                 // stands for the request servers in imported files
	uncompared moldcast.Range           // includes all messages from resenders that were not known to hold this take
}

// NewFiller returns a Filler for the takes of a router.
func NewFiller(ch *merge.Channel, router *takes.Router) *Filler {
	return &Filler{channel: ch, router: router}
}

// NewTake returns an empty take whose gaps f repairs.
func (f *Filler) NewTake(name moldcast.Session, unit uint32, rec merge.TakeWriter) *merge.Take {
	rp := &repairer{channel: f.channel, router: f.router, unit: unit, requests: &f.requests, resenders: map[resenderID]*resender{}}
	rp.take = merge.NewTake(f.channel, name, rec, rp)
	gaps := f.channel.Gap
	proofs := gap.Config{Sources: gaps.Sources, Threshold: gaps.Threshold, Pace: gaps.Pace, Seed: gaps.Seed, OldestFirst: true, Boundaries: true}
	// The proofs are requested and retried like gaps, in a schedule of their own. Its counters are discarded.
	rp.proofs = gap.New(proofs, prover{rp}, new(gap.Counters))
	f.repairers = append(f.repairers, rp)
	return rp.take
}

// of returns the repairer of an open take.
func (f *Filler) of(t *merge.Take) *repairer {
	return f.repairers[slices.IndexFunc(f.repairers, func(rp *repairer) bool { return rp.take == t })]
}

// Remove forgets a closed take.
func (f *Filler) Remove(t *merge.Take) {
	f.of(t).isClosed = true
	f.repairers = slices.DeleteFunc(f.repairers, func(rp *repairer) bool { return rp.isClosed })
}

// Poll stores the waiting packets whose take is known, and appends the requests that are due.
// It also returns when to call it again.
func (f *Filler) Poll(requests []Request) (_ []Request, next moldcast.Instant) {
	const force = false // A packet whose take is still unknown keeps waiting.
	f.StoreAnswers(force)
	f.StoreResent(force)
	for _, c := range f.router.Checks() { // The router requests single messages to see whether a sender has restarted.
		f.of(c.Take).check(c.Source, c.Seq, c.Sender)
	}
	next = moldcast.Never
	for _, rp := range f.repairers {
		next = min(next, rp.poll())
	}
	requests = append(requests, f.requests...)
	f.requests = f.requests[:0]
	return requests, next
}

// Busy reports whether gaps wait for their repair, or discontinuities for their proof. A dormant take, which was only
// loaded from the archive, requests nothing and does not count.
func (f *Filler) Busy() bool {
	return slices.ContainsFunc(f.repairers, func(rp *repairer) bool { return !rp.take.IsDormant() && rp.isBusy() })
}

// IsIdle reports whether no packet waits, and no source may still supply a message or a proof.
func (f *Filler) IsIdle() bool {
	return f.FirstWaiting() == nil && !slices.ContainsFunc(f.repairers, func(rp *repairer) bool {
		return rp.isBusy() || len(rp.take.Sources) > 0 && !rp.take.Gaps.Complete()
	})
}

func (rp *repairer) isBusy() bool {
	return rp.take.Gaps.Busy(rp.channel.Now) || rp.proofs.Busy(rp.channel.Now)
}

// FirstWaiting returns a packet that waits for its take, or nil: the oldest answer of a file, or else the oldest
// retransmission.
func (f *Filler) FirstWaiting() *merge.Packet {
	switch {
	case len(f.answers) > 0:
		return &f.answers[0]
	case len(f.resent.Packets) > 0:
		return &f.resent.Packets[0].Packet
	}
	return nil
}
