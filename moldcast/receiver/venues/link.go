package venues

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/quota"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// dayPause follows the response that the day's quota is spent. The hour of its renewal is unknown.
const dayPause = time.Hour

// errUnsent means that a request was not sent. A trouble or the quota has the reason.
var errUnsent = errors.New("the request was not sent")

// A link sends the requests of one login to one server. All channels and units share it.
// It connects only when it has a request, because a venue may count logins.
type link struct {
	settings  string // is equal for a link that can take the place of this one
	addr      mcast.Remote
	readLogin func() (recovery.Login, error)
	gate      *gate
	dial      func(context.Context, mcast.Remote) (net.Conn, error)
	logIn     func(context.Context, *connection) error

	sources atomic.Int32 // that are open
	backoff backoff

	turn         chan struct{}              // Only its holder may change the following fields.
	connection   atomic.Pointer[connection] // or nil
	login        recovery.Login             // the last one that was read
	rateRefusals int                        // in a row
	spareLogons  int                        // that may still be refused; a login that has worked gets some
}

func (l *link) isConnected() bool {
	c := l.connection.Load()
	return c != nil && c.life.Err() == nil
}

// quotaAccess returns whether the quota allows a request, and the login that it needs.
func (l *link) quotaAccess(spare bool) gap.Access {
	access := l.gate.access(quota.Request, spare)
	if !l.isConnected() {
		access = max(access, l.gate.access(quota.Login, spare))
	}
	return access
}

// load reads the counts of earlier processes.
func (l *link) load() {
	if err := l.gate.update(false, func(*quota.Account) {}); err != nil {
		l.backoff.fail(err, freeBackoff)
	}
}

// request counts one request, and lets exchange send it and wait for the response. If
// exchange is nil, it only logs in. The error is errUnsent if exchange was not called.
func (l *link) request(ctx context.Context, spare bool, exchange func(*connection) error) error {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return errUnsent
	}
	if l.backoff.isPaused() || l.quotaAccess(spare) != gap.Granted {
		return errUnsent
	}
	if !l.isConnected() && !l.connect(ctx, spare, exchange == nil) {
		return errUnsent
	}
	if exchange == nil || ctx.Err() != nil || !l.pass(quota.Request, spare) {
		return errUnsent
	}
	err := exchange(l.connection.Load())
	l.noteResult(ctx, err)
	return err
}

func (l *link) pass(e quota.Event, spare bool) bool {
	err := l.gate.pass(e, spare)
	if err != nil && err != errNoQuota {
		l.backoff.fail(err, freeBackoff)
	}
	return err == nil
}

// connect reports whether it has logged in. If that is only a trial, a server that is
// not running yet is no failure.
func (l *link) connect(ctx context.Context, spare, isLoginOnly bool) bool {
	l.disconnect()
	login, err := l.readLogin()
	if err != nil {
		l.backoff.fail(fmt.Errorf("its login cannot be read: %w", err), freeBackoff)
		return false
	}
	l.login = login
	if !l.pass(quota.Login, spare) {
		return false
	}
	dialing, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	socket, err := l.dial(dialing, l.addr)
	if err != nil {
		_ = l.gate.update(false, func(a *quota.Account) { a.Cancel(quota.Login) }) // One login too many is safe.
		if !isLoginOnly && ctx.Err() == nil {
			l.backoff.fail(fmt.Errorf("it cannot be reached: %w", err), freeBackoff)
		}
		return false
	}
	c := newConnection(socket, l.login)
	l.connection.Store(c)
	if err := l.logIn(ctx, c); err != nil {
		l.disconnect()
		l.noteResult(ctx, err)
		return false
	}
	return true
}

func (l *link) disconnect() {
	if c := l.connection.Swap(nil); c != nil {
		c.close()
	}
}

// noteResult draws the consequences of the result of a request or login.
func (l *link) noteResult(ctx context.Context, err error) {
	refused, isRefusal := errors.AsType[*refusal](err)
	switch {
	case err == nil:
		l.rateRefusals = 0
		l.spareLogons = gap.MaxTries - 1
		l.backoff.succeed()
	case isRefusal:
		l.noteRefusal(refused)
	case ctx.Err() != nil: // The connection still serves the other sources.
	case l.gate.current().Limits.Logins > 0:
		l.disconnect()
		l.backoff.fail(err, scarceBackoff)
	default:
		l.disconnect()
		l.backoff.fail(err, usualBackoff)
	}
}

func (l *link) noteRefusal(r *refusal) {
	if r.about == aboutLogon && l.spareLogons > 0 {
		l.spareLogons--
		l.backoff.fail(fmt.Errorf("it refuses the login (%w)", r), usualBackoff)
		l.backoff.prolong(usualBackoff)
		return
	}
	if r.about == aboutLogin || r.about == aboutLogon {
		l.disconnect()
		l.backoff.stop(fmt.Errorf("it refuses the login (%w); correct the login file", r))
		l.awaitOtherLogin(l.login)
	}
	l.backoff.succeed()
	// If the file fails, the next request reports that and is not sent.
	_ = l.gate.update(true, func(a *quota.Account) {
		a.Count(now(), quota.Reject)
		if r.about == aboutRate {
			a.Pause(now(), gap.Backoff(r.pause, dayPause, l.rateRefusals))
			l.rateRefusals++
		}
	})
}

// awaitOtherLogin resumes the link when its login has changed. A refused login is never
// repeated, because the venue may lock the account.
func (l *link) awaitOtherLogin(refused recovery.Login) {
	time.AfterFunc(time.Second, func() {
		if login, err := l.readLogin(); err == nil && login != refused {
			l.backoff.resume()
		} else if l.sources.Load() > 0 {
			l.awaitOtherLogin(refused)
		}
	})
}
