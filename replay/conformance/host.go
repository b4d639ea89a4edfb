package conformance

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"

	"github.com/prometheus/procfs"
)

// This file has what a conformance test needs from the Linux host: free multicast addresses, and a view of the handler's
// sockets through /proc/net. That view shows whether the handler has read what was sent to it, and whether the kernel has
// dropped packets, without any help from the handler.

// Loopback is the address of the request server, with any free port.
var Loopback = netip.MustParseAddrPort("127.0.0.1:0")

// groups are the multicast addresses of one Run: lines A and B, the answers to requests, and the snapshot services. Several
// tests may run on a host at once, so each reserves its own.
type groups struct {
	a, b, answers                  netip.AddrPort
	snapshots, orders, definitions netip.AddrPort
	locks                          []net.Listener
}

// reserve selects free UDP ports, and derives a group from each. The ports lie below those that Linux assigns for port 0,
// so no other socket of the handler gets one by chance. The UDP ports must stay free for the handler, so a TCP listener on
// the same number serves as the lock against other tests.
func (g *groups) reserve() error {
	const first, count = 27_000, 5000
	bound := map[uint16]bool{}
	for _, s := range udpSockets() {
		bound[uint16(s.LocalPort)] = true
	}
	wanted := []*netip.AddrPort{&g.a, &g.b, &g.answers, &g.snapshots, &g.orders, &g.definitions}
	for _, i := range rand.Perm(count) {
		port := uint16(first + i)
		if bound[port] {
			continue
		}
		lock, err := net.Listen("tcp4", netip.AddrPortFrom(Loopback.Addr(), port).String())
		if err != nil {
			continue
		}
		*wanted[len(g.locks)] = netip.AddrPortFrom(netip.AddrFrom4([4]byte{239, 255, byte(port >> 8), byte(port)}), port)
		g.locks = append(g.locks, lock)
		if len(g.locks) == len(wanted) {
			return nil
		}
	}
	return errors.New("no port of 127.0.0.1 can be opened; check that the interface lo is up")
}

func (g *groups) release() {
	for _, lock := range g.locks {
		lock.Close()
	}
}

// udpSockets lists the UDP sockets of this network namespace. It includes those of IPv6, because Java and Go receive IPv4
// on them. Drops is never nil.
func udpSockets() procfs.NetUDP {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	v4, _ := fs.NetUDP()
	v6, _ := fs.NetUDP6() // A host may have no IPv6.
	return append(v4, v6...)
}

func tcpSockets() procfs.NetTCP {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	//lint:ignore SA1019 Netlink is faster, but the table is read only once in a run.
	v4, _ := fs.NetTCP()
	//lint:ignore SA1019 The same holds here.
	v6, _ := fs.NetTCP6()
	return append(v4, v6...)
}

// unreadAnswers returns a sentence for each socket of the handler in which something that
// a server has sent is still queued, or was dropped. The tap knows to which ports the servers have sent.
func unreadAnswers(tap *Tap) (sentences []string) {
	for _, s := range udpSockets() {
		if !tap.hasAnswered(peer{port: uint16(s.LocalPort)}) {
			continue
		}
		if s.RxQueue > 0 {
			sentences = append(sentences, fmt.Sprintf("Answers or heartbeats lay unread in the handler's UDP socket with the port %d.", s.LocalPort))
		}
		if *s.Drops > 0 {
			sentences = append(sentences, fmt.Sprintf("The host dropped %s of the answers, because the handler's UDP socket with the port %d was full.",
				counted(*s.Drops, "packet"), s.LocalPort))
		}
	}
	for _, s := range tcpSockets() {
		const fin = 1 // The end of a connection counts as a byte.
		if s.RxQueue > fin && tap.hasAnswered(peer{uint16(s.LocalPort), uint16(s.RemPort)}) {
			sentences = append(sentences, fmt.Sprintf("Answers or heartbeats lay unread in the handler's TCP connection to the port %d.", s.RemPort))
		}
	}
	return slices.Compact(sentences) // A handler of CME has a connection for each request.
}

// sockets follows the sockets on which the handler receives lines A and B. Reading the host's table is costly, so that
// happens only when a decision depends on it.
type sockets struct {
	sent    map[uint16]int     // how many packets were sent, by the port of the line
	byInode map[uint64]*socket // all sockets that were ever seen
	open    []*socket          // those that existed at the last refresh
	stalled bool               // The handler has left a socket unread for a whole timeout.
}

// A socket is what /proc/net shows of one UDP socket of the handler.
type socket struct {
	port     uint16
	queued   uint64 // bytes
	drops    uint64 // packets
	dropsAll bool   // It has a filter that rejects everything, so its drops are no losses.
	stuck    bool   // The sender no longer waits for it; see ignoreUnread.
}

func newSockets(g *groups) sockets {
	return sockets{sent: map[uint16]int{g.a.Port(): 0, g.b.Port(): 0}, byInode: map[uint64]*socket{}}
}

// refresh reads the host's table, and reports whether a queue has become shorter.
func (s *sockets) refresh() (hasShrunk bool) {
	s.open = s.open[:0]
	for _, now := range udpSockets() {
		sent, isLine := s.sent[uint16(now.LocalPort)]
		if !isLine {
			continue
		}
		known := s.byInode[now.Inode]
		if known == nil {
			known = &socket{port: uint16(now.LocalPort)}
			s.byInode[now.Inode] = known
		}
		if now.RxQueue < known.queued {
			hasShrunk = true
			known.stuck = false
		}
		known.queued = now.RxQueue
		known.drops = *now.Drops
		// A socket that is merely full has accepted some packets. One that has dropped all of them only holds the group's
		// membership for a handler that reads from a packet socket.
		hasDroppedAll := sent > 0 && known.drops >= uint64(sent)
		known.dropsAll = known.dropsAll || hasDroppedAll
		s.open = append(s.open, known)
	}
	return hasShrunk
}

// inodes lists all sockets that were seen until now.
func (s *sockets) inodes() []uint64 {
	s.refresh()
	return slices.Collect(maps.Keys(s.byInode))
}

func (s *sockets) isBound(port uint16) bool {
	s.refresh()
	return slices.ContainsFunc(s.open, func(o *socket) bool { return o.port == port })
}

// areEmpty reports whether the handler had read all packets at the last refresh.
func (s *sockets) areEmpty() bool {
	return !slices.ContainsFunc(s.open, func(o *socket) bool { return o.queued > 0 && !o.stuck })
}

// isStuck reports whether the handler still does not read a socket that ignoreUnread has given up on.
func (s *sockets) isStuck() bool {
	s.refresh()
	return slices.ContainsFunc(s.open, func(o *socket) bool { return o.stuck })
}

// ignoreUnread gives up on the sockets that have unread packets. areEmpty ignores each of them until its queue becomes
// shorter.
func (s *sockets) ignoreUnread() {
	s.stalled = true
	for _, o := range s.open {
		o.stuck = o.queued > 0
	}
}

// dropped counts the packets for which a socket had no room.
func (s *sockets) dropped() (n uint64) {
	for _, o := range s.byInode {
		if !o.dropsAll {
			n += o.drops
		}
	}
	return n
}

func (s *sockets) totalSent() (n int) {
	for _, packets := range s.sent {
		n += packets
	}
	return n
}
