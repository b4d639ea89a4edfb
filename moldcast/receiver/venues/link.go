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

// dayPause is the wait after a venue has reported that the day's quota is spent. The hour of its renewal is unknown, so
// the link tries again hourly.
const dayPause = time.Hour

// errUnsent means that a request was not sent. The reason is in a backoff, or the quota is spent.
var errUnsent = errors.New("the request was not sent")

// A link sends the requests of one login to one venue's server over TCP. A venue may allow only one connection for a
// login, so all channels and units share the link.
//
// A venue also counts logins and refusals, and may lock the account. So the link connects only when it has a request, has
// one request in flight at a time, and pauses after each failure. Each login and request must first pass the gate, which
// counts the quota. A spare request is not urgent, and may use only half of the quota. A source is the client for one channel.
//
// Failures are stored in the backoff, which also holds the pause. The second argument of backoff.fail is the longest pause, and
// depends on what another try costs: freeBackoff is for a failure that has used no login, and scarceBackoff for a venue that
// limits the logins of a day.
type link struct {
	settings  string // describes its configuration; a link with equal settings can take its place
	addr      mcast.Remote
	readLogin func() (recovery.Login, error)
	gate      *gate
	dial      func(context.Context, mcast.Remote) (net.Conn, error)
	logIn     func(context.Context, *connection) error

	sources atomic.Int32 // counts the open sources that use the link
	backoff backoff

	turn         chan struct{}              // is a lock that a context can stop waiting for; it guards the following fields
	connection   atomic.Pointer[connection] // or nil
	login        recovery.Login             // the last one that was read
	rateRefusals int                        // counts the refusals in a row that were about the rate
	spareLogons  int                        // how many refused CME Logons are still blamed on a busy server; a success refills it
}

func (l *link) isConnected() bool {
	c := l.connection.Load()
	return c != nil && c.life.Err() == nil
}

// quotaAccess returns whether the quota allows a request now. Without a connection it must allow a login too, and the more
// restrictive (higher) answer counts.
func (l *link) quotaAccess(spare bool) gap.Access {
	access := l.gate.access(quota.Request, spare)
	if !l.isConnected() {
		access = max(access, l.gate.access(quota.Login, spare))
	}
	return access
}

// Whether gate.update makes its change survive a power failure.
const withSync, withoutSync = true, false

// load reads the counts of earlier processes, by an update that changes nothing.
func (l *link) load() {
	if err := l.gate.update(withoutSync, func(*quota.Account) {}); err != nil {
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
	isLoginOnly := exchange == nil
	if !l.isConnected() && !l.connect(ctx, spare, isLoginOnly) {
		return errUnsent
	}
	if isLoginOnly || ctx.Err() != nil || !l.pass(quota.Request, spare) {
		return errUnsent
	}
	err := exchange(l.connection.Load())
	l.noteResult(ctx, err)
	return err
}

// pass counts a login or a request against the quota, and reports whether it may be sent.
func (l *link) pass(e quota.Event, spare bool) bool {
	err := l.gate.pass(e, spare)
	if err != nil && err != errNoQuota {
		l.backoff.fail(err, freeBackoff)
	}
	return err == nil
}

// connect dials and logs in, and reports whether that has worked. isLoginOnly says that no request is waiting, as in the
// check of the password at the start. A server that is not running yet is then no failure.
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
		// The venue has seen no login, so it is not counted. If this update fails, counting one too many is safe.
		_ = l.gate.update(withoutSync, func(a *quota.Account) { a.Cancel(quota.Login) })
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

// noteResult updates the backoff after a request or a login. A broken connection is closed, and the pause is longer if the
// venue limits the logins.
func (l *link) noteResult(ctx context.Context, err error) {
	refused, isRefusal := errors.AsType[*refusal](err)
	switch {
	case err == nil:
		l.rateRefusals = 0
		l.spareLogons = gap.MaxTries - 1
		l.backoff.succeed()
	case isRefusal:
		l.noteRefusal(refused)
	case ctx.Err() != nil: // Only the caller has given up. The connection still serves the other sources.
	case l.gate.current().Limits.Logins > 0:
		l.disconnect()
		l.backoff.fail(err, scarceBackoff)
	default:
		l.disconnect()
		l.backoff.fail(err, usualBackoff)
	}
}

// noteRefusal counts a refusal against the quota. A refused login stops the link, and a refused rate pauses the account.
func (l *link) noteRefusal(r *refusal) {
	// CME refuses a Logon alike if the login is wrong or the server is busy. A login that has worked gets a few more tries.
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
	l.backoff.succeed() // The server has responded, so a temporary failure is over. This does not undo stop.
	// If the quota file cannot be written, the next request reports that and is not sent.
	_ = l.gate.update(withSync, func(a *quota.Account) {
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
