package mcast

import (
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const maxEvents = 1024 // of one wait

// A poller waits for events of many descriptors with epoll(7).
type poller struct {
	fd, timer int
	file      *os.File
	events    [maxEvents]unix.EpollEvent

	parks bool
	raw   syscall.RawConn
	check func(uintptr) bool // sets ready without waiting
	ready int
}

// newPoller may also return a poller with an error. The caller closes it.
// With parks, it waits in Go's own poller. That suits
// rare events: each one wakes a thread, but the runtime need not watch a thread in a system call every 20 µs.
func newPoller(parks bool) (*poller, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	_ = unix.SetNonblock(fd, parks) // Go polls only such a file. After a failure, wait returns an error.
	p := &poller{fd: fd, file: os.NewFile(uintptr(fd), "epoll"), parks: parks}
	p.check = func(fd uintptr) bool {
		n, _, _ := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, fd, uintptr(unsafe.Pointer(&p.events)), maxEvents, 0, 0, 0)
		p.ready = max(int(n), 0)
		return p.ready > 0
	}
	p.raw, _ = p.file.SyscallConn() // It fails only for nil.
	p.timer, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC)
	if err != nil {
		return p, os.NewSyscallError("timerfd_create", err)
	}
	return p, p.watch(p.timer, timerEvent, unix.EPOLLIN)
}

func (p *poller) watch(fd, tag int, events uint32) error {
	event := unix.EpollEvent{Events: events, Fd: int32(tag)}
	return os.NewSyscallError("epoll_ctl", unix.EpollCtl(p.fd, unix.EPOLL_CTL_ADD, fd, &event))
}

// unwatch must precede a close, which has no effect on epoll while an FDStore holds a duplicate.
func (p *poller) unwatch(fd int) { _ = unix.EpollCtl(p.fd, unix.EPOLL_CTL_DEL, fd, nil) }

func (p *poller) close() {
	p.file.Close()
	unix.Close(p.timer)
}

// wait returns the events. After the timeout, they include timerEvent.
func (p *poller) wait(timeout time.Duration) (_ []unix.EpollEvent, err error) {
	if timeout == 0 {
		p.check(uintptr(p.fd))
		return p.events[:p.ready], nil
	}
	// Go's timers would wake three threads instead of one. This call cannot block or fail.
	expiry := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(timeout))}
	_, _, _ = unix.RawSyscall6(unix.SYS_TIMERFD_SETTIME, uintptr(p.timer), 0, uintptr(unsafe.Pointer(&expiry)), 0, 0, 0)
	if p.parks {
		err = p.raw.Read(p.check)
	} else {
		p.ready, err = unix.EpollWait(p.fd, p.events[:], -1)
	}
	if err == unix.EINTR {
		return nil, nil
	}
	return p.events[:max(p.ready, 0)], err
}
