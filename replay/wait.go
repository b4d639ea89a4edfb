package replay

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

// Waiter is the clock of a Player. Only the goroutine that sends the packets uses it.
type Waiter interface {
	Now() moldcast.Instant // monotonic
	Wall() moldcast.Stamp

	// Until returns at t. It may return earlier if it receives from wake.
	Until(t moldcast.Instant, wake <-chan struct{})
}

// Spin says how a SystemWaiter waits.
type Spin uint8

// The ways to wait.
const (
	SpinAuto   Spin = iota // sleeps, then spins shortly: about 0.1 µs late
	SpinAlways             // never sleeps, and uses a whole core
	SpinNever              // only sleeps: 50 to 150 µs late
)

// SpinNames are the names of the ways to wait, by their value.
var SpinNames = []string{"auto", "always", "never"}

const (
	minLead       = 30 * time.Microsecond // minLead and maxLead bound SystemWaiter.lead
	maxLead       = time.Millisecond
	interruptible = 20 * time.Millisecond  // a shorter sleep ignores wake
	longestSpin   = time.Minute            // even SpinAlways sleeps in a longer wait
	offCore       = 200 * time.Microsecond // if two readings of the clock in a spin are further apart, the thread was preempted
)

// SystemWaiter waits on the monotonic clock, more exactly than time.Sleep, because a replay must keep the spacing of its
// packets. Sleeping wakes up late, and spinning costs a core. So SpinAuto waits in three stages:
//
//	│ timer of the runtime │ sleep in the kernel │ spin │ due
//	                       10 ms before          lead before
//
// Only the first stage can be interrupted. The lead adapts to the lateness of recent sleeps. If the kernel preempts a
// spinning thread, it does so for a long time, so after a preemption the waiter only sleeps for a while.
//
// Use it from one goroutine. Until locks that goroutine to its thread for good.
type SystemWaiter struct {
	origin      time.Time
	timer       *time.Timer
	lead        time.Duration // how long before the due time SpinAuto stops sleeping
	spin        Spin
	noSpinUntil moldcast.Instant // set after a preemption
	singleCPU   bool             // There is only one processor, so a spin must let other goroutines run.
	tuned       bool             // The thread is locked, and its timer slack is set.
}

// NewWaiter returns a SystemWaiter.
func NewWaiter(s Spin) *SystemWaiter {
	t := time.NewTimer(time.Hour)
	t.Stop()
	return &SystemWaiter{origin: time.Now(), timer: t, spin: s, lead: 300 * time.Microsecond, singleCPU: min(runtime.GOMAXPROCS(0), runtime.NumCPU()) == 1}
}

// Now returns the ns since NewWaiter, from 1.
func (w *SystemWaiter) Now() moldcast.Instant { return moldcast.Instant(time.Since(w.origin)) + 1 }

// Wall is the wall clock.
func (w *SystemWaiter) Wall() moldcast.Stamp { return moldcast.StampOf(time.Now()) }

// Until implements Waiter.
func (w *SystemWaiter) Until(t moldcast.Instant, wake <-chan struct{}) {
	if !w.tuned {
		w.tuned = true
		runtime.LockOSThread() // The timer slack belongs to the thread.
		// The default timer slack is 50 µs. If this fails, the lead grows instead.
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0)
	}
	for {
		left := time.Duration(t - w.Now())
		switch {
		case left <= 0:
			return
		case w.spin == SpinAlways && left < longestSpin:
			w.spinUntil(t, wake)
			return
		case left > interruptible: // the first stage
			w.timer.Reset(min(left-interruptible/2, time.Hour))
			select {
			case <-w.timer.C:
				continue
			case <-wake:
				w.timer.Stop()
				return
			}
		case w.spin == SpinNever, w.Now() < w.noSpinUntil:
			sleepInKernel(left)
			w.learn(time.Duration(w.Now() - t))
		case left > w.lead: // the second stage
			aim := t - moldcast.Instant(w.lead)
			sleepInKernel(left - w.lead)
			w.learn(time.Duration(w.Now() - aim))
		default: // the third stage
			// Packets that are closer than the lead leave no sleep to learn from, so the lead also shrinks with each spin.
			w.lead = max(w.lead-w.lead/1024, minLead)
			if w.spinUntil(t, nil) {
				return
			}
		}
	}
}

// spinUntil spins until t or wake. It returns false if it gave up before t, because the thread was preempted.
func (w *SystemWaiter) spinUntil(t moldcast.Instant, wake <-chan struct{}) bool {
	for last := w.Now(); last < t; {
		select {
		case <-wake:
			return true
		default:
			if w.singleCPU {
				runtime.Gosched()
			}
		}
		now := w.Now()
		if off := now - last; off > moldcast.Instant(offCore) && w.spin == SpinAuto {
			w.noSpinUntil = now + 4*off
			return now >= t
		}
		last = now
	}
	return true
}

// learn adapts the lead to a sleep that was late by d. The lead falls slowly. It
// rises by at most half, because no lead helps against an outlier.
func (w *SystemWaiter) learn(d time.Duration) {
	want := d + d/4 // with a margin
	if want > w.lead {
		w.lead = min(want, w.lead+w.lead/2)
	} else {
		w.lead -= (w.lead - want) / 32
	}
	w.lead = min(max(w.lead, minLead), maxLead)
}

// sleepInKernel sleeps in the kernel, because the runtime's timers are 0.5 to 1.2 ms late.
func sleepInKernel(d time.Duration) {
	ts := unix.NsecToTimespec(int64(d))
	_ = unix.ClockNanosleep(unix.CLOCK_MONOTONIC, 0, &ts, nil) // After a signal, the caller sleeps again.
}
