package background

import (
	"context"
	"errors"
)

// ErrStopped is the error of Worker.Await after Stop.
var ErrStopped = errors.New("the worker has stopped")

// A Worker runs a background job, such as the sealing of journals, in passes on a Schedule. A pass does all work that is due.
//
// A caller may also need that work to be done now, such as before a command exits. Await requests a pass, and returns its
// outcome. A pass that was already running does not count, because it may have missed the caller's work.
type Worker struct {
	ctx      context.Context
	cancel   context.CancelFunc
	wake     chan struct{}
	requests chan chan error // Await sends the channel on which it waits for the outcome
	progress chan Progress   // passes the progress to Await, if that is waiting
	done     chan struct{}
}

// A Pass does all work that is due. It passes the outcome to answer, which reports whether
// a caller of Await has received it. Its result selects the pause, as in Schedule.Run.
type Pass func(answer func(error) (received bool)) (failed bool)

// NewWorker returns a Worker. The caller then calls Run on a new goroutine.
func NewWorker() *Worker {
	w := &Worker{wake: make(chan struct{}, 1), requests: make(chan chan error, 1), progress: make(chan Progress), done: make(chan struct{})}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	return w
}

// Run runs passes until Stop. It sets the field Wake of s.
func (w *Worker) Run(s Schedule, pass Pass) {
	defer close(w.done)
	s.Wake = w.wake
	s.Run(w.ctx, func() (failed bool) {
		var result chan error // nil unless a caller of Await waits for this pass
		select {
		case result = <-w.requests:
		default:
		}
		return pass(func(err error) bool {
			if result != nil {
				result <- err
			}
			return result != nil
		})
	})
}

// Context ends when Stop is called.
func (w *Worker) Context() context.Context { return w.ctx }

// Stop interrupts the running pass, and waits for the end of Run.
func (w *Worker) Stop() {
	w.cancel()
	<-w.done
}

// Wake begins a pass soon.
func (w *Worker) Wake() { Signal(w.wake) }

// Await returns the outcome of a pass that begins after the call. The function progress may be nil.
func (w *Worker) Await(ctx context.Context, progress func(Progress)) error {
	requests, result := w.requests, make(chan error, 1)
	for {
		select {
		case requests <- result:
			requests = nil // A nil channel blocks, so the request is sent only once.
			w.Wake()
		case p := <-w.progress:
			if progress != nil {
				progress(p)
			}
		case err := <-result:
			return err
		case <-w.done:
			return ErrStopped
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Report passes the progress to a call of Await, and never waits.
func (w *Worker) Report(p Progress) {
	select {
	case w.progress <- p:
	default:
	}
}
