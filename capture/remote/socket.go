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

// This file has the Unix sockets through which another process reaches a capture. Each channel has one, in the archive's
// directory, so whoever has the archive needs no address. Only the archive's owner may connect, and that is all the access
// control. Repairs of one channel take turns.

const (
	// service is the name under which net/rpc offers the methods. An incompatible change of a method needs a new name.
	service = "Capture1"

	socketSuffix = ".sock"
)

// Sockets opens Unix domain sockets. A simulated file system implements it too, so that its archives need no real sockets.
type Sockets interface {
	// ListenAt replaces a socket that a killed process has left. Only the owner may connect.
	ListenAt(path string) (net.Listener, error)
	DialAt(path string) (net.Conn, error)
}

func socketsOf(a *store.Archive) Sockets {
	if own, ok := a.Options().FS.(Sockets); ok {
		return own
	}
	return hostSockets{}
}

func pathOf(a *store.Archive, channel string) string {
	return filepath.Join(a.Dir(), store.SocketDir, channel+socketSuffix)
}

// hostSockets are the real sockets of the operating system.
type hostSockets struct{}

// shortAddress returns a short alias of path, because the address of a Unix socket may have only 107 bytes. The alias leads
// through the descriptor of the opened directory, so it is valid until the caller closes dir.
func shortAddress(path string) (address string, dir *os.File, err error) {
	dir, err = os.Open(filepath.Dir(path))
	if err != nil {
		return "", nil, err
	}
	return fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(path)), dir, nil
}

func (hostSockets) DialAt(path string) (net.Conn, error) {
	address, dir, err := shortAddress(path)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return net.Dial("unix", address)
}

func (hostSockets) ListenAt(path string) (net.Listener, error) {
	address, dir, err := shortAddress(path)
	if err != nil {
		return nil, err
	}
	_ = os.Remove(address) // Listen reports if it is still there.
	listener, err := (&net.ListenConfig{Control: restrictToOwner}).Listen(context.Background(), "unix", address)
	if err != nil {
		dir.Close()
		return nil, err
	}
	return dirListener{listener, dir}, nil
}

// A dirListener keeps the directory open, because Close removes the socket by its address.
type dirListener struct {
	net.Listener
	dir *os.File
}

func (l dirListener) Close() error {
	defer l.dir.Close()
	return l.Listener.Close()
}

// A Dialer connects to the capture of a channel. It fails if there is none.
type Dialer func(channel string) (net.Conn, error)

// DialerOf returns the Dialer for the sockets of an archive.
func DialerOf(a *store.Archive) Dialer {
	return func(channel string) (net.Conn, error) { return socketsOf(a).DialAt(pathOf(a, channel)) }
}

// HasCapture reports whether a capture of a channel is running.
func HasCapture(a *store.Archive, channel string) bool {
	conn, err := DialerOf(a)(channel)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// A NewHandler returns the value whose methods one connection calls. A method that begins to change a recording must first
// call awaitTurn. That blocks while another connection has the turn, and a connection keeps the turn until it is closed.
type NewHandler func(awaitTurn func()) any

// Serve serves the socket of a channel, until ctx is done or the socket fails. The caller holds the lock of the channel.
func Serve(ctx context.Context, a *store.Archive, channel string, newHandler NewHandler) error {
	turn := make(chan struct{}, 1) // is full while a connection has the turn
	var serving sync.WaitGroup
	defer serving.Wait()
	listener, err := socketsOf(a).ListenAt(pathOf(a, channel))
	if err != nil {
		return err
	}
	closeOnce := sync.OnceFunc(func() { listener.Close() })
	defer closeOnce()
	defer context.AfterFunc(ctx, closeOnce)()
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		serving.Go(func() { serveInTurn(ctx, conn, turn, newHandler) })
	}
}

// restrictToOwner sets the mode of a socket before it is bound. Linux then creates its file with that mode, so no other user
// can connect even for a moment.
func restrictToOwner(_, _ string, socket syscall.RawConn) (err error) {
	controlErr := socket.Control(func(fd uintptr) { err = syscall.Fchmod(int(fd), 0o600) })
	return cmp.Or(controlErr, err)
}

// serveInTurn serves one connection, and then releases the turn if the handler has taken it.
func serveInTurn(ctx context.Context, conn net.Conn, turn chan struct{}, newHandler NewHandler) {
	endTurn := func() {}
	awaitTurn := sync.OnceFunc(func() {
		turn <- struct{}{}
		endTurn = func() { <-turn }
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
