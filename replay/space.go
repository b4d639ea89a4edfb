package replay

import (
	"sync"
	"sync/atomic"

	"github.com/moldtape/moldtape/moldcast"
)

// maxSkipped bounds the list of ranges that seeks have skipped.
const maxSkipped = 256

// Space records what one stream has published in one loop. A request server must
// not answer with anything else. It is safe for concurrent use.
type Space struct {
	session moldcast.Session
	stream  int
	first   moldcast.Seq
	next    atomic.Uint64
	ended   atomic.Bool

	mu      sync.Mutex // The conductor takes it only after a seek.
	skipped moldcast.Set
}

func newSpace(session moldcast.Session, stream int, first moldcast.Seq) *Space {
	s := &Space{session: session, stream: stream, first: first}
	s.next.Store(uint64(first))
	return s
}

// Stream is the index in Config.Streams.
func (s *Space) Stream() int { return s.stream }

// First is the beginning of the stream's range.
func (s *Space) First() moldcast.Seq { return s.first }

// Published is one past the highest message sent, or First.
func (s *Space) Published() moldcast.Seq { return moldcast.Seq(s.next.Load()) }

// Ended reports whether End of Session was sent.
func (s *Space) Ended() bool { return s.ended.Load() }

// Clip returns the leading part of r that was published. It may be empty.
func (s *Space) Clip(r moldcast.Range) moldcast.Range {
	if r.Next = min(r.Next, s.Published()); s.first <= r.First && r.First < r.Next {
		s.mu.Lock()
		defer s.mu.Unlock()
		if part, skipped := s.skipped.Cut(r); !skipped {
			return part
		}
	}
	return moldcast.Range{First: r.First, Next: r.First}
}

func (s *Space) sent(r moldcast.Range, afterSeek bool) {
	next := s.Published()
	if afterSeek || r.First < next {
		s.mu.Lock()
		s.skipped.Add(moldcast.Range{First: next, Next: max(next, r.First)})
		s.skipped.Remove(r)
		if all := s.skipped.Ranges(); len(all) > maxSkipped {
			s.skipped.Add(moldcast.Range{First: all[0].First, Next: all[1].Next}) // Answering less is safe.
		}
		s.mu.Unlock()
	}
	s.next.Store(uint64(max(next, r.Next)))
}
