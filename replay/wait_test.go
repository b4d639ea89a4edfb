package replay

import (
	"runtime"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Until never returns early, and the lead stays within its bounds.
func TestSystemWaiterIsNeverEarly(t *testing.T) {
	for i, spin := range []Spin{SpinAuto, SpinAlways, SpinNever, SpinAuto, SpinAlways} {
		w := NewWaiter(spin)
		w.singleCPU = i > 2
		if w.Now() <= 0 || w.Wall() < moldcast.StampOf(time.Now().Add(-time.Minute)) {
			t.Errorf("now %d, wall %d", w.Now(), w.Wall())
		}
		wake := make(chan struct{})
		for _, d := range []time.Duration{-time.Second, 0, 1, time.Microsecond, 100 * time.Microsecond, time.Millisecond, 5 * time.Millisecond, 45 * time.Millisecond} {
			at := w.Now() + moldcast.Instant(d)
			if w.Until(at, wake); w.Now() < at {
				t.Errorf("%v: %d ns early", d, at-w.Now())
			}
			if w.lead < minLead || w.lead > maxLead {
				t.Errorf("a lead of %v", w.lead)
			}
		}
	}
}

func TestSystemWaiterWakes(t *testing.T) {
	for _, spin := range []Spin{SpinAuto, SpinAlways, SpinNever} {
		for _, d := range []time.Duration{longestSpin / 2, time.Hour} {
			w := NewWaiter(spin)
			wake := make(chan struct{}, 1)
			wake <- struct{}{}
			at := w.Now() + moldcast.Instant(d)
			if w.Until(at, wake); w.Now() >= at {
				t.Errorf("spin %d: the waiter did not wake up", spin)
			}
			done := make(chan struct{})
			go func() { w.Until(at, wake); close(done) }()
			wake <- struct{}{}
			<-done
		}
	}
}

// A late sleep raises the lead by at most half. Punctual sleeps lower it slowly.
func TestLeadRisesQuicklyAndFallsSlowly(t *testing.T) {
	w := NewWaiter(SpinAuto)
	first := w.lead
	w.learn(first)
	if w.lead != first+first/4 {
		t.Errorf("lead %v after a sleep that was %v late", w.lead, first)
	}
	if w.learn(time.Second); w.lead > 2*first {
		t.Errorf("lead %v after one sleep that was a second late", w.lead)
	}
	for range 20 {
		w.learn(2 * time.Millisecond)
	}
	if w.lead != maxLead {
		t.Errorf("lead %v, want the bound", w.lead)
	}
	if w.learn(0); w.lead < maxLead/2 {
		t.Errorf("lead %v after one good sleep", w.lead)
	}
	for range 200 {
		w.learn(20 * time.Microsecond)
	}
	if w.lead > 100*time.Microsecond {
		t.Errorf("lead %v after many good sleeps", w.lead)
	}
	for range 1000 {
		w.learn(-time.Second) // a signal cut the sleep short
	}
	if w.lead != minLead {
		t.Errorf("lead %v, want the minimum", w.lead)
	}
}

// Dense packets leave no sleep to learn from. The lead must still fall until the waiter sleeps again.
func TestLeadDoesNotStick(t *testing.T) {
	w := NewWaiter(SpinAuto)
	w.lead = maxLead
	for i := 0; w.lead > 100*time.Microsecond; i++ {
		if i > 10_000 {
			t.Fatalf("lead %v", w.lead)
		}
		w.noSpinUntil = 0 // A quiet machine causes no rest.
		w.Until(w.Now()+moldcast.Instant(5*time.Microsecond), nil)
	}
}

// After it is preempted while spinning, the waiter sleeps instead of spinning for a while.
func TestPreemptedWaiterStopsSpinningForAWhile(t *testing.T) {
	w := NewWaiter(SpinAuto)
	w.origin = time.Now().Add(-time.Hour)
	stopped := 0
	for deadline := time.Now().Add(20 * time.Second); w.noSpinUntil == 0 && time.Now().Before(deadline); stopped++ {
		w.singleCPU = true // This makes the waiter yield the core to the other goroutine.
		done := make(chan struct{})
		go func() {
			for end := time.Now().Add(time.Millisecond); time.Now().Before(end); {
			}
			close(done)
		}()
		old := runtime.GOMAXPROCS(1)
		w.spinUntil(w.Now()+moldcast.Instant(5*time.Millisecond), nil)
		<-done
		runtime.GOMAXPROCS(old)
	}
	if w.noSpinUntil == 0 {
		t.Fatal("the waiter never noticed that it was preempted")
	}
	w.noSpinUntil = w.Now() + moldcast.Instant(time.Hour)
	w.lead = maxLead
	before := w.lead
	at := w.Now() + moldcast.Instant(100*time.Microsecond)
	if w.Until(at, nil); w.Now() < at || w.lead == before-before/1024 {
		t.Error("the waiter spun during its rest")
	}
}
