package retransmit

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// lacking is a view in memory that lacks [500, 600) until it is filled.
type lacking struct {
	*memView
	mu     sync.Mutex
	filled bool
}

func (v *lacking) Append(dst []byte, first moldcast.Seq, count, size int, cold bool) ([]byte, int, error) {
	v.mu.Lock()
	filled := v.filled
	v.mu.Unlock()
	if !filled && first >= 500 && first < 600 {
		return dst, 0, &moldcast.HoleError{Hole: moldcast.Hole{Range: moldcast.Range{First: first, Next: 600}, Reason: moldcast.Unrecoverable}}
	}
	if !filled && first < 500 {
		count = min(count, int(500-first))
	}
	return v.memView.Append(dst, first, count, size, cold)
}

func (v *lacking) fill() {
	v.mu.Lock()
	v.filled = true
	v.mu.Unlock()
}

// wishes is an Upstream that notes what is wanted.
type wishes struct {
	mu  sync.Mutex
	got []moldcast.Range
}

func (w *wishes) Want(_ moldcast.Session, r moldcast.Range) {
	w.mu.Lock()
	w.got = append(w.got, r)
	w.mu.Unlock()
}

func (w *wishes) all() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return fmt.Sprint(w.got)
}

// Upstream gets a range at most once in 50 ms, however many clients request it. Each
// client is answered when the range is filled.
func TestHoleIsWantedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &lacking{memView: newMemView(100, 1000, func(int) int { return 40 })}
		up := &wishes{}
		r := run(t, Config{Sessions: memSessions{s1: v}, Upstream: up})
		for c := range 100 {
			r.send(ask(host(c), s1, 510, 30), ask(host(c), s1, moldcast.Seq(512+c%5), 3))
		}
		r.send(ask(host(0), s1, 510, 30))
		if got := up.all(); got != "[510..539]" {
			t.Fatal(got)
		}
		if st := r.Stats(); st.Pending != 200 || st.Unanswered[Repeated] != 1 || st.Wanted != 1 {
			t.Fatal(counted(st))
		}
		time.Sleep(wantEvery)
		r.send(ask(host(200), s1, 510, 30), ask(host(201), s1, 590, 30), ask(host(202), s1, 50, 100))
		if got := up.all(); got != "[510..539 510..539 590..599 50..99]" {
			t.Fatal(got)
		}
		v.fill()
		for range 202 {
			<-r.conn.out
		}
		time.Sleep(2 * wantFor)
		st := r.Stats()
		checkConserved(t, st)
		if st.Answered != 202 || st.Arrived != 202 || st.Unanswered[BelowFirst] != 1 {
			t.Fatal(counted(st))
		}
	})
}

// A request that still waits when the server stops is counted, too.
func TestRequestForAnUnfilledHoleIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &lacking{memView: newMemView(100, 1000, func(int) int { return 40 })}
		r := run(t, Config{Sessions: memSessions{s1: v}, Upstream: &wishes{}})
		r.send(ask(host(0), s1, 510, 30), ask(host(1), s1, 99, 1))
		time.Sleep(2 * wantFor)
		r.send(ask(host(0), s1, 510, 30))
		if err := r.stop(); err != nil {
			t.Fatal(err)
		}
		st := r.Stats()
		checkConserved(t, st)
		if st.Unanswered[Missing] != 1 || st.Unanswered[BelowFirst] != 1 || st.Unanswered[Stopped] != 1 || st.Pending != 0 {
			t.Fatal(counted(st))
		}
	})
}

// A client's request must not restore messages that retention has deleted.
func TestPrunedIsNotWanted(t *testing.T) {
	up := &wishes{}
	v := prunedView{newMemView(50, 100, func(int) int { return 40 })}
	r := run(t, Config{Sessions: memSessions{s1: v}, Upstream: up})
	r.send(ask(host(0), s1, 60, 1), ask(host(0), s1, 10, 100), ask(host(0), s1, 49, 1))
	if st := r.Stats(); st.Unanswered[Missing] != 1 || st.Unanswered[BelowFirst] != 2 || up.all() != "[]" {
		t.Fatal(counted(st), up.all())
	}
}

type prunedView struct{ *memView }

func (prunedView) Append(dst []byte, first moldcast.Seq, _, _ int, _ bool) ([]byte, int, error) {
	return dst, 0, &moldcast.HoleError{Hole: moldcast.Hole{Range: moldcast.Range{First: first, Next: first + 1}, Reason: moldcast.Pruned}}
}

// Clients cannot flood the venue through this server.
func TestWantsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := run(t, Config{Sessions: memSessions{s1: newMemView(5000, 1, mixed)}, Upstream: &wishes{}})
		for i := range 1000 {
			r.send(ask(host(i%100), s1, moldcast.Seq(1+i), 1))
			time.Sleep(time.Millisecond)
		}
		if got := r.Stats().Wanted; got < wantRate || got > 2*wantRate {
			t.Errorf("%d ranges in a second", got)
		}
	})
}
