package remote

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/rpc"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/moldtape/moldtape/store"
)

const (
	service      = "Capture1" // A change of an existing method needs a new name.
	socketSuffix = ".sock"
)

// withAddress passes the address of a channel's socket to use. The address leads through
// the open directory, because it may have only 107 bytes.
func withAddress(a *store.Archive, channel string, use func(address string) error) error {
	dir, err := os.Open(filepath.Join(a.Dir(), store.SocketDir))
	if err != nil {
		return err
	}
	defer dir.Close()
	return use(fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), channel+socketSuffix))
}

// A Dialer connects to the capture of a channel. It fails if there is none.
type Dialer func(channel string) (net.Conn, error)

// DialerOf returns the Dialer for the sockets of an archive.
func DialerOf(a *store.Archive) Dialer {
	return func(channel string) (net.Conn, error) { return dial(a, channel) }
}

// HasCapture reports whether a capture of a channel is running.
func HasCapture(a *store.Archive, channel string) bool {
	conn, err := dial(a, channel)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

func dial(a *store.Archive, channel string) (conn net.Conn, err error) {
	err = withAddress(a, channel, func(address string) error {
		conn, err = net.Dial("unix", address)
		return err
	})
	return conn, err
}

// A NewHandler returns a value with the methods that one connection calls. Those that begin to change a recording
// first call awaitTurn. It waits until each other connection that has done so is closed.
type NewHandler func(awaitTurn func()) any

// Serve serves the socket of a channel, until ctx is done or the socket fails. The caller holds the lock of the channel.
func Serve(ctx context.Context, a *store.Archive, channel string, newHandler NewHandler) error {
	var turn sync.Mutex
	var serving sync.WaitGroup
	defer serving.Wait()
	return withAddress(a, channel, func(address string) error {
		_ = os.Remove(address) // A killed capture leaves it behind. Listen reports if it is still there.
		listener, err := (&net.ListenConfig{Control: restrictToOwner}).Listen(ctx, "unix", address)
		if err != nil {
			return err
		}
		defer listener.Close()
		defer context.AfterFunc(ctx, func() { listener.Close() })()
		for {
			conn, err := listener.Accept()
			if err != nil {
				return err
			}
			serving.Go(func() { serveInTurn(ctx, conn, &turn, newHandler) })
		}
	})
}

// restrictToOwner runs before the socket is bound. Linux then creates its file with this mode.
func restrictToOwner(_, _ string, socket syscall.RawConn) (err error) {
	controlErr := socket.Control(func(fd uintptr) { err = syscall.Fchmod(int(fd), 0o600) })
	return cmp.Or(controlErr, err)
}

func serveInTurn(ctx context.Context, conn net.Conn, turn *sync.Mutex, newHandler NewHandler) {
	endTurn := func() {}
	awaitTurn := sync.OnceFunc(func() {
		turn.Lock()
		endTurn = turn.Unlock
	})
	ServeConn(ctx, conn, newHandler(awaitTurn))
	endTurn()
}

// ServeConn serves one connection of Serve.
func ServeConn(ctx context.Context, conn net.Conn, handler any) {
	server := rpc.NewServer()
	_ = server.RegisterName(service, handler) // It fails only for a handler without methods.
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	server.ServeConn(conn)
}
