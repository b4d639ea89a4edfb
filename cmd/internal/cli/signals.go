package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
)

const (
	// sameSignal is how long a repeated signal counts as the first one. Both
	// timeout(1) and a shell that signals a group deliver a signal twice.
	sameSignal = 100 * time.Millisecond

	// exitLimit is how long a command may run after a second signal.
	exitLimit = 900 * time.Millisecond

	// blockedLimit is how long a command may hang after SIGTERM or SIGHUP, in a pipe or on the disk, before it is ended.
	blockedLimit = 5 * time.Second
)

// A System is the operating system as a command sees it. The simulation tests run many commands in one process, and give each
// its own System, so that they can signal and stop a single one. Except for Host, the methods are those of the packages signal
// and os.
type System interface {
	Host() config.Host
	Notify(chan<- os.Signal, ...os.Signal)
	Ignore(...os.Signal)
	Stop(chan<- os.Signal)
	Exit(code int)
}

// linux is the real System.
type linux struct{}

func (linux) Host() config.Host                               { return config.ThisHost() }
func (linux) Notify(c chan<- os.Signal, signals ...os.Signal) { signal.Notify(c, signals...) }
func (linux) Ignore(signals ...os.Signal)                     { signal.Ignore(signals...) }
func (linux) Stop(c chan<- os.Signal)                         { signal.Stop(c) }
func (linux) Exit(code int)                                   { os.Exit(code) }

// watchSignals turns signals into two contexts. The returned one, also e.interrupt, tells the command to stop its work.
// e.hurry tells it to skip slow cleaning up too, such as sealing the journal.
//
//	SIGINT           cancels ctx
//	SIGTERM, SIGHUP  cancel ctx and e.hurry; a command that may hang in a pipe is ended after blockedLimit
//	a second signal  cancels e.hurry with the cause errInterrupted, and ends the process after exitLimit
//
// If the command reloads its configuration at SIGHUP, reloadOnHangup takes that signal away from this function.
func (e *env) watchSignals() (ctx context.Context, stop func()) {
	running, finish := context.WithCancel(context.Background())
	hurry, startHurry := context.WithCancelCause(running)
	ctx, cancel := context.WithCancel(hurry)
	e.interrupt, e.hurry = ctx, hurry
	signals := make(chan os.Signal, 2)
	e.system.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // With nohup, the process outlives its terminal.
		e.system.Notify(signals, syscall.SIGHUP)
	}
	go func() {
		var first time.Time                // when the first signal arrived
		var exit, blocked <-chan time.Time // nil until a signal starts these timers
		for {
			select {
			case <-running.Done():
				return
			case <-exit:
				// Writing this may take what is left of one second.
				e.stderr.Finish("moldtape: stopped by a second signal\n", time.Second-exitLimit)
				e.system.Exit(exitInterrupted)
			case <-blocked:
				e.stderr.Finish("moldtape: stopped by a signal while it waited for input or output\n", stderrHurry)
				e.system.Exit(exitInterrupted)
			case s := <-signals:
				if s != os.Interrupt {
					startHurry(nil)
					if e.mayBlock.Load() {
						blocked = time.After(blockedLimit)
					}
				}
				cancel()
				if first.IsZero() {
					first = time.Now()
				} else if exit == nil && time.Since(first) > sameSignal {
					startHurry(errInterrupted)
					exit = time.After(exitLimit)
				}
			}
		}
	}()
	return ctx, func() {
		e.system.Stop(signals)
		finish()
	}
}

// cancelable returns a reader that fails once ctx is done, even while r blocks.
func cancelable(ctx context.Context, r io.Reader) io.Reader {
	pr, pw := io.Pipe()
	context.AfterFunc(ctx, func() { pw.CloseWithError(ctx.Err()) })
	go func() {
		_, err := io.Copy(pw, r)
		pw.CloseWithError(err)
	}()
	return pr
}
