// Package term writes output for people: the log, tables, progress and numbers.
//
// It guards against two dangers. Text from packets, files or other nodes may contain escape sequences, so all output passes
// through Plain. And the reader of stderr may stall, which must never stop a capture, so stderr has a queue.
package term

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const maxQueued = 4096 // writes that wait for the reader of stderr

// Stderr is a queue in front of stderr, which a goroutine of its own writes in order. If the reader stalls or closes the
// pipe, a direct write would block or end a capture. Instead, the queue fills, and further lines are dropped, counted and
// reported later. It is safe for concurrent use.
type Stderr struct {
	// WaitUntil makes Write wait for the reader, such as a pager, until it is
	// done. If it is nil, Write never waits. Set it before the first Write.
	WaitUntil context.Context

	out     io.Writer
	writes  chan queuedWrite
	dropped atomic.Uint64
	notice  atomic.Pointer[slog.Logger] // reports dropped lines; it writes directly to out
	level   slog.LevelVar               // of the loggers that write to this queue; see SetLog
	isJSON  atomic.Bool                 // their format
	flags   atomic.Pointer[string]      // see SetCommandFlags
}

type queuedWrite struct {
	data []byte
	done chan struct{} // is closed after the write
	last bool          // ends the goroutine
}

// NewStderr starts the goroutine. Finish ends it.
func NewStderr(out io.Writer) *Stderr {
	// Go ends the process on SIGPIPE only for the descriptors 1 and 2. With a duplicate, a closed pipe is just an error.
	if out == os.Stderr {
		if fd, err := unix.FcntlInt(2, unix.F_DUPFD_CLOEXEC, 3); err == nil {
			out = os.NewFile(uintptr(fd), "stderr")
		}
	}
	q := &Stderr{out: out, writes: make(chan queuedWrite, maxQueued)}
	go q.run()
	return q
}

func (q *Stderr) run() {
	var reported uint64
	for {
		w := <-q.writes
		n := q.dropped.Load()
		notice := q.notice.Load()
		// Dropped lines are reported when the reader has caught up, so that one stall causes one notice.
		if n > reported && len(q.writes) == 0 && notice != nil {
			line := slog.NewRecord(time.Now(), slog.LevelWarn, "log lines were dropped because stderr was not read", 0)
			line.Add("log_dropped", n-reported)
			if notice.Handler().Handle(context.Background(), line) == nil {
				reported = n
			}
		}
		if _, err := q.out.Write(w.data); err != nil {
			q.dropped.Add(1)
		}
		close(w.done)
		if w.last {
			return
		}
	}
}

// Dropped counts the writes that were lost. Each is usually one line.
func (q *Stderr) Dropped() uint64 { return q.dropped.Load() }

// Write never fails. It counts what it drops.
func (q *Stderr) Write(b []byte) (int, error) {
	w := queuedWrite{data: bytes.Clone(b), done: make(chan struct{})}
	select {
	case q.writes <- w:
		if q.WaitUntil != nil {
			w.wait(q.WaitUntil)
		}
	default:
		q.dropped.Add(1)
	}
	return len(b), nil
}

func (w queuedWrite) wait(ctx context.Context) {
	select {
	case <-w.done:
	case <-ctx.Done():
	}
}

// Flush waits for at most limit until the queue is written. On a terminal, this
// keeps a summary on stdout from overtaking the log.
func (q *Stderr) Flush(limit time.Duration) { q.await(queuedWrite{}, limit) }

// Finish writes the rest of the queue and a final text, for at most limit.
func (q *Stderr) Finish(text string, limit time.Duration) {
	q.await(queuedWrite{data: []byte(text), last: true}, limit)
}

func (q *Stderr) await(w queuedWrite, limit time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	w.done = make(chan struct{})
	select {
	case q.writes <- w:
		w.wait(ctx)
	case <-ctx.Done():
	}
}
