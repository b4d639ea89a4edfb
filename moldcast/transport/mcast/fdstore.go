package mcast

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// This file lets a restart lose no datagram. The process gives its sockets and receive rings to an FDStore, which keeps
// them open, so the kernel goes on buffering while no process runs:
//
//	old process  opens a socket and calls Keep ... stops reading (Inbox.HandOver) and exits
//	kernel       buffers the datagrams that arrive
//	new process  calls Claim, adopts the socket, and reads the backlog
//
// The two processes share nothing but the descriptors and their names. So a name contains a digest of the settings that an
// open socket cannot change, and other state travels in the socket or the ring itself.

// KeptRingSize is a RingSize that bridges a restart. The kernel may drop single packets
// once three quarters of a ring are full. So this size lasts 1.5 seconds at 1 Gbit/s.
const KeptRingSize = 256 << 20

// An FDStore holds sockets open from one process to the next, such as systemd's file
// descriptor store. The kernel then buffers the datagrams that arrive in between.
type FDStore interface {
	// Claim returns the descriptors that it holds under the given names, and drops
	// all others, perhaps a moment later. It still owns those that it returns.
	Claim(names []string) map[string]int

	// Keep becomes the owner of fd, and drops an earlier one of that name. The name
	// consists of ASCII letters, digits, dots and hyphens. Any goroutine may call it.
	Keep(name string, fd int)
}

// inheritance holds the descriptors of the previous process that are not in use yet.
type inheritance map[string]int

// take returns a descriptor only once.
func (h inheritance) take(name string) (fd int, ok bool) {
	fd, ok = h[name]
	delete(h, name)
	return fd, ok
}

func (h inheritance) has(name string) bool {
	_, ok := h[name]
	return ok
}

// claim leaves in the FDStore only what the lines may need, and returns that.
func (h *Hub) claim() inheritance {
	if h.store == nil {
		return nil
	}
	var names []string
	for _, p := range h.pumps {
		for _, b := range p.bindings {
			if !b.config.Tap {
				names = append(names, b.name, b.socketName()) // the name in use, and the one for the current senders
			}
		}
		if h.triesRing(&p.config) {
			for number := range maxKeptRings {
				names = append(names, p.config.ringName(number))
			}
		}
	}
	return h.store.Claim(names)
}

// socketName returns the name of b's socket in an FDStore. A process with another address, interface or list of senders
// computes another name, and so opens a new socket.
func (b *binding) socketName() string {
	c := &b.config
	fixed := []any{c.Interface, b.senders()}
	if c.Addr.Port() == 0 {
		fixed = append(fixed, c.Name) // Several lines may let the kernel choose a port.
	}
	return fmt.Sprintf("line-%v-%d-%s", c.Addr.Addr(), c.Addr.Port(), digest(fixed...))
}

// ringName returns the name of a ring in an FDStore. It does not depend on the groups, so a ring survives when a line is
// added.
func (c *ListenConfig) ringName(number int) string {
	fixed := []any{c.Interface, c.RingSize, blockSize, blockTimeout()}
	if c.needsRing() { // The names must not change, so that the rings survive an upgrade.
		fixed = append(fixed, c.Tap, c.Timestamps)
	}
	return fmt.Sprintf("ring-%d-%s", number, digest(fixed...))
}

func digest(values ...any) string {
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(fmt.Appendln(nil, values...)))
}

// listenWhenFree is Listen, but waits while an FDStore may still be closing a socket with the same port.
func listenWhenFree(c ListenConfig) (*Conn, error) {
	const pause, maxPauses = 5 * time.Millisecond, 100
	s, err := Listen(c)
	for n := 0; n < maxPauses && c.FDStore != nil && errors.Is(err, unix.EADDRINUSE); n++ {
		time.Sleep(pause)
		s, err = Listen(c)
	}
	return s, err
}

func (c *ListenConfig) setUpAdopted(s *Conn) error {
	if err := unix.SetNonblock(s.fd, true); err != nil {
		return os.NewSyscallError("fcntl", err)
	}
	if err := c.setOptions(s); err != nil {
		return err
	}
	return s.updateLocal()
}

// adopt takes the place of Listen for a socket that the previous process has bound.
func adopt(fd int, c ListenConfig, ifi *net.Interface) (*Conn, error) {
	s := &Conn{fd: fd, kept: true}
	// If the previous process used a ring, it has left a filter that hides the datagrams from this socket. The filter stays
	// if this process uses a ring too, because even a moment without it would deliver datagrams twice.
	if !c.ring {
		_ = setOption(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) // It fails if there is none.
		s.admitAll()
	}
	if err := c.setUpAdopted(s); err != nil {
		s.Close()
		return nil, err
	}
	// If the interface was down or created again, the socket must join or bind again. Otherwise that fails and changes
	// nothing.
	if c.Addr.Addr().IsMulticast() {
		_ = s.join(ifi)
		_ = s.setSenders(ifi, c.Senders) // After binding.updateSenders, the socket may have other senders than its name implies.
	} else if ifi != nil {
		_ = unix.BindToDevice(fd, ifi.Name)
	}
	s.earlierDrops = s.dropsBeforeBacklog()
	return s, nil
}

// dropsBeforeBacklog returns the kernel's count of drops at the time when the oldest
// waiting datagram arrived. The previous process has already reported those.
func (s *Conn) dropsBeforeBacklog() uint32 {
	total := uint32(s.Counters().KernelDropped)
	s.kernelDropped.Store(0)
	control := make([]byte, controlSize)
	_, n, _, _, err := unix.Recvmsg(s.fd, make([]byte, 1), control, unix.MSG_PEEK)
	if err != nil {
		return total // Nothing waits, so all drops count as earlier ones.
	}
	messages, _ := unix.ParseSocketControlMessage(control[:n])
	i := slices.IndexFunc(messages, func(m unix.SocketControlMessage) bool {
		return m.Header.Level == unix.SOL_SOCKET && m.Header.Type == unix.SO_RXQ_OVFL
	})
	if i < 0 {
		return 0 // The kernel omits a count of 0.
	}
	return binary.NativeEndian.Uint32(messages[i].Data)
}

// adopt takes the place of open for a ring of the previous process. It continues at the first frame that was not read.
func (r *receiveRing) adopt(fd int, ifi *net.Interface) error {
	r.setFD(fd)
	r.kept = true
	if !r.boundTo(ifi.Index) {
		return errors.New("its interface was created again")
	}
	if err := r.mapBlocks(); err != nil {
		return err
	}
	// The kernel numbers each block when it begins to fill it, and release clears the number. So reading continues at the
	// block with the lowest number other than 0.
	oldest := uint64(math.MaxUint64)
	for i := range r.blocks() {
		header, _ := r.block(i)
		if number := atomic.LoadUint64(&header.Seq_num); number != 0 && number < oldest {
			oldest = number
			r.next = i
			r.released = i
		}
	}
	if oldest == math.MaxUint64 {
		return errors.New("none of its blocks is in use")
	}
	return r.setFilter(ifi)
}

// HandOver leaves all further datagrams of the lines in the kernel, for the next process. Inboxes share sockets and rings,
// so this takes effect only when all of them have called it or are closed. It reports whether that has happened and the
// queues of this inbox are empty. Without an FDStore it returns true. After Hub.Remove, it only reports whether the queues
// are empty.
func (in *Inbox) HandOver() (done bool) {
	done = true
	for _, l := range in.lines {
		if l.isRemoved.Load() {
			done = l.len() == 0 && done
		} else if b, ok := l.origin.(*binding); ok && l.config.FDStore != nil {
			done = b.pump.handOver(l) && l.len() == 0 && done
		}
	}
	return done
}

// handOver stops the pump when no line wants more datagrams, and reports whether it has stopped.
func (p *pump) handOver(l *line) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	l.wantsHandOver = true
	p.stopped = p.stopped || !slices.ContainsFunc(p.bindings, func(b *binding) bool {
		return slices.ContainsFunc(b.lines, func(l *line) bool { return !l.wantsHandOver && !l.closed })
	})
	return p.stopped
}
