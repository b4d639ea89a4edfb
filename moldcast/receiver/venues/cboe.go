package venues

import (
	"context"
	"errors"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// This file is the client of Cboe's Gap Request Proxy. It logs in over TCP, and keeps the connection alive with
// heartbeats. On that connection, the proxy only accepts or refuses a request. The messages themselves arrive on a
// multicast group, which source.go reads.
//
// A source is the client of one channel. Its link has the connection, which all channels of a login share. link.request counts a
// request against the venue's quota, of which a spare (not urgent) one may use only half. c.listen reads in the background, and
// queues the responses for await. A returned refusal says what it is about: the login, a spent quota, or only the requested range.

// cboeHeartbeat is well below the 5 s that Cboe demands.
const cboeHeartbeat = 2 * time.Second

// cboePauses says how long to send nothing after the proxy has reported a spent quota.
var cboePauses = map[recovery.CboeStatus]time.Duration{
	recovery.CboeSecondQuota: time.Second,
	recovery.CboeMinuteQuota: time.Minute,
	recovery.CboeDayQuota:    dayPause,
}

// logInCboe logs in on a new connection, and starts its heartbeats. A refusal stops all logins until the login file changes.
func logInCboe(ctx context.Context, c *connection) error {
	c.frames.Split(recovery.SplitCboe)
	c.listen(recovery.ParseCboe, func(m recovery.Message) bool {
		switch m.(type) {
		case recovery.CboeLoginResponse, recovery.CboeResponse:
			return true
		}
		return false
	})
	c.send(recovery.CboeLogin{Login: c.login})
	response, err := await(ctx, c, func(recovery.CboeLoginResponse) bool { return true })
	switch {
	case err != nil:
		return err
	case response.Status == recovery.CboeSessionInUse:
		// This is no refusal, so it is retried: the connection of a killed process may linger.
		return errors.New("the login is in use; give each process its own")
	case response.Status != recovery.CboeLoggedIn:
		return &refusal{text: response.Status.String(), about: aboutLogin}
	}
	c.running.Go(func() {
		for mcast.Sleep(c.life, cboeHeartbeat) == nil {
			c.send(recovery.CboeHeartbeat{})
		}
	})
	return nil
}

// requestCboe sends one request within the quota of the link, and returns when the proxy has accepted or refused it.
func requestCboe(ctx context.Context, s *source, req *query) error {
	request := recovery.CboeRequest{Unit: uint8(req.Unit), First: uint32(req.First), Count: uint16(req.Len())}
	return s.link.request(ctx, req.Spare, func(c *connection) error {
		c.send(request)
		response, err := await(ctx, c, func(r recovery.CboeResponse) bool { return r.Request == request })
		if err != nil || response.Status == recovery.CboeAccepted {
			return err
		}
		if pause, ok := cboePauses[response.Status]; ok {
			return &refusal{text: response.Status.String(), about: aboutRate, pause: pause}
		}
		return &refusal{text: response.Status.String(), about: aboutRange}
	})
}
