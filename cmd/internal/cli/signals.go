package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const (
	// sameSignal is how long a repeated signal counts as the first one. Both
	// timeout(1) and a shell that signals a group deliver a signal twice.
	sameSignal = 100 * time.Millisecond

	// exitLimit is how long a command may run after a second signal.
	exitLimit = 900 * time.Millisecond

	// blockedLimit is how long a command that may hang in a pipe runs after SIGTERM or SIGHUP.
	blockedLimit = 5 * time.Second
)

// watchSignals returns a context that the first SIGINT, SIGTERM or SIGHUP cancels.
// The last two also cancel e.hurry. A second signal cancels it with the
// cause errInterrupted, and ends the process if the command does not return in time.
// After reloadOnHangup, it gets no SIGHUP.
func (e *env) watchSignals() (ctx context.Context, stop func()) {
	running, finish := context.WithCancel(context.Background())
	hurry, startHurry := context.WithCancelCause(running)
	ctx, cancel := context.WithCancel(hurry)
	e.interrupt, e.hurry = ctx, hurry
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // With nohup, the process outlives its terminal.
		signal.Notify(signals, syscall.SIGHUP)
	}
	go func() {
		var first time.Time
		var exit, blocked <-chan time.Time
		for {
			select {
			case <-running.Done():
				return
			case <-exit:
				e.stderr.Finish("moldtape: stopped by a second signal\n", time.Second-exitLimit)
				os.Exit(exitInterrupted)
			case <-blocked:
				e.stderr.Finish("moldtape: stopped by a signal while it waited for input or output\n", stderrHurry)
				os.Exit(exitInterrupted)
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
		signal.Stop(signals)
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
