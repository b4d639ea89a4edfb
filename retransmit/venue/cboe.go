package venue

import (
	"cmp"
	"fmt"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

// This file imitates Cboe's Gap Request Proxy. A client logs in over TCP, and requests a range of one unit, a partition of
// the feed with its own numbers. The connection carries only the status of the request. The messages go to the unit's
// multicast answer group, where all clients receive them.
//
// A conn is the connection of one client. Its server has what all clients share: the recordings, the logins with their quotas,
// and the statistics, to which count and countSnapshot add each request with its error. The spin server (spin.go), which sends
// snapshots of the open orders, shares the login and the message loop.

const cboeSilence = 10 * time.Second // two missed heartbeats of a client

// cboeLoginStatus and cboeStatus translate the result of a login and of a request into Cboe's status. Any other error of a
// request is reported as CboeUnitDown.
var cboeLoginStatus = map[error]recovery.CboeLoginStatus{
	nil:                 recovery.CboeLoggedIn,
	retransmit.ErrLogin: recovery.CboeNotAuthorized,
	retransmit.ErrSubID: recovery.CboeNoSession,
	errInUse:            recovery.CboeSessionInUse,
}

var cboeStatus = map[error]recovery.CboeStatus{
	nil:              recovery.CboeAccepted,
	errChannel:       recovery.CboeNoUnit,
	errCountZero:     recovery.CboeTooMany,
	errTooMany:       recovery.CboeTooMany,
	errSeqZero:       recovery.CboeOutOfRange,
	errBelow:         recovery.CboeOutOfRange,
	errBeyond:        recovery.CboeOutOfRange,
	errMissing:       recovery.CboeOutOfRange,
	errDiscontinuity: recovery.CboeOutOfRange,
	errTooOld:        recovery.CboeOutOfRange,
	errSecond:        recovery.CboeSecondQuota,
	errMinute:        recovery.CboeMinuteQuota,
	errDay:           recovery.CboeDayQuota,
}

func cboeHeartbeat(unit uint8) []byte { return recovery.CboeHeartbeat{Unit: unit}.Append(nil) }

// serveCboe serves one connection of the Gap Request Proxy until it ends.
func (c *conn) serveCboe() error {
	login, messages, err := c.logInCboe()
	if err != nil {
		return err
	}
	handle := func(message recovery.Message) {
		switch m := message.(type) {
		case recovery.CboeRequest:
			c.answerCboe(login, m)
			c.postponeBeat() // The response has shown that the server is alive.
		case recovery.CboeSpinRequest:
			const text = "a spin request (type %#02x) has come to the request server; send it to the port of snapshot_listen"
			c.server.countSnapshot(c.host, refuse(retransmit.Malformed, fmt.Sprintf(text, m.Type)))
		}
	}
	return c.converseCboe(messages, handle, func() { c.respond(recovery.CboeHeartbeat{}) })
}

// converseCboe passes each of the client's messages to handle, and calls beat each second, until the connection ends. It
// begins with first, the messages that followed the login in its frame. An unknown message does not end the connection,
// because Cboe may add types.
func (c *conn) converseCboe(first []recovery.Message, handle func(recovery.Message), beat func()) error {
	handleAll := func(messages []recovery.Message) {
		for _, m := range messages {
			if other, ok := m.(recovery.CboeOther); ok { // It counts as a refused request, which has no range.
				c.server.count(c.host, moldcast.Request{}, unknownRequest(fmt.Sprintf("type %#02x", other.Type)))
			}
			handle(m)
		}
	}
	c.postponeBeat()
	handleAll(first)
	return c.converse(cboeSilence, func(frame []byte) error {
		messages, err := recovery.ParseCboe(frame)
		handleAll(messages)
		return err
	}, beat)
}

// logInCboe responds to the first frame, which must begin with a login. It returns the other messages.
func (c *conn) logInCboe() (recovery.Login, []recovery.Message, error) {
	frame, err := c.read(time.Now().Add(stepTime))
	if err != nil {
		return recovery.Login{}, nil, err
	}
	messages, err := recovery.ParseCboe(frame) // There is at least one.
	if err != nil {
		return recovery.Login{}, nil, err
	}
	m, ok := messages[0].(recovery.CboeLogin)
	if !ok {
		return recovery.Login{}, nil, errNoLogin
	}
	err = c.server.access.LogIn(c.socket, m.Login)
	if err == nil && !c.server.cfg.NoLimits {
		err = c.server.accounts.claim(m.Login, c) // Cboe permits one connection for each login.
	}
	c.respond(recovery.CboeLoginResponse{Status: cboeLoginStatus[err]})
	return m.Login, messages[1:], err
}

// answerCboe responds with the status of a request. If that is accepted, it sends the messages to the answer group.
func (c *conn) answerCboe(login recovery.Login, r recovery.CboeRequest) {
	s := c.server
	a, err := c.fetchCboe(login, r)
	c.respond(recovery.CboeResponse{Request: r, Status: cmp.Or(cboeStatus[err], recovery.CboeUnitDown)})
	if err == nil {
		packets := a.packets(feed.Cboe{}, moldcast.PayloadSize(s.cfg.MTU))
		s.charge(c.host, &a, packets) // The packets count against the rate limits.
		err = s.multicast(r.Unit, packets...)
	}
	s.count(c.host, a.request(), err) // The outcome enters the statistics.
}

// fetchCboe reads the requested messages, unless the login has spent its quota or the unit cannot be served.
func (c *conn) fetchCboe(login recovery.Login, r recovery.CboeRequest) (answer, error) {
	s := c.server
	if err := c.waitForRate(); err != nil {
		return answer{}, err
	}
	if err := s.accounts.spend(login); err != nil {
		return answer{}, err
	}
	rec, ok := s.recordingOf(r.Unit)
	if !ok || len(s.groupsOf(r.Unit)) == 0 {
		return answer{}, errChannel
	}
	return s.fetch(c.host, rec, r.First, uint64(r.Count))
}
