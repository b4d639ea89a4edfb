package venue

import (
	"cmp"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

// This file imitates the request server of NYSE's Pillar feeds. There is no login: each request on the TCP connection
// carries a source ID. The connection returns only a status, and the messages go to a multicast answer group. The server
// sends a heartbeat each minute, and closes a connection that does not respond to it.
//
// Requests for snapshots, which NYSE calls refreshes, arrive on the same connection; refresh.go answers them.
//
// A conn is the TCP connection of one client, and conn.server is the Server that all clients share. That has the recordings, the
// allowed source IDs (access) and their quotas (accounts). Each request ends in Server.count, which records its outcome.

const (
	nyseBeat       = time.Minute
	nyseMaxRejects = 100 // A connection is closed after so many unknown source IDs and messages.
	nyseBurst      = 2   // packets that are sent without a pause; a slow reader with a default socket has kept up with 0.5 ms for each
)

// nyseRefusals has the status for each refusal. A request for messages that the archive lacks is not refused: it is
// accepted, and the range is declared unavailable on the answer group.
var nyseRefusals = map[error]recovery.NYSEStatus{
	retransmit.ErrLogin: recovery.NYSENoSourceID,
	errSeqZero:          recovery.NYSETooMany,
	errCountZero:        recovery.NYSETooMany,
	errDiscontinuity:    recovery.NYSETooOld, // The sender may have restarted within the range. This status makes a client request a refresh.
	errTooMany:          recovery.NYSETooMany,
	errDay:              recovery.NYSEDayQuota,
	errRefreshes:        recovery.NYSERefreshQuota,
	errRefreshesWait:    recovery.NYSERefreshQuota,
	errChannel:          recovery.NYSENoChannel,
	errProduct:          recovery.NYSENoProduct,
}

func now() moldcast.Stamp { return moldcast.StampOf(time.Now()) }

// nyseHeartbeat returns a heartbeat for the answer group. It has the number 1, so that it shows no gap to any client.
func nyseHeartbeat(uint8) []byte {
	return recovery.NYSEHeartbeat{Header: recovery.NYSEHeader{Seq: 1, Sent: now()}}.Append(nil)
}

// nyseSession is the state of a connection.
type nyseSession struct {
	conn      *conn
	responses uint32    // how many were sent; it numbers the packets
	rejects   int       // see nyseMaxRejects
	sourceID  string    // the last one that was accepted
	due       time.Time // of the next heartbeat, or of the response to it
	awaiting  bool      // a heartbeat has no response yet
}

func (c *conn) serveNYSE() error {
	n := nyseSession{conn: c, due: time.Now().Add(nyseBeat)}
	for n.rejects < nyseMaxRejects {
		frame, err := c.read(n.due)
		if err == errSilent && !n.awaiting {
			c.respond(recovery.NYSEHeartbeat{Header: n.header()})
			n.awaiting = true
			n.due = time.Now().Add(stepTime) // The client has this long to respond.
			continue
		}
		if err != nil {
			return err
		}
		messages, err := recovery.ParseNYSE(frame)
		if err != nil {
			return err
		}
		began := time.Now()
		for _, m := range messages {
			n.handle(m)
		}
		if n.awaiting { // The response to the heartbeat may wait behind these requests.
			n.due = n.due.Add(time.Since(began))
		}
	}
	return nil
}

func (n *nyseSession) header() recovery.NYSEHeader {
	return recovery.NYSEHeader{Seq: n.responses + 1, Sent: now()}
}

func (n *nyseSession) handle(message recovery.Message) {
	switch m := message.(type) {
	case recovery.NYSERequest:
		a, err := n.fetch(m)
		n.answer(m, a, err)
	case recovery.NYSERefreshRequest:
		n.requestRefresh(m)
	case recovery.NYSEHeartbeatResponse:
		if n.identify(m.SourceID) == nil && n.awaiting {
			n.awaiting = false
			n.due = time.Now().Add(nyseBeat)
		}
	case recovery.NYSEHeartbeat: // It needs no response.
	default:
		other, _ := m.(recovery.NYSEOther)
		n.rejects++
		n.conn.server.count(n.conn.host, moldcast.Request{}, unknownRequest(recovery.DescribeNYSE(m)))
		n.respond(recovery.NYSERequest{Header: other.Header}, recovery.NYSEBadMessage)
	}
}

// identify takes the place of a login, which NYSE does not have.
func (n *nyseSession) identify(id string) error {
	s, login := n.conn.server, recovery.Login{User: id}
	wellFormed := id != "" && !strings.Contains(id, "\x00")
	if wellFormed && id == n.sourceID {
		return nil
	}
	if !wellFormed || s.access.LogIn(n.conn.socket, login) != nil {
		n.rejects++
		return retransmit.ErrLogin
	}
	n.sourceID = id
	if !s.cfg.NoLimits {
		s.accounts.takeOver(login, n.conn) // NYSE closes the older connection of a source ID.
	}
	return nil
}

func (n *nyseSession) fetch(r recovery.NYSERequest) (answer, error) {
	s := n.conn.server
	rec, err := n.admit(r, s.accounts.spend)
	if err != nil {
		return answer{}, err
	}
	return s.fetch(n.conn.host, rec, r.First, wireCount(r.First, r.Last)) // The 32-bit numbers may roll over within the range.
}

// admit checks the rates, the source ID, the quota and the channel of a request, and returns the recording that answers it.
// The function spend counts the request against its quota, which differs for refreshes.
func (n *nyseSession) admit(r recovery.NYSERequest, spend func(recovery.Login) error) (Recording, error) {
	s := n.conn.server
	if err := n.conn.waitForRate(); err != nil {
		return Recording{}, err
	}
	if err := n.identify(r.SourceID); err != nil {
		return Recording{}, err
	}
	if err := spend(recovery.Login{User: r.SourceID}); err != nil {
		return Recording{}, err
	}
	rec, ok := s.recordingOf(0) // NYSE's feed is not divided into units, so its recording has the unit 0.
	if !ok {
		return Recording{}, errChannel
	}
	switch own, known := s.nyseChannel(rec); {
	case !known, s.cfg.AnyChannel: // Any product and channel are accepted.
	case own.Product != r.Channel.Product:
		return Recording{}, errProduct
	case own != r.Channel:
		return Recording{}, errChannel
	}
	return rec, nil
}

// nyseChannel returns NYSE's product and channel numbers for a recording. They come from the options, or else from the
// recording's first message if that is a sequence reset.
func (s *Server) nyseChannel(rec Recording) (recovery.NYSEChannel, bool) {
	if channel, ok := s.cfg.Options.NYSEChannel(); ok {
		return channel, true
	}
	pieces, err := s.pieces(rec.View, 1)
	if err != nil {
		return recovery.NYSEChannel{}, false
	}
	messages := pieces[0].Msgs
	return recovery.NYSEChannelOf(messages.Next())
}

func (s *Server) nysePacketSize() int {
	return min(recovery.NYSEMaxPacket, moldcast.PayloadSize(s.cfg.MTU))
}

func (n *nyseSession) respond(r recovery.NYSERequest, status recovery.NYSEStatus) {
	n.conn.respond(recovery.NYSEResponse{Header: n.header(), Request: r, Status: status})
	n.responses++
}

// answer responds to a request. Each accepted number is then either resent or declared unavailable.
func (n *nyseSession) answer(r recovery.NYSERequest, a answer, err error) {
	c, s := n.conn, n.conn.server
	status := cmp.Or(nyseRefusals[err], recovery.NYSEAccepted)
	n.respond(r, status)
	if status == recovery.NYSEAccepted {
		a.pieces = recovery.FillNYSE(a.pieces, s.nysePacketSize()) // It regroups the messages into full packets.
		packets := a.packets(feed.NYSE{}, s.nysePacketSize())
		recovery.MarkNYSEResent(packets)
		for _, hole := range a.missing() {
			first, last := uint32(feed.OnWire(hole.First)), uint32(feed.OnWire(hole.Next-1))
			packets = append(packets, recovery.NYSEUnavailable{Sent: now(), First: first, Last: last, Channel: r.Channel}.Append(nil))
		}
		s.charge(c.host, &a, packets) // The packets count against the rate limits.
		const unit = 0
		if sendErr := s.multicast(unit, packets...); sendErr != nil {
			err = sendErr
		}
	}
	s.count(c.host, a.request(), err)
}

func (s *Server) knowsNYSEChannel(rec Recording) bool {
	_, known := s.nyseChannel(rec)
	return known
}
