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

// SinkRetry is the pause after an error of the archive.
const SinkRetry = 100 * time.Millisecond

// Host opens and closes the takes of a Router.
type Host interface {
	// CreateTake returns a new take for its first packet. See arbiter.Sink for the cause.
	CreateTake(first *merge.Packet, cause string) (*merge.Take, error)

	// CloseTake closes a take, and calls Router.Remove.
	CloseTake(*merge.Take)

	// HasNewSite reports whether another address on the line is sending any session.
	HasNewSite(line int, old netip.Addr) bool
}

// ErrUnwanted is the error of a Host that refuses a take for good. After any other error, the call is repeated.
var ErrUnwanted = errors.New("the recording is not wanted")

// Router passes the packets of one session to its takes. Others only read its fields, except RetryAt.
type Router struct {
	Takes   []*merge.Take    // the open ones, oldest first
	Current *merge.Take      // nil before the first take
	Runs    int              // that wait for a decision
	Loaded  bool             // The stored takes are known.
	RetryAt moldcast.Instant // Nothing is decided before this instant, because the archive has failed.

	channel       *merge.Channel
	host          Host
	senders       []*sender
	storedSenders []netip.Addr // of the stored take that was current
	reset         reset
	checks        []Check
}

// A sender is one address on one line.
type sender struct {
	*merge.Sender
	channel    *merge.Channel
	previous   merge.Position // before its last restart
	stamp      moldcast.Stamp // of its newest packet
	repeatable bool           // of that packet; see feed.Packet
	run        *run           // nil unless packets wait for a decision
	rejected   *run           // the last one, without its packets
}

// NewRouter returns a Router without takes. Call Begin before the first packet.
func NewRouter(ch *merge.Channel, host Host) *Router { return &Router{channel: ch, host: host} }

// Begin sets the stored takes, the current one last, and the addresses that have sent that one.
func (s *Router) Begin(stored []*merge.Take, senders []netip.Addr) {
	s.Takes = stored
	s.storedSenders = senders
	s.Loaded = true
	if len(stored) > 0 {
		s.Current = stored[len(stored)-1]
		s.Current.Current = true
	}
}

// Remove forgets a closed take.
func (s *Router) Remove(t *merge.Take) {
	s.Takes = slices.DeleteFunc(s.Takes, func(o *merge.Take) bool { return o == t })
	for _, snd := range s.senders {
		for _, at := range []*merge.Position{&snd.Position, &snd.previous, &snd.Last} {
			if at.Take == t {
				*at = merge.Position{}
			}
		}
	}
}

// Finish decides about all waiting packets, because no more arrive.
func (s *Router) Finish() {
	const restarts = 16 // A decision can begin another run, if the sender has restarted twice.
	for range restarts {
		s.DecideAll(true)
	}
	for _, snd := range s.senders {
		if snd.run != nil {
			snd.run.Discard(s.channel)
			s.endRun(snd)
		}
	}
}

// Route passes a packet to the take of its sender, or to a run.
func (s *Router) Route(p *merge.Packet) {
	if s.channel.Feed.Counts == feed.CountsArrivals {
		s.routeArrival(p)
		return
	}
	snd := s.senderOf(p)
	if snd == nil {
		s.channel.Counters.WrongSession++
		return
	}
	if s.channel.Feed.RollsOver {
		p.First = s.homeOf(snd, p).Number(p.First)
	}
	if snd.repeats(p) {
		p.Kind = moldcast.Unsequenced
		p.First = 0
		p.Msgs = moldcast.Messages{}
	}
	if p.First == 0 {
		s.routeUnnumbered(snd, p)
		return
	}
	snd.repeatable = p.Repeatable
	s.routeNumbered(snd, p)
}

func (s *Router) routeNumbered(snd *sender, p *merge.Packet) {
	if !s.screen(snd, p) {
		s.channel.Counters.Packets++
		return
	}
	snd.Continuity.Size = max(snd.Continuity.Size, p.Msgs.Len())
	// During a pause the sender may have restarted. Arrival times show a pause
	// even if this process was suspended.
	if snd.Take != nil && (!s.channel.Recent(snd.Active) || s.channel.Paused(snd.stamp, p)) {
		snd.becomePaused()
	}
	snd.stamp = p.Stamp
	if snd.previous.Take != nil && snd.run == nil {
		s.returnIfContinued(snd, p)
	}
	if snd.Take != nil && !snd.runClaims(p) && s.continues(snd, p) {
		s.accept(snd.Take, snd, p)
		return
	}
	if s.recognize(snd, p) {
		return
	}
	if r := snd.run; r != nil && r.breaksRun(p) {
		r.consecutive = false // Packets in random order are not a stream.
		if r.resumesHome(p) {
			r.noteRival()
			// The sender may also have restarted, and then been cut off.
			snd.Continuity.Interrupt()
			snd.Continuity.Suspect = moldcast.Skipped
		}
		s.decide(snd, true)
		if snd.run != r {
			s.Route(p)
			return
		}
	}
	s.hold(snd, p)
	s.decide(snd, false)
}

// screen notes the number that p reports. It returns false if p is a heartbeat or an end that must be ignored.
func (s *Router) screen(snd *sender, p *merge.Packet) bool {
	snd.NoteReport(s.channel.Now, p)
	if p.Kind == moldcast.Data {
		return true
	}
	if t := s.homeOf(snd, p); t != nil {
		return t.Screen(snd.Sender, p)
	}
	return !snd.Report.Outvoted
}

// homeOf returns the take that the packets of snd are compared with, or nil.
func (s *Router) homeOf(snd *sender, p *merge.Packet) *merge.Take {
	if snd.run != nil {
		return snd.run.home
	}
	if t := cmp.Or(snd.Take, snd.Last.Take); t != nil {
		return t
	}
	return s.Nearest(p)
}

// becomePaused makes snd follow no take, and remembers where it was.
func (snd *sender) becomePaused() {
	snd.Last = snd.Position
	snd.Position = merge.Position{}
	snd.previous = merge.Position{}
}

// senderOf finds or adds the sender of p. It returns nil if the table is full.
func (s *Router) senderOf(p *merge.Packet) *sender {
	for _, snd := range s.senders {
		if snd.Line == p.Line && snd.Addr == p.Sender.Addr() {
			return snd
		}
	}
	if len(s.senders) >= s.channel.Limits.Senders {
		return nil
	}
	snd := &sender{channel: s.channel, Sender: &merge.Sender{Line: p.Line, Addr: p.Sender.Addr(), Since: s.channel.Now}}
	if slices.Contains(s.storedSenders, snd.Addr) {
		snd.HasSent = true
		snd.Since = 0
	}
	s.senders = append(s.senders, snd)
	return snd
}

// returnIfContinued moves snd back to its previous take if p continues that one.
// The packet is then late, or the restart was only a few damaged packets.
func (s *Router) returnIfContinued(snd *sender, p *merge.Packet) {
	old := snd.previous
	q, samePort := old.Take.Number(p.First), old.Port == snd.Port
	switch {
	case !s.channel.Recent(old.Active), samePort && snd.Near(snd.High, old.High, continuity.NearPackets):
		snd.previous = merge.Position{} // The two takes cannot be distinguished any more.
	case p.Sender.Port() != old.Port, !snd.Near(q, old.High, ConfirmPackets):
	case samePort && (snd.Near(p.First, snd.High, continuity.NearPackets) || continuity.Distance(p.First, snd.High) < continuity.Distance(q, old.High)):
	case merge.MatchOf(old.Take.Recording.CompareRecent(q, p.Msgs)) != merge.Different:
		p.First = q
		snd.Position, snd.previous = old, snd.Position
	}
}

// runClaims reports whether p belongs to the run of snd rather than to its take.
func (snd *sender) runClaims(p *merge.Packet) bool {
	r, port := snd.run, p.Sender.Port()
	switch {
	case r == nil:
		return false
	case (port == r.port) != (port == snd.Port):
		return port == r.port
	case r.different > 1 && r.rivals == 0 && snd.Near(p.First, r.Next, continuity.NearPackets):
		return true
	}
	return continuity.Distance(p.First, r.Next) <= continuity.Distance(p.First, snd.High)
}

// continues reports whether p certainly belongs to the take of snd.
func (s *Router) continues(snd *sender, p *merge.Packet) bool {
	t := snd.Take
	switch {
	case s.resets(snd, p):
		return false
	case s.channel.GoesBack(p.First, snd.High):
		return snd.run == nil && t.FitsHole(p.Range())
	case t.EndsBefore(p):
		return false
	case snd.mayHideReset(p.First, t), t.SkipsUnchecked(snd.Sender, p):
		return false
	case snd.contradictsOlder(p):
		return false
	case p.First > t.Known && p.Sender.Port() != snd.Port: // A restarted sender usually has another port.
		return snd.Near(p.First, t.Known, continuity.NearPackets)
	}
	return !s.channel.Jumps(p.First, t.Known)
}

// contradictsOlder reports whether snd goes back further than a standby, and has other bytes.
func (snd *sender) contradictsOlder(p *merge.Packet) bool {
	return p.Kind == moldcast.Data && p.First+merge.MaxRepeat < snd.High && merge.MatchOf(snd.Take.Recording.CompareRecent(p.First, p.Msgs)) == merge.Different
}

// hold adds p to the run of snd, and begins one if necessary.
func (s *Router) hold(snd *sender, p *merge.Packet) {
	if snd.run == nil {
		s.beginRun(snd, p)
	} else if p.First == snd.run.Next {
		snd.run.consecutive = true
	}
	r := snd.run
	r.First = min(r.First, p.First)
	r.Next = max(r.Next, p.Range().Next)
	r.rivals = 0
	r.Queue.Push(s.channel, p)
}

// beginRun gives snd an empty run for p, and converts p to the numbers of its home.
func (s *Router) beginRun(snd *sender, p *merge.Packet) {
	r := &run{
		channel: s.channel, sender: snd, home: snd.Take, known: snd.Take != nil,
		port: p.Sender.Port(), began: s.channel.Now, due: s.channel.Now.Add(2 * s.channel.Heartbeat), reset: s.resets(snd, p),
	}
	switch {
	case r.known:
	case snd.Last.Take != nil && p.First == snd.Last.High:
		r.home = snd.Last.Take
	default:
		r.home = s.Nearest(p)
	}
	p.First = r.home.Number(p.First)
	r.Range = p.Range()
	if t := r.home; t != nil {
		r.from = cmp.Or(snd.High, t.Head)
		r.homeLive = s.channel.Recent(t.Active) && !s.channel.Paused(t.LastStamp, p)
		r.newPort = snd.Last.Take == t && snd.Last.Port != r.port
		r.newAddress = !snd.BelongsTo(t) && len(t.SendersOn(snd.Line)) > 0
		if !r.homeLive {
			t.ConfirmEnd()
		}
		r.continueRejected(snd.rejected)
	}
	if !snd.BelongsTo(r.home) && p.Kind != moldcast.Data { // Only the next packet of the established sender can outvote it.
		r.due = s.channel.Now.Add(2 * s.channel.Interval())
	}
	if p.Reset && !s.beganWith(r.home, p) {
		s.announce(reset{r.home, p.First, s.channel.Now})
	}
	snd.run = r
	snd.rejected = nil
	s.Runs++
}

func (s *Router) endRun(snd *sender) []*waitingPacket {
	r := snd.run
	snd.run = nil
	s.Runs--
	return r.PopAll(s.channel)
}

// accept passes a packet to a take.
func (s *Router) accept(t *merge.Take, snd *sender, p *merge.Packet) {
	if continues := t.Accept(snd.Sender, p); continues && s.Runs > 0 {
		s.noteRival(snd, p)
	}
}

func (s *Router) acceptAll(t *merge.Take, snd *sender, packets []*waitingPacket) {
	for _, p := range packets {
		p.Proved = p.match == merge.Same
		if p.match == merge.Different {
			t.Dispute(snd.Sender, &p.Packet)
		} else {
			s.accept(t, snd, &p.Packet)
		}
	}
}

// noteRival notes in each run on a line that the established stream continues with p. An old
// site may still send heartbeats, so those say nothing against the messages of another address.
func (s *Router) noteRival(rival *sender, p *merge.Packet) {
	for _, snd := range s.senders {
		r := snd.run
		if r == nil || snd.Line != rival.Line || r.home != rival.Take {
			continue
		}
		if p.Kind == moldcast.Data || snd == rival || r.data == 0 {
			r.noteRival()
		}
	}
}
