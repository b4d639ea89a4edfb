package mcast

import (
	"net"
	"net/netip"
	"slices"
	"unsafe"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// A receive ring never sees the multicast that this host sends on a real interface. So the UDP socket that holds a group's
// membership receives those packets, and it must not receive any other.
//
// A filter ensures that. But the kernel counts each packet that a filter rejects in "Udp InErrors", which is a usual alarm for
// loss. So the socket is also connected to the address from which this host sends. The kernel then finds no socket for a packet
// from the wire, and counts it in "Udp IgnoredMulti".

// ownPacketsFilter accepts only the looped copies of this host's multicast.
var ownPacketsFilter = []bpf.Instruction{
	bpf.LoadExtension{Num: bpf.ExtType},
	bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.PACKET_LOOPBACK, SkipTrue: 1}, reject,
	accept,
}

// ownAddresses are those from which this host may send to a group on one interface.
type ownAddresses struct {
	all   []netip.Addr // of all interfaces
	usual []netip.Addr // of that interface, or else the one that the kernel borrows for it
}

func lookupOwnAddresses(ifi *net.Interface) (host ownAddresses) {
	all, _ := net.InterfaceAddrs()
	host.all = ipv4Of(all)
	host.usual = addresses(ifi)
	// Connecting a UDP socket sends nothing.
	if probe, err := Dial(SendConfig{Addr: netip.MustParseAddrPort("239.0.0.1:1"), Interface: ifi.Name}); err == nil {
		if chosen := probe.local.Addr(); !chosen.IsUnspecified() && !slices.Contains(host.usual, chosen) {
			host.usual = append(host.usual, chosen)
		}
		probe.Close()
	}
	return host
}

// admitOwnPackets connects the socket of a ring to the one address of this host that may send to its group. If several
// may, the socket stays open to all, because a false alarm is better than a lost message.
func (s *Conn) admitOwnPackets(ifi *net.Interface, host ownAddresses) {
	own := slices.DeleteFunc(slices.Clone(s.senders), func(a netip.Addr) bool { return !slices.Contains(host.all, a) })
	if len(s.senders) == 0 {
		own = host.usual
	}
	var peer netip.Addr
	switch {
	case len(own) == 0 || isLoopback(ifi): // The ring of a loopback sees all packets.
		peer = s.local.Addr() // No packet comes from a group.
	case len(own) == 1:
		peer = own[0]
	}
	if peer.IsValid() && peer == s.peer {
		return
	}
	s.peer = peer
	const anyPort = 0
	via := &unix.IPMreqn{Ifindex: int32(ifi.Index)} // Without it, the group would need a route.
	_ = unix.SetsockoptIPMreqn(s.fd, unix.IPPROTO_IP, unix.IP_MULTICAST_IF, via)
	_ = setOption(s.fd, unix.IPPROTO_IP, unix.IP_TRANSPARENT, 1) // The socket keeps its first source address, which may be deleted.
	if !peer.IsValid() || unix.Connect(s.fd, &unix.SockaddrInet4{Addr: peer.As4(), Port: anyPort}) != nil {
		s.admitAll() // The filter still keeps the packets of the ring out.
	}
}

// admitAll undoes admitOwnPackets. That frees a port which the kernel has chosen, so it binds the port again.
func (s *Conn) admitAll() {
	s.peer = netip.Addr{}
	if s.updateLocal() != nil || !s.local.Addr().IsMulticast() {
		return
	}
	none := unix.RawSockaddrInet4{Family: unix.AF_UNSPEC}
	_, _, _ = unix.Syscall(unix.SYS_CONNECT, uintptr(s.fd), uintptr(unsafe.Pointer(&none)), unsafe.Sizeof(none))
	_ = s.bind(s.local) // It fails if the socket still has its port.
}
