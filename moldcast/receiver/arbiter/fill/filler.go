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

// Filler fetches what the takes of one session lack.
type Filler struct {
	channel   *merge.Channel
	router    *takes.Router
	repairers []*repairer // one for each open take
	requests  []Request   // until the next Poll

	answers  []merge.Packet // of a file; see QueueAnswer
	resent   takes.Queue
	resentAt moldcast.Instant // since when that queue has not moved, or 0
}

// A repairer fetches what one take lacks.
type repairer struct {
	channel  *merge.Channel
	router   *takes.Router
	take     *merge.Take
	unit     uint32
	requests *[]Request
	isClosed bool

	proofs     *gap.Schedule    // It misses the boundaries of discontinuities, and not messages.
	wanted     moldcast.Range   // includes what clients have requested below the take
	forClients gap.ProbeLimiter // see requestBelow

	// respondedAt is when a server has last answered or refused a request of ours, or any source has sent other bytes.
	respondedAt moldcast.Instant

	resenders  map[resenderID]*resender
	fileServer resender       // of the answers in files
	uncompared moldcast.Range // includes all that those have supplied without evidence
}

// NewFiller returns a Filler for the takes of a router.
func NewFiller(ch *merge.Channel, router *takes.Router) *Filler {
	return &Filler{channel: ch, router: router}
}

// NewTake returns an empty take whose gaps s repairs.
func (s *Filler) NewTake(name moldcast.Session, unit uint32, rec merge.TakeWriter) *merge.Take {
	f := &repairer{channel: s.channel, router: s.router, unit: unit, requests: &s.requests, resenders: map[resenderID]*resender{}}
	f.take = merge.NewTake(s.channel, name, rec, f)
	gaps := s.channel.Gap
	proofs := gap.Config{Sources: gaps.Sources, Threshold: gaps.Threshold, Pace: gaps.Pace, Seed: gaps.Seed, OldestFirst: true, Boundaries: true}
	f.proofs = gap.New(proofs, prover{f}, new(gap.Counters))
	s.repairers = append(s.repairers, f)
	return f.take
}

// of returns the repairer of an open take.
func (s *Filler) of(t *merge.Take) *repairer {
	return s.repairers[slices.IndexFunc(s.repairers, func(f *repairer) bool { return f.take == t })]
}

// Remove forgets a closed take.
func (s *Filler) Remove(t *merge.Take) {
	s.of(t).isClosed = true
	s.repairers = slices.DeleteFunc(s.repairers, func(f *repairer) bool { return f.isClosed })
}

// Poll stores the waiting packets whose take is known, and appends the requests that are due.
// It also returns when to call it again.
func (s *Filler) Poll(requests []Request) (_ []Request, next moldcast.Instant) {
	s.StoreAnswers(false)
	s.StoreResent(false)
	for _, c := range s.router.Checks() {
		s.of(c.Take).check(c.Source, c.Seq, c.Sender)
	}
	next = moldcast.Never
	for _, f := range s.repairers {
		next = min(next, f.poll())
	}
	requests = append(requests, s.requests...)
	s.requests = s.requests[:0]
	return requests, next
}

// Busy reports whether gaps wait for their repair, or discontinuities for their proof.
func (s *Filler) Busy() bool {
	return slices.ContainsFunc(s.repairers, func(f *repairer) bool { return !f.take.IsDormant() && f.isBusy() })
}

// IsIdle reports whether no packet waits, and no source may still supply a message or a proof.
func (s *Filler) IsIdle() bool {
	return s.FirstWaiting() == nil && !slices.ContainsFunc(s.repairers, func(f *repairer) bool {
		return f.isBusy() || len(f.take.Sources) > 0 && !f.take.Gaps.Complete()
	})
}

func (f *repairer) isBusy() bool {
	return f.take.Gaps.Busy(f.channel.Now) || f.proofs.Busy(f.channel.Now)
}

// FirstWaiting returns the oldest answer of a file that waits for its take, or else such a resent packet, or nil.
func (s *Filler) FirstWaiting() *merge.Packet {
	switch {
	case len(s.answers) > 0:
		return &s.answers[0]
	case len(s.resent.Packets) > 0:
		return &s.resent.Packets[0].Packet
	}
	return nil
}
