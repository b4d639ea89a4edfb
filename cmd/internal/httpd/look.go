package httpd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/replay/moment"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// A look is the work of a request that reads stored messages: /book, /moment, /pcap, or /timeline for a short window.
// It can take seconds of CPU time, while the same process may be capturing. So looks run one at a time and at a low
// priority, and these constants bound them. This file also turns the errors of all handlers into HTTP statuses.
const (
	maxLooks = 8         // One runs, and the others wait.
	maxRead  = 5_000_000 // the most messages that the period of a look may have

	// These two together stay below the write timeout of the server.
	lookWait  = 4 * time.Second  // how long a look waits for its turn
	lookLimit = 12 * time.Second // how long it may work
)

// errLater marks the errors after which the same request will succeed.
var errLater = errors.New("try again")

// notFound are the errors of a request for something that the recording does not have.
var notFound = []error{books.ErrNoBooks, books.ErrNoSymbol, books.ErrOutside, io.EOF}

// A refusal is an error with its HTTP status.
type refusal struct {
	error
	code int
}

func badQueryf(format string, args ...any) error {
	return refusal{fmt.Errorf(format, args...), http.StatusBadRequest}
}

// look runs one job at a time, at a low priority, and for a limited time. It does not take c.reading,
// the lock of the cheap requests such as /recordings, because they would then wait for seconds.
func (c *console) look(ctx context.Context, job func(context.Context) error) (err error) {
	waiting, cancel := context.WithTimeout(ctx, lookWait)
	defer cancel()
	if err := c.looking.Acquire(waiting, 1); err != nil { // c.looking is a semaphore that admits one look.
		return fmt.Errorf("the node is reading for other requests; %w", errLater)
	}
	defer c.looking.Release(1)
	ctx, stop := context.WithTimeout(ctx, lookLimit)
	defer stop()
	store.WithLowPriority(func() {
		// This runs on another goroutine, where net/http would not recover a panic. A bug here must not end a capture.
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("moldtape has a bug; please report it: %v", p)
			}
		}()
		err = job(ctx)
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the node needs more than %v for this; choose a shorter period", lookLimit)
	}
	return err
}

// A spanHandler answers a request about a recording. If it fails, it has written nothing.
type spanHandler func(http.ResponseWriter, *http.Request, span.Span) error

// withSpan passes on the recording that a request names.
func (c *console) withSpan(serve spanHandler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		s, err := c.spanOf(r.URL.Query())
		if err != nil {
			writeError(w, err)
			return
		}
		if err := serve(w, r, s); err != nil {
			writeError(w, err)
		}
	}
}

func writeError(w http.ResponseWriter, err error) {
	code := http.StatusInternalServerError
	refused, isRefusal := errors.AsType[refusal](err)
	switch {
	case isRefusal:
		code = refused.code
	case errors.Is(err, inspect.ErrUsage) || errors.Is(err, moment.ErrTooLarge):
		code = http.StatusBadRequest
	case errors.Is(err, errLater):
		w.Header().Set("Retry-After", "1")
		code = http.StatusServiceUnavailable
	case slices.ContainsFunc(notFound, func(target error) bool { return errors.Is(err, target) }):
		code = http.StatusNotFound
	}
	http.Error(w, err.Error(), code)
}

// typedTime reads the parameter "at" as the commands read --at. A bare time such as 09:30 gets its date from the span, or
// from f, the times of its first and last message.
func typedTime(text string, s span.Span, f span.Frame) (time.Time, error) {
	typed, err := span.ParseTime(text)
	at := s.Instant(typed, f)
	if err != nil || at.UnixNano() <= 0 {
		return at, badQueryf("at %q: %v", text, cmp.Or(err, span.ErrTime))
	}
	return at, nil
}
