package mcast

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// Backend is the way in which the kernel delivers a line, which is one copy of a feed on one address. A tap is a passive
// line, which reads a promiscuous interface without joining a group.
type Backend uint8

const (
	// Auto selects RingBackend where it is possible, and UDPBackend elsewhere. Outside amd64 a ring is slower, so there it
	// selects one only for the lines that need one.
	Auto Backend = iota

	// UDPBackend reads one UDP socket for each group.
	UDPBackend

	// RingBackend reads the groups of an interface from memory shared with the
	// kernel. It uses far less CPU time, and adds up to 2 ms of delay, or 4 ms after a
	// silence, unless a Delay allows more. It needs CAP_NET_RAW, multicast, and an Ethernet or loopback interface.
	// Firewall rules and the reverse-path filter do not apply to it.
	//
	// Outside amd64, it adds another 8 ms, and needs at least 16 MiB for each second that it is not read.
	RingBackend
)

var backendNames = []string{"auto", "udp", "ring"}

// String returns "auto", "udp" or "ring".
func (b Backend) String() string { return backendNames[b] }

// ParseBackend is the inverse of Backend.String.
func ParseBackend(s string) (Backend, error) {
	if i := slices.Index(backendNames, s); i >= 0 {
		return Backend(i), nil
	}
	return 0, fmt.Errorf("%q: want auto, udp or ring", s)
}

// ErrNoRing means that RingBackend was required but is not possible.
var ErrNoRing = errors.New("no receive ring")

// A path holds the settings that decide how the kernel delivers a line. Lines with the same path share a pump.
type path struct {
	iface          string
	suitsRing, tap bool
	timestamps     moldcast.TimeSource
}

func (c *ListenConfig) path() path { return path{c.Interface, c.suitsRing(), c.Tap, c.Timestamps} }

// suitsRing reports whether a ring can receive the line. An ordinary unicast line always uses a UDP socket.
func (c *ListenConfig) suitsRing() bool { return c.Tap || c.Addr.Addr().IsMulticast() }

// needsRing reports whether the line has a setting that only a ring supports.
func (c *ListenConfig) needsRing() bool { return c.Tap || c.Timestamps == moldcast.FromNIC }

// Check returns an error if Tap or Timestamps do not suit the other settings of a line.
// It does not examine the host.
func (c *ListenConfig) Check(backend Backend) error {
	isIncomplete := c.Interface == "" || c.Addr.Port() == 0 || c.Addr.Addr().IsUnspecified()
	switch {
	case c.Tap && isIncomplete:
		return errors.New("a tap needs the packets' destination address and port, and interface=NAME")
	case !c.Tap && c.Timestamps.IsSwitch():
		return fmt.Errorf("only a passive line reads timestamps: %s; add ,tap to the line", c.Timestamps)
	case c.needsRing() && !c.suitsRing():
		return errors.New("timestamps: nic needs a group; add ,tap to a unicast line")
	case c.needsRing() && backend == UDPBackend:
		return errors.New("a tap and timestamps: nic need a receive ring; remove rx: udp")
	}
	return nil
}

// CheckHost returns an error if this host lacks the interface, the route or the address of a line, or if it allows fewer
// senders than the line names. It also fails if another program has bound the port of a group exclusively. It joins no group,
// and does not bind the port of a unicast line.
func (c *ListenConfig) CheckHost() error {
	if err := checkSenders(c.Addr.Addr(), c.Senders); err != nil && !c.Tap {
		return err
	}
	_, err := lookupInterface(c.Interface)
	switch {
	case err != nil:
	case !c.suitsRing(): // A unicast address must belong to this host. Any free port shows that.
		err = checkBind(netip.AddrPortFrom(c.Addr.Addr(), 0))
	case c.Interface == "": // The routing table must choose an interface for the group.
		_, err = routeSource(c.Addr.Addr())
	}
	if err == nil && c.Addr.Addr().IsMulticast() && !c.Tap {
		return checkBind(c.Addr)
	}
	return err
}

// checkBind binds an address for a moment.
func checkBind(addr netip.AddrPort) error {
	s, err := Listen(ListenConfig{Addr: addr, ring: true}) // With ring set, Listen binds but does not join.
	if err == nil {
		s.Close()
	}
	return err
}
