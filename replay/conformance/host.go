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

// Loopback is the address of the request server, with any free port.
var Loopback = netip.MustParseAddrPort("127.0.0.1:0")

// groups are the multicast addresses of one Run. Several may run on a host at once.
type groups struct {
	a, b, answers          netip.AddrPort
	snapshots, definitions netip.AddrPort
	locks                  []net.Listener
}

// reserve selects free UDP ports. They lie below those that Linux assigns for port 0, so
// no other socket of the handler gets one. A TCP port of the same number keeps other runs away.
func (g *groups) reserve() error {
	const first, count = 27_000, 5000
	bound := map[uint16]bool{}
	for _, s := range udpSockets() {
		bound[uint16(s.LocalPort)] = true
	}
	wanted := []*netip.AddrPort{&g.a, &g.b, &g.answers, &g.snapshots, &g.definitions}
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

// udpSockets lists those of this network namespace. Java and Go receive IPv4 on IPv6 sockets.
// Drops is never nil.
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
// a server has sent is still queued, or was dropped.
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

// sockets follows the sockets on which the handler receives the lines. It is costly to read
// the table of the host, so that happens only when a decision depends on it.
type sockets struct {
	sent    map[uint16]int // packets, by the port of the line
	byInode map[uint64]*socket
	open    []*socket
	stalled bool // one was not read for some time
}

type socket struct {
	port           uint16
	queued, drops  uint64
	filters, stuck bool
}

func newSockets(g *groups) sockets {
	return sockets{sent: map[uint16]int{g.a.Port(): 0, g.b.Port(): 0}, byInode: map[uint64]*socket{}}
}

// refresh reports whether a queue has become shorter.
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
		// A full buffer has accepted something. This socket only holds the membership for a packet socket.
		known.filters = known.filters || sent > 0 && known.drops >= uint64(sent)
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

// areEmpty describes the time of the last refresh.
func (s *sockets) areEmpty() bool {
	return !slices.ContainsFunc(s.open, func(o *socket) bool { return o.queued > 0 && !o.stuck })
}

func (s *sockets) isStuck() bool {
	s.refresh()
	return slices.ContainsFunc(s.open, func(o *socket) bool { return o.stuck })
}

// ignoreUnread makes areEmpty ignore each socket with a queue, until that becomes shorter.
func (s *sockets) ignoreUnread() {
	s.stalled = true
	for _, o := range s.open {
		o.stuck = o.queued > 0
	}
}

// dropped counts the packets for which a socket had no room.
func (s *sockets) dropped() (n uint64) {
	for _, o := range s.byInode {
		if !o.filters {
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
