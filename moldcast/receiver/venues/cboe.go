package venues

import (
	"context"
	"errors"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// cboeHeartbeat is well below the 5 s that Cboe demands.
const cboeHeartbeat = 2 * time.Second

var cboePauses = map[recovery.CboeStatus]time.Duration{
	recovery.CboeSecondQuota: time.Second,
	recovery.CboeMinuteQuota: time.Minute,
	recovery.CboeDayQuota:    dayPause,
}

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
	case response.Status == recovery.CboeSessionInUse: // The connection of a killed process may still count.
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
