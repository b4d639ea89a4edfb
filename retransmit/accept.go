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
	Limit    int     // the most connections that are served at one time
	Log      *slog.Logger

	// Serve gets a goroutine for each connection, and a number that rises with each.
	// It must return soon after ctx is done. It must also end a connection that does not
	// log in or falls silent, because nothing else frees its place.
	Serve func(ctx context.Context, conn net.Conn, number int)

	// Refuse gets each connection that is not served, with the reason NotAllowed or Full. It runs in the accepting
	// goroutine, so it must not wait.
	Refuse func(conn net.Conn, why Reason)
}

// Run accepts connections until ctx is done or the listener is closed. Only the latter is
// an error. It closes the listener and all connections, and waits for each call of Serve.
func (a Acceptor) Run(ctx context.Context) error {
	var served errgroup.Group
	served.SetLimit(a.Limit)
	defer served.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(ctx, func() { a.Listener.Close() })
	warning := rate.Sometimes{Interval: logEvery}
	for number := 1; ; number++ {
		switch conn, err := a.Listener.Accept(); {
		case err == nil:
			a.admit(ctx, &served, conn, number)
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

// admit serves conn in a new goroutine, or refuses it if its network is not allowed or the limit is reached.
func (a Acceptor) admit(ctx context.Context, served *errgroup.Group, conn net.Conn, number int) {
	serve := func() error {
		a.Serve(ctx, conn, number)
		a.Access.Leave(conn)
		conn.Close()
		return nil
	}
	why := NotAllowed
	if a.Access.Enter(conn) {
		if served.TryGo(serve) {
			return
		}
		a.Access.Leave(conn)
		why = Full
	}
	a.Refuse(conn, why)
	conn.Close()
}

// AddrOf converts the address of a socket. The result is invalid unless that is an
// IP address with a port, and is then in no allowed network.
func AddrOf(a net.Addr) netip.AddrPort {
	addr, _ := netip.ParseAddrPort(a.String())
	return addr
}
