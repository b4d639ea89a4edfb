package mcast

import (
	"log/slog"
	"net"
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	linkUp    = unix.IFF_UP | unix.IFF_RUNNING
	linkRetry = time.Second // between attempts to join while the groups are not joined
)

// link watches the interface of a pump through rtnetlink(7). The pump leaves its
// groups while the interface is down and joins them afterwards. The kernel then
// sends IGMP reports to the switch, which may have forgotten the memberships.
//
// A pump is the goroutine that receives on the interface. It calls update when fd is readable, or when retryIsDue.
type link struct {
	fd      int // readable when any interface has changed
	ifi     *net.Interface
	joined  bool      // the groups were joined since the interface last came up
	checked time.Time // the last call of update
	log     *slog.Logger
}

func newLink(ifi *net.Interface, log *slog.Logger) (*link, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: unix.RTMGRP_LINK}); err != nil {
		unix.Close(fd)
		return nil, os.NewSyscallError("bind", err)
	}
	if !running(ifi) {
		log.Warn("interface is down: waiting for it", "interface", ifi.Name)
	}
	return &link{fd: fd, ifi: ifi, joined: running(ifi), log: log}, nil
}

// retryIsDue reports whether update must be called even without a notification.
func (l *link) retryIsDue() bool { return !l.joined && time.Since(l.checked) >= linkRetry }

// update leaves or joins the groups of p if the interface has changed.
func (l *link) update(p *pump) {
	l.checked = time.Now()
	if l.wentDown() && l.joined {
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

// wentDown reads the waiting notifications. It reports whether the interface was
// down at any time since the last call.
func (l *link) wentDown() (down bool) {
	var message struct {
		_    unix.NlMsghdr
		info unix.IfInfomsg
	}
	for {
		switch _, err := unix.Read(l.fd, unsafe.Slice((*byte)(unsafe.Pointer(&message)), unsafe.Sizeof(message))); {
		case err == unix.ENOBUFS: // Notifications were lost, and one of them may have been of an outage.
			down = true
		case err != nil: // EAGAIN: all notifications are read.
			return down
		case int(message.info.Index) == l.ifi.Index:
			down = down || message.info.Flags&linkUp != linkUp // A deleted interface is set down first.
		}
	}
}
