package cli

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

const (
	stderrQueued = 4096                   // most writes that wait for the reader of stderr
	stderrWait   = 3 * time.Second        // for the rest of the queue, at exit
	stderrHurry  = 300 * time.Millisecond // the same after a signal
)

// neverWait lists the commands that record, answer or send. They drop lines when
// stderr is full. All others wait for its reader, such as a pager, until a signal.
var neverWait = []string{"capture", "listen", "retransmit", "replay", "publish", "import", "repair", "demo", "bench"}

// stderrQueue writes to stderr in order, on a goroutine of its own. A stalled or
// closed reader therefore stops nothing else. It is safe for concurrent use.
type stderrQueue struct {
	out     io.Writer
	writes  chan stderrWrite
	dropped atomic.Uint64 // writes, each usually one line

	// These are set before the command starts.
	waits  context.Context // Write waits for the reader until it is done; nil: never
	notice *slog.Logger    // writes directly to out
}

type stderrWrite struct {
	data []byte
	done chan struct{}
	last bool
}

func newStderrQueue(out io.Writer) *stderrQueue {
	// Go ends the process on SIGPIPE only for the descriptors 1 and 2.
	if out == os.Stderr {
		if fd, err := unix.FcntlInt(2, unix.F_DUPFD_CLOEXEC, 3); err == nil {
			out = os.NewFile(uintptr(fd), "stderr")
		}
	}
	q := &stderrQueue{out: out, writes: make(chan stderrWrite, stderrQueued)}
	go q.run()
	return q
}

func (q *stderrQueue) run() {
	var reported uint64
	for w := (stderrWrite{}); !w.last; close(w.done) {
		w = <-q.writes
		if n := q.dropped.Load(); n > reported && len(q.writes) == 0 && q.notice != nil {
			line := slog.NewRecord(time.Now(), slog.LevelWarn, "log lines were dropped because stderr was not read", 0)
			line.Add("log_dropped", n-reported)
			if q.notice.Handler().Handle(context.Background(), line) == nil {
				reported = n
			}
		}
		if _, err := q.out.Write(w.data); err != nil {
			q.dropped.Add(1)
		}
	}
}

// Write never fails. It counts what it drops.
func (q *stderrQueue) Write(b []byte) (int, error) {
	w := stderrWrite{data: bytes.Clone(b), done: make(chan struct{})}
	select {
	case q.writes <- w:
		if q.waits != nil {
			w.wait(q.waits)
		}
	default:
		q.dropped.Add(1)
	}
	return len(b), nil
}

func (w stderrWrite) wait(ctx context.Context) {
	select {
	case <-w.done:
	case <-ctx.Done():
	}
}

// finish writes the rest of the queue and a final text, for at most limit.
func (q *stderrQueue) finish(text string, limit time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	w := stderrWrite{data: []byte(text), done: make(chan struct{}), last: true}
	select {
	case q.writes <- w:
		w.wait(ctx)
	case <-ctx.Done():
	}
}

// direct returns the stream behind a stderrQueue, or else w. A progress bar needs
// the terminal itself.
func direct(w io.Writer) io.Writer {
	if q, ok := w.(*stderrQueue); ok {
		return q.out
	}
	return w
}
