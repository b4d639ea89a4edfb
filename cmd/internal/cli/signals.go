package cli

import (
	"context"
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
)

// watchSignals returns a context that the first SIGINT, SIGTERM or SIGHUP cancels.
// The last two also cancel e.hurry. A second signal cancels it with the
// cause errInterrupted, and ends the process if the command does not return in time.
func (e *env) watchSignals() (ctx context.Context, stop func()) {
	running, finish := context.WithCancel(context.Background())
	hurry, startHurry := context.WithCancelCause(running)
	ctx, cancel := context.WithCancel(hurry)
	e.hurry = hurry
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // With nohup, the process outlives its terminal.
		signal.Notify(signals, syscall.SIGHUP)
	}
	go func() {
		var first time.Time
		var exit <-chan time.Time
		for {
			select {
			case <-running.Done():
				return
			case <-exit:
				e.stderr.Finish("moldtape: stopped by a second signal\n", time.Second-exitLimit)
				os.Exit(exitInterrupted)
			case s := <-signals:
				if s != os.Interrupt {
					startHurry(nil)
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
