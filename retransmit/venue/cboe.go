package venue

import (
	"cmp"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/recovery"
	"github.com/moldtape/moldtape/retransmit"
)

const (
	cboeBeat    = time.Second
	cboeSilence = 10 * time.Second // two missed heartbeats of a client
)

var cboeLoginStatus = map[error]recovery.CboeLoginStatus{
	nil:                 recovery.CboeLoggedIn,
	retransmit.ErrLogin: recovery.CboeNotAuthorized,
	retransmit.ErrSubID: recovery.CboeNoSession,
	errInUse:            recovery.CboeSessionInUse,
}

var cboeStatus = map[error]recovery.CboeStatus{
	nil:          recovery.CboeAccepted,
	errChannel:   recovery.CboeNoUnit,
	errCountZero: recovery.CboeTooMany,
	errTooMany:   recovery.CboeTooMany,
	errSeqZero:   recovery.CboeOutOfRange,
	errBelow:     recovery.CboeOutOfRange,
	errBeyond:    recovery.CboeOutOfRange,
	errMissing:   recovery.CboeOutOfRange,
	errJoin:      recovery.CboeOutOfRange,
	errTooOld:    recovery.CboeOutOfRange,
	errSecond:    recovery.CboeSecondQuota,
	errMinute:    recovery.CboeMinuteQuota,
	errDay:       recovery.CboeDayQuota,
}

func cboeHeartbeat(unit uint8) []byte { return recovery.CboeHeartbeat{Unit: unit}.Append(nil) }

func (c *conn) serveCboe() error {
	messages, err := c.readCboe(time.Now().Add(stepTime))
	if err != nil {
		return err
	}
	login, err := c.logInCboe(messages)
	if err != nil {
		return err
	}
	received, sent := time.Now(), time.Now()
	for {
		switch {
		case err == nil:
			for _, m := range messages {
				if request, ok := m.(recovery.CboeRequest); ok {
					c.answerCboe(login, request)
					sent = time.Now()
				}
			}
			received = time.Now()
		case err == errSilent && time.Since(received) < cboeSilence:
			c.respond(recovery.CboeHeartbeat{})
			sent = time.Now()
		default:
			return err
		}
		messages, err = c.readCboe(sent.Add(cboeBeat))
	}
}

func (c *conn) readCboe(deadline time.Time) ([]recovery.Message, error) {
	frame, err := c.read(deadline)
	if err != nil {
		return nil, err
	}
	return recovery.ParseCboe(frame)
}

// logInCboe responds to the first frame, which must begin with a login.
func (c *conn) logInCboe(messages []recovery.Message) (recovery.Login, error) {
	if len(messages) == 0 {
		return recovery.Login{}, errUnexpected
	}
	m, ok := messages[0].(recovery.CboeLogin)
	if !ok {
		return recovery.Login{}, errUnexpected
	}
	err := c.server.cfg.Users.Check(c.host, m.Login)
	if err == nil && !c.server.cfg.NoLimits {
		err = c.server.accounts.claim(m.Login, c)
	}
	c.respond(recovery.CboeLoginResponse{Status: cboeLoginStatus[err]})
	return m.Login, err
}

func (c *conn) answerCboe(login recovery.Login, r recovery.CboeRequest) {
	s := c.server
	a, err := c.fetchCboe(login, r)
	c.respond(recovery.CboeResponse{Request: r, Status: cmp.Or(cboeStatus[err], recovery.CboeUnitDown)})
	if err == nil {
		packets := a.packets(feed.Cboe{}, moldcast.PayloadSize(s.cfg.MTU))
		s.charge(c.host, &a, packets)
		err = s.multicast(r.Unit, packets...)
	}
	s.count(c.host, a.request(), err)
}

func (c *conn) fetchCboe(login recovery.Login, r recovery.CboeRequest) (answer, error) {
	s := c.server
	if err := c.pace(); err != nil {
		return answer{}, err
	}
	if err := s.accounts.spend(login); err != nil {
		return answer{}, err
	}
	rec, ok := s.recordingOf(r.Unit)
	if !ok || len(s.groupsOf(r.Unit)) == 0 {
		return answer{}, errChannel
	}
	return s.fetch(rec, r.First, uint64(r.Count))
}
