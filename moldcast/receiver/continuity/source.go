package continuity

import (
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	// FullAnswer is the number of bytes of messages that every server puts into one datagram.
	FullAnswer = 1200

	remembered = 4096 // the most answers, and ranges of requests, that are kept for one source

	longestPause = 2 * time.Second // between two packets of one answer

	// A check is a request for a message that we have already stored, so that the source's bytes can be compared with ours.
	// A source holds none of our messages if it has ignored so many checks, with this pause between them.
	ignoredChecks = 5
	checkPause    = ReorderWindow / ignoredChecks
)

// A Source is what one recording knows about one source of repairs: whether it has recently held the same take (the same
// run of the sender), and where its answers have ended. The zero value knows nothing.
//
// A restarted sender may use the same numbers for other messages, so the numbers of an answer do not show its take. But a source
// takes each answer from a single take. So an answer with messages 99 and 100, both equal to ours, proves that no restart lies
// between those two.
//
// A Source has two jobs. Accept says which messages an answer proves to be of one take. Only that can end a discontinuity, a
// place where the sender may have restarted. A boundary lies between two messages, and has the number of the upper one.
// The other methods keep the messages of another take out of our holes. Package fill uses them for an answer that repeats
// no stored message:
//
//	the answer cannot be compared     NoteUncompared, NoteRefused; a stored message is requested as a check
//	the check returns equal bytes     Accept; the refused range is requested again
//	that answer follows at once       WasAcceptedWithin is true, so it is stored
type Source struct {
	// IsServer is set for a MoldUDP64 request server, whose answers are single datagrams. See Accept.
	IsServer bool

	// An answer that cannot be compared is refused, and requested again later. Accept clears these two fields.
	refused  moldcast.Range   // the missing messages of the newest answer that was not stored
	repeatAt moldcast.Instant // when those are requested again, or 0

	acceptedAt moldcast.Instant // when an answer was last accepted, or 0
	restsUntil moldcast.Instant // a second after its newest answer with other bytes, or 0 after an accepted one
	refusedAt  moldcast.Instant // of the newest refusal that was counted
	refusals   int              // counts the checks since the last accepted answer

	requests     moldcast.Set // includes the first number of each request
	sendsSeveral bool         // It has answered one request with several packets.

	ends    map[moldcast.Seq]answerEnd // by the number after each recent answer
	pending moldcast.Set               // the unproved boundaries at which one answer has ended and the next has begun
}

// An answerEnd describes an accepted answer, so that the packet after it can be recognized.
type answerEnd struct {
	at    moldcast.Instant
	bytes int // of its only message, or 0 if it had several
}

// Requested notes where a request begins.
func (s *Source) Requested(first moldcast.Seq) {
	s.requests.AddBounded(moldcast.Only(first), remembered)
}

// Reject notes that the source has repeated a stored message with other bytes. It reports whether this is the first such
// answer since an accepted one.
func (s *Source) Reject(now moldcast.Instant) bool {
	isNew := !s.Differs()
	s.Forget()
	s.restsUntil = now.Add(time.Second)
	return isNew
}

// Forget forgets that the source has held the take, because the sender may have restarted.
func (s *Source) Forget() {
	s.acceptedAt = 0
	s.refusals = 0
	clear(s.ends)
	s.pending.Clear()
}

// Differs reports whether the newest comparison has found other bytes.
func (s *Source) Differs() bool { return s.restsUntil != 0 }

// HasJustDiffered reports whether the source has sent other bytes less than a second ago.
func (s *Source) HasJustDiffered(now moldcast.Instant) bool { return now < s.restsUntil }

// HasPending reports whether a boundary waits for another answer. See Accept.
func (s *Source) HasPending() bool { return s.pending.Len() > 0 }

// WasAcceptedWithin reports whether an answer was accepted within the given time before now.
func (s *Source) WasAcceptedWithin(now moldcast.Instant, within time.Duration) bool {
	return s.acceptedAt != 0 && now.Sub(s.acceptedAt) <= within
}

// NoteUncompared notes an answer that repeats no stored message, after which the caller requests a stored one as a check.
// It reports whether the source has ignored so many checks that it holds none of our messages. Until then, PollRepeat asks
// for the refused request to be repeated.
func (s *Source) NoteUncompared(now moldcast.Instant) (holdsNone bool) {
	if s.refusals >= ignoredChecks {
		return true
	}
	if now.Sub(s.refusedAt) >= checkPause {
		s.refusedAt = now
		s.refusals++
	}
	s.repeatAt = s.refusedAt.Add(checkPause)
	return false
}

// NoteRefused remembers the missing messages of a refused answer, until one is accepted.
func (s *Source) NoteRefused(missing moldcast.Range) { s.refused = missing }

// Refused returns the range of NoteRefused, or an empty one.
func (s *Source) Refused() moldcast.Range { return s.refused }

// PollRepeat reports once that the refused range must be requested again. Until that is due, next says when it will be.
func (s *Source) PollRepeat(now moldcast.Instant) (isDue bool, next moldcast.Instant) {
	if s.repeatAt > now {
		return false, s.repeatAt
	}
	isDue = s.repeatAt != 0
	s.repeatAt = 0
	return isDue, moldcast.Never
}

// Continues reports whether a packet is the rest of an accepted answer. It must begin at the end of
// that answer, where no request has begun.
func (s *Source) Continues(now moldcast.Instant, first moldcast.Seq) bool {
	before, isEnd := s.ends[first]
	return isEnd && now.Sub(before.at) <= longestPause && !s.requests.Contains(first)
}

// adjoins reports whether a new answer begins at the end of an earlier one, and the server could not have sent an answer
// that overlaps both. That is so if it splits its answers into packets, or if the two messages together exceed FullAnswer.
//
// A moldtape server also ends an answer at a discontinuity of its own, and that end must not count. It cannot be mistaken
// for these cases: such a server never sends several packets for one request. Nor does it send a message that shares a
// discontinuity with the previous one, if the two exceed FullAnswer.
func (s *Source) adjoins(first moldcast.Seq, msgs moldcast.Messages) bool {
	before, isEnd := s.ends[first]
	head, _ := msgs.Split(1)
	hadNoRoom := before.bytes > 0 && before.bytes+len(head.Framed()) > FullAnswer
	return s.IsServer && isEnd && (s.sendsSeveral || hadNoRoom)
}

// Accept notes a packet whose messages are all equal to stored ones, or are stored next.
// It returns what the packet shows to be of one take. first is at least 1.
//
// The server may have changed its take between two answers that only adjoin. So their boundary is
// pending. It is shown when a later answer repeats the message below it, or below a series of such boundaries.
//
//	answer with 7      shows 7
//	answer with 8      adjoins it, so the boundary 8 (between 7 and 8) is pending, and is excluded by Shown.Declared
//	7 is sent again    shows 7 and 8, because the server had the same take before and after it sent 8
func (s *Source) Accept(now moldcast.Instant, first moldcast.Seq, msgs moldcast.Messages) Shown {
	next := first + moldcast.Seq(msgs.Len())
	shown := Shown{First: first, Next: next}
	if above, isPending := s.pending.Cut(moldcast.Range{First: next, Next: math.MaxUint64}); isPending {
		// This packet repeats the message below pending boundaries.
		shown.Next = above.Next
		s.pending.Remove(above)
	}
	switch {
	case s.Continues(now, first): // One answer has both this packet and the message before it.
		shown.First--
		s.sendsSeveral = true
	case s.adjoins(first, msgs):
		shown.First--
		shown.Declared = moldcast.Range{First: first - 1, Next: first + 1} // This excludes the pending boundary from the proof.
		s.pending.Add(moldcast.Only(first))
	}
	delete(s.ends, first)
	if s.ends == nil || len(s.ends)+s.pending.Len() > remembered {
		s.ends = map[moldcast.Seq]answerEnd{}
		s.pending.Clear() // That only costs more requests.
	}
	e := answerEnd{at: now}
	if msgs.Len() == 1 {
		e.bytes = len(msgs.Framed())
	}
	s.ends[next] = e
	s.acceptedAt = now
	s.refusals = 0
	s.restsUntil = 0
	s.refused = moldcast.Range{}
	s.repeatAt = 0
	return shown
}
