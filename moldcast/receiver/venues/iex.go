package venues

import (
	"context"
	"errors"
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// This file is the client of IEX's gap fill. It uses UDP, and has no login and no quota. The answer returns to the socket
// that has sent the request.
//
// A source fetches the gaps of one channel from the server at s.cfg.Addr. A query is one request, and its exchange collects the
// packets of the answer. If a request cannot be sent, s.backoff.fail keeps the reason and pauses further requests. The pause is
// at most freeBackoff, the short limit for failures that cost no login. The caller only gets errUnsent.

var errNoIEXHeader = errors.New("the recording has no packet that names its protocol and session, so only another archive can repair it")

// requestIEX sends a request and returns at once, because the server neither accepts nor refuses it, but only resends the
// messages. That answer is collected until ctx is done. The request must name the feed's protocol, which is read from a stored
// packet.
//
// Each request has its own socket, so that two answers never merge. One answer proves that the sender has not restarted
// between its messages. If the server is another moldtape, it therefore ends an answer at a possible restart, and the answer
// to another request must not seem to continue it.
func requestIEX(ctx context.Context, s *source, req *query) error {
	// learn reads the value from a stored packet of the recording, and caches it.
	protocol, hasProtocol := learn(s, req, func(p moldcast.Piece) (uint16, bool) {
		id, _ := feed.IEXProtocolID(moldcast.Feed{Name: recovery.IEX}, p.Header)
		return id, id != 0
	})
	session, hasSession := recovery.IEXSessionNumber(req.Session)
	if !hasProtocol || !hasSession {
		s.backoff.fail(errNoIEXHeader, freeBackoff)
		return errUnsent
	}
	request := recovery.IEXRequest{Protocol: protocol, Channel: req.Unit, Session: session, Ranges: []moldcast.Range{req.Range}}
	if err := s.sendDatagram(ctx, request.Append(nil), req.exchange); err != nil {
		s.backoff.fail(fmt.Errorf("it cannot be reached: %w", err), freeBackoff)
		return errUnsent
	}
	return nil
}

// sendDatagram sends a request from a new socket, and passes what returns to that socket to e until ctx is done.
func (s *source) sendDatagram(ctx context.Context, request []byte, e *exchange) error {
	to, err := s.cfg.Addr.AddrPort()
	if err != nil {
		return err
	}
	socket, err := s.listen(mcast.ListenConfig{})
	if err != nil {
		return err
	}
	s.running.Go(func() {
		s.read(ctx, socket, func(packets []fill.Answer) {
			for i := range packets {
				e.add(&packets[i])
			}
		})
	})
	_, err = socket.WriteBatch([]mcast.Datagram{{Data: request, Dst: to}})
	return err
}
