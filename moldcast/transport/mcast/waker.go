package mcast

import "time"

// A waker decides when the receivers of a pump run. To wake one costs as much CPU time as ten datagrams,
// because its state has left the processor's cache. So datagrams that are not urgent wait for each other.
type waker struct {
	delay   time.Duration // see ListenConfig.Delay
	touched []*line       // have datagrams that are not published
	delayed []*line       // have published ones, and their receivers were not woken
	due     time.Time     // of those
}

// note follows each datagram that was pushed to l.
func (w *waker) note(l *line, data []byte) {
	if !l.isTouched {
		l.isTouched = true
		w.touched = append(w.touched, l)
	}
	if w.delay == 0 || l.config.Urgency.IsUrgent(data) {
		l.isUrgent = true
	}
}

// publish shows the new datagrams to their receivers, and reports whether there were any.
func (w *waker) publish() (hasNew bool) {
	// A receiver merges its lines by time, so it should see all of them when it wakes.
	for _, l := range w.touched {
		l.publish()
	}
	for _, l := range w.touched {
		if l.isUrgent || l.len() >= BatchSize {
			signal(l.inbox.wake)
		} else if !l.isDelayed {
			l.isDelayed = true
			w.delayed = append(w.delayed, l)
		}
		l.isTouched = false
		l.isUrgent = false
	}
	hasNew = len(w.touched) > 0
	w.touched = w.touched[:0]
	return hasNew
}

// wakeDelayed wakes the delayed receivers if they are due. Otherwise it returns the time until then.
func (w *waker) wakeDelayed(now time.Time) time.Duration {
	if len(w.delayed) == 0 {
		return 0
	}
	if now.Before(w.due) {
		return w.due.Sub(now)
	}
	for _, l := range w.delayed {
		l.isDelayed = false
		signal(l.inbox.wake)
	}
	w.delayed = w.delayed[:0]
	// All pumps use the same instants, because the lines of a channel may be on two interfaces.
	w.due = now.Add(w.delay - now.Sub(now.Truncate(w.delay)))
	return 0
}

// An Urgency sees the datagrams of one line in order. It must not block or keep them.
type Urgency interface {
	IsUrgent(datagram []byte) bool
}
