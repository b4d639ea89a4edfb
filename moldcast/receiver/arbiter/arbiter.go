package arbiter

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
)

// reviewEvery is the shortest time between two checks of the rules that depend on silence.
const reviewEvery = 25 * time.Millisecond

// These are the values of the argument force of the methods that decide about waiting packets.
const (
	whenKnown = false // only about the packets of which enough is known
	atOnce    = true  // about all, because no further packet will arrive
)

// An Arbiter turns the packets of one channel into recordings.
//
// A channel has redundant lines, each of which may lose, repeat or reorder packets. Its sender may also fail over, or
// restart and use the same numbers for other messages. The Arbiter stores each message once and requests what has not arrived.
// It never joins two runs of a sender silently: it begins another take (a recording of one run), or records a doubt.
//
// It does no I/O and has no clock. One goroutine owns it, and drives it like this:
//
//	Offer(1), Offer(2), Offer(5)   1, 2 and 5 go to the Sink
//	Poll                           returns no request, because 3 and 4 may only be late
//	Poll, 1 ms later               returns a request for 2 to 5, which is the gap with its neighbours
//	Deliver(2 3 4 5)               2 and 5 equal the stored messages, so 3 and 4 go to the Sink
type Arbiter struct {
	Counters merge.Counters

	// FullAt is when a session was last refused because too many are open, or 0.
	FullAt moldcast.Instant

	// IsTrading is set by the owner during trading hours. The last take then stays open after its end, so that its
	// recording shows that the capture kept running.
	IsTrading bool

	cfg     Config
	channel *merge.Channel // the settings, counters and current time that all sessions share
	sink    Sink

	// A session is all that arrives under one name and unit. Its router assigns packets to takes, and its filler requests the
	// gaps and stores the answers.
	sessions   []*session
	last       *session       // the session of the last packet, which saves a search
	requests   []fill.Request // is reused by Poll
	nextReview moldcast.Instant
	closed     measure.LineTotals // the sum of the measurements of closed takes
}

// New returns an Arbiter without sessions.
func New(cfg Config, sink Sink) *Arbiter {
	cfg.Heartbeat = cmp.Or(cfg.Heartbeat, time.Second)
	cfg.Feed.Name = cmp.Or(cfg.Feed.Name, moldcast.DefaultFeed)
	cfg.Gap.EnsureDefaults()
	if cfg.PeriodAt == nil {
		cfg.PeriodAt = hours.Periods{Lasts: cfg.Feed.Lasts}.At
	}
	a := &Arbiter{cfg: cfg, sink: sink}
	a.channel = cfg.channel(&a.Counters)
	return a
}

// Silence is the time after which a sender counts as silent.
func (a *Arbiter) Silence() time.Duration { return a.channel.Silence() }

// File returns, during an import, from which capture file the packet is that is being stored. A TakeWriter needs it, because
// that packet may have waited and is not always the one that was offered last.
func (a *Arbiter) File() int32 { return a.channel.File }

// Offer handles a packet of a line, and copies what it keeps. In all methods, now must be positive and must not decrease.
func (a *Arbiter) Offer(now moldcast.Instant, p *merge.Packet) {
	a.channel.Now = now
	a.channel.Skew = p.Times.Skew
	if p.Resent {
		a.offerResent(a.find(idOf(p)), p) // It opens no session.
		return
	}
	s := a.session(p)
	switch {
	case s == nil: // The session is not wanted, or too many are open.
		a.Counters.WrongSession++
	case s.router.Loaded:
		s.router.Route(p)
	default: // The packet waits until the Sink has loaded the session's stored takes.
		s.early.Push(a.channel, p)
		s.load()
	}
}

// offerResent handles a packet that the venue has marked as resent. s may be nil.
func (a *Arbiter) offerResent(s *session, p *merge.Packet) {
	if p.Kind != moldcast.Data {
		a.Counters.Packets++
		return
	}
	if s == nil {
		fill.IgnoreResent(a.channel, p)
		return
	}
	s.filler.QueueResent(p)
	s.load()
	s.filler.StoreResent(whenKnown)
}

// OfferAnswer handles the answer of a request server that an import has found in a capture file.
func (a *Arbiter) OfferAnswer(now moldcast.Instant, p *merge.Packet) {
	a.channel.Now = now
	s := a.session(p)
	if p.Resent {
		a.offerResent(s, p)
	} else if s != nil && p.Kind == moldcast.Data {
		s.filler.QueueAnswer(p)
		s.load()
		s.filler.StoreAnswers(whenKnown)
	}
}

// Deliver stores the missing messages of answers from one source of repairs. A venue's server may also pass the answers to
// its other customers. The receipt tells the source how to continue.
func (a *Arbiter) Deliver(now moldcast.Instant, packets []fill.Answer) (receipt fill.Receipt) {
	a.channel.Now = now
	for len(packets) > 0 && receipt != fill.Repeat {
		answer := fill.FirstAnswer(packets)
		packets = packets[len(answer):]
		s := a.named(answer[0].Session, answer[0].Unit)
		if answer[0].IsShared(a.channel) { // It answers another customer, so it is identified like a packet of a line.
			s = a.find(idOf(&answer[0].Packet))
		}
		if s == nil || answer[0].Kind != moldcast.Data {
			a.Counters.WrongSession += uint64(len(answer))
			receipt = fill.Stop
			continue
		}
		receipt = s.filler.Deliver(answer)
	}
	return receipt
}

// Finish reports that a source delivers no more of r.Range, which may be a part of the request.
func (a *Arbiter) Finish(now moldcast.Instant, r fill.Request, outcome gap.Outcome) {
	a.channel.Now = now
	r.Finish(now, outcome)
}

// Want requests a missing range at once, because a client waits for it. A range
// below the beginning is requested once, and extends the take if it is answered.
func (a *Arbiter) Want(now moldcast.Instant, name moldcast.Session, r moldcast.Range) {
	a.channel.Now = now
	for _, s := range a.sessions {
		if len(s.router.Takes) > 0 && s.router.Current.Name == name {
			s.filler.Want(r)
		}
	}
}

// Dropped notes that this host has dropped so many datagrams of a line of a raw feed, whose datagrams are numbered by
// arrival. Their numbers are skipped, so that the recording has a hole. It returns false if the line has no recording yet.
func (a *Arbiter) Dropped(now moldcast.Instant, line int, datagrams uint64) (noted bool) {
	a.channel.Now = now
	for _, s := range a.sessions {
		if s.router.Dropped(line, datagrams) {
			noted = true
		}
	}
	return noted
}

// Poll makes the decisions that are due. It returns the requests to send, which
// are valid until the next call. Call it after each batch of packets, and at the
// instant that it returns.
func (a *Arbiter) Poll(now moldcast.Instant) (requests []fill.Request, next moldcast.Instant) {
	a.channel.Now = now
	if now >= a.nextReview {
		a.nextReview = now.Add(reviewEvery)
		for _, s := range slices.Backward(a.sessions) { // A review may close its session, which removes it from the list.
			s.review()
		}
	}
	a.requests = a.requests[:0]
	next = moldcast.Never
	for _, s := range a.sessions {
		s.load()
		s.router.DecideAll(whenKnown)
		var due moldcast.Instant
		a.requests, due = s.filler.Poll(a.requests)
		if s.isUndecided() { // Waiting packets are examined every millisecond, but after an error of the Sink not before RetryAt.
			due = min(due, max(now.Add(time.Millisecond), s.router.RetryAt))
		}
		next = min(next, due, now.Add(s.reviewWait()))
	}
	return a.requests, next
}

// Close decides about all waiting packets and closes all takes. The Arbiter can
// then be used again, and loads the sessions anew.
func (a *Arbiter) Close(now moldcast.Instant) {
	a.channel.Now = now
	for _, s := range a.sessions {
		s.router.DecideAll(atOnce)
	}
	// No more packets arrive, so the clock skips the wait for reordered ones. A take that its senders have left is then over.
	a.channel.Now = now.Add(2 * continuity.ReorderWindow)
	for len(a.sessions) > 0 {
		a.sessions[0].close()
	}
}

// Takes yields the open takes.
func (a *Arbiter) Takes(yield func(*merge.Take) bool) {
	for _, s := range a.sessions {
		for _, t := range s.router.Takes {
			if !yield(t) {
				return
			}
		}
	}
}

// Busy reports whether packets wait for a decision, gaps for their repair, or
// discontinuities for their proof.
func (a *Arbiter) Busy() bool {
	return slices.ContainsFunc(a.sessions, func(s *session) bool { return s.filler.Busy() || s.isUndecided() })
}

// IsUndecided reports whether packets wait for a decision, and so are not stored yet.
func (a *Arbiter) IsUndecided() bool { return slices.ContainsFunc(a.sessions, (*session).isUndecided) }

// Ending reports whether a session has announced its end, and all other takes are over too. A take is over if no more live
// messages are expected for it.
func (a *Arbiter) Ending() bool {
	ending := a.channel.SawEnd // An End of Session was confirmed earlier.
	for _, s := range a.sessions {
		for _, t := range s.router.Takes {
			hasAnnouncedEnd := t.End != 0
			if !hasAnnouncedEnd && !s.over(t) {
				return false
			}
			awaitsConfirmation := hasAnnouncedEnd && !t.Ended
			ending = ending || awaitsConfirmation
		}
	}
	return ending
}

// Ended is like Ending, but the ends are confirmed and no gap is open.
func (a *Arbiter) Ended() bool {
	goesOn := func(s *session) bool {
		return slices.ContainsFunc(s.router.Takes, func(t *merge.Take) bool { return !s.over(t) })
	}
	return a.channel.SawEnd && !slices.ContainsFunc(a.sessions, goesOn) && !a.Busy()
}

// Contradicts reports whether a line carries other messages than a line that the current
// take uses. Its packets then keep conflicting, or are recorded as another take.
func (a *Arbiter) Contradicts(line int) bool {
	return slices.ContainsFunc(a.sessions, func(s *session) bool { return s.router.Contradicts(line) })
}

// Stats returns the sum of the measurements of all takes, including closed ones.
func (a *Arbiter) Stats() *measure.LineTotals {
	var sum measure.LineTotals
	sum.Add(&a.closed)
	for t := range a.Takes {
		sum.Add(t.Stats())
	}
	return &sum
}

// SilentAt returns about when a source last failed to answer, or 0 if it does not count as silent. source is an index in
// Config.Gap.Sources, where the request servers come first.
func (a *Arbiter) SilentAt(now moldcast.Instant, source int) moldcast.Instant {
	return a.channel.Gap.Pace.SilentAt(now, source)
}
