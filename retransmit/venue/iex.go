package venue

import (
	"bytes"
	"context"
	"errors"
	"math"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

// This file imitates IEX's gap fill server, which receives requests on one port over both UDP and TCP. There is no login. A
// request names a session and lists ranges, and the answer is packets of the feed, which IEX calls segments. A request
// without ranges is a test, and gets a heartbeat.
//
// Over UDP, an answer ends at the venue's limit of messages. Over TCP it may have any length, and is read and sent in
// parts.
//
// The Server answers datagrams, and a conn is one of its TCP connections. Both collect the stored packets of a range in an
// answer, with s.read. In a Recording, View has the messages, and Served says which of them may be sent, because a replay has not
// played them all yet. s.count enters the outcome of a request in the statistics, and logs a refusal.

// iexNextRequest is how long a connection stays open after an answer. A further request may be on its way.
const iexNextRequest = 100 * time.Millisecond

// serveIEXDatagrams answers one request at a time; several goroutines run it. Other requests wait in the socket, and are
// admitted only when earlier answers have been charged, which means counted against the rate limits. A queue of admitted
// requests would let a forger exceed the rates by the size of their answers.
func (s *Server) serveIEXDatagrams(ctx context.Context) error {
	var in [1]mcast.Datagram
	var r recovery.IEXRequest
	for ctx.Err() == nil {
		s.reading <- struct{}{} // Only one goroutine may read the socket at a time.
		_, err := s.cfg.Sockets.UDP.ReadBatch(in[:])
		<-s.reading
		if err != nil {
			return err
		}
		client := in[0].Src.Addr()
		if err := r.Parse(in[0].Data); err != nil {
			s.record(client, moldcast.Request{}, retransmit.Exchange{Why: retransmit.Malformed, Err: err})
			continue
		}
		request := describeIEX(&r)
		switch why := s.Admit(in[0].Src); why {
		case retransmit.NoReason: // There is no reason to refuse it.
			s.count(client, request, s.answerIEXDatagram(&in[0], &r))
		case retransmit.NotAllowed:
			s.count(client, request, errNotAllowed)
		default:
			s.record(client, request, retransmit.Exchange{Why: why}) // Unlike count, record logs no warning.
		}
	}
	return nil
}

// describeIEX returns one range that spans all ranges of r, for the statistics.
func describeIEX(r *recovery.IEXRequest) moldcast.Request {
	request := moldcast.Request{Session: recovery.IEXSessionName(r.Session, r.Channel)}
	if n := len(r.Ranges); n > 0 {
		request.First = r.Ranges[0].First
		request.Count = uint16(min(r.Ranges[n-1].Next-request.First, math.MaxUint16))
	}
	return request
}

// answerIEXDatagram sends the first messages of a request. The answer ends at the venue's limit, or at a discontinuity, which
// is a place where the sender may have restarted its numbers.
func (s *Server) answerIEXDatagram(in *mcast.Datagram, r *recovery.IEXRequest) error {
	rec, err := s.findIEX(r)
	if err != nil {
		return err
	}
	a := answer{rec: rec}
	left := s.limits.MaxMessages
	for _, wanted := range r.Ranges {
		a.wanted = leading(wanted, left)
		left -= a.wanted.Len()
		err = s.read(&a)
		if err == nil {
			a.pieces = moldcast.Below(a.pieces, rec.upToDiscontinuity(a.held()).Next)
			s.callHook(in.Src.Addr(), &a) // The hook may withhold the answer, to simulate a loss.
		}
		hasFailed := err != nil && !isAbsent(err) // If the range is only absent, a later one may still have messages.
		if left == 0 || hasFailed {
			break
		}
	}
	if err != nil {
		return err
	}
	segments, err := s.segments(in.Src.Addr(), &a, r, moldcast.PayloadSize(s.cfg.MTU))
	if err != nil {
		return err
	}
	out := make([]mcast.Datagram, len(segments))
	for i, segment := range segments {
		out[i] = mcast.Datagram{Data: segment, Dst: in.Src, Local: in.Local}
	}
	return inBursts(out, mcast.BatchSize, s.cfg.Sockets.UDP.WriteBatch)
}

// leading returns at most count numbers of r.
func leading(r moldcast.Range, count uint64) moldcast.Range {
	return moldcast.Range{First: r.First, Next: r.First + moldcast.Seq(min(r.Len(), count))}
}

// findIEX returns the recording of the requested session and channel. The archive stores IEX's channel as the unit.
func (s *Server) findIEX(r *recovery.IEXRequest) (Recording, error) {
	name := recovery.IEXSessionName(r.Session, r.Channel)
	for _, rec := range s.cfg.Recordings() {
		if rec.session() == name && rec.View.Feed().Unit == r.Channel {
			return rec, nil
		}
	}
	if s.cfg.Older != nil {
		if v := s.cfg.Older(name); v != nil && v.Feed().Unit == r.Channel {
			return Recording{View: v, Served: stored{v}}, nil
		}
	}
	return Recording{}, errChannel
}

// segments returns and charges the packets of an answer. A test request gets a heartbeat.
func (s *Server) segments(client netip.Addr, a *answer, r *recovery.IEXRequest, size int) (segments [][]byte, err error) {
	v := a.rec.View
	var header moldcast.Header
	if isTest := len(r.Ranges) == 0; isTest {
		var p feed.Packet // A heartbeat is a packet without messages, which has the number and the stream offset of the next one.
		_, p.First = a.rec.Served.Bounds()
		header, err = s.offsets.headerAt(v, p.First)
		p.Kind = moldcast.Data
		p.Session = a.rec.session()
		p.Unit = r.Channel
		p.Header = header
		p.Header.Sent = now()
		segments = [][]byte{feed.IEX{}.Append(nil, &p)}
	} else {
		header, err = s.offsets.complete(a) // Repaired messages may lack their stream offsets.
		segments = a.packets(feed.IEX{}, size)
	}
	if err != nil {
		return nil, err
	}
	if protocol, _ := feed.IEXProtocolID(v.Feed(), header); protocol != r.Protocol { // The client wants another feed of IEX.
		return nil, errChannel
	}
	s.charge(client, a, segments)
	return segments, nil
}

// serveIEX answers the requests of a TCP connection, and ends when no further request follows promptly.
func (c *conn) serveIEX() error {
	var r recovery.IEXRequest
	var next moldcast.Seq                 // Ranges must rise across all requests of a connection.
	wait, hasRequested := stepTime, false // The first request may take stepTime, which is much longer than iexNextRequest.
	for {
		frame, err := c.read(time.Now().Add(wait))
		if err == errSilent && hasRequested {
			return nil
		}
		wait, hasRequested = iexNextRequest, true
		if err != nil {
			return err
		}
		if err := r.Parse(frame); err != nil {
			return err
		}
		if n := len(r.Ranges); n > 0 {
			if r.Ranges[0].First < next {
				return errUnexpected
			}
			next = r.Ranges[n-1].Next
		}
		err = c.answerIEX(&r, next)
		c.server.count(c.host, describeIEX(&r), err)
		if err != nil && !isAbsent(err) {
			return nil // The connection ends. The error is counted already, so the caller must not count it again.
		}
	}
}

// answerIEX sends all ranges of r; next is the end of the last one. It reads and sends them in parts, so that a long range
// needs little memory.
func (c *conn) answerIEX(r *recovery.IEXRequest, next moldcast.Seq) error {
	s := c.server
	rec, err := s.findIEX(r)
	if err != nil {
		return err
	}
	if len(r.Ranges) == 0 {
		return c.sendIEX(&answer{rec: rec}, r)
	}
	rec.Served.Await(next) // The client may have seen messages that are not stored yet.
	first, head := rec.Served.Bounds()
	var held moldcast.Range // from the first message that was read to the last
	for _, wanted := range r.Ranges {
		for rest := wanted.Intersect(moldcast.Range{First: first, Next: head}); !rest.Empty(); {
			a := answer{rec: rec, wanted: s.nextPart(rec, rest)}
			rest.First = a.wanted.Next
			if a.wanted.First == first { // The hook must also see the older messages, which are not served.
				a.wanted.First = wanted.First
			}
			err := s.read(&a)
			if isAbsent(err) {
				continue
			}
			if err != nil {
				return err
			}
			held = held.Span(a.held())
			if rec.crossesDiscontinuity(held) {
				return errDiscontinuity
			}
			s.callHook(c.host, &a)
			if err := c.sendIEX(&a, r); err != nil {
				return err
			}
		}
	}
	if held.Empty() {
		return errMissing
	}
	return nil
}

// nextPart returns about the first MaxMessages numbers of r. It extends them to the end of a packet, so that no packet is
// divided, or to the end of a hole, so that a long hole is skipped in one step.
func (s *Server) nextPart(rec Recording, r moldcast.Range) moldcast.Range {
	part := leading(r, s.limits.MaxMessages)
	last := moldcast.Range{First: part.Next - 1, Next: r.Next}
	if skipped, served := rec.Served.Covers(last); !served {
		part.Next = skipped.Next
		return part
	}
	pieces, err := s.pieces(rec.View, last.First)
	if hole, ok := errors.AsType[*moldcast.HoleError](err); ok {
		part.Next = min(max(part.Next, hole.Hole.Range.Next), r.Next)
	} else if err == nil {
		part.Next = min(pieces[0].Range().Next, r.Next)
	}
	return part
}

func (c *conn) sendIEX(a *answer, r *recovery.IEXRequest) error {
	if err := c.waitForRate(); err != nil {
		return err
	}
	segments, err := c.server.segments(c.host, a, r, moldcast.MaxDatagram)
	if err != nil {
		return err
	}
	return c.write(bytes.Join(segments, nil))
}
