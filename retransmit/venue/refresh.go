package venue

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

// This file answers NYSE's requests for a refresh, which is a snapshot of the orders of one symbol or of all, and for the
// symbol mapping. A client sends the request on its TCP connection, and gets the status there at once. The data follows on
// the refresh group, a multicast group that all clients share, so accepted requests wait in one queue.
//
// NYSE has no message that withdraws an acceptance. So a request is first checked against the symbols of the latest image,
// which is the state of all books at one message.
//
// A nyseSession serves one client's connection. All of them share the Server, whose field refreshes is the group with its queue.
// countSnapshot adds the outcome of a request to the server's statistics.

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
	waiting chan refresh                // has room for maxRefreshes, and for one more of each connection
	symbols atomic.Pointer[symbolIndex] // of the newest image; nil if that could not be built

	mu   sync.Mutex
	sent uint32 // counts the messages, and so gives the next sequence number
	err  error  // of the newest packet
}

// A symbolIndex is an image without its orders. It is small enough to keep, and shows which requests have an answer.
type symbolIndex struct {
	at        moment
	refresher *recovery.NYSERefresher
}

// hasAnswer reports whether r is certain to have an answer at the moment m, a position in a recording. An index of an earlier
// moment is enough for that, because a recording only gains symbols. d may be nil.
func (d *symbolIndex) hasAnswer(r recovery.NYSERefreshRequest, m moment) (hasPacket bool) {
	if d != nil && d.at.view == m.view && d.at.recorded <= m.recorded {
		d.refresher.Answer(r, func(recovery.NYSEPacket) { hasPacket = true })
	}
	return hasPacket
}

func unknownSymbol(r recovery.NYSERefreshRequest) error {
	const text = "the recording has no symbol with the index %d (0 means any); it may have begun after the symbol mappings"
	return refuse(retransmit.UnknownSession, fmt.Sprintf(text, r.Symbol))
}

func (g *refreshGroup) lastError() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.err
}

func (g *refreshGroup) send(p recovery.NYSEPacket) (size int, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	datagram := p.Append(nil, recovery.NYSEHeader{Seq: g.sent + 1, Sent: now()})
	g.sent += uint32(p.Count)
	_, err = g.socket.Send([][]byte{datagram})
	g.err = sendError(err)
	return len(datagram), g.err
}

// beat sends a heartbeat to the group each second. One real client requests nothing before it has received one.
func (g *refreshGroup) beat(ctx context.Context) error {
	for ctx.Err() == nil {
		_, _ = g.send(recovery.NYSEPacket{Flag: recovery.NYSEFlagHeartbeat}) // A refresh reports a group that fails.
		_ = mcast.Sleep(ctx, time.Second)                                    // The loop checks ctx.
	}
	return nil
}

// requestRefresh responds to a request, and queues it if it is accepted. serveRefreshes sends the data later.
func (n *nyseSession) requestRefresh(r recovery.NYSERefreshRequest) {
	c, s := n.conn, n.conn.server
	if s.refreshes == nil {
		const text = "a request for a refresh or a symbol mapping (type %d) needs a refresh group; set the key snapshot_group"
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
	rec, err := n.admit(r.Base, spend) // It finds the recording, and calls spend to charge the quota.
	if err == nil {
		err = s.checkRefresh(c.life, r, rec.present())
	}
	if err != nil {
		s.countSnapshot(c.host, err)
		n.respond(r.Base, cmp.Or(nyseRefusals[err], recovery.NYSENoChannel)) // NYSE has no status for missing books.
		return
	}
	n.respond(r.Base, recovery.NYSEAccepted)
	// One real client reads past the response. Without a further packet it would block there, and lose data of the group.
	c.respond(recovery.NYSEHeartbeat{Header: n.header()})
	s.refreshes.waiting <- refresh{r, c}
}

// checkRefresh returns why a request cannot be answered, or nil. An image is expensive, so it builds one only if the index
// of the previous image has no answer.
func (s *Server) checkRefresh(ctx context.Context, r recovery.NYSERefreshRequest, m moment) error {
	if !s.refreshes.symbols.Load().hasAnswer(r, m) {
		symbols, err := s.withRefreshImage(ctx, m, func(*book.Image) {}) // Only the index is needed.
		if err != nil {
			return err
		}
		if !symbols.hasAnswer(r, m) {
			return unknownSymbol(r)
		}
	}
	return s.refreshes.lastError() // Nothing is accepted while sending to the group fails.
}

// withRefreshImage passes the books of the moment m, or of a later one, to use. It also keeps their symbolIndex for later
// requests. The image serves the whole group, so withImage gets no client that it could close for being slow.
func (s *Server) withRefreshImage(ctx context.Context, m moment, use func(*book.Image)) (symbols *symbolIndex, err error) {
	err = s.withImage(ctx, m, nil, func(image *book.Image) error {
		symbols = &symbolIndex{m, recovery.NewNYSERefresher(&book.Image{Next: image.Next, Symbols: image.Symbols}, s.nysePacketSize())}
		s.refreshes.symbols.Store(symbols)
		use(image)
		return nil
	})
	if err != nil {
		s.refreshes.symbols.Store(nil)
	}
	return symbols, err
}

// finish counts the outcome. A failure ends the connection, because NYSE has no message that withdraws an acceptance.
func (r refresh) finish(err error) {
	r.conn.server.countSnapshot(r.conn.host, err)
	if err != nil {
		r.conn.socket.Close()
	}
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
					r.finish(err)
				}
			}
		}
	}
}

// sendRefreshes answers a batch from one image. It returns an error only if there is no image, and the caller must then
// finish the requests. Otherwise it finishes each request itself.
func (s *Server) sendRefreshes(ctx context.Context, batch []refresh) error {
	present, exists := presentOf(s.cfg.Recordings())
	if !exists {
		return errChannel
	}
	_, err := s.withRefreshImage(ctx, present, func(image *book.Image) {
		refresher := recovery.NewNYSERefresher(image, s.nysePacketSize())
		for _, r := range batch {
			next := image.Next
			if r.request.Type == recovery.NYSEMapping {
				next = 0 // A mapping has no orders, so it stands for no position in the feed.
			}
			s.callSnapshotHook(present.view, next)
			r.finish(s.sendRefresh(refresher, r))
		}
	})
	return err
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
		s.Streamed(r.conn.host, int(p.Count), size) // This only counts them for the statistics.
	})
	if packets == 0 { // The symbol existed at the request, but a replay has moved back since.
		return unknownSymbol(r.request)
	}
	return err
}
