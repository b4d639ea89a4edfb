// Package supervise runs a command so that none of its processes outlives the caller.
//
// A process group would not do: a daemon leaves it, and nobody ends it if the caller is
// killed. So the caller's own program is started again, as a supervisor. That adopts all
// orphans of the command (PR_SET_CHILD_SUBREAPER), and kills them when its stdin closes.
// Importing this package makes a program able to act as the supervisor.
package supervise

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

	"golang.org/x/sys/unix"
)

// killWait bounds the wait for processes that cannot be killed, such as those of another user.
const killWait = 5 * time.Second

// Exit says how the first process of a command has ended.
type Exit struct {
	Status syscall.WaitStatus
	Error  string // why it could not be started
}

// Success reports whether the exit code is 0.
func (e *Exit) Success() bool { return *e == Exit{} }

// Crashed reports whether a signal has ended the process that programs cause themselves.
func (e *Exit) Crashed() bool {
	return slices.Contains([]syscall.Signal{unix.SIGSEGV, unix.SIGBUS, unix.SIGABRT, unix.SIGFPE, unix.SIGILL, unix.SIGTRAP}, e.signal())
}

// Terminated reports whether SIGTERM has ended the process.
func (e *Exit) Terminated() bool { return e.signal() == unix.SIGTERM }

func (e *Exit) signal() syscall.Signal {
	if e.Status.Exited() {
		return syscall.Signal(e.Status.ExitStatus() - 128) // This is how a shell reports it.
	}
	return e.Status.Signal()
}

// String returns the predicate of a sentence, such as "exited with code 3".
func (e *Exit) String() string {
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

// Process is a running command with all its descendants.
type Process struct {
	supervisor *exec.Cmd
	orders     io.WriteCloser
	exit       atomic.Pointer[Exit]
	done       chan struct{}
}

// Start runs a command with more variables, as NAME=VALUE. Its stdout and stderr go to
// log, and its stdin stays open without input. The caller must call Kill.
func Start(args, variables []string, log io.Writer) (*Process, error) {
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: append([]string{supervisorName}, args...), Env: append(os.Environ(), variables...),
		Stderr: log, WaitDelay: time.Second,
		SysProcAttr: &syscall.SysProcAttr{Setsid: true}, // Ctrl-C must reach only the caller.
	}
	orders, err := cmd.StdinPipe()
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
	p := &Process{supervisor: cmd, orders: orders, done: make(chan struct{})}
	go p.watch(json.NewDecoder(reports))
	return p, nil
}

func (p *Process) watch(reports *json.Decoder) {
	defer close(p.done)
	var exit, crash Exit
	if reports.Decode(&exit) != nil {
		exit.Status = syscall.WaitStatus(unix.SIGKILL) // The command dies with its supervisor.
		killSession(p.supervisor.Process.Pid)
	}
	p.exit.Store(&exit)
	if reports.Decode(&crash) == nil {
		p.exit.Store(&crash)
	}
	_ = p.supervisor.Wait()
}

// Exit returns nil while the first process runs. When all have ended, the crash of an orphan
// replaces the result. Otherwise a script that ends at SIGTERM would hide that of its child.
func (p *Process) Exit() *Exit { return p.exit.Load() }

// Ended reports whether all processes have ended.
func (p *Process) Ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Terminate sends SIGTERM to all processes.
func (p *Process) Terminate() {
	_, _ = p.orders.Write([]byte{0}) // It fails if they have ended.
}

// Kill sends SIGKILL to all processes, and waits for them. Afterwards the log is complete.
func (p *Process) Kill() error {
	p.orders.Close()
	_ = p.supervisor.Process.Signal(unix.SIGCONT) // The command may have stopped its parent.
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
