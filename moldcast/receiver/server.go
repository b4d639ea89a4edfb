package receiver

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file is the client of MoldUDP64 request servers. All servers share one UDP socket. The requests of one poll are
// sent in one system call, and the answers arrive through the inbox like the packets of a line. So this kind of source
// needs no goroutine, and package gap does all retries.
//
// Sources connects a consumer, which stores the messages, to all its sources of repairs. One goroutine owns it. That goroutine
// calls Receive for each answer, then delivers the answers in s.waiting again, and then sends s.outbox.

// String returns the address as it is configured.
func (s Server) String() string {
	if addr, _ := s.Addr.AddrPort(); s.IsAtSender() {
		return fmt.Sprint("source:", addr.Port())
	}
	return s.Addr.String()
}

// A server is a request server as a source of repairs.
type server struct {
	Server
	sources *Sources
}

func (s server) Limits() gap.Limits {
	return gap.Limits{MaxMessages: moldcast.MaxCount, Window: s.Window, AtSender: s.IsAtSender()}
}

// Request puts req into the outbox. It always returns true, because the outbox has no limit.
func (s server) Request(req fill.Request) bool {
	addr, err := s.Addr.AddrPort()
	if err != nil {
		return true // The name is not resolved. Package gap repeats the request, like a lost one.
	}
	// A server that is configured with only a port runs on the host that sends the feed, which may be unknown so far.
	if host := cmp.Or(addr.Addr(), req.Sender); host.IsValid() {
		s.sources.outbox.add(req, netip.AddrPortFrom(host, addr.Port()))
		s.sources.counters.NaksSent++
	}
	return true
}

// Run has nothing to do. The answers come through the inbox, in order with the packets of the lines.
func (server) Run(context.Context, Answers) {}

// An outbox collects requests for one system call.
type outbox struct {
	bytes     []byte
	datagrams []mcast.Datagram
}

func (o *outbox) add(req fill.Request, to netip.AddrPort) {
	at := len(o.bytes)
	o.bytes = moldcast.AppendRequest(o.bytes, moldcast.Request{Session: req.Session, First: req.First, Count: uint16(req.Len())})
	o.datagrams = append(o.datagrams, mcast.Datagram{Data: o.bytes[at:], Dst: to})
}

func (o *outbox) send(s mcast.Socket) {
	// Package gap repeats a request that the system refuses, like a lost one.
	_, _ = s.WriteBatch(o.datagrams)
	o.bytes, o.datagrams = o.bytes[:0], o.datagrams[:0]
}

// serverAt returns the index of the server with that address, or -1. Some
// servers answer from another port, so the port only decides between several.
// The best match has the same host and port. Then follow a server without a host and with the same port, one with only the
// same host, and any server without a host.
func (s *Sources) serverAt(from netip.AddrPort) int {
	best, bestScore := -1, 0
	for i, server := range s.cfg.Servers {
		addr, err := server.Addr.AddrPort()
		if err != nil {
			continue
		}
		score := 0
		switch addr.Addr() {
		case from.Addr():
			score = 2
		case netip.Addr{}: // It is at the sender of the feed, so any host may be it.
			score = 1
		}
		if score > 0 && addr.Port() == from.Port() {
			score += 2
		}
		if score > bestScore {
			best, bestScore = i, score
		}
	}
	return best
}

// Receive handles a datagram of the socket for requests. Its line is moldcast.AnswerLine.
func (s *Sources) Receive(now moldcast.Instant, d *mcast.Datagram) {
	source := s.serverAt(d.Src)
	if source < 0 {
		s.counters.WrongSession++ // This counter includes the packets of unknown senders.
		return
	}
	p := &merge.Packet{Line: d.Line, Sender: d.Src, Stamp: d.Stamp}
	if err := (feed.MoldUDP64{}).Parse(d.Data, &p.Packet); err != nil {
		s.counters.Malformed++
		return
	}
	s.answer[0] = fill.Answer{Packet: *p, Source: source} // The array is reused, to avoid an allocation.
	waitsForDisk := s.consumer.Deliver(now, s.answer[:]) == fill.Repeat
	if waitsForDisk && len(s.waiting) < maxWaiting {
		kept := s.answer[0]
		kept.Packet = p.Clone()
		s.waiting = append(s.waiting, waitingAnswer{[]fill.Answer{kept}, now})
	}
}

// A waitingAnswer is an answer of a request server that can be compared only after stored messages are read from disk. If it were
// dropped, the server would seem to ignore that request, and the range could become lost.
type waitingAnswer struct {
	answer []fill.Answer
	since  moldcast.Instant
}

// repeatAnswers delivers the waiting answers again.
func (s *Sources) repeatAnswers() {
	s.waiting = slices.DeleteFunc(s.waiting, func(w waitingAnswer) bool {
		now := s.cfg.Clock.Now()
		return now.Sub(w.since) > longestWait || s.consumer.Deliver(now, w.answer) != fill.Repeat
	})
}
