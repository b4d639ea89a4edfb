package mcast

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

const (
	groupsOfFilter = 64 // a longer filter may exceed net.core.optmem_max
	watchStep      = 20 // ms between two checks of the context
)

// A Watch finds out whether any of some groups has traffic. A replay uses it before it sends, so that it does not mix
// recorded packets into a live feed. It belongs to one goroutine.
//
// It avoids binding the groups' ports, which could conflict with the receivers of this host. With CAP_NET_RAW it reads raw
// sockets. Without that, it joins the groups and watches the host's packet counters. Only if those move does it bind the
// ports, to learn whether the packets belong to its groups.
type Watch struct {
	// Skipped lists the groups of a loopback that cannot be watched without CAP_NET_RAW, because another
	// program has their port for itself. On any other interface, that is an error. First sets it.
	Skipped []netip.AddrPort

	ifi     *net.Interface
	isRaw   bool // the raw sockets are open
	groups  []netip.AddrPort
	sockets []*Conn       // A raw one receives whole IP packets. The others have their group as their local address.
	polled  []unix.PollFd // one for each of sockets
}

// OpenWatch joins the groups on an interface, which must be named.
func OpenWatch(iface string, groups []netip.AddrPort) (*Watch, error) {
	ifi, err := lookupInterface(iface)
	if err != nil {
		return nil, err
	}
	w := &Watch{ifi: ifi, groups: groups}
	w.isRaw = w.openRaw(ifi) == nil
	for _, group := range groups {
		if err := w.joinUnbound(ifi, group); err != nil {
			w.Close()
			return nil, err
		}
	}
	return w, nil
}

func (w *Watch) add(s *Conn) {
	w.sockets = append(w.sockets, s)
	w.polled = append(w.polled, unix.PollFd{Fd: int32(s.fd), Events: unix.POLLIN})
}

func (w *Watch) socket(family, kind, protocol int) (*Conn, error) {
	fd, err := unix.Socket(family, kind|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, protocol)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	s := &Conn{fd: fd}
	w.add(s)
	return s, nil
}

// openRaw opens two kinds of sockets. Only a packet socket sees what a firewall or the
// reverse-path filter hides. Only an IP socket sees the senders of this host.
func (w *Watch) openRaw(ifi *net.Interface) error {
	for groups := range slices.Chunk(w.groups, groupsOfFilter) {
		wire, err := w.socket(unix.AF_PACKET, unix.SOCK_DGRAM, 0)
		if err != nil {
			return err
		}
		host, err := w.socket(unix.AF_INET, unix.SOCK_RAW, unix.IPPROTO_UDP)
		if err != nil {
			return err
		}
		filter := watchFilter(ifi.Index, groups)
		err = errors.Join(
			attachFilter(host.fd, filter),
			attachFilter(wire.fd, filter),
			unix.Bind(wire.fd, &unix.SockaddrLinklayer{Protocol: networkOrder(unix.ETH_P_IP), Ifindex: ifi.Index}),
		)
		if err != nil {
			return err
		}
	}
	return nil
}

// watchFilter accepts IP packets for the groups, but not those of a VLAN above the interface.
func watchFilter(index int, groups []netip.AddrPort) []bpf.Instruction {
	var destinations []destination
	for _, group := range groups {
		destinations = append(destinations, destinationOf(group))
	}
	return slices.Concat([]bpf.Instruction{
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.PACKET_OTHERHOST, SkipTrue: 1}, reject,
		bpf.LoadExtension{Num: bpf.ExtInterfaceIndex},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(index), SkipTrue: 1}, reject,
	}, loadDestination(0), acceptOnly(spansOf(destinations, len(destinations))))
}

// joinUnbound opens a socket that only holds a membership.
func (w *Watch) joinUnbound(ifi *net.Interface, group netip.AddrPort) error {
	s, err := w.socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	if err != nil {
		return err
	}
	s.local = group
	return s.join(ifi)
}

// listen binds the port of a group, as the last resort without raw sockets.
func (w *Watch) listen(ifi *net.Interface, group netip.AddrPort) error {
	s, err := Listen(ListenConfig{Addr: group, Interface: ifi.Name})
	switch {
	case err == nil:
		w.add(s)
	case !errors.Is(err, unix.EADDRINUSE):
		return err
	case isLoopback(ifi):
		w.Skipped = append(w.Skipped, group)
	default:
		return fmt.Errorf("%w; set SO_REUSEADDR in the program that has this port, or give moldtape CAP_NET_RAW", err)
	}
	return nil
}

// These match the host's counters of received multicast packets in /proc/net/netstat, and of sent UDP datagrams in
// /proc/net/snmp. A loopback needs the second, because there the first would include the IGMP reports of the Watch itself.
var (
	inMcastPkts  = regexp.MustCompile(`IpExt: \d+ \d+ \d+`)
	outDatagrams = regexp.MustCompile(`Udp: \d+ \d+ \d+ \d+`)
)

// isHostSilent waits for d, and reports whether the host's counters rule out a packet of the groups.
func (w *Watch) isHostSilent(ctx context.Context, d time.Duration) bool {
	file, counters := "netstat", inMcastPkts
	if isLoopback(w.ifi) {
		file, counters = "snmp", outDatagrams
	}
	count := func() string { // It is "" if the counters cannot be read, and then they rule out nothing.
		text, _ := os.ReadFile("/proc/thread-self/net/" + file)
		return counters.FindString(string(text))
	}
	before := count()
	for end := time.Now().Add(d); time.Now().Before(end); {
		if Sleep(ctx, watchStep*time.Millisecond) != nil || count() != before {
			return false
		}
	}
	return before != ""
}

// First returns the sender and the group of a datagram. They are zero if the groups are silent for d. Call it once.
func (w *Watch) First(ctx context.Context, d time.Duration) (sender, group netip.AddrPort, err error) {
	if w.isRaw {
		return w.read(ctx, d)
	}
	if w.isHostSilent(ctx, d) {
		return sender, group, nil
	}
	// The host has had some traffic. Only sockets that are bound to the groups can show whether it is theirs.
	w.Close()
	for _, watched := range w.groups {
		if err := w.listen(w.ifi, watched); err != nil {
			return sender, group, err
		}
	}
	return w.read(ctx, d)
}

func (w *Watch) read(ctx context.Context, d time.Duration) (sender, group netip.AddrPort, err error) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		if err := ctx.Err(); err != nil {
			return sender, group, err
		}
		_, _ = unix.Poll(w.polled, watchStep) // After a signal, the loop waits again.
		ready := slices.IndexFunc(w.polled, func(p unix.PollFd) bool { return p.Revents != 0 })
		if ready < 0 {
			continue
		}
		src, dst, err := w.sockets[ready].readAddresses()
		if err != nil {
			return sender, group, err
		}
		if slices.Contains(w.groups, dst) { // A raw IP socket receives all UDP packets until it has its filter.
			return src, dst, nil
		}
	}
	return sender, group, nil
}

// readAddresses reads one datagram from a socket of a Watch.
func (s *Conn) readAddresses() (sender, group netip.AddrPort, err error) {
	var ip [60 + udpHeader]byte // An IP header has at most 60 bytes.
	_, from, err := unix.Recvfrom(s.fd, ip[:], 0)
	if err != nil {
		return sender, group, os.NewSyscallError("recvfrom", err)
	}
	if isRaw := !s.local.IsValid(); !isRaw {
		udp := from.(*unix.SockaddrInet4)
		return netip.AddrPortFrom(netip.AddrFrom4(udp.Addr), uint16(udp.Port)), s.local, nil
	}
	ipHeaderSize := ip[0] & 15 * 4 // The low four bits count words of 4 bytes.
	ports := ip[ipHeaderSize:]
	// The IP header has the source address at 12, and the destination at 16. The UDP header begins with their two ports.
	sender = netip.AddrPortFrom(netip.AddrFrom4([4]byte(ip[12:])), binary.BigEndian.Uint16(ports))
	group = netip.AddrPortFrom(netip.AddrFrom4([4]byte(ip[16:])), binary.BigEndian.Uint16(ports[2:]))
	return sender, group, nil
}

// Close leaves the groups.
func (w *Watch) Close() {
	for _, s := range w.sockets {
		s.Close()
	}
	w.sockets = nil
	w.polled = nil
}
