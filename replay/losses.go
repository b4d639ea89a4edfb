package replay

import (
	"github.com/moldtape/moldtape/moldcast"
)

// This file checks whether a receiver recovers what an impaired replay has dropped. The RetransmitWindow of each stream
// remembers the messages that were lost on all lines (A and B) in two sets. A request removes them from the set unrequested,
// and its answer from the set unanswered.
//
// What remains at the end is reported as Losses. Package conformance judges a handler by the same sets.

// maxRanges bounds the ranges of a boundedSet, which then takes 16 MiB.
const maxRanges = 1 << 20

// Losses counts the messages that the impairment has dropped on all lines.
type Losses struct {
	Dropped        uint64 `json:"dropped_messages"`
	NeverRequested uint64 `json:"never_requested"`

	// NeverResent includes NeverRequested, and the messages whose request was refused, or answered only in part.
	NeverResent uint64 `json:"never_resent"`
}

func (l *Losses) add(o Losses) {
	l.Dropped += o.Dropped
	l.NeverRequested += o.NeverRequested
	l.NeverResent += o.NeverResent
}

// A boundedSet is a set of sequence numbers with bounded memory. When it is full, it forgets its lowest range, but still
// counts those messages.
type boundedSet struct {
	ranges  moldcast.Set
	expired uint64 // messages that were forgotten
}

func (b *boundedSet) add(r moldcast.Range) {
	b.ranges.Add(r)
	b.trim()
}

func (b *boundedSet) remove(r moldcast.Range) {
	b.ranges.Remove(r) // It may divide a range.
	b.trim()
}

func (b *boundedSet) trim() {
	if b.ranges.Len() > maxRanges {
		oldest := b.ranges.Ranges()[0]
		b.expired += oldest.Len()
		b.ranges.Remove(oldest)
	}
}

func (b *boundedSet) count() uint64 { return b.ranges.Count() + b.expired }

func (b *boundedSet) first() (r moldcast.Range) {
	if b.ranges.Len() > 0 {
		r = b.ranges.Ranges()[0]
	}
	return r
}

// Drop notes that no line carries some messages. Call it before a receiver can notice that.
func (s *RetransmitWindow) Drop(r moldcast.Range) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropped += r.Len()
	for !r.Empty() {
		part, wasResent := s.resent.ranges.Cut(r)
		r.First = part.Next
		if !wasResent { // Otherwise the receiver has these messages from an earlier answer.
			s.unrequested.add(part)
			s.unanswered.add(part)
		}
	}
}

// Requested notes a request and its answer, which may be empty. The answer is also remembered for messages that are dropped
// later, as after a seek backwards: the receiver already has those, and need not request them again.
func (s *RetransmitWindow) Requested(wanted, answered moldcast.Range) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unrequested.remove(wanted)
	s.unanswered.remove(answered)
	s.resent.add(answered)
}

// Owed returns what is still outstanding: the first dropped range that the receiver has not requested, and the first that
// was not resent. Each is empty if there is none.
func (s *RetransmitWindow) Owed() (unrequested, unanswered moldcast.Range) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unrequested.first(), s.unanswered.first()
}

func (s *RetransmitWindow) losses() Losses {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Losses{Dropped: s.dropped, NeverRequested: s.unrequested.count(), NeverResent: s.unanswered.count()}
}

// offered is called for each packet that is given to the impaired lines. r is its messages, and passed says whether at least
// one line carries it. After a seek backwards, a message is sent several times. It needs no request if any of its packets
// has passed.
func (s *RetransmitWindow) offered(r moldcast.Range, passed bool) {
	if s.raw {
		return // Nobody can request a datagram without a number.
	}
	for rest := r; !rest.Empty(); {
		part, isRepeat := s.everOffered.ranges.Cut(rest)
		rest.First = part.Next
		switch {
		case passed && isRepeat:
			s.Requested(part, part) // If the earlier packet was dropped, this one makes up for it.
		case !passed && !isRepeat:
			s.Drop(part) // A lost repeat is no new loss, so only the first packet counts.
		}
	}
	s.everOffered.add(r)
}

// losses sums all streams and loops. Call it when the replay has stopped sending.
func (p *Player) losses() Losses {
	sum := p.retired // the losses of earlier loops, whose windows were discarded
	for _, s := range *p.windows.Load() {
		sum.add(s.losses())
	}
	return sum
}
