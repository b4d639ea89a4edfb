package conformance

import (
	"encoding/json"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// This file is the supervisor: a second moldtape process that stands between a conformance test and the handler under test,
// so that no process of the handler can outlive the test. It adopts the handler's orphans, which are the processes whose
// parent has exited. It kills all descendants when its stdin closes, which also happens if the test is killed.
// startProcess starts it.
//
// It takes over in init, so that it works in any program that links this package, including a test binary.

// supervisorName is the argument 0 under which a program is the supervisor.
const supervisorName = "moldtape-supervisor"

func init() {
	if len(os.Args) > 1 && os.Args[0] == supervisorName {
		runSupervisor(os.Args[1:])
		unix.Exit(0)
	}
}

// runSupervisor runs the command, and returns when none of its processes is left. It writes the exitStatus of the first
// process to stdout, and at the end that of a crashed orphan, if there is one.
func runSupervisor(args []string) {
	// These signals are caught and ignored. If someone signals all processes named moldtape, the supervisor must stay in
	// order to end the command.
	signal.Notify(make(chan os.Signal, 1), unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGPIPE)
	reports := json.NewEncoder(os.Stdout)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout = os.Stderr // The supervisor's own stdout carries the reports.
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: unix.SIGKILL}
	input, err := cmd.StdinPipe() // Many handlers run until their input ends.
	if err == nil {
		defer input.Close()
		err = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // Orphans become children of this process, not of init.
	}
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		_ = reports.Encode(exitStatus{Error: err.Error()})
		return
	}
	go signalOnCommand(cmd.Process.Pid)
	var crash *exitStatus
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, unix.WALL, nil)
		if err == unix.ECHILD { // No child is left.
			break
		}
		exit := &exitStatus{Status: status}
		if pid == cmd.Process.Pid {
			_ = reports.Encode(exit) // It fails if the caller has died.
		} else if exit.Crashed() {
			crash = exit
		}
	}
	if crash != nil {
		_ = reports.Encode(crash)
	}
}

// signalOnCommand sends SIGTERM to all processes for each byte on stdin. When stdin closes, it sends SIGKILL again and
// again until the supervisor exits.
func signalOnCommand(group int) {
	for {
		if _, err := os.Stdin.Read(make([]byte, 1)); err != nil {
			break
		}
		signalAll(group, unix.SIGTERM)
	}
	for {
		signalAll(group, unix.SIGKILL)
		time.Sleep(10 * time.Millisecond)
	}
}

// signalAll signals the process groups of all descendants. Signalling single processes could miss a child that is forked
// meanwhile. The supervisor has a session of its own, so these groups have no other processes.
func signalAll(firstGroup int, s syscall.Signal) {
	groups := map[int]bool{firstGroup: true}
	for _, pid := range descendantsOf(os.Getpid()) {
		if group, err := unix.Getpgid(pid); err == nil && group > 1 { // To Kill, -1 means all processes, and 0 our own group.
			groups[group] = true
		}
	}
	for group := range groups {
		_ = unix.Kill(-group, s) // It may have ended.
	}
}

func descendantsOf(root int) []int {
	children := map[int][]int{}
	all, _ := procfs.AllProcs()
	for _, p := range all {
		if stat, err := p.Stat(); err == nil {
			children[stat.PPID] = append(children[stat.PPID], p.PID)
		}
	}
	found := children[root]
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i]]...)
	}
	return found
}
