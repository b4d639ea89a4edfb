package replay

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
)

// This file sends one stream on several lines, such as A and B, and lets each line lose, delay, reorder or duplicate
// packets, so that a receiver's gap recovery can be tested. Package impair decides the fate of each packet. The code here
// sends what comes out of it, and keeps whatever a socket refuses for the next attempt.

// Link is one line of a stream.
type Link struct {
	Name string       // such as "A"
	Next Sender       // the socket behind the impairment
	Line *impair.Line // the impairment, which decides the fate of each packet; nil for none

	label LineReport // the names for the report, without counts; Connect sets it for an impaired line
}

func (l Link) report(c impair.Counters) LineReport {
	r := l.label
	r.Packets = c.Offered
	r.Lost = c.Lost
	r.Duplicated = c.Duplicated
	r.Reordered = c.Reordered
	r.Delayed = c.Delayed
	r.Early = c.Early
	return r
}

// Outcome describes one impaired packet on one line.
type Outcome struct {
	Line     string
	Packet   uint64 // counts the data packets of the line, from 1
	Session  moldcast.Session
	First    moldcast.Seq
	Messages int
	Fate     impair.Fate
}

// Impaired is the Sender of one stream that has several lines, or impaired ones. Heartbeats and End of Session are never
// impaired. Only the conductor, which is the sending goroutine of a Player, may use it.
type Impaired struct {
	links   []*link // one for each line
	note    func(Outcome)
	now     moldcast.Instant // the conductor sets it before each use
	offered int              // how many packets of a failed Send the lines already have; its repetition must not offer them again

	// The conductor sets these before each Send, so that Impaired knows the messages of each packet without parsing it.
	window *RetransmitWindow // tracks what the stream has published, in order to answer requests
	items  []item            // describe the packets of the batch, in the same order
}

// A link is a Link together with its queue of packets to send.
type link struct {
	Link
	arena  []byte   // holds the bytes of unsent, and is reused
	unsent [][]byte // packets that have left the impairment, and that Next has not accepted yet

	counters impair.Counters // a copy of the counters of Line for other goroutines; guarded by Player.mu
}

// NewImpaired combines lines. Unless note is nil, it receives each impaired packet.
func NewImpaired(links []Link, note func(Outcome)) *Impaired {
	s := &Impaired{note: note}
	for _, l := range links {
		if l.Line == nil {
			l.Line = impair.New(impair.Config{}) // It lets every packet pass.
		}
		s.links = append(s.links, &link{Link: l})
	}
	return s
}

func (l *link) enqueue(packet []byte) {
	l.arena = append(l.arena, packet...)
	l.unsent = append(l.unsent, l.arena[len(l.arena)-len(packet):])
}

// Send accepts all of batch or nothing. After an error, repeat the same batch.
func (s *Impaired) Send(batch [][]byte) (int, error) {
	for i, b := range batch[s.offered:] {
		s.offer(b, s.items[s.offered+i].Range)
	}
	s.offered = len(batch)
	if err := s.advance(s.now); err != nil {
		return 0, err
	}
	s.offered = 0
	return len(batch), nil
}

// offer puts one packet on all lines. It records in the window whether any line delivers it, because otherwise the receiver
// has to request it.
func (s *Impaired) offer(packet []byte, messages moldcast.Range) {
	isDelivered := false
	for _, l := range s.links {
		fate := l.Line.OfferMessages(s.now, messages, packet, l.enqueue)
		isDelivered = isDelivered || fate.Lost == impair.NotLost
		if s.note != nil && fate != (impair.Fate{}) { // The zero Fate is that of an untouched packet.
			s.note(Outcome{l.Name, l.Line.Counters().Offered, s.window.session, messages.First, int(messages.Len()), fate})
		}
	}
	s.window.offered(messages, isDelivered)
}

// emitControl first sends the packets that are due, and then one heartbeat or End of Session.
func (s *Impaired) emitControl(batch [][]byte) error {
	err := s.advance(s.now)
	for _, l := range s.links {
		if err == nil {
			_, err = l.Next.Send(batch)
		}
	}
	return err
}

// copyCounters copies the counters for Player.Impaired. The caller holds Player.mu.
func (s *Impaired) copyCounters() {
	for _, l := range s.links {
		l.counters = l.Line.Counters()
	}
}

// Impaired returns, for each impaired line that Connect has opened, how many packets it has lost, delayed and so on.
func (p *Player) Impaired() (lines []LineReport) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.cfg.Streams {
		sender, hasLinks := p.cfg.Streams[i].Sender.(*Impaired)
		if !hasLinks {
			continue
		}
		for _, l := range sender.links {
			if l.label.Impairment != "" { // A line without an impairment is not reported.
				lines = append(lines, l.report(l.counters))
			}
		}
	}
	return lines
}

// hasLost reports whether any line has lost a packet.
func (s *Impaired) hasLost() bool {
	return slices.ContainsFunc(s.links, func(l *link) bool { return l.Line.Counters().Lost > 0 })
}

// settle releases the packets that the lines hold back in order to reorder them with later ones.
func (s *Impaired) settle() {
	for _, l := range s.links {
		l.Line.Settle(s.now, l.enqueue)
	}
}

// advance sends the packets that are due at now. Those that a socket refuses stay queued for the next call.
func (s *Impaired) advance(now moldcast.Instant) (err error) {
	s.now = now
	for _, l := range s.links {
		l.Line.Poll(now, l.enqueue)
		sendErr := l.drain() // A failing line must not hold back the other one.
		if err == nil {
			err = sendErr
		}
	}
	return err
}

// deadline is the time at which the next delayed packet is due, or Never.
func (s *Impaired) deadline() moldcast.Instant {
	next := moldcast.Never
	for _, l := range s.links {
		next = min(next, l.Line.Deadline())
	}
	return next
}

// drain sends the unsent packets in batches.
func (l *link) drain() error {
	for sent := 0; sent < len(l.unsent); {
		n, err := l.Next.Send(l.unsent[sent:min(sent+batchSize, len(l.unsent))])
		sent += n
		if err != nil {
			l.unsent = slices.Delete(l.unsent, 0, sent)
			return err
		}
	}
	l.arena, l.unsent = l.arena[:0], l.unsent[:0]
	return nil
}
