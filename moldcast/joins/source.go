package joins

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	// FullAnswer is the number of bytes of messages that every server puts into one datagram.
	FullAnswer = 1200

	remembered = 128 // answers of one source, and ranges of its requests

	longestPause = 2 * time.Second // between two packets of one answer

	// refusalLasts is longer than the pause between two requests for a lost range.
	refusalLasts = 30 * time.Second
)

// Source is what one recording knows of a source of repairs. The zero value knows nothing.
// Only Accept matters for a verdict. The other methods keep foreign messages out of holes.
type Source struct {
	// IsServer is set for a MoldUDP64 request server, whose answers are single datagrams. See Continues.
	IsServer bool

	// Refused is for the owner: the messages of the newest answer that it has not believed. Accept clears it.
	Refused moldcast.Range

	equalAt   moldcast.Instant // when it last sent an answer that was believed, or 0
	refusedAt moldcast.Instant // when it began to send answers that were not, or 0
	differs   bool

	requests     moldcast.Set // includes the first number of each request
	sendsSeveral bool         // It has answered one request with several packets.

	ends     [remembered]end // of the newest answers
	answered int
}

// An end is the place after an answer.
type end struct {
	next  moldcast.Seq
	at    moldcast.Instant
	bytes int // of its only message, or 0 if it had several
}

// Requested notes where a request begins.
func (s *Source) Requested(first moldcast.Seq) {
	s.requests.AddBounded(moldcast.Only(first), remembered)
}

// Reject notes that the source has repeated a stored message with other bytes. It
// reports whether that is new.
func (s *Source) Reject() bool {
	isNew := !s.differs
	s.Forget()
	s.differs = true
	return isNew
}

// Forget forgets that the source has held the take, because the sender may have restarted.
func (s *Source) Forget() {
	s.equalAt = 0
	s.refusedAt = 0
	clear(s.ends[:])
}

// Differs reports whether the newest comparison has found other bytes.
func (s *Source) Differs() bool { return s.differs }

// Holds reports whether an answer was accepted within the given time before now.
func (s *Source) Holds(now moldcast.Instant, within time.Duration) bool {
	return s.equalAt != 0 && now.Sub(s.equalAt) <= within
}

// Refuse notes an answer that repeats no stored message, and is not stored. It
// returns when the present series of such answers began.
func (s *Source) Refuse(now moldcast.Instant) moldcast.Instant {
	if s.refusedAt == 0 || now.Sub(s.refusedAt) > refusalLasts {
		s.refusedAt = now
	}
	return s.refusedAt
}

// Continues reports whether a packet is the rest of an accepted answer. It must begin at the end of
// that answer. If a request began there, it may be a new answer after a join of the server.
// Two kinds of request servers may never send overlapping answers, so there it still counts:
//   - The server sends several packets for a request, which a moldtape server never does.
//   - The previous answer had one large message, and no room for this one.
func (s *Source) Continues(now moldcast.Instant, first moldcast.Seq, msgs moldcast.Messages) bool {
	i := slices.IndexFunc(s.ends[:], func(e end) bool { return e.next == first && now.Sub(e.at) <= longestPause })
	if i < 0 {
		return false
	}
	head, _ := msgs.Split(1)
	hadNoRoom := s.ends[i].bytes > 0 && s.ends[i].bytes+len(head.Framed()) > FullAnswer
	return !s.requests.Contains(first) || s.IsServer && (s.sendsSeveral || hadNoRoom)
}

// Accept notes a packet whose messages are all equal to stored ones, or are stored next.
// It returns the range that the packet shows to be of one take. first is at least 1.
func (s *Source) Accept(now moldcast.Instant, first moldcast.Seq, msgs moldcast.Messages) moldcast.Range {
	shown := moldcast.Range{First: first, Next: first + moldcast.Seq(msgs.Len())}
	if s.Continues(now, first, msgs) {
		shown.First--
		s.sendsSeveral = s.sendsSeveral || !s.requests.Contains(first)
	}
	e := end{next: shown.Next, at: now}
	if msgs.Len() == 1 {
		e.bytes = len(msgs.Framed())
	}
	i := slices.IndexFunc(s.ends[:], func(old end) bool { return old.next == e.next })
	if i < 0 {
		i = s.answered % remembered
		s.answered++
	}
	s.ends[i] = e
	s.equalAt = now
	s.refusedAt = 0
	s.Refused = moldcast.Range{}
	s.differs = false
	return shown
}
