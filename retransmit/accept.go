package retransmit

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// acceptPause is the pause after a failed accept, so that an error such as too many open files causes no busy loop.
const acceptPause = 100 * time.Millisecond

// An Acceptor accepts the TCP connections of a server, whatever its protocol is.
type Acceptor struct {
	Listener net.Listener
	Access   *Access // decides which networks may connect
	Limit    int     // the most connections that are served at one time; see Places
	Log      *slog.Logger

	// Serve gets a goroutine for each connection. It must return soon after ctx or
	// Accepted.Displaced is done. It must also end a connection that does not log in or
	// falls silent, because nothing else frees its place.
	Serve func(ctx context.Context, c Accepted)

	// Refuse gets each connection that is not served, with the reason NotAllowed or Full. It runs in the accepting
	// goroutine, so it must not wait.
	Refuse func(conn net.Conn, why Reason)
}

// Accepted is a connection that an Acceptor has admitted.
type Accepted struct {
	Conn      net.Conn
	Number    int             // rises with each connection
	Displaced context.Context // is done when another host has got its place; the server counts that as Full
}

// Run accepts connections until ctx is done or the listener is closed. Only the latter is
// an error. It closes the listener and all connections, and waits for each call of Serve.
func (a Acceptor) Run(ctx context.Context) error {
	var served errgroup.Group
	served.SetLimit(2 * a.Limit) // A displaced connection needs a moment to end, and its successor does not wait for that.
	places := NewPlaces(a.Limit)
	defer served.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(ctx, func() { a.Listener.Close() })
	warning := rate.Sometimes{Interval: logEvery}
	for number := 1; ; number++ {
		switch conn, err := a.Listener.Accept(); {
		case err == nil:
			if why := a.admit(ctx, &served, places, Accepted{Conn: conn, Number: number}); why != NoReason {
				a.Refuse(conn, why)
				conn.Close()
			}
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return err
		default:
			warning.Do(func() { a.Log.Warn("a connection could not be accepted", "error", err) })
			_ = mcast.Sleep(ctx, acceptPause) // If ctx is done, the next Accept fails.
		}
	}
}

// admit serves c in a new goroutine and returns NoReason, or it returns why c must be refused.
func (a Acceptor) admit(ctx context.Context, served *errgroup.Group, places *Places, c Accepted) Reason {
	if !a.Access.Enter(c.Conn) {
		return NotAllowed
	}
	claim := Claim{Host: hostOf(c.Conn)}
	c.Displaced, claim.Displace = context.WithCancel(context.Background())
	release, hasPlace := places.Take(claim)
	if !hasPlace {
		a.Access.Leave(c.Conn)
		return Full
	}
	leave := func() {
		release()
		a.Access.Leave(c.Conn)
	}
	serve := func() error {
		a.Serve(ctx, c)
		leave()
		c.Conn.Close()
		return nil
	}
	if !served.TryGo(serve) {
		leave()
		return Full
	}
	return NoReason
}

// AddrOf converts the address of a socket. The result is invalid unless that is an
// IP address with a port, and is then in no allowed network.
func AddrOf(a net.Addr) netip.AddrPort {
	addr, _ := netip.ParseAddrPort(a.String())
	return addr
}
