package retransmit

import (
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// blockView is a memView of blocks of 100 messages that are on disk until they
// are read.
type blockView struct {
	*memView
	mu      sync.Mutex
	have    map[moldcast.Seq]bool
	reads   []moldcast.Seq
	damaged moldcast.Seq                       // a block that cannot be read
	hold    map[moldcast.Seq](<-chan struct{}) // what the read of a block waits for
	begun   chan moldcast.Seq
}

func newBlockView() *blockView {
	return &blockView{
		memView: newMemView(1, 10_000, func(int) int { return 40 }), have: map[moldcast.Seq]bool{},
		damaged: ^moldcast.Seq(0), hold: map[moldcast.Seq](<-chan struct{}){}, begun: make(chan moldcast.Seq, 1000),
	}
}

func (v *blockView) Block(q moldcast.Seq) any { return q / 100 }

func (v *blockView) Append(dst []byte, first moldcast.Seq, count, size int, cold bool) ([]byte, int, error) {
	out, n, err := v.memView.Append(dst, first, count, size, cold)
	if err != nil {
		return out, n, err
	}
	for q := first; q < first+moldcast.Seq(n); q++ {
		b := q / 100
		v.mu.Lock()
		have, wait := v.have[b], v.hold[b]
		if !have && cold {
			v.reads = append(v.reads, b)
		}
		v.mu.Unlock()
		switch {
		case have:
			continue
		case !cold:
			return dst, int(q - first), store.ErrCold
		}
		v.begun <- b
		if wait != nil {
			<-wait
		}
		if b == v.damaged {
			if q > first {
				n = int(q - first)
				return append(dst, v.blocks(first, n)...), n, nil
			}
			return dst, 0, errors.New("checksum")
		}
		v.mu.Lock()
		v.have[b] = true
		v.mu.Unlock()
	}
	return out, n, nil
}

func host(i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), 5000)
}

// A block is read once for all requests. They do not delay the read of another
// block, and some continue into the next block.
func TestColdReadsAreShared(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			v, read := newBlockView(), make(chan struct{})
			if v.hold[1] = read; damaged {
				v.damaged = 1
			}
			next := make(chan struct{})
			v.hold[2] = next
			r := run(t, Config{Sessions: memSessions{s1: v}})
			for i := range 100 {
				r.send(ask(host(i%20), s1, moldcast.Seq(100+i), 10))
				synctest.Wait()
			}
			r.send(ask(client1, s1, 500, 10))
			checkAnswer(t, (<-r.conn.out).Data, v.memView, s1, moldcast.Range{First: 500, Next: 510})
			close(read)
			synctest.Wait()
			close(next)
			synctest.Wait()
			st := r.Stats()
			checkConserved(t, st)
			if damaged && st.Unanswered[ReadFailed] != 100 || !damaged && (st.Cold != 101 || len(v.reads) != 3) {
				t.Errorf("blocks %v were read: %s", v.reads, counted(st))
			}
			for range len(r.conn.out) {
				d := <-r.conn.out
				p, _ := moldcast.Parse(d.Data)
				checkAnswer(t, d.Data, v.memView, s1, moldcast.Range{First: p.First, Next: p.First + 10})
			}
		})
	}
}

// withStuckDisk runs a server whose reads below message 5000 wait for v.release.
func withStuckDisk(t *testing.T, test func(t *testing.T, v *memView, r running)) {
	synctest.Test(t, func(t *testing.T) {
		v := newMemView(1, 6000, func(int) int { return 40 })
		v.cold, v.release = func(q moldcast.Seq) bool { return q < 5000 }, make(chan struct{})
		r := run(t, Config{Sessions: memSessions{s1: v}})
		test(t, v, r)
		synctest.Wait()
		checkConserved(t, r.Stats())
	})
}

func (r running) backlog(client, requests int) {
	for i := range requests {
		r.send(ask(host(client), s1, moldcast.Seq(1+client*300+i), 1))
	}
	synctest.Wait()
}

func TestColdIsBoundedAndNeverDelaysHot(t *testing.T) {
	withStuckDisk(t, func(t *testing.T, v *memView, r running) {
		for client := range 4 {
			r.backlog(client, 300)
		}
		time.Sleep(time.Second)
		r.backlog(0, 1)
		r.send(ask(host(0), s1, 5000, 1))
		st := r.Stats()
		if st.Pending != maxDeferred || st.Unanswered[Repeated] != 1 || st.Answered != 1 || v.coldReads.Load() != diskReads {
			t.Errorf("%d pending, %d reads, %s", st.Pending, v.coldReads.Load(), counted(st))
		}
		close(v.release)
		synctest.Wait()
		if st := r.Stats(); st.Cold != maxDeferred || st.Pending != 0 {
			t.Error(counted(st))
		}
	})
}

func TestStopWaitsOnlyForRunningReads(t *testing.T) {
	withStuckDisk(t, func(t *testing.T, v *memView, r running) {
		r.backlog(0, 10)
		r.backlog(1, 10)
		time.AfterFunc(time.Second, func() { close(v.release) })
		if err, st := r.stop(), r.Stats(); err != nil || st.Pending != 0 || st.Unanswered[Stopped] != 20-diskReads {
			t.Error(err, counted(st))
		}
	})
}

func TestOldMessagesAreReadOnAllCores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newMemView(1, 6000, func(int) int { return 40 })
		v.cold = func(moldcast.Seq) bool { return true }
		v.release = make(chan struct{})
		defer close(v.release)
		r := run(t, Config{Sessions: memSessions{s1: v}, Cores: 16})
		for client := range 10 {
			r.backlog(client, 2)
		}
		if got := v.coldReads.Load(); got != 16 {
			t.Errorf("%d reads at the same time, want 16", got)
		}
	})
}

// halfLoaded has a take of each session in memory, but cannot load the others while it is down.
type halfLoaded struct {
	memSessions
	isDown, isLoaded atomic.Bool
}

func (s *halfLoaded) IsLoaded(moldcast.Session) bool { return s.isLoaded.Load() }
func (s *halfLoaded) Load(moldcast.Session)          { s.isLoaded.Store(!s.isDown.Load()) }

func TestNoTakeAnswersUntilAllAreLoaded(t *testing.T) {
	sessions := &halfLoaded{memSessions: memSessions{s1: newMemView(1, 100, func(int) int { return 40 })}}
	r := run(t, Config{Sessions: sessions})
	for answered, isDown := range []bool{true, false} {
		sessions.isDown.Store(isDown)
		r.send(ask(client1, s1, 1, 1))
		r.settle()
		if st := r.Stats(); st.Answered != uint64(answered) || st.Unanswered[ReadFailed] != 1 {
			t.Fatalf("down: %v, %s", isDown, counted(st))
		}
	}
}
