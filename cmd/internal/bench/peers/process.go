package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/bench"
)

// This file starts and observes the tools that are compared, moldtape among them. Each is a child process that is pinned to
// its cores, so that it does not compete with the sender. Its CPU time and memory come from the kernel, so all tools are
// measured in the same way.
//
// No function here returns an error. check and must panic instead, which ends the current part of the benchmark.

// patience limits every wait for a child process.
const patience = 2 * time.Minute

// These are lists of cores for taskset.
const (
	toolCore  = "0" // for the tool that is measured
	ownCore   = "1" // for this program
	bothCores = "0,1"
)

// pinSelf restricts all threads of this process to the cores.
func pinSelf(cores string) {
	runtime.GOMAXPROCS(1 + strings.Count(cores, ","))
	if out, err := exec.Command("taskset", "--all-tasks", "--cpu-list", "--pid", cores, strconv.Itoa(os.Getpid())).CombinedOutput(); err != nil {
		check(fmt.Errorf("cannot run on the cores %s: %w: %s", cores, err, out))
	}
}

// A process is a running tool. Its output goes to a file, because reading a pipe
// would interrupt the sender.
type process struct {
	cmd    *exec.Cmd
	output string        // the path of stdout and stderr
	ended  chan struct{} // closed after err is set
	err    error
}

// start starts a tool on the cores. The caller must wait for it or kill it.
func start(cores string, argv []string) *process {
	output := must(os.CreateTemp(".", "output"))
	defer output.Close()
	cmd := exec.Command("taskset", append([]string{"--cpu-list", cores}, argv...)...)
	cmd.Stdout, cmd.Stderr = output, output
	check(cmd.Start())
	p := &process{cmd: cmd, output: output.Name(), ended: make(chan struct{})}
	go func() {
		p.err = cmd.Wait()
		close(p.ended)
	}()
	return p
}

// serve starts a tool on its core, and waits until its output matches the pattern ready.
func serve(argv []string, ready string) *process {
	p := start(toolCore, argv)
	p.await(ready)
	return p
}

func (p *process) await(ready string) {
	for begin := time.Now(); p.find(ready) == nil; time.Sleep(10 * time.Millisecond) {
		if !p.running() || time.Since(begin) > patience {
			p.fail(errors.New("it did not become ready"))
		}
	}
}

// run runs a tool on its core, and returns its CPU time.
func run(argv []string) time.Duration {
	p := start(toolCore, argv)
	p.wait()
	return p.cpu()
}

// moldtapeReady is in the output of moldtape when its sockets are open.
const moldtapeReady = `"event":"ready"`

// moldtape returns a command line for an archive.
func moldtape(archive string, args ...string) []string {
	return append([]string{"moldtape", "--archive", archive, "--log-level", "warn"}, args...)
}

// find returns the first match in the output and its groups, or nil.
func (p *process) find(pattern string) []string {
	return regexp.MustCompile(pattern).FindStringSubmatch(string(must(os.ReadFile(p.output))))
}

// number returns the number that the group of pattern matches in the output.
func (p *process) number(pattern string) float64 {
	match := p.find(pattern)
	if match == nil {
		p.fail(fmt.Errorf("its output lacks %s", pattern))
	}
	return must(strconv.ParseFloat(match[1], 64))
}

// fail kills the process, and ends the current part of the benchmark: check panics, so fail does not return.
// The error has the command line and the output.
func (p *process) fail(err error) {
	p.kill()
	check(fmt.Errorf("%v: %w\n%s", p.cmd, err, must(os.ReadFile(p.output))))
}

func (p *process) running() bool {
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

// wait waits for the exit, which must have code 0.
func (p *process) wait() {
	defer time.AfterFunc(patience, p.kill).Stop()
	<-p.ended
	if p.err != nil {
		p.fail(p.err)
	}
}

// stop sends a signal and waits for the exit.
func (p *process) stop(signal os.Signal) {
	_ = p.cmd.Process.Signal(signal) // If the process has ended, wait reports why.
	p.wait()
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill() // It may have ended already.
	<-p.ended
}

// cpu returns the CPU time that the process has used so far.
func (p *process) cpu() time.Duration {
	if !p.running() {
		return p.cmd.ProcessState.UserTime() + p.cmd.ProcessState.SystemTime()
	}
	return bench.CPUTime(int32(^p.cmd.Process.Pid<<3 | 2)) // as clock_getcpuclockid(3) computes the clock
}

// counter returns a number from a file of the running process in /proc.
func (p *process) counter(file, name string) float64 {
	value, ok := p.tryCounter(file, name)
	if !ok {
		p.fail(errors.New("it has ended too early"))
	}
	return value
}

// tryCounter is like counter, but returns 0 and false if the process has ended.
func (p *process) tryCounter(file, name string) (float64, bool) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.cmd.Process.Pid, file)) // After an error, the name is missing.
	_, rest, ok := strings.Cut(string(text), name+":")
	if !ok {
		return 0, false
	}
	return must(strconv.ParseFloat(strings.Fields(rest)[0], 64)), true
}

// waitUntilIdle waits until the process uses less than a fifth of a core during one window, but at most two seconds. The
// window is also long enough for the kernel to hand over a partly filled block of a packet ring.
func (p *process) waitUntilIdle() {
	const window, longest = 300 * time.Millisecond, 2 * time.Second
	start := time.Now()
	busyUntil, used := start, p.cpu()
	for time.Since(busyUntil) <= window && time.Since(start) < longest {
		time.Sleep(10 * time.Millisecond)
		if now := p.cpu(); now-used > window/5 {
			busyUntil = time.Now()
			used = now
		}
	}
}
