package receiver

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/mcast"
)

// A server is a request server as a source of repairs.
type server struct {
	*Receiver
	addr netip.AddrPort
}

func (s server) request(req arbiter.Request) {
	if host := cmp.Or(s.addr.Addr(), req.Sender); host.IsValid() && !host.IsMulticast() {
		if req.Asks || s.cfg.AlwaysAsks {
			req.Next = req.First + moldcast.AskCount
		}
		s.outbox.add(req, netip.AddrPortFrom(host, s.addr.Port()))
		s.Arbiter.Counters.NaksSent++
	}
}

// An outbox collects requests for one system call.
type outbox struct {
	bytes     []byte
	datagrams []mcast.Datagram
}

func (o *outbox) add(req arbiter.Request, to netip.AddrPort) {
	at := len(o.bytes)
	o.bytes = moldcast.AppendRequest(o.bytes, moldcast.Request{Session: req.Session, First: req.First, Count: uint16(req.Len())})
	o.datagrams = append(o.datagrams, mcast.Datagram{Data: o.bytes[at:], Dst: to})
}

func (o *outbox) send(s mcast.Socket) {
	if len(o.datagrams) > 0 {
		// The schedule repeats a request that the system refuses, like a lost one.
		_, _ = s.WriteBatch(o.datagrams)
		o.bytes, o.datagrams = o.bytes[:0], o.datagrams[:0]
	}
}

// serverAt returns the index of the server with that address, or -1. Some
// servers answer from another port, so the port only decides between several.
func (r *Receiver) serverAt(from netip.AddrPort) int {
	best, bestScore := -1, 0
	for i, s := range r.cfg.Servers {
		score := 0
		switch s.Addr.Addr() {
		case from.Addr():
			score = 2
		case netip.Addr{}:
			score = 1
		}
		if score > 0 && s.Addr.Port() == from.Port() {
			score += 2
		}
		if score > bestScore {
			best, bestScore = i, score
		}
	}
	return best
}

// receiveAnswer handles a datagram at the socket for requests.
func (r *Receiver) receiveAnswer(now moldcast.Instant, d *mcast.Datagram) {
	source := r.serverAt(d.Src)
	if source < 0 {
		r.Arbiter.Counters.WrongSession++
		return
	}
	p := &r.packet
	err := feed.MoldUDP64{}.Parse(d.Data, &p.Packet)
	var unchecked moldcast.Range
	if err == moldcast.ErrTrailing {
		var packet []byte
		packet, unchecked = moldcast.CutUnchecked(d.Data)
		err = feed.MoldUDP64{}.Parse(packet, &p.Packet)
	}
	if err != nil {
		r.Arbiter.Counters.Malformed++
		return
	}
	r.repair(now, source, unchecked)
}

// repair passes the current packet to the arbiter as the answer of a source.
func (r *Receiver) repair(now moldcast.Instant, source int, unchecked moldcast.Range) {
	r.answer = arbiter.Answer{Packet: r.packet, Source: source, Unchecked: unchecked}
	r.Arbiter.Repair(now, &r.answer)
}

// receiveOnGroup handles the packet if it is an answer that a server has sent to
// the group, and reports whether it was one.
func (r *Receiver) receiveOnGroup(now moldcast.Instant) bool {
	p := &r.packet
	source := slices.IndexFunc(r.cfg.Servers, func(s Server) bool { return s.Addr == p.Sender })
	if source < 0 || !r.Arbiter.Retransmitted(p) {
		return false
	}
	r.repair(now, source, moldcast.Range{})
	return true
}
