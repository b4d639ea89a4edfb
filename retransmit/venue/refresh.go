package venue

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

const maxRefreshes = 8192 // in the queue; a client may request each symbol alone

var errRefreshesWait = refuse(retransmit.ColdFull, "too many refreshes wait for the refresh group")

// A refresh is an accepted request for a refresh or a symbol mapping.
type refresh struct {
	request recovery.NYSERefreshRequest
	conn    *conn // may have ended
}

// refreshGroup numbers the packets of NYSE's refresh group. It is safe for concurrent use.
type refreshGroup struct {
	socket  mcast.Socket
	waiting chan refresh // has room for maxRefreshes, and for one more of each connection

	mu   sync.Mutex
	sent uint32 // messages
}

func (g *refreshGroup) send(p recovery.NYSEPacket) (size int, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	datagram := p.Append(nil, recovery.NYSEHeader{Seq: g.sent + 1, Sent: now()})
	g.sent += uint32(p.Count)
	_, err = g.socket.Send([][]byte{datagram})
	return len(datagram), sendError(err)
}

// beat sends heartbeats. One client requests nothing before the first.
func (g *refreshGroup) beat(ctx context.Context) error {
	for ctx.Err() == nil {
		_, _ = g.send(recovery.NYSEPacket{Flag: recovery.NYSEFlagHeartbeat}) // A refresh reports a group that fails.
		_ = mcast.Sleep(ctx, time.Second)                                    // The loop checks ctx.
	}
	return nil
}

// requestRefresh responds at once. The data follows when the group is free.
func (n *nyseSession) requestRefresh(r recovery.NYSERefreshRequest) {
	c, s := n.conn, n.conn.server
	if s.refreshes == nil {
		const text = "a request for a refresh or a symbol mapping (type %d) needs a refresh group; add --snapshot-group G:P"
		s.countSnapshot(c.host, refuse(retransmit.Malformed, fmt.Sprintf(text, r.Type)))
		n.respond(r.Base, recovery.NYSEBadMessage)
		return
	}
	spend := func(login recovery.Login) error {
		if len(s.refreshes.waiting) >= maxRefreshes {
			return errRefreshesWait
		}
		return s.accounts.spendRefresh(login, r)
	}
	if _, err := n.admit(r.Base, spend); err != nil {
		s.countSnapshot(c.host, err)
		n.respond(r.Base, cmp.Or(nyseRefusals[err], recovery.NYSERefreshQuota))
		return
	}
	n.respond(r.Base, recovery.NYSEAccepted)
	c.respond(recovery.NYSEHeartbeat{Header: n.header()}) // One client reads past the response, and loses data while it waits.
	s.refreshes.waiting <- refresh{r, c}
}

// serveRefreshes sends one answer after the other. All requests that wait share the next image.
func (s *Server) serveRefreshes(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case first := <-s.refreshes.waiting:
			batch := []refresh{first}
			for range len(s.refreshes.waiting) {
				batch = append(batch, <-s.refreshes.waiting)
			}
			if err := s.sendRefreshes(ctx, batch); err != nil {
				for _, r := range batch {
					s.countSnapshot(r.conn.host, err)
					r.conn.socket.Close() // NYSE has no message that withdraws an acceptance.
				}
			}
		}
	}
}

// sendRefreshes fails if there is no image. It counts all other outcomes.
func (s *Server) sendRefreshes(ctx context.Context, batch []refresh) error {
	present, exists := presentOf(s.cfg.Recordings())
	if !exists {
		return errChannel
	}
	return s.withImage(ctx, present, func(image *book.Image) error {
		refresher := recovery.NewNYSERefresher(image, s.nysePacketSize())
		for _, r := range batch {
			next := image.Next
			if r.request.Type == recovery.NYSEMapping {
				next = 0
			}
			s.showSnapshot(present.view, next)
			s.countSnapshot(r.conn.host, s.sendRefresh(refresher, r))
		}
		return nil
	})
}

func (s *Server) sendRefresh(refresher *recovery.NYSERefresher, r refresh) (err error) {
	packets := 0
	refresher.Answer(r.request, func(p recovery.NYSEPacket) {
		if err != nil {
			return
		}
		if packets%nyseBurst == 0 {
			time.Sleep(burstPause)
		}
		packets++
		var size int
		size, err = s.refreshes.send(p)
		s.Streamed(r.conn.host, int(p.Count), size)
	})
	if packets == 0 {
		const text = "the recording has no symbol with the index %d (0 means any); it may have begun after the symbol mappings"
		return refuse(retransmit.UnknownSession, fmt.Sprintf(text, r.request.Symbol))
	}
	return err
}
