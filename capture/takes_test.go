package capture

import (
	"log/slog"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
)

// other returns the packet [first, next) of a restarted sender. Its messages below
// same equal those before the restart.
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

// whole checks that a take holds [1, next). From same on, the messages must be
// those of the restarted sender.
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

// The sender begins with the same messages as before. They belong to both takes.
func TestRestartedSenderBeginsANewTake(t *testing.T) {
	t.Parallel()
	const n, same = 600, 201
	for name, earlier := range map[string]bool{"live": false, "after a restart of the process": true} {
		t.Run(name, func(t *testing.T) {
			archive, log := newArchive(t), &lockedBuffer{}
			if earlier {
				archive.prefill(1, packet(1, n+1))
			}
			r := start(t, 1, archive, func(c *Config) {
				c.Receiver.Arbiter.From, c.UntilEnd = 0, true
				c.Receiver.Log = slog.New(slog.NewTextHandler(log, nil))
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
			if len(archive.Resident().Views()) != 2 {
				t.Fatalf("%d takes", len(archive.Resident().Views()))
			}
			whole(t, archive, 1, n+1, 1<<62)
			whole(t, archive, 2, n+201, same)
			if len(st.Sessions) != 2 || st.Holes() != 0 || st.MessagesLost != 0 {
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
			if log.count("NEW TAKE") != 1 {
				t.Errorf("the new take is not logged once")
			}
		})
	}
}

// The packet is dropped and counted.
func TestStopKeepsARestartWhoseComparisonHangs(t *testing.T) {
	t.Parallel()
	archive, hangs := newArchive(t), make(chan struct{})
	defer close(hangs)
	archive.prefill(1, packet(1, 601))
	if err := archive.Seal(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	archive.disk.stallRead.Store(&hangs)
	r := start(t, 1, archive, nil)
	for q := moldcast.Seq(1); q <= 800; q += 20 {
		r.send(0, other(q, q+20, 1))
	}
	<-hangs
	r.cancel()
	if r.wait(); r.err != nil || len(archive.messages(archive.take(2))) != 800 {
		t.Errorf("error %v; want all 800 messages in the second take", r.err)
	}
}

func TestOneForgedPacketStartsNoTake(t *testing.T) {
	t.Parallel()
	archive := newArchive(t)
	r := start(t, 1, archive, func(c *Config) { c.Receiver.Arbiter.From, c.UntilEnd = 0, true })
	r.send(0, packet(1, 11))
	r.send(0, packet(11, 21))
	r.send(0, other(1, 6, 1))
	r.send(0, packet(21, 31))
	r.send(0, control(31, moldcast.EndCount))
	st := r.wait()
	r.exactly(1, 31)
	if len(archive.Resident().Views()) != 1 || st.Conflicts != 5 || len(st.Sessions) != 1 || st.Sessions[0].Take != 1 {
		t.Errorf("%d takes, status %+v", len(archive.Resident().Views()), st)
	}
}
