package retransmit

import (
	"net"
	"net/netip"
	"sync"

	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// Access decides who may use a TCP server, whatever its protocol is. It remembers the admitted
// connections, so that it can close those that lose their permission. It is safe for concurrent use.
type Access struct {
	users *Users

	mu       sync.Mutex
	allow    []netip.Prefix
	admitted map[net.Conn]*recovery.Login // The value is nil until the connection has logged in.
}

// NewAccess admits the clients that admit.Networks selects. If users is nil, it accepts every login.
func NewAccess(allow []netip.Prefix, users *Users) *Access {
	return &Access{users: users, allow: admit.Networks(allow, users.HavePasswords()), admitted: map[net.Conn]*recovery.Login{}}
}

// Allows reports whether an address is in an allowed network.
func (a *Access) Allows(addr netip.Addr) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return admit.Allowed(a.allow, addr)
}

// Enter reports whether a connection is from an allowed network. If so, the caller must call Leave.
func (a *Access) Enter(conn net.Conn) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !admit.Allowed(a.allow, hostOf(conn)) {
		return false
	}
	a.admitted[conn] = nil
	return true
}

// Leave forgets a connection.
func (a *Access) Leave(conn net.Conn) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.admitted, conn)
}

// LogIn checks the login of a connection that has entered. It remembers an accepted login, so that Review can check it
// again.
func (a *Access) LogIn(conn net.Conn, login recovery.Login) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	err := a.users.Check(hostOf(conn), login)
	if err == nil && a.users != nil { // Without users, there is nothing to check again.
		a.admitted[conn] = &login
	}
	return err
}

// Review is called when the configuration is reloaded. It replaces the allowed networks, reads the users again, and closes
// each connection that would not be admitted now. If the file of users cannot be read, it closes every connection that has
// logged in, and returns the error.
func (a *Access) Review(allow []netip.Prefix) (err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.allow = admit.Networks(allow, a.users != nil)
	var list []user
	if a.users != nil {
		list, err = a.users.read()
	}
	for conn, login := range a.admitted {
		hasLostLogin := login != nil && (err != nil || match(list, *login) != nil)
		if hasLostLogin || !admit.Allowed(a.allow, hostOf(conn)) {
			conn.Close()
		}
	}
	return err
}

func hostOf(conn net.Conn) netip.Addr { return AddrOf(conn.RemoteAddr()).Addr() }
