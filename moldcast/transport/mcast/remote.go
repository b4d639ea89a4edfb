package mcast

import (
	"errors"
	"net/netip"
	"sync/atomic"
	"time"
)

// lookupPause is the least time between a failed lookup of a name and the next one.
const lookupPause = time.Second

var errResolving = errors.New("the name is not resolved yet")

// A Remote is the IPv4 address of a server. A name is resolved in the background, so that
// a failure of DNS delays nothing else. It is safe for concurrent use.
type Remote struct {
	text  string
	fixed netip.AddrPort
	name  *remoteName // nil if the address is fixed
}

type remoteName struct {
	hostPort string
	isBusy   atomic.Bool // No lookup may start: one is running, has just failed, or has succeeded and Refresh was not called.
	last     atomic.Pointer[lookup]
}

type lookup struct {
	addr netip.AddrPort
	err  error
}

// At returns a Remote whose address is known.
func At(addr netip.AddrPort) Remote { return Remote{text: addr.String(), fixed: addr} }

// Named returns the Remote at HOST:PORT, as ResolveRemote finds it. It does not wait.
func Named(hostPort string) Remote {
	if _, err := netip.ParseAddrPort(hostPort); err == nil {
		addr, _ := ResolveRemote(hostPort) // A number needs no lookup.
		return At(addr)
	}
	name := &remoteName{hostPort: hostPort}
	name.last.Store(&lookup{err: errResolving})
	name.lookUpIfDue()
	return Remote{text: hostPort, name: name}
}

// AddrPort returns the address, or the error of the last lookup. It does not wait.
// After a failed lookup, it starts another in the background, until one succeeds.
// The address then stays the same until Refresh.
func (r Remote) AddrPort() (netip.AddrPort, error) {
	if r.name == nil {
		return r.fixed, nil
	}
	r.name.lookUpIfDue()
	last := r.name.last.Load()
	return last.addr, last.err
}

// Refresh lets AddrPort resolve the name again. The known address stays in use until that succeeds.
func (r Remote) Refresh() {
	if r.name != nil {
		r.name.isBusy.Store(false)
	}
}

func (n *remoteName) lookUpIfDue() {
	if !n.isBusy.Swap(true) {
		go n.lookUp()
	}
}

// lookUp stores the result of one lookup. An error never replaces a known address.
func (n *remoteName) lookUp() {
	addr, err := ResolveRemote(n.hostPort)
	if hasAddress := n.last.Load().err == nil; err == nil || !hasAddress {
		n.last.Store(&lookup{addr, err})
	}
	if err != nil {
		time.AfterFunc(lookupPause, func() { n.isBusy.Store(false) })
	}
}

// String returns HOST:PORT, with the name if there is one.
func (r Remote) String() string { return r.text }
