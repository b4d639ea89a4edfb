package venue

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

// This file imitates CME's TCP replay. Each connection carries one request: the client sends a Logon and a range of packet
// numbers, and the server sends its own Logon, the packets and a Logout.
//
// A conn is one client's connection to a Server. c.respond sends a message and ignores a failure, while c.write returns it. The
// Server has the recordings and the rate limits, and s.count adds the outcome of a request to its statistics.

// cmeNoRequest holds the error for a client that logs on but sends no request, by the schema of the server.
//
// The server's Logon exists in two schemas, and a client that knows only the other one gives up. The server cannot detect
// that, because the client's Logon does not show its schema. Nor can it send both Logons, because a client may take the
// unknown one for the feed's packet 1. So the error suggests the other schema. Each text is short enough for a Logout.
var cmeNoRequest = map[recovery.CMESchema]error{
	recovery.CMERecovery: refuse(retransmit.Silent, "the client logged on, but sent no request; "+
		"it may know only the Logon of the core schema (template 15, not 408); then use schema=core"),
	recovery.CMECore: refuse(retransmit.Silent, "the client logged on, but sent no request; "+
		"it may know only the Logon of the recovery schema (template 408, not 15); then use schema=recovery"),
}

// serveCME answers one request. The protocol has no status, so only the text of the Logout distinguishes a refusal from a
// success.
func (c *conn) serveCME() error {
	s := c.server
	a, err := c.fetchCME()
	// An answer is withheld if Config.RequestHook simulates its loss. On TCP, it can be lost only together with its
	// connection.
	if err == io.EOF || a.isWithheld {
		return io.EOF
	}
	if err == nil {
		err = c.sendCME(&a)
	}
	s.count(c.host, a.request(), err)
	reason := "the replay is complete"
	switch missing := a.missing(); {
	case reasonOf(err) == retransmit.ReadFailed:
		reason = "the archive cannot be read" // The error may contain paths.
	case err != nil:
		reason = err.Error()
	case len(missing) > 0:
		reason = fmt.Sprintf("some packets are not available; the first is %d", feed.OnWire(missing[0].First))
	}
	// The Logout is the server's own message 2, after its Logon.
	c.respond(recovery.CMEServerMessage{Kind: recovery.CMELogout, Seq: 2, Sent: now(), Schema: s.cfg.Options.Schema, Reason: reason})
	return nil
}

// fetchCME exchanges the Logons, receives the request, and reads its packets from the recording.
func (c *conn) fetchCME() (answer, error) {
	s := c.server
	logon, err := c.readCME(recovery.CMELogon)
	if err != nil {
		return answer{}, err
	}
	if err := s.access.LogIn(c.socket, logon.Login); err != nil {
		return answer{}, err
	}
	c.respond(recovery.CMEServerMessage{Kind: recovery.CMELogon, Seq: 1, Sent: now(), Schema: s.cfg.Options.Schema})
	r, err := c.readCME(recovery.CMERequest)
	if hasGivenUp := err == io.EOF || err == errSilent; hasGivenUp && c.ctx.Err() == nil {
		return answer{}, cmeNoRequest[cmp.Or(s.cfg.Options.Schema, recovery.CMERecovery)]
	}
	if err != nil {
		return answer{}, err
	}
	if err := c.waitForRate(); err != nil {
		return answer{}, err
	}
	rec, ok := s.recordingOf(0)  // CME's feed is not divided into units, so its recording has the unit 0.
	own := s.cfg.Options.Channel // If it is not configured, any channel is answered.
	isOtherChannel := own != nil && *own != r.Channel
	if !ok || isOtherChannel {
		return answer{}, errChannel
	}
	return s.fetch(c.host, rec, r.First, wireCount(r.First, r.Last))
}

// readCME returns the next message, which must be of the given kind. It skips heartbeats.
func (c *conn) readCME(kind recovery.CMEKind) (recovery.CMEClientMessage, error) {
	for deadline := time.Now().Add(stepTime); ; {
		frame, err := c.read(deadline)
		if err != nil {
			return recovery.CMEClientMessage{}, err
		}
		switch m, err := recovery.ParseCMEClient(frame); {
		case err != nil || m.Kind == kind:
			return m, err
		case m.Kind == recovery.CMELogout:
			return m, io.EOF
		case m.Unknown != "":
			return m, unknownRequest(fmt.Sprintf("type 35=%.8q", m.Unknown))
		case m.Kind != recovery.CMEOther: // CMEOther is a heartbeat or the like.
			return m, errUnexpected
		}
	}
}

// sendCME writes each frame with its own call, because some clients fail if a frame is divided between two reads.
func (c *conn) sendCME(a *answer) error {
	packets := a.packets(feed.CME{}, moldcast.MaxDatagram)
	c.server.charge(c.host, a, packets) // The packets count against the rate limits.
	for _, packet := range packets {
		if err := c.write(recovery.CMEServerMessage{Kind: recovery.CMEData, Packet: packet}.Append(nil)); err != nil {
			return err
		}
	}
	return nil
}

func (s *Server) knowsCMEChannel(Recording) bool { return s.cfg.Options.Channel != nil }
