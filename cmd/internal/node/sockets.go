package node

import (
	"context"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// lookupLimit is how long the name of a local address may delay a start.
const lookupLimit = 2 * time.Second

// A resolver looks up each name only once, so that a failed DNS delays the start by one timeout, and not by one for each server.
type resolver struct {
	ctx     context.Context
	results map[string]error // by host; the empty host means all interfaces, and needs no lookup
}

func newResolver(ctx context.Context) *resolver { return &resolver{ctx, map[string]error{"": nil}} }

func (r *resolver) lookUp(host string) error {
	if _, isKnown := r.results[host]; !isKnown {
		ctx, cancel := context.WithTimeout(r.ctx, lookupLimit)
		defer cancel()
		_, r.results[host] = net.DefaultResolver.LookupIPAddr(ctx, host)
	}
	return r.results[host]
}

// sockets opens the sockets of servers, and remembers them, so that all can be closed if a later one fails.
type sockets struct {
	host     mcast.Host
	open     []io.Closer
	named    []config.Address // the addresses as they are configured
	resolver *resolver

	// inUse is set while a reload checks that its new servers can open. It has the addresses that the running servers still
	// occupy, and will free.
	inUse []config.Address
}

// Close closes all sockets. Their servers may have done that already.
func (s *sockets) Close() {
	for _, socket := range s.open {
		socket.Close()
	}
}

// bindable returns the address to bind, and checks that its host name resolves. For an address in inUse, it selects a free
// port instead, so that the check of a reload does not fail on the node's own socket.
func (s *sockets) bindable(addr config.Address) (config.Address, error) {
	host, port, _ := net.SplitHostPort(string(addr)) // The configuration has checked it.
	s.named = append(s.named, addr)
	if slices.ContainsFunc(s.inUse, addr.Overlaps) {
		port = "0"
	}
	return config.Address(net.JoinHostPort(host, port)), s.resolver.lookUp(host)
}

// bindableIPv4 is like bindable, but returns the numeric IPv4 address that a request server needs.
func (s *sockets) bindableIPv4(addr config.Address) (netip.AddrPort, error) {
	addr, err := s.bindable(addr)
	if err != nil {
		return netip.AddrPort{}, err
	}
	return addr.ResolveUDP()
}

// listenTCP opens a TCP port. For a numeric address it names the IP version, because Go would otherwise open 0.0.0.0 for IPv6 too.
func (s *sockets) listenTCP(addr config.Address) (net.Listener, error) {
	addr, err := s.bindable(addr)
	if err != nil {
		return nil, err
	}
	network := "tcp"
	if numeric, err := netip.ParseAddrPort(string(addr)); err == nil {
		network = "tcp6"
		if numeric.Addr().Unmap().Is4() {
			network = "tcp4"
		}
	}
	l, err := s.host.ListenStream(network, string(addr))
	if err == nil {
		s.open = append(s.open, l)
	}
	return l, err
}

// A tap wraps the sockets of servers to see their traffic. Only a conformance scenario has one, which is a conformance.Tap.
type tap interface {
	Listener(net.Listener) net.Listener
	Socket(s mcast.Socket, group netip.AddrPort) mcast.Socket
}

type noTap struct{}

func (noTap) Listener(l net.Listener) net.Listener                 { return l }
func (noTap) Socket(s mcast.Socket, _ netip.AddrPort) mcast.Socket { return s }
