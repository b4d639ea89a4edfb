package supervise

import (
	"fmt"
	"slices"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// TerminateOwners sends SIGTERM to the processes that have one of the sockets, given by
// their inodes. It spares a child that has only inherited one, and reports whether it found any.
func (p *Process) TerminateOwners(sockets []uint64) bool {
	if p.Ended() {
		return false // Another process may have got the supervisor's number.
	}
	parents := map[int]int{} // of the processes with a socket
	for _, pid := range descendantsOf(p.supervisor.Process.Pid) {
		process, err := procfs.NewProc(pid)
		if err != nil || !hasSocket(process, sockets) {
			continue
		}
		if stat, err := process.Stat(); err == nil {
			parents[pid] = stat.PPID
		}
	}
	for pid, parent := range parents {
		if _, hasInherited := parents[parent]; !hasInherited {
			_ = unix.Kill(pid, unix.SIGTERM) // It may have ended.
		}
	}
	return len(parents) > 0
}

func hasSocket(process procfs.Proc, sockets []uint64) bool {
	files, _ := process.FileDescriptorTargets() // It may have ended, or belong to another user.
	return slices.ContainsFunc(sockets, func(inode uint64) bool {
		return slices.Contains(files, fmt.Sprintf("socket:[%d]", inode))
	})
}
