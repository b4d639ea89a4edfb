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

// watchSignals returns a context that the first SIGINT or SIGTERM cancels.
// SIGTERM also cancels e.hurry. A second signal cancels it with the cause
// errInterrupted, and ends the process if the command does not return in time.
func (e *env) watchSignals() (ctx context.Context, stop func()) {
	running, finish := context.WithCancel(context.Background())
	hurry, startHurry := context.WithCancelCause(running)
	ctx, cancel := context.WithCancel(hurry)
	e.hurry = hurry
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		var first time.Time
		var exit <-chan time.Time
		for {
			select {
			case <-running.Done():
				return
			case <-exit:
				e.queue.finish("moldtape: stopped by a second signal\n", time.Second-exitLimit)
				os.Exit(exitInterrupted)
			case s := <-signals:
				if s == syscall.SIGTERM {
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
