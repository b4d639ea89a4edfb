package venue

import (
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

// This file imitates Cboe's spin server. A spin is a snapshot of the open orders of one unit. After the login, the server
// announces each second up to which message an image of the books is available. The client requests one of these numbers,
// receives the orders, and continues with the live feed after that message.

const spinImages = 10 // A client may request any of the last so many announced images.

var (
	errSpinning    = refuse(retransmit.Repeated, "another spin is running on the connection")
	errNoImage     = refuse(retransmit.BeyondHead, "the requested spin follows the newest image")
	errDefinitions = refuse(retransmit.Malformed, "a request for definitions (type 0x84) must have the sequence 0")
	errGapAtSpin   = refuse(retransmit.Malformed, "a gap request (type 0x03) has come to the spin server; send it to the port of the request server")
)

// spinSession is the state of a connection. It remembers only the moments (positions in the recording) that it has offered; an
// image is built when the client requests it.
type spinSession struct {
	conn    *conn
	offered []moment // rising, and of one recording
}

func (c *conn) serveSpin() error {
	_, messages, err := c.logInCboe()
	if err != nil {
		return err
	}
	s := spinSession{conn: c}
	s.offer()
	return c.converseCboe(messages, s.handle, s.offer) // The offer of each second takes the place of a heartbeat.
}

// offer announces a new image. While a spin is being sent, or if there is no recording, it sends only a heartbeat.
func (s *spinSession) offer() {
	present, exists := presentOf(s.conn.server.cfg.Recordings())
	if !exists || s.conn.isSending.Load() {
		s.conn.respond(recovery.CboeHeartbeat{})
		return
	}
	// The numbers may have begun again, or a replay may have gone back.
	isObsolete := func(m moment) bool { return m.view != present.view || m.last() > present.last() }
	s.offered = append(slices.DeleteFunc(s.offered, isObsolete), present)
	s.offered = s.offered[max(0, len(s.offered)-spinImages):]
	s.conn.send(recovery.AppendImageAvailable(nil, present.last()))
}

func (s *spinSession) handle(message recovery.Message) {
	c := s.conn
	switch m := message.(type) {
	case recovery.CboeSpinRequest:
		if status, err := s.answer(m); err != nil {
			c.server.countSnapshot(c.host, err)
			c.send(m.AppendResponse(nil, 0, status)) // A refusal announces 0 orders.
		}
		c.postponeBeat()
	case recovery.CboeRequest:
		c.server.count(c.host, moldcast.Request{}, errGapAtSpin)
	}
}

// answer begins the answer to a request, or returns the status and the cause of its refusal.
func (s *spinSession) answer(r recovery.CboeSpinRequest) (recovery.CboeStatus, error) {
	c := s.conn
	switch {
	case c.isSending.Load():
		return recovery.CboeSpinning, errSpinning
	case r.Type == recovery.CboeDefinitions && r.Last != 0:
		return recovery.CboeOutOfRange, errDefinitions
	case r.Type == recovery.CboeDefinitions: // The request is accepted, but the list of instruments is empty.
		c.send(recovery.AppendNoDefinitions(nil))
		return recovery.CboeAccepted, nil
	}
	// The answer is the oldest offered image that includes the requested message.
	includes := func(m moment) bool { return m.last() >= r.Last }
	if !slices.ContainsFunc(s.offered, includes) { // The client is ahead, so wait for the next offer.
		_ = mcast.Sleep(c.ctx, time.Until(c.beatDue)) // If the server stops meanwhile, the next read notices that.
		s.offer()
	}
	i := slices.IndexFunc(s.offered, includes)
	if i < 0 {
		return recovery.CboeOutOfRange, fmt.Errorf("message %d: %w", r.Last, errNoImage)
	}
	c.beginSnapshot(s.offered[i], recovery.Spin) // Another goroutine sends the response and the orders.
	return recovery.CboeAccepted, nil
}
