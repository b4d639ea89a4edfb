package measure

import (
	"sort"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file measures how far each line lags behind the fastest one. The first packet that reaches a sequence number, on
// any line, is the leader for that number. Its arrival time is remembered. When another line delivers the same number, the
// difference is the lag of that line.

const (
	maxLeaders = 1 << 14                     // the most leaders in one ring
	maxSkew    = (maxWait + 2) * time.Second // No second stays open so long, so a larger lag means that the clock was set.
)

// firstArrivals remembers the leaders of the recent sequence numbers, in bounded memory.
type firstArrivals struct {
	packets leaders // one for each packet
	millis  leaders // one for each millisecond, for a line that is more than maxLeaders packets behind
}

// A leader is the first packet that has reached a sequence.
type leader struct {
	next  moldcast.Seq
	stamp moldcast.Stamp
	line  int
}

// leaders is a ring of the newest leaders, in the order of their sequences. Its length is a power of two.
type leaders struct {
	ring []leader
	n    uint
}

func (l *leaders) at(i uint) *leader { return &l.ring[i&uint(len(l.ring)-1)] }

// push adds a leader in place of the oldest. If the oldest is still needed, because it lies above closed (the end of the
// reported seconds), the ring grows instead, up to maxLeaders.
func (l *leaders) push(lead leader, closed moldcast.Seq) {
	if l.n == 0 {
		l.ring = make([]leader, 1)
	}
	if len(l.ring) < maxLeaders && l.at(l.n).next > closed {
		old := *l
		l.ring = make([]leader, 2*len(old.ring))
		for age := range uint(len(old.ring)) {
			*l.at(l.n - 1 - age) = *old.at(l.n - 1 - age)
		}
	}
	*l.at(l.n) = lead
	l.n++
}

// find returns the first leader that has reached next. The newest leader must have reached it. isSure is false if the
// result is the oldest in a full ring, because an earlier one may have been overwritten.
func (l *leaders) find(next moldcast.Seq) (lead *leader, isSure bool) {
	behind := l.at(l.n-1).next - next // Each leader has at least one message.
	candidates := int(min(behind+1, moldcast.Seq(len(l.ring))))
	reached := sort.Search(candidates, func(i int) bool { return l.at(l.n-1-uint(i)).next < next })
	return l.at(l.n - uint(reached)), reached < maxLeaders
}

func (r *firstArrivals) add(lead leader, closed moldcast.Seq) {
	r.packets.push(lead, closed)
	if m := &r.millis; m.n > 0 && time.Duration(lead.stamp-m.at(m.n-1).stamp).Abs() < time.Millisecond {
		m.at(m.n - 1).next = lead.next
	} else {
		m.push(lead, closed)
	}
}

// find returns the leader for a sequence, and how exact its stamp is.
func (r *firstArrivals) find(next moldcast.Seq) (lead *leader, resolution time.Duration) {
	lead, isSure := r.packets.find(next)
	if isSure {
		return lead, time.Nanosecond
	}
	lead, _ = r.millis.find(next)
	return lead, time.Millisecond
}

// compare compares the arrival of p with that of its last message on the fastest line, and counts
// the lag for a second. It uses arrival times, because sockets are read in batches.
func (ls *Lines) compare(p *Arrival, second uint) {
	lead, resolution := ls.firstArrivals.find(p.Range.Next)
	first, later := &ls.lines[lead.line], &ls.lines[p.Line]
	skew := time.Duration(p.Stamp - lead.stamp).Truncate(resolution) // A smaller difference is a tie.
	switch {
	case skew.Abs() > maxSkew:
		return
	case skew >= 0:
	case resolution > time.Nanosecond: // The packets of this line were held back, but had arrived earlier.
		first, later = later, first
	case lead.next == p.Range.Next:
		first, later = later, first
		*lead = leader{lead.next, p.Stamp, p.Line}
	default:
		return // The leader has further messages, which it may still have delivered first.
	}
	later.counts[second%maxOpen].lag.add(skew.Abs())
	if first == later {
		return // The line has delivered its packets out of order.
	}
	if skew == 0 {
		first.counts[second%maxOpen].lag.add(0) // Otherwise the order of reading would decide a tie.
	}
	first.Compared++
	first.First++
	later.Compared++
	later.Skew.Add(int64(skew.Abs()))
}
