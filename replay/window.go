package replay

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// maxSkipped bounds the list of ranges that seeks have skipped.
const maxSkipped = 256

// RetransmitWindow limits what the request servers of a replay may resend. The recording has the whole day, but a venue can
// only resend what it has already sent. So the window records what one stream has published in one loop (pass) of
// the replay:
//
//	first        Range.First                                 Published
//	  │  served    │  served  │ skipped by a seek │  served    │  not sent yet
//
// Messages before the replayed range are served too, as they would be for a receiver that joins the venue late.
//
// It implements retransmit.View, and is safe for concurrent use. The conductor, which is the sending goroutine of a Player,
// writes it, and the servers read it. losses.go has the methods that account for dropped messages.
type RetransmitWindow struct {
	session     moldcast.Session
	view        *store.View
	numbering   numbering    // All other fields have the numbers on the wire.
	servedLimit uint64       // only this many of the newest messages are served; 0 is all
	first       moldcast.Seq // the lowest message that is served
	servers     string       // the channel whose own servers answer the requests; "" for the shared servers
	channel     string
	raw         bool          // The packets have no sequence numbers, so nothing can be requested.
	begun       bool          // A message was published. Only the conductor uses it.
	next        atomic.Uint64 // one past the highest message that was sent
	position    atomic.Uint64 // the next message to be sent; below next after a seek backwards
	ended       atomic.Bool

	everOffered boundedSet // the messages that were given to lines that may drop them; only the conductor uses it

	// The conductor sets these before it sends a batch.
	sending atomic.Uint64 // one past the last message of the batch; see Await
	recency atomic.Uint64 // of several windows that fit a request, the one with the highest value answers

	mu      sync.Mutex   // The conductor takes it only after a seek or a loss.
	skipped moldcast.Set // messages below Published that a seek has jumped over

	dropped                 uint64     // how many messages were lost on all lines
	unrequested, unanswered boundedSet // the dropped messages that were not requested yet, and those not resent yet
	resent                  boundedSet // all messages that were resent, even if they were never dropped
}

func newRetransmitWindow(session moldcast.Session, first moldcast.Seq) *RetransmitWindow {
	s := &RetransmitWindow{session: session, first: first}
	s.Publish(first)
	return s
}

// NewRetransmitWindow returns the RetransmitWindow of a stream that has sent nothing yet.
func NewRetransmitWindow(stream *Stream) *RetransmitWindow {
	s := newRetransmitWindow(stream.Session, stream.sentRange().First)
	s.numbering = stream.numbering
	s.view = stream.View
	s.servers = stream.Servers
	if s.view != nil {
		s.first = min(s.first, s.view.Extent().First)
		s.channel = s.view.Ref().Channel
		s.raw = stream.isUnnumbered()
	}
	return s
}

// Publish lets s serve the messages below next. It is for a RetransmitWindow that no Player owns.
func (s *RetransmitWindow) Publish(next moldcast.Seq) {
	s.next.Store(uint64(next))
	s.position.Store(uint64(next))
}

// Position returns the next message to be sent. Unlike Published, it follows a seek backwards. It moves past a packet
// before the packet is sent, so a snapshot at this position is never older than what a receiver has seen.
func (s *RetransmitWindow) Position() moldcast.Seq { return moldcast.Seq(s.position.Load()) }

// Published returns one past the highest message that was sent. Before the first one, it is the start of the range.
func (s *RetransmitWindow) Published() moldcast.Seq { return moldcast.Seq(s.next.Load()) }

// Ended reports whether End of Session was sent.
func (s *RetransmitWindow) Ended() bool { return s.ended.Load() }

// Clip returns the leading part of r that was published. It may be empty.
func (s *RetransmitWindow) Clip(r moldcast.Range) moldcast.Range {
	r.Next = min(r.Next, s.Published())
	if s.first <= r.First && r.First < r.Next {
		s.mu.Lock()
		defer s.mu.Unlock()
		if part, skipped := s.skipped.Cut(r); !skipped {
			return part
		}
	}
	return moldcast.Range{First: r.First, Next: r.First}
}

// Bounds returns the first message that may be served, and Published.
func (s *RetransmitWindow) Bounds() (first, head moldcast.Seq) {
	first, head = s.first, s.Published()
	if s.servedLimit > 0 && uint64(head-first) > s.servedLimit {
		first = head - moldcast.Seq(s.servedLimit)
	}
	return first, head
}

// expired returns the messages that Config.RequestWindow no longer lets s serve.
func (s *RetransmitWindow) expired() moldcast.Range {
	oldest, _ := s.Bounds()
	return moldcast.Range{First: s.first, Next: oldest}
}

// Append appends up to count published messages from first on to dst, in at most size bytes. It reads the disk only if cold
// is set; see store.View.Append. It reports a hole for a message that a seek has skipped, or that has left the window.
func (s *RetransmitWindow) Append(dst []byte, first moldcast.Seq, count, size int, cold bool) ([]byte, int, error) {
	r := s.Clip(moldcast.Range{First: first, Next: first + moldcast.Seq(count)})
	if lowest, _ := s.Bounds(); first < lowest || r.Empty() {
		r.Next = first + 1
		return dst, 0, &moldcast.HoleError{Hole: moldcast.Hole{Range: r, Reason: moldcast.NotCaptured}}
	}
	return s.view.Append(dst, first, int(r.Len()), size, cold)
}

// Covers returns the longest leading part of r that seeks have either skipped entirely or not at all. published is false if
// they have skipped that part.
func (s *RetransmitWindow) Covers(r moldcast.Range) (part moldcast.Range, published bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	part, skipped := s.skipped.Cut(r)
	return part, !skipped
}

// Await waits up to a second for those messages below next that are being sent.
// A receiver can request them before the call that sends them has returned.
func (s *RetransmitWindow) Await(next moldcast.Seq) {
	next = min(next, moldcast.Seq(s.sending.Load()))
	for began := time.Now(); s.Published() < next && time.Since(began) < time.Second; {
		time.Sleep(100 * time.Microsecond)
	}
}

// UpToDiscontinuity returns the leading part of r within which the recorded sender is known not to have restarted.
func (s *RetransmitWindow) UpToDiscontinuity(r moldcast.Range) moldcast.Range {
	return s.view.UpToDiscontinuity(r)
}

// Block names the disk read that the message q needs, so that a server can combine requests.
func (s *RetransmitWindow) Block(q moldcast.Seq) any { return s.view.Block(q) }

// sent records that the messages r were published. afterSeek says that they are the first ones since a seek. Messages that
// a seek has jumped over count as skipped until they are sent after all.
func (s *RetransmitWindow) sent(r moldcast.Range, afterSeek bool) {
	next := s.Published()
	hasSkipped := afterSeek && s.begun // A seek before the first message only moves the beginning.
	s.begun = s.begun || !r.Empty()
	isBehind := r.First < next // After a seek backwards, r may have messages that were skipped before.
	if hasSkipped || isBehind {
		s.mu.Lock()
		s.skipped.Add(moldcast.Range{First: next, Next: max(next, r.First)})
		s.skipped.Remove(r)
		if all := s.skipped.Ranges(); len(all) > maxSkipped {
			s.skipped.Add(moldcast.Range{First: all[0].First, Next: all[1].Next}) // It merges two ranges, because serving less is safe.
		}
		s.mu.Unlock()
	}
	s.next.Store(uint64(max(next, r.Next)))
}

// Session returns the name under which the messages are published.
func (s *RetransmitWindow) Session() moldcast.Session { return s.session }

// View returns the recording.
func (s *RetransmitWindow) View() *store.View { return s.view }

// makeCurrent sets the position of a stream, and makes its window the one that answers the requests for its channel.
func (p *Player) makeCurrent(s *RetransmitWindow, position moldcast.Seq) {
	s.position.Store(uint64(position))
	s.recency.Store(p.recency.Add(1))
}
