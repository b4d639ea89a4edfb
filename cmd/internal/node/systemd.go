package node

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/activation"
	"github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sys/unix"
)

// This file talks to systemd, as described in sd_notify(3) and sd_listen_fds(3).
// Outside a unit with Type=notify it does nothing.

// isManaged reports whether a service manager has started this process and receives its notifications.
func isManaged() bool { return os.Getenv("NOTIFY_SOCKET") != "" }

// NotifyReady reports that the start is complete.
func NotifyReady(log *slog.Logger) { notify(log, daemon.SdNotifyReady) }

// notify replaces daemon.SdNotify, which cannot pass file descriptors. It only logs
// a failure, because a capture must continue without its manager.
func notify(log *slog.Logger, state string, fds ...int) {
	if !isManaged() {
		return
	}
	var rights []byte
	if len(fds) > 0 {
		rights = unix.UnixRights(fds...)
	}
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(socket)
		// The manager's queue may be full for a moment, but a manager that hangs must not block the caller.
		_ = unix.SetsockoptTimeval(socket, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &unix.Timeval{Sec: 1})
		for err = unix.EINTR; err == unix.EINTR; {
			err = unix.Sendmsg(socket, []byte(state), rights, &unix.SockaddrUnix{Name: os.Getenv("NOTIFY_SOCKET")}, 0)
		}
	}
	if err != nil {
		log.Warn("the service manager cannot be notified; check NOTIFY_SOCKET", "state", state, "err", err)
	}
}

// feedWatchdog feeds the watchdog of the unit until ctx is done, but only while
// check succeeds. It returns at once if the unit has no watchdog.
func feedWatchdog(ctx context.Context, log *slog.Logger, check func(context.Context) error) {
	const unsetEnv = false
	limit, _ := daemon.SdWatchdogEnabled(unsetEnv) // systemd sets only valid values.
	if limit == 0 {
		return
	}
	every := max(limit/4, time.Millisecond) // So one slow check causes no restart.
	for ctx.Err() == nil {
		checking, cancel := context.WithTimeout(ctx, every)
		if err := check(checking); err == nil {
			notify(log, daemon.SdNotifyWatchdog)
		} else if ctx.Err() == nil {
			log.Error("the capture does not respond; the service manager restarts it if this lasts", "limit", limit, "err", err)
		}
		<-checking.Done() // The next check is due then.
		cancel()
	}
}

// fdStore implements mcast.FDStore. It passes the sockets that receive the feeds to systemd, which keeps them open while the
// process restarts. The kernel buffers the packets meanwhile, so a short restart loses nothing.
type fdStore struct {
	log *slog.Logger

	mu  sync.Mutex
	fds map[string]int
}

// newFDStore begins with the sockets of the previous process.
func newFDStore(log *slog.Logger) *fdStore {
	s := &fdStore{log: log, fds: map[string]int{}}
	const unsetEnv = true
	for _, f := range activation.Files(unsetEnv) {
		fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0) // Unlike the file, its duplicate stays out of Go's network poller.
		f.Close()
		if err != nil {
			log.Warn("a socket cannot be handed over, so its line may have a gap; raise the limit of open files", "socket", f.Name(), "err", err)
			continue
		}
		s.fds[f.Name()] = fd
	}
	log.Debug("sockets of the previous process are inherited", "sockets", len(s.fds))
	return s
}

// Claim implements mcast.FDStore. It returns the kept sockets that have one of these names, and closes all others.
func (s *fdStore) Claim(names []string) map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	claimed := map[string]int{}
	for name, fd := range s.fds {
		if slices.Contains(names, name) {
			claimed[name] = fd
		} else {
			s.log.Info("a socket no longer fits the configuration and is closed", "socket", name)
			s.drop(name)
		}
	}
	return claimed
}

// Keep implements mcast.FDStore. It passes a socket to systemd, in place of an earlier one with that name.
func (s *fdStore) Keep(name string, fd int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop(name)
	s.fds[name] = fd
	// Without FDPOLL=0, systemd closes a packet socket with a receive ring when its interface goes down.
	notify(s.log, "FDSTORE=1\nFDPOLL=0\nFDNAME="+name, fd)
}

func (s *fdStore) drop(name string) {
	if fd, isHeld := s.fds[name]; isHeld {
		unix.Close(fd)
		delete(s.fds, name)
		notify(s.log, "FDSTOREREMOVE=1\nFDNAME="+name)
	}
}
