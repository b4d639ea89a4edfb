package mcast

import "time"

// A waker decides when a pump (the goroutine that reads the sockets) wakes the receivers whose queues it has filled. To
// wake one costs as much CPU time as ten datagrams, because its state has left the processor's cache. So a receiver is
// woken at once only for an urgent datagram or a whole batch. All others are woken together, once in each delay.
//
// A line is one copy of a feed, with its queue. The receiver of a channel reads one or more lines. The flags isTouched and
// isDelayed of a line say that it is in the list of that name, and isUrgent that it has a new urgent datagram.
//
// The pump calls note for each datagram, and publish and wakeDelayed at the end of each pass over its sockets.
type waker struct {
	delay   time.Duration // the longest wait of a receiver that is not woken at once; with 0, every datagram is urgent
	touched []*line       // lines with datagrams that their receivers cannot see yet
	delayed []*line       // lines with published datagrams whose receivers were not woken
	due     time.Time     // when the delayed receivers are woken next
}

// note must be called for each datagram that was pushed to l.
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

// wakeDelayed wakes the delayed receivers if they are due. It returns the time until then, or 0 if none is left waiting.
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
	// This is the next multiple of the delay. All pumps use the same instants,
	// because the lines of a channel may be on two interfaces.
	w.due = now.Add(w.delay - now.Sub(now.Truncate(w.delay)))
	return 0
}

// An Urgency selects the datagrams that must wake the receiver at once, such as one that shows a gap. It sees the datagrams
// of one line in order, on the goroutine that reads them. It must not block or keep them.
type Urgency interface {
	IsUrgent(datagram []byte) bool
}
