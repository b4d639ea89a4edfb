package conformance

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// killWait bounds the wait for processes that cannot be killed, such as those of another user.
const killWait = 5 * time.Second

// An exitStatus says how the first process of a command has ended. The supervisor sends it as JSON.
type exitStatus struct {
	Status syscall.WaitStatus
	Error  string // why it could not be started
}

// Success reports whether the exit code is 0.
func (e *exitStatus) Success() bool { return *e == exitStatus{} }

// Crashed reports whether the process was ended by one of the signals that a faulty program causes itself.
func (e *exitStatus) Crashed() bool {
	return slices.Contains([]syscall.Signal{unix.SIGSEGV, unix.SIGBUS, unix.SIGABRT, unix.SIGFPE, unix.SIGILL, unix.SIGTRAP}, e.signal())
}

// Terminated reports whether SIGTERM has ended the process.
func (e *exitStatus) Terminated() bool { return e.signal() == unix.SIGTERM }

func (e *exitStatus) signal() syscall.Signal {
	if e.Status.Exited() {
		return syscall.Signal(e.Status.ExitStatus() - 128) // A shell reports the signal of its child as 128 plus its number.
	}
	return e.Status.Signal()
}

// String returns the predicate of a sentence, such as "exited with code 3".
func (e *exitStatus) String() string {
	switch {
	case e.Error != "":
		return "could not be started (" + e.Error + ")"
	case e.Crashed() && e.Status.Signaled():
		return "crashed with " + unix.SignalName(e.Status.Signal())
	case e.Status.Signaled():
		return "was ended by " + unix.SignalName(e.Status.Signal())
	}
	return fmt.Sprint("exited with code ", e.Status.ExitStatus())
}

// A process is the running command of the handler under test, with all its descendants. None of them outlives moldtape.
//
// A process group would not ensure that: a daemon leaves its group, and nobody ends the group if moldtape is killed. So
// moldtape starts itself again as a supervisor, which runs the command. The supervisor adopts all orphans, which are
// processes whose parent has exited (PR_SET_CHILD_SUBREAPER). It kills all of them when its stdin closes, which also happens
// if moldtape dies.
type process struct {
	supervisor *exec.Cmd
	commands   io.WriteCloser // the supervisor's stdin; a byte means SIGTERM for all, and its end SIGKILL
	exit       atomic.Pointer[exitStatus]
	done       chan struct{} // closed when the supervisor has exited
}

// startProcess runs a command with more variables, as NAME=VALUE. Its stdout and stderr go to
// log, and its stdin stays open without input. The caller must call Kill.
func startProcess(args, variables []string, log io.Writer) (*process, error) {
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: append([]string{supervisorName}, args...), Env: append(os.Environ(), variables...),
		Stderr: log, WaitDelay: time.Second,
		SysProcAttr: &syscall.SysProcAttr{Setsid: true}, // Ctrl-C must reach only the caller.
	}
	commands, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	reports, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("cannot start the supervisor of %s: %w", args[0], err)
	}
	p := &process{supervisor: cmd, commands: commands, done: make(chan struct{})}
	go p.watch(json.NewDecoder(reports))
	return p, nil
}

// watch reads the supervisor's reports: the exit of the first process, and at the end perhaps the crash of an orphan.
func (p *process) watch(reports *json.Decoder) {
	defer close(p.done)
	var exit, crash exitStatus
	if reports.Decode(&exit) != nil {
		exit.Status = syscall.WaitStatus(unix.SIGKILL) // The command dies with its supervisor.
	}
	p.exit.Store(&exit)
	if reports.Decode(&crash) == nil {
		p.exit.Store(&crash)
	}
	_ = p.supervisor.Wait()
}

// Exit returns how the first process has ended, or nil while it runs. When all processes have ended, the crash of an orphan
// replaces that result. Otherwise a script that exits at SIGTERM would hide the crash of its child.
func (p *process) Exit() *exitStatus { return p.exit.Load() }

// Ended reports whether all processes have ended.
func (p *process) Ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Terminate sends SIGTERM to all processes.
func (p *process) Terminate() {
	_, _ = p.commands.Write([]byte{0}) // It fails if they have ended.
}

// Kill sends SIGKILL to all processes, and waits for them. Afterwards the log is complete.
func (p *process) Kill() error {
	p.commands.Close()
	select {
	case <-p.done:
		return nil
	case <-time.After(killWait):
		left := descendantsOf(p.supervisor.Process.Pid)
		_ = p.supervisor.Process.Kill()
		<-p.done
		if len(left) == 0 {
			return nil
		}
		return fmt.Errorf("the processes %v of the command could not be killed; end them by hand", left)
	}
}

// TerminateOwners sends SIGTERM to the processes that have one of the sockets, given by
// their inodes. It spares a child that has only inherited one, and reports whether it found any.
func (p *process) TerminateOwners(sockets []uint64) bool {
	if p.Ended() {
		return false // Another process may have the supervisor's PID by now.
	}
	parents := map[int]int{} // of the processes with a socket
	for _, pid := range descendantsOf(p.supervisor.Process.Pid) {
		proc, err := procfs.NewProc(pid)
		if err != nil || !hasSocket(proc, sockets) {
			continue
		}
		if stat, err := proc.Stat(); err == nil {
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

func hasSocket(proc procfs.Proc, sockets []uint64) bool {
	files, _ := proc.FileDescriptorTargets() // It may have ended, or belong to another user.
	return slices.ContainsFunc(sockets, func(inode uint64) bool {
		return slices.Contains(files, fmt.Sprintf("socket:[%d]", inode))
	})
}
