package mcast

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/netip"

	"github.com/moldtape/moldtape/moldcast"
)

// This file has the package's common types: a datagram, a socket, and the settings to receive or send. A line is one copy of
// a feed, such as A or B. A Hub opens the lines of a process, and an Inbox merges those of one feed. A receive ring is
// memory into which the kernel writes packets, as a faster alternative to reading a socket.

// BatchSize is the largest number of datagrams in one system call.
const BatchSize = 64

// Sizes of kernel memory, in bytes. A receive buffer is used on demand, and a
// receive ring is allocated at once.
const (
	DefaultRecvBuffer = 8 << 20
	DefaultRingSize   = 32 << 20
	MinRingSize       = 4 << 20
)

// Errors in the configuration of a socket.
var (
	ErrInterface = errors.New("interface")              // it does not exist or cannot be used
	ErrAddress   = errors.New("address")                // it is not IPv4 or lacks a port
	ErrSameLine  = errors.New("two lines are the same") // in address, interface and sender
)

// Datagram is one UDP datagram.
type Datagram struct {
	// Data is the payload. ReadBatch reuses its capacity, and grows it if needed.
	Data []byte

	Src netip.AddrPort // the sender of a received datagram
	Dst netip.AddrPort // the target for WriteBatch

	// Local is the address of this host that received a unicast datagram. WriteBatch
	// sends from it, so an answer comes from the address that the request went to.
	// The zero value leaves the choice to the kernel. It is not set by an Inbox, or by a socket with only one address.
	Local netip.Addr

	Stamp moldcast.Stamp // the arrival time in the kernel; 0 on a socket of Dial
	Exact moldcast.Stamp // the card's or switch's time that ListenConfig.Timestamps selects; 0 if there is none
	Line  int            // set by Inbox.Pop; -1 if no line accepts its sender
}

// Socket is a *Conn, or a stand-in of a test. One goroutine may read while any number
// write. Close may be called at any time. Calls then return net.ErrClosed.
type Socket interface {
	// ReadBatch waits for at least one datagram and reads up to len(ds). It counts
	// temporary errors and continues.
	ReadBatch(ds []Datagram) (int, error)

	// WriteBatch sends each datagram to its Dst. It skips those that the
	// kernel refuses. It returns the number sent and the first error.
	WriteBatch(ds []Datagram) (int, error)

	// Send is like WriteBatch, but sends to the dialled address.
	Send(batch [][]byte) (int, error)

	// LocalAddr returns the bound address, or the joined group.
	LocalAddr() netip.AddrPort

	io.Closer
}

// Counters are the totals of a socket since it was opened.
type Counters struct {
	KernelDropped uint64 // datagrams that the kernel discarded, mostly because its buffer was full
	Invalid       uint64 // damaged packets in a receive ring
	ReadErrors    uint64 // reads that failed temporarily
}

// ListenConfig describes what to receive.
type ListenConfig struct {
	// Addr is an IPv4 group to join, or a unicast address to bind. Port 0 selects a
	// free port. The zero value binds all addresses.
	Addr netip.AddrPort

	// Interface restricts the socket to one interface. If it is empty, the routing
	// table selects the interface of a group.
	Interface string

	// Senders, if any, make the join source-specific. A unicast socket still
	// receives from everyone, and an Inbox gives other senders line -1.
	Senders []netip.Addr

	// Tap makes a line of a Hub passive. It joins no group, binds no port, and reads
	// a promiscuous interface through VLAN tags and tunnels. Addr may belong to any host.
	// It needs a receive ring, and ignores what this host sends on the interface.
	Tap bool

	// Timestamps is the source of Datagram.Exact. The times of a switch need Tap, and those of the network card need a
	// receive ring. If the card gives the time, Datagram.Stamp is when the ring was read.
	Timestamps moldcast.TimeSource

	Name       string // of the line, for errors; default: its letter
	RecvBuffer int    // bytes; default DefaultRecvBuffer
	RingSize   int    // bytes, MinRingSize to 1 GiB; default DefaultRingSize

	// IsPrompt makes a pump read each datagram of a UDP socket at once. That is for a receiver whose user waits for each
	// message. Otherwise the pump lets a busy line accumulate datagrams for about 0.1 ms, which saves CPU time. All lines of a Hub
	// must agree.
	IsPrompt bool

	MaxDatagram int          // ReadBatch cuts a longer one; default moldcast.MaxDatagram, which an Inbox needs
	Log         *slog.Logger // may be nil

	// FDStore, if set, passes the sockets of a Hub to the next process. All lines
	// must have the same one. See Inbox.HandOver.
	FDStore FDStore

	ring bool // set if a receive ring delivers the datagrams, so that the socket only holds the membership
}

// prepare sets the defaults and checks the address.
func (c *ListenConfig) prepare() error {
	c.Addr = bindAddress(c.Addr)
	c.RecvBuffer = min(cmp.Or(c.RecvBuffer, DefaultRecvBuffer), math.MaxInt32)
	c.RingSize = cmp.Or(c.RingSize, DefaultRingSize)
	c.MaxDatagram = cmp.Or(c.MaxDatagram, moldcast.MaxDatagram)
	c.Timestamps = cmp.Or(c.Timestamps, moldcast.FromHost)
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if !c.Addr.Addr().Is4() {
		return fmt.Errorf("%w %v: not IPv4", ErrAddress, c.Addr)
	}
	return nil
}

// SendConfig describes where to send.
type SendConfig struct {
	Addr      netip.AddrPort // an IPv4 group or unicast address, with a port
	Interface string         // for multicast; default: from the routing table
	Bind      netip.AddrPort // the local address; default: chosen by the kernel
	Source    netip.Addr     // replaces the address of Bind, and may be that of another host
	TTL       *int           // for multicast, 0 to 255; default 1, on a loopback 0
	NoLoop    bool           // hides multicast from receivers on this host
	Log       *slog.Logger   // may be nil
}

// prepare sets the defaults and validates c.
func (c *SendConfig) prepare() error {
	c.Addr = unmap(c.Addr)
	if c.Source.IsValid() {
		c.Bind = netip.AddrPortFrom(c.Source, c.Bind.Port())
	}
	c.Bind = bindAddress(c.Bind)
	switch {
	case !c.Addr.Addr().Is4() || c.Addr.Port() == 0:
		return fmt.Errorf("%w %v: want an IPv4 address and a port to send to", ErrAddress, c.Addr)
	case c.TTL != nil && (*c.TTL < 0 || *c.TTL > 255):
		return fmt.Errorf("TTL %d: want 0..255", *c.TTL)
	}
	return nil
}

func (c *SendConfig) ttlOf(ifi *net.Interface) int {
	switch {
	case c.TTL != nil:
		return *c.TTL
	case isLoopback(ifi):
		return 0
	}
	return 1
}

func unmap(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }

// bindAddress replaces a missing address by 0.0.0.0.
func bindAddress(a netip.AddrPort) netip.AddrPort {
	if !a.Addr().IsValid() {
		return netip.AddrPortFrom(netip.IPv4Unspecified(), a.Port())
	}
	return unmap(a)
}
