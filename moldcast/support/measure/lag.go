package measure

import (
	"sort"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// This file measures how far each line (a redundant copy of a feed) lags behind the fastest one. The first packet that reaches
// a sequence number, on any line, is the leader for that number. Its arrival time is remembered. When another line delivers
// the same number, the difference is the lag of that line.
//
// Lags are reported for each second. A second stays open for slow lines for up to maxWait seconds, and is then closed.
//
// Lines measures all lines of one recording. Its method compare, at the end of this file, leaves each lag in two places of
// the line: in counts, a ring with an entry for each open second, and in the totals Compared, First and Skew.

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
	next  moldcast.Seq // one past its last message
	stamp moldcast.Stamp
	line  int
}

// leaders is a ring of the newest leaders, in the order of their sequences. Its length is a power of two.
type leaders struct {
	ring  []leader
	n     uint // counts all leaders ever pushed; the newest is at(n-1)
	found uint // the last result of find
}

func (l *leaders) at(i uint) *leader { return &l.ring[i&uint(len(l.ring)-1)] }

// push adds a leader in place of the oldest. If the oldest is still needed, because it lies above closed (the sequence at
// which the closed seconds end), the ring grows instead, up to maxLeaders.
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
	// A line usually continues with the leader after its last one.
	if guess := l.found + 1; l.n-guess-1 < uint(len(l.ring))-1 && l.at(guess).next >= next && l.at(guess-1).next < next {
		l.found = guess
		return l.at(guess), true
	}
	// Each leader adds at least one message, so the result is at most this many places before the newest.
	behind := l.at(l.n-1).next - next
	candidates := int(min(behind+1, moldcast.Seq(len(l.ring))))
	// The search goes backwards from the newest leader, and counts those that have reached next.
	reached := sort.Search(candidates, func(i int) bool { return l.at(l.n-1-uint(i)).next < next })
	l.found = l.n - uint(reached)
	return l.at(l.found), reached < maxLeaders
}

// add remembers a new leader. In millis, it only extends the newest entry if that is less than a millisecond away.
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

// compare compares the arrival of p with that of the leader for its last message, and counts the lag for the open second
// with the given number. It uses arrival times, because sockets are read in batches. So p may turn out to have arrived
// before its leader, which was only read first.
func (ls *Lines) compare(p *Arrival, second uint) {
	lead, resolution := ls.firstArrivals.find(p.Range.Next)
	first, later := &ls.lines[lead.line], &ls.lines[p.Line]
	skew := time.Duration(p.Stamp - lead.stamp).Truncate(resolution) // A smaller difference is a tie.
	switch {
	case skew.Abs() > maxSkew:
		return
	case skew >= 0: // The usual case: p arrived after its leader.
	case resolution > time.Nanosecond: // p arrived earlier, but was read so late that only millis has its leader.
		first, later = later, first
	case lead.next == p.Range.Next: // p arrived earlier with the same last message, so it becomes the leader.
		first, later = later, first
		*lead = leader{lead.next, p.Stamp, p.Line}
	default:
		return // p arrived earlier, but the leader has further messages, with which it may still be first.
	}
	later.counts[second%maxOpen].lag.add(skew.Abs())
	if first == later {
		return // The line has delivered its packets out of order.
	}
	if skew == 0 {
		// A packet with a counted lag is not first in its second. So a tie counts for neither line, whichever was read
		// first.
		first.counts[second%maxOpen].lag.add(0)
	}
	first.Compared++
	first.First++
	later.Compared++
	later.Skew.Add(int64(skew.Abs()))
}
