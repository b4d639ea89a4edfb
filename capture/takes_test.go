package capture

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/moldtape/moldtape/capture/arbiter"
	"github.com/moldtape/moldtape/moldcast"
)

// other is [first, next) as a restarted sender sends it: the messages below
// same as before.
func other(first, next, same moldcast.Seq) []byte {
	b := moldcast.AppendHeader(nil, sess, first, uint16(next-first))
	for q := first; q < next; q++ {
		text := body(q)
		if q >= same {
			text = "other " + text
		}
		b = moldcast.AppendMessage(b, []byte(text))
	}
	return b
}

// logBuffer is a log that a test reads while it is written.
type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// whole checks that a take is [1, next), from same on of the other sender.
func whole(t *testing.T, a *testArchive, take int, next, same moldcast.Seq) {
	t.Helper()
	msgs := a.messages(a.take(take))
	if len(msgs) != int(next-1) || a.take(take).Activity().Local {
		t.Fatalf("take %d is %+v; want [1, %d)", take, a.take(take).Info(), next)
	}
	for q := moldcast.Seq(1); q < next; q++ {
		want := body(q)
		if q >= same {
			want = "other " + want
		}
		if msgs[q] != want {
			t.Fatalf("take %d, message %d is %q", take, q, msgs[q])
		}
	}
}

// TestRestartedSender: on loopback, with the beginning the same, which is
// copied; the take before may be in the store from an earlier process, when
// no hash is remembered.
func TestRestartedSender(t *testing.T) {
	t.Parallel()
	const n, same = 600, 201
	for name, earlier := range map[string]bool{"live": false, "after a restart of the process": true} {
		t.Run(name, func(t *testing.T) {
			archive, log := newArchive(t), &logBuffer{}
			if earlier {
				archive.prefill(1, nil, packet(1, n+1))
			}
			r := start(t, 1, archive, func(c *Config) {
				c.Start, c.UntilEnd = arbiter.Live, true
				c.Log = slog.New(slog.NewTextHandler(log, nil))
			})
			if !earlier {
				for q := moldcast.Seq(1); q <= n; q += 10 {
					r.send(0, packet(q, q+10))
				}
				r.until("the first take", func(s Status) bool { return s.Messages == n })
			}
			for q := moldcast.Seq(1); q <= n+200; q += 20 {
				r.send(0, other(q, q+20, same))
			}
			r.until("the end of the second take", func(s Status) bool {
				for _, x := range s.Sessions {
					if x.Take == 2 && x.NextSeq == n+201 {
						return true
					}
				}
				return false
			})
			r.send(0, control(n+201, moldcast.EndCount))
			st := r.wait()
			if r.err != nil {
				t.Fatal(r.err)
			}
			if len(archive.Views()) != 2 {
				t.Fatalf("%d takes", len(archive.Views()))
			}
			whole(t, archive, 1, n+1, 1<<62)
			whole(t, archive, 2, n+201, same)
			if len(st.Sessions) != 2 || st.Holes() != 0 || st.MessagesLost != 0 || st.Conflicts == 0 {
				t.Errorf("status %+v", st)
			}
			for _, x := range st.Sessions {
				if x.State != "ended" {
					t.Errorf("take %d is %s", x.Take, x.State)
				}
			}
			if by := archive.take(1).Info().SupersededBy; by != "test/"+sess.String()+"@2" {
				t.Errorf("take 1 is superseded by %q", by)
			}
			if !strings.Contains(log.String(), "NEW TAKE") || !strings.Contains(log.String(), "source=127.0.0.1") {
				t.Errorf("not said:\n%s", log)
			}
		})
	}
}

// What a crash left of the copy of a beginning is copied when the take is taken
// up again.
func TestCopyIsResumed(t *testing.T) {
	t.Parallel()
	const n, same, copied = 600, 201, 57
	archive := newArchive(t)
	archive.prefill(1, nil, packet(1, n+1))
	archive.prefill(2, []moldcast.Range{{First: 1, Next: same}}, packet(1, copied), other(same, n/2+1, same))
	r := start(t, 1, archive, func(c *Config) { c.Start, c.UntilEnd = arbiter.Live, true })
	r.send(0, other(n/2+1, n/2+11, same))
	r.send(0, other(n/2+11, n+1, same))
	r.until("the copy", func(s Status) bool { return len(s.Sessions) == 1 && s.Sessions[0].NextSeq == n+1 })
	r.send(0, control(n+1, moldcast.EndCount))
	if st := r.wait(); r.err != nil || st.Holes() != 0 || st.Copied != same-copied {
		t.Errorf("%v %+v", r.err, st)
	}
	whole(t, archive, 2, n+1, same)
}

// TestOneForgedPacketStartsNoTake: it is dropped and counted.
func TestOneForgedPacketStartsNoTake(t *testing.T) {
	t.Parallel()
	archive := newArchive(t)
	r := start(t, 1, archive, func(c *Config) { c.Start, c.UntilEnd = arbiter.Live, true })
	r.send(0, packet(1, 11))
	r.send(0, packet(11, 21))
	r.send(0, other(1, 6, 1))
	r.send(0, packet(21, 31))
	r.send(0, control(31, moldcast.EndCount))
	st := r.wait()
	r.exactly(1, 31)
	if len(archive.Views()) != 1 || st.Conflicts != 5 || len(st.Sessions) != 1 || st.Sessions[0].Take != 1 {
		t.Errorf("%d takes, status %+v", len(archive.Views()), st)
	}
}
