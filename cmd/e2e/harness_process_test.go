package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Process is a running moldtape process.
type Process struct {
	T      *testing.T
	Cmd    *exec.Cmd
	Stdin  io.WriteCloser // nil unless it was requested at the start
	Lines  chan string    // the lines of stdout
	over   chan error
	Stderr bytes.Buffer
	once   sync.Once
}

// Start starts the binary in dir.
func Start(t *testing.T, dir string, args ...string) *Process {
	t.Helper()
	return Launch(t, dir, false, args...)
}

// Launch starts the binary in dir. If stdin is set, the test can write to its input.
func Launch(t *testing.T, dir string, stdin bool, args ...string) *Process {
	t.Helper()
	return Prepare(t, dir, args...).Start(stdin)
}

// EnvironmentFile replaces the environment of the processes in its directory. It has
// one NAME=VALUE per line.
const EnvironmentFile = ".environment"

// Prepare returns a process that is not started yet.
func Prepare(t *testing.T, dir string, args ...string) *Process {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	p := &Process{T: t, Lines: make(chan string, 64), over: make(chan error, 1)}
	p.Cmd = exec.Command(self, args...)
	p.Cmd.Args[0] = "moldtape" // Under this name, the test binary runs as moldtape.
	p.Cmd.Dir = dir
	p.Cmd.Stderr = &p.Stderr
	if text, err := os.ReadFile(filepath.Join(dir, EnvironmentFile)); err == nil {
		p.Cmd.Env = strings.Split(string(text), "\n")
	}
	return p
}

// Start starts a prepared process. It is killed when the test ends.
func (p *Process) Start(stdin bool) *Process {
	t := p.T
	t.Helper()
	out, err := p.Cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if stdin {
		p.Stdin, err = p.Cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(p.Lines)
		s := bufio.NewScanner(out)
		s.Buffer(nil, 1<<20)
		for s.Scan() {
			p.Lines <- s.Text()
		}
		_, _ = io.Copy(io.Discard, out)
		p.over <- p.Cmd.Wait()
	}()
	t.Cleanup(func() {
		_ = p.Cmd.Process.Kill()
		p.once.Do(func() {
			for range p.Lines {
			}
			<-p.over
		})
	})
	return p
}

// Event waits for the next line of stdout, which must be a JSON object with that event name.
func (p *Process) Event(name string) map[string]any {
	p.T.Helper()
	select {
	case line, ok := <-p.Lines:
		if !ok {
			p.T.Fatalf("moldtape %v ended without %q: %s", p.Cmd.Args[1:], name, p.Stderr.String())
		}
		var m map[string]any
		if err := json.Unmarshal([]byte(line), &m); err != nil || m["event"] != name {
			p.T.Fatalf("stdout %q, want event %q", line, name)
		}
		return m
	case <-time.After(Hang):
		p.T.Fatalf("no %q event from moldtape %v: %s", name, p.Cmd.Args[1:], p.Stderr.String())
	}
	return nil
}

// Exit waits until the process exits, and checks its exit code.
func (p *Process) Exit(code int) {
	p.T.Helper()
	p.once.Do(func() {
		timeout := time.After(Hang)
		for p.Lines != nil {
			select {
			case _, ok := <-p.Lines:
				if !ok {
					p.Lines = nil
				}
			case <-timeout:
				p.T.Fatalf("moldtape %v did not exit: %s", p.Cmd.Args[1:], p.Stderr.String())
			}
		}
		<-p.over
		if got := p.Cmd.ProcessState.ExitCode(); got != code {
			p.T.Fatalf("moldtape %v: exit %d, want %d: %s", p.Cmd.Args[1:], got, code, p.Stderr.String())
		}
	})
}

// HasExited reports whether the process has ended.
func (p *Process) HasExited() bool { return len(p.over) > 0 }

// Signal sends a signal to the process.
func (p *Process) Signal(s syscall.Signal) {
	p.T.Helper()
	if err := p.Cmd.Process.Signal(s); err != nil {
		p.T.Fatal(err)
	}
}

// CPU returns the CPU time of the process, in seconds.
func (p *Process) CPU() float64 {
	p.T.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Cmd.Process.Pid))
	if err != nil {
		p.T.Fatal(err)
	}
	rest := string(b)[strings.LastIndexByte(string(b), ')'):]
	var user, system float64
	f := strings.Fields(rest)
	_, _ = fmt.Sscan(f[12]+" "+f[13], &user, &system)
	return (user + system) / 100 // USER_HZ
}

// Run runs the binary to its end and returns stdout.
func Run(t *testing.T, dir string, code int, args ...string) string {
	t.Helper()
	p := Start(t, dir, args...)
	var out strings.Builder
	for line := range p.Lines {
		out.WriteString(line + "\n")
	}
	p.Lines = nil
	if p.Cmd.ProcessState.ExitCode() != code {
		t.Logf("stdout: %.4000s", out.String()) // A verdict is printed there.
	}
	p.Exit(code)
	return out.String()
}

// Ended repeats End of Session until the capture has stopped, because any packet may be lost.
func (p *Process) Ended(next moldcast.Seq, lines ...*net.UDPConn) (stopped map[string]any) {
	p.T.Helper()
	done := make(chan struct{})
	var all sync.WaitGroup
	defer all.Wait()
	defer close(done)
	all.Go(func() {
		for {
			for _, l := range lines {
				// The capture closes its ports long before it stops. Another test may then get them.
				if _, err := l.Write(moldcast.AppendHeader(nil, Session, next, moldcast.EndCount)); errors.Is(err, syscall.ECONNREFUSED) {
					return
				}
			}
			select {
			case <-done:
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	})
	return p.Event("stopped")
}

// ResidentMemory returns the resident memory of a process, in MB.
func ResidentMemory(t *testing.T, p *Process) float64 {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(p.Cmd.Process.Pid), "statm"))
	if err != nil {
		t.Fatal(err)
	}
	pages, err := strconv.ParseFloat(strings.Fields(string(b))[1], 64)
	if err != nil {
		t.Fatal(err)
	}
	return pages * float64(os.Getpagesize()) / 1e6
}

// Override appends more to a command line. It removes the flags and keys that more sets
// again, because the program refuses a second value. Lists of addresses grow instead.
func Override(usual []string, more ...string) (args []string) {
	isReplaced := func(flag, value string) bool {
		switch flag {
		case "--line", "--group", "--request-server":
			return false
		case "--set":
			key, _, _ := strings.Cut(value, "=")
			return slices.ContainsFunc(more, func(s string) bool { return strings.HasPrefix(s, key+"=") })
		}
		return strings.HasPrefix(flag, "--") && !strings.HasPrefix(value, "--") && slices.Contains(more, flag)
	}
	for len(usual) > 0 {
		if len(usual) > 1 && isReplaced(usual[0], usual[1]) {
			usual = usual[2:]
			continue
		}
		args = append(args, usual[0])
		usual = usual[1:]
	}
	return append(args, more...)
}
