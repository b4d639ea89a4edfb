package mcast

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
)

// This file looks up the host's network interfaces, routes and addresses, and explains to an operator why a line (one copy
// of a feed, on one address) receives nothing. An Inbox holds the lines of one channel.

// Diagnose returns what an operator should check if a line receives nothing.
func (in *Inbox) Diagnose(line int) string {
	info := in.Line(line)
	var hints []string
	ifi, err := lookupInterface(info.Interface)
	if err != nil {
		return err.Error()
	}
	if ifi != nil && !running(ifi) {
		hints = append(hints, fmt.Sprintf("the link is down: check the cable and ip link show %s", ifi.Name))
	}
	// The reverse-path filter does not apply to a receive ring.
	if info.Backend == UDPBackend {
		if keys := reversePathFilters(info.Interface); len(keys) > 0 {
			hints = append(hints, fmt.Sprintf("rp_filter drops packets if there is no route back to their sender: add a route, or run sysctl -w %s=0", strings.Join(keys, "=0 ")))
		}
	}
	for _, l := range in.lines {
		if l.number == line && len(l.config.Senders) > 0 {
			hints = append(hints, "only packets from "+SourceOptions(l.config.Senders)+" are received")
		}
	}
	if others := interfaceNames(info.Interface); ifi != nil && others != "" {
		hints = append(hints, fmt.Sprintf("the feed may arrive on another interface (%s)", others))
	}
	return strings.Join(append(hints, "check the address, the port, the sender and firewalls"), "; ")
}

// SourceOptions returns the options with which a line names its senders.
func SourceOptions(senders []netip.Addr) string {
	var options []string
	for _, sender := range senders {
		options = append(options, "source="+sender.String())
	}
	return strings.Join(options, ",")
}

// reversePathFilters returns the sysctl keys that turn on rp_filter for an interface.
func reversePathFilters(iface string) (keys []string) {
	for _, name := range []string{"all", iface} {
		text, _ := os.ReadFile("/proc/sys/net/ipv4/conf/" + name + "/rp_filter")
		if mode, _ := strconv.Atoi(strings.TrimSpace(string(text))); mode > 0 {
			// sysctl(8) writes the dot in the name of a VLAN as a slash.
			keys = append(keys, "net.ipv4.conf."+strings.ReplaceAll(name, ".", "/")+".rp_filter")
		}
	}
	return keys
}

// lookupInterface finds an interface by name. It returns nil for the empty name.
func lookupInterface(name string) (*net.Interface, error) {
	if name == "" {
		return nil, nil
	}
	ifi, err := net.InterfaceByName(name)
	if err != nil {
		return nil, missingError{fmt.Errorf("%w %q does not exist (have: %s)", ErrInterface, name, interfaceNames("")), name}
	}
	return ifi, nil
}

// A missingError carries the name of an interface that does not exist, for MissingInterface.
type missingError struct {
	error
	name string
}

func (e missingError) Unwrap() error { return e.error }

// MissingInterface returns the name of the interface whose absence has caused an error of this package, or "".
func MissingInterface(err error) string {
	missing, _ := errors.AsType[missingError](err)
	return missing.name
}

// interfaceNames lists the interfaces of this host, except one.
func interfaceNames(except string) string {
	var names []string
	all, _ := net.Interfaces()
	for _, ifi := range all {
		if ifi.Name != except {
			names = append(names, ifi.Name)
		}
	}
	return strings.Join(names, ", ")
}

// routeSource returns this host's address on the route that the routing table selects for a group.
func routeSource(group netip.Addr) (netip.Addr, error) {
	// Connecting a UDP socket sends nothing.
	s, err := net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(group, 1)))
	if err != nil {
		return netip.Addr{}, noRoute(group)
	}
	defer s.Close()
	return s.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(), nil
}

// OutgoingInterface returns the interface with a name, or else the one that the routing table selects for a group. It returns
// the zero value if there is none.
func OutgoingInterface(name string, group netip.Addr) net.Interface {
	if ifi, _ := lookupInterface(name); ifi != nil {
		return *ifi
	}
	source, _ := routeSource(group)
	return interfaceWith(source)
}

// interfaceWith returns the interface that has an address, or the zero value.
func interfaceWith(addr netip.Addr) net.Interface {
	all, _ := net.Interfaces()
	for _, ifi := range all {
		if slices.Contains(addresses(&ifi), addr) {
			return ifi
		}
	}
	return net.Interface{}
}

// IsRerouted reports whether the routing table now selects another interface, which is up, for a line that names none. That
// happens if the right card appears only after the start. Any goroutine may call it.
//
// Unless evenIfUsed is set, it ignores a line that has already received datagrams. Its interface was evidently right, and
// its route may have vanished only for the time of an outage.
func (in *Inbox) IsRerouted(evenIfUsed bool) bool {
	return slices.ContainsFunc(in.lines, func(l *line) bool {
		// A line is routed if the user has named no interface. l.config.Interface is then the one that the routing table
		// selected when the line was opened, or "" if there was no route.
		isUsed := l.config.Interface != "" && l.received() > 0
		if !l.isRouted || isUsed && !evenIfUsed {
			return false
		}
		source, err := routeSource(l.config.Addr.Addr())
		if err != nil || source == l.routeSource { // An unchanged route spares the costly list of interfaces.
			return false
		}
		ifi := interfaceWith(source)
		return running(&ifi) && ifi.Name != l.config.Interface
	})
}

// LinkErr returns an error if the interface of an open line is down or has vanished. Unlike InterfaceFault, it asks the kernel now.
func (in *Inbox) LinkErr(line int) error {
	ifi, err := lookupInterface(in.Line(line).Interface)
	if ifi != nil && !running(ifi) {
		return fmt.Errorf("interface %s is down", ifi.Name)
	}
	return err
}

func noRoute(to netip.Addr) error {
	return fmt.Errorf("%w: there is no route to %v; add --interface NAME", ErrInterface, to)
}

// addresses returns the IPv4 addresses of an interface.
func addresses(ifi *net.Interface) []netip.Addr {
	all, _ := ifi.Addrs()
	return ipv4Of(all)
}

func ipv4Of(all []net.Addr) (found []netip.Addr) {
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr().Is4() {
			found = append(found, prefix.Addr())
		}
	}
	return found
}

func isLoopback(ifi *net.Interface) bool { return ifi != nil && ifi.Flags&net.FlagLoopback != 0 }

// running reports whether an interface is up and has a carrier.
func running(ifi *net.Interface) bool {
	const both = net.FlagUp | net.FlagRunning
	return ifi.Flags&both == both
}

// ResolveLocal looks up the IPv4 address to listen on.
func ResolveLocal(hostPort string) (netip.AddrPort, error) {
	udp, err := net.ResolveUDPAddr("udp4", hostPort)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("want a HOST:PORT with an IPv4 address: %w", err)
	}
	ip, ok := netip.AddrFromSlice(udp.IP.To4())
	if !ok {
		ip = netip.IPv4Unspecified()
	}
	return netip.AddrPortFrom(ip, uint16(udp.Port)), nil
}

// ResolveRemote looks up the IPv4 address to send to. The host 0.0.0.0 becomes
// 127.0.0.1, because the answers of this host come from there.
func ResolveRemote(hostPort string) (netip.AddrPort, error) {
	a, err := ResolveLocal(hostPort)
	if a.Addr().IsUnspecified() {
		a = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), a.Port())
	}
	return a, err
}

// ParseGroup reads the numeric address of a line, which may also be unicast.
func ParseGroup(text string) (netip.AddrPort, error) {
	addr, err := netip.ParseAddrPort(text)
	if err != nil {
		return addr, fmt.Errorf("group %q: want an IPv4 %w and a port, such as 239.255.0.1:26400", text, ErrAddress)
	}
	return addr, nil
}
