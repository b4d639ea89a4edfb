package venues

import (
	"context"
	"errors"
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/recovery"
)

var errNoIEXHeader = errors.New("the recording has no packet that names its protocol and session, so only another archive can repair it")

// requestIEX does not wait, because the protocol has no response.
func requestIEX(_ context.Context, s *source, req *query) error {
	protocol, hasProtocol := learn(s, req, func(p moldcast.Piece) (uint16, bool) {
		id, _ := feed.IEXProtocolID(moldcast.Feed{Name: recovery.IEX}, p.Header)
		return id, id != 0
	})
	session, hasSession := recovery.IEXSessionNumber(req.Session)
	if !hasProtocol || !hasSession {
		s.trouble.fail(errNoIEXHeader, freeBackoff)
		return errUnsent
	}
	request := recovery.IEXRequest{Protocol: protocol, Channel: req.Unit, Session: session, Ranges: []moldcast.Range{req.Range}}
	if _, err := s.sockets[s.laneOf(req.Request)].WriteBatch([]mcast.Datagram{{Data: request.Append(nil), Dst: s.cfg.Addr}}); err != nil {
		s.trouble.fail(fmt.Errorf("it cannot be reached: %w", err), freeBackoff)
		return errUnsent
	}
	return nil
}
