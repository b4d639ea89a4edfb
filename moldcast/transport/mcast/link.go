package mcast

import (
	"errors"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	linkUp    = unix.IFF_UP | unix.IFF_RUNNING
	linkRetry = time.Second // between attempts to join while the groups are not joined
)

// A link watches the interface of a pump through rtnetlink(7). The pump leaves its groups while the interface is down, and joins
// them afterwards. The kernel then sends IGMP reports to the switch, which may have forgotten the memberships.
//
// It has a goroutine of its own, because the driver of a failing card can block a question about its interface for seconds.
type link struct {
	socket  *os.File // readable when any interface or address has changed
	ifi     *net.Interface
	joined  bool // the groups were joined since the interface last came up
	log     *slog.Logger
	running sync.WaitGroup
}

func newLink(ifi *net.Interface, log *slog.Logger) (*link, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR}); err != nil {
		unix.Close(fd)
		return nil, os.NewSyscallError("bind", err)
	}
	if !running(ifi) {
		log.Warn("interface is down: waiting for it", "interface", ifi.Name)
	}
	return &link{socket: os.NewFile(uintptr(fd), "netlink"), ifi: ifi, joined: running(ifi), log: log}, nil
}

// start watches the interface until close.
func (l *link) start(p *pump) {
	l.running.Go(func() {
		for {
			changes, err := l.await()
			if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}
			needsJoin := changes.wentDown || !l.joined
			if needsJoin {
				p.locked(func() { l.update(p, changes) })
			}
			if l.joined && (needsJoin || changes.hasAddress) {
				p.followAddress(l.ifi)
			}
		}
	})
}

// close must not be called under the mutex of the pump.
func (l *link) close() {
	l.socket.Close()
	l.running.Wait()
}

// linkChanges say what has happened since the last reading of the notifications.
type linkChanges struct {
	wentDown   bool // The interface was down at some time.
	hasAddress bool // An address of the host was added or removed.
}

// await waits for notifications. While the groups are not joined, it waits at most linkRetry.
func (l *link) await() (changes linkChanges, err error) {
	var deadline time.Time
	if !l.joined {
		deadline = time.Now().Add(linkRetry)
	}
	_ = l.socket.SetReadDeadline(deadline) // It fails after close, and so does the read.
	raw, err := l.socket.SyscallConn()
	if err != nil {
		return changes, err
	}
	err = raw.Read(func(fd uintptr) bool { return l.readChanges(int(fd), &changes) })
	return changes, err
}

// update leaves or joins the groups of p if the interface has changed.
func (l *link) update(p *pump, changes linkChanges) {
	if p.stopped {
		return
	}
	if changes.wentDown && l.joined {
		p.leave(l.ifi)
		l.joined = false
		l.log.Warn("interface is down: waiting for it", "interface", l.ifi.Name)
	}
	if l.joined {
		return
	}
	ifi, err := net.InterfaceByName(l.ifi.Name) // It may have been created again.
	if err != nil || !running(ifi) {
		return
	}
	p.leave(l.ifi) // The groups may still be joined from the start, or from a failed attempt.
	l.ifi = ifi
	if err := p.join(ifi); err != nil {
		l.log.Warn("interface is up, but its lines cannot be opened: retrying", "interface", ifi.Name, "err", err)
		return
	}
	l.joined = true
	l.log.Info("interface is back: its lines are received again", "interface", ifi.Name)
}

// readChanges reads the waiting notifications, and reports whether there were any.
func (l *link) readChanges(fd int, changes *linkChanges) (hasAny bool) {
	var message struct {
		header unix.NlMsghdr
		info   unix.IfInfomsg
	}
	for ; ; hasAny = true {
		switch _, err := unix.Read(fd, unsafe.Slice((*byte)(unsafe.Pointer(&message)), unsafe.Sizeof(message))); {
		case err == unix.ENOBUFS: // Notifications were lost, and one of them may have been of an outage.
			changes.wentDown = true
		case err != nil: // EAGAIN: all notifications are read.
			return hasAny
		case message.header.Type == unix.RTM_NEWADDR || message.header.Type == unix.RTM_DELADDR:
			changes.hasAddress = true
		case int(message.info.Index) == l.ifi.Index && message.info.Flags&linkUp != linkUp: // A deleted interface is set down first.
			changes.wentDown = true
		}
	}
}
