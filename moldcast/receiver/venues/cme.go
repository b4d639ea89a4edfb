package venues

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// This file is the client of CME's TCP replay. Unlike the other venues, CME sends the packets on the TCP connection
// itself, and then logs out. So each request needs its own connection and Logon.
//
// A source fetches the gaps of one channel. Its s.link.request checks the venue's quota, connects and logs in (with logInCME),
// and then passes the connection to a function. A spare request is not urgent, and may use only a part of the quota.
// CME numbers its packets, so each sequence number in this file stands for a whole packet.

// cmeTimeout is the time for the Logon, and for each further packet of an answer.
const cmeTimeout = 5 * time.Second

func readCME(c *connection) (recovery.CMEServerMessage, error) {
	frame, err := c.read()
	if err != nil {
		return recovery.CMEServerMessage{}, err
	}
	return recovery.ParseCMEServer(frame)
}

// cmeRefusal turns a Logout into an error. It drops a reason that contains the password, because a server may quote the
// Logon.
func cmeRefusal(c *connection, logout recovery.CMEServerMessage, about subject) error {
	reason := cmp.Or(logout.Reason, "Logout")
	if strings.Contains(reason, c.login.Password) {
		reason = "Logout"
	}
	return &refusal{text: fmt.Sprintf("%q", reason), about: about}
}

// logInCME sends the Logon, and waits for the server's Logon or Logout. The end of ctx closes the connection, to end the read.
func logInCME(ctx context.Context, c *connection) error {
	defer context.AfterFunc(ctx, c.close)()
	c.frames.Split(recovery.SplitCMEServer)
	_ = c.socket.SetReadDeadline(time.Now().Add(cmeTimeout))
	c.send(recovery.CMEClientMessage{Kind: recovery.CMELogon, Login: c.login})
	for {
		m, err := readCME(c)
		if err != nil || m.Kind == recovery.CMELogon {
			return err
		}
		if m.Kind == recovery.CMELogout {
			return cmeRefusal(c, m, aboutLogon)
		}
	}
}

// requestCME sends one request, reads its answer into req.exchange, and closes the connection. A partial answer is no
// error.
func requestCME(ctx context.Context, s *source, req *query) error {
	return s.link.request(ctx, req.Spare, func(c *connection) error {
		defer c.close()
		defer context.AfterFunc(ctx, c.close)()
		requestID := strconv.FormatInt(int64(now()), 36) // The time makes it unique.
		c.send(recovery.CMEClientMessage{
			Kind: recovery.CMERequest, Channel: *s.cfg.Options.Channel, ID: requestID,
			First: uint32(req.First), Last: uint32(req.Next - 1),
		})
		packets, err := readCMEAnswer(c, req.Range)
		c.send(recovery.CMEClientMessage{Kind: recovery.CMELogout})
		sender, _ := netip.ParseAddrPort(c.socket.RemoteAddr().String())
		var answer fill.Answer
		for _, packet := range packets {
			if s.parse(&mcast.Datagram{Data: packet, Src: sender, Stamp: moldcast.StampOf(s.now())}, &answer) {
				req.exchange.add(&answer)
			}
		}
		if len(packets) > 0 {
			return nil
		}
		return err
	})
}

// readCMEAnswer returns the requested packets that arrive in rising order. The error says why the answer has ended, and is
// never nil.
func readCMEAnswer(c *connection, r moldcast.Range) (packets [][]byte, err error) {
	// A heartbeat may belong to the connection, whose numbers are not those of the feed. So it counts
	// only if it has the next number, and no other packet follows with that number. Until that is known, it is held back
	// here. A heartbeat parses as a Repeatable packet, and r.First advances to the next wanted number.
	var heartbeat []byte
	var p feed.Packet
	keep := func(packet []byte, q moldcast.Seq) {
		packets = append(packets, bytes.Clone(packet))
		heartbeat = nil
		r.First = q + 1
		_ = c.socket.SetReadDeadline(time.Now().Add(cmeTimeout))
	}
	_ = c.socket.SetReadDeadline(time.Now().Add(cmeTimeout))
	for {
		m, err := readCME(c)
		if err != nil {
			return packets, err
		}
		isWanted := m.Kind == recovery.CMEData && (feed.CME{}).Parse(m.Packet, &p) == nil && r.Contains(p.First)
		// The held heartbeat has used its number if the next packet has the number after it, or if the answer ends with it.
		followsHeartbeat := isWanted && p.First == r.First+1 || m.Kind == recovery.CMELogout && r.Len() == 1
		if heartbeat != nil && followsHeartbeat {
			keep(heartbeat, r.First)
		}
		switch {
		case m.Kind == recovery.CMELogout:
			return packets, cmeRefusal(c, m, aboutRange)
		case isWanted && !p.Repeatable:
			keep(m.Packet, p.First)
		case isWanted && p.First == r.First:
			heartbeat = bytes.Clone(m.Packet)
		}
	}
}
