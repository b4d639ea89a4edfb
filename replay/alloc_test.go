package replay

import (
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store/steady"
)

// endless is a cursor that repeats one piece every microsecond.
type endless struct {
	block [1]moldcast.Piece
	next  moldcast.Seq
	msgs  moldcast.Messages
}

func (e *endless) NextBlock() ([]moldcast.Piece, error) {
	e.block[0] = moldcast.Piece{First: e.next, Msgs: e.msgs, Time: moldcast.Stamp(e.next) * 1000}
	e.next = e.block[0].Range().Next
	return e.block[:], nil
}

// drain is a Sender that accepts everything.
type drain struct{ packets int }

func (d *drain) Send(b [][]byte) (int, error) { d.packets += len(b); return len(b), nil }

// jump is a Waiter whose clock jumps to the end of each wait.
type jump struct{ now moldcast.Instant }

func (j *jump) Now() moldcast.Instant { return j.now }
func (j *jump) Wall() moldcast.Stamp  { return 1 }
func (j *jump) Until(t moldcast.Instant, wake <-chan struct{}) {
	j.now = max(j.now, t)
}

func endlessStream(s Sender) Stream {
	var b []byte
	for range 4 {
		b = moldcast.AppendMessage(b, make([]byte, 30))
	}
	return Stream{
		Session: sessionA, Sender: s, Range: moldcast.Range{First: 1, Next: ^moldcast.Seq(0)},
		open: func(from moldcast.Seq) (steady.Cursor, error) {
			return &endless{next: from, msgs: moldcast.MessagesOf(b, 4)}, nil
		},
	}
}

// runningConductor returns a conductor whose read-ahead is full.
func runningConductor(t testing.TB, c Config) *conductor {
	p, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	sched := pace.New(p.cfg.Pace)
	cd := newConductor(p, sched)
	cd.beginLoop(cd.clock.Now())
	for !cd.ahead.full.Load() {
		<-p.wake
	}
	t.Cleanup(func() { cd.ahead.close() })
	return cd
}

func TestSendingDoesNotAllocate(t *testing.T) {
	if envtest.Race {
		t.Log("the race detector allocates, so this test runs only without it")
		return
	}
	for _, c := range []Config{
		{Pace: pace.Config{Speed: 1}}, {Pace: pace.Config{Max: true}}, {Pace: pace.Config{Rate: 1e6}},
		{Pace: pace.Config{Max: true}, Packets: Repack},
	} {
		d := new(drain)
		c.Streams = []Stream{endlessStream(d)}
		c.Waiter, c.Heartbeat, c.ReadAhead = &jump{}, time.Hour, 1<<20
		cd := runningConductor(t, c)
		turns := func() {
			for range 20_000 {
				if done, err := cd.runOnce(); done || err != nil {
					t.Fatalf("ended: %v", err)
				}
			}
		}
		turns()
		if n := testing.AllocsPerRun(5, turns); n != 0 {
			t.Errorf("%+v, packets %d: %v allocations in 20000 turns", c.Pace, c.Packets, n)
		}
		if d.packets < 10_000 {
			t.Errorf("%d packets sent", d.packets)
		}
	}
}

func BenchmarkSend(b *testing.B) {
	for _, m := range []struct {
		name string
		c    Config
	}{
		{"pace=max/packets=original", Config{Pace: pace.Config{Max: true}}},
		{"pace=max/packets=repack", Config{Pace: pace.Config{Max: true}, Packets: Repack}},
		{"pace=stamps/packets=original", Config{Pace: pace.Config{Speed: 1}}},
	} {
		b.Run(m.name, func(b *testing.B) {
			d := new(drain)
			m.c.Streams = []Stream{endlessStream(d)}
			m.c.Waiter, m.c.Heartbeat = &jump{}, time.Hour
			cd := runningConductor(b, m.c)
			b.ReportAllocs()
			b.ResetTimer()
			for d.packets < b.N {
				if _, err := cd.runOnce(); err != nil {
					b.Fatal(err)
				}
			}
			b.SetBytes(int64(cd.counts.Bytes) / int64(max(d.packets, 1)))
		})
	}
}
