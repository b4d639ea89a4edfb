package retransmit

import (
	"cmp"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store"
)

// Each reader lengthens the interval of polls, so that many readers need fewer writes.
const (
	pollEvery     = 10 * time.Millisecond
	pollPerReader = 50 * time.Microsecond
)

// A feed polls one recording for all its readers, so a capture never has to
// wake them. The mutex of the StreamServer guards the fields that change.
type feed struct {
	feedKey
	name    moldcast.Session
	readers int
	timer   *time.Timer
	changed chan struct{} // closed and replaced when progress changes
	progress
}

// Readers of packets or times have a feed of their own, so they never share a chunk with other readers.
type feedKey struct {
	rec     Recording
	packets bool
	times   bool
}

type progress struct {
	head  moldcast.Seq // the End of Session if that is higher
	ended bool
	moved bool // another take is the current one
}

// join returns the one feed of a key. The caller holds the mutex.
func (s *StreamServer) join(name moldcast.Session, key feedKey) *feed {
	f := s.feeds[key]
	if f == nil {
		f = &feed{feedKey: key, name: name, changed: make(chan struct{})}
		f.timer = time.AfterFunc(pollEvery, func() { s.locked(func() { s.poll(f) }) })
		s.feeds[key] = f
	}
	f.readers++
	s.poll(f)
	return f
}

// leave drops a feed after its last reader. The caller holds the mutex.
func (s *StreamServer) leave(f *feed) {
	f.readers--
	if f.readers > 0 {
		return
	}
	delete(s.feeds, f.feedKey)
	for _, key := range s.chunks.Keys() {
		if key.feed == f {
			s.chunks.Remove(key)
		}
	}
}

// poll updates a feed and schedules the next poll. The caller holds the mutex.
func (s *StreamServer) poll(f *feed) {
	moved := false
	if !f.packets { // A reader of packets wants its own take, even if that is not current.
		_, current, found := s.cfg.Recordings.Recording(f.name)
		moved = found && current != f.rec
	}
	// The head is read last, so it includes all that was stored before an end.
	end, ended := f.rec.Ended()
	_, head := f.rec.Bounds()
	if now := (progress{max(head, end), ended, moved}); now != f.progress {
		close(f.changed)
		f.progress = now
		f.changed = make(chan struct{})
	}
	if f.readers > 0 {
		f.timer.Reset(pollEvery + time.Duration(f.readers)*pollPerReader)
	}
}

const (
	// A chunk ends at every multiple of chunkMessages, or with the packet that crosses
	// it. Readers that logged in at different sequences share their chunks from there on.
	chunkMessages = 2048
	chunkBytes    = 96 << 10  // A chunk also ends when it has reached this size.
	chunkMemory   = 128 << 10 // what a chunk counts against StreamConfig.Cache
)

// A chunk holds consecutive messages as SoupBinTCP frames. The first reader that
// needs more of it extends it for all readers.
type chunk struct {
	extending *semaphore.Weighted
	first     moldcast.Seq
	content   atomic.Pointer[content]
}

type chunkKey struct {
	feed  *feed
	first moldcast.Seq
}

// content is an immutable state of a chunk. Later states begin with the same bytes.
type content struct {
	frames []byte
	next   moldcast.Seq // one past the last message
}

// nextFrames returns the frames from the reader's next message on, which is
// below the head. If that message is missing, the error is a *moldcast.HoleError.
func (r *reader) nextFrames() (content, error) {
	q := r.info.Next
	if r.chunk == nil || q/chunkMessages != r.chunk.first/chunkMessages || r.offset >= chunkBytes {
		r.chunk = r.server.chunkAt(chunkKey{r.feed, q})
		r.offset = 0
	}
	if r.chunk.content.Load().next == q {
		if err := r.extendChunk(q); err != nil {
			return content{}, err
		}
	}
	all := r.chunk.content.Load()
	unsent := content{all.frames[r.offset:], all.next}
	r.offset = len(all.frames)
	return unsent, nil
}

func (s *StreamServer) chunkAt(key chunkKey) *chunk {
	if c, ok := s.chunks.Get(key); ok {
		return c
	}
	c := &chunk{extending: semaphore.NewWeighted(1), first: key.first}
	c.content.Store(&content{next: key.first})
	earlier, _, _ := s.chunks.PeekOrAdd(key, c)
	return cmp.Or(earlier, c)
}

// extendChunk adds messages from q on, unless another reader does so first.
func (r *reader) extendChunk(q moldcast.Seq) error {
	s, c := r.server, r.chunk
	if err := c.extending.Acquire(r.ctx, 1); err != nil {
		return err
	}
	defer c.extending.Release(1)
	old := c.content.Load()
	if old.next > q {
		return nil
	}
	encode := r.feed.appendMessages
	if r.feed.packets || r.feed.times {
		encode = r.feed.appendPackets
	}
	return r.fromArchive(func(cold bool) error {
		frames, n, err := encode(old.frames, q, cold)
		if err != nil {
			return err
		}
		if n == 0 { // The message is too long for a frame.
			return &moldcast.HoleError{Hole: moldcast.Hole{Range: moldcast.Range{First: q, Next: q + 1}, Reason: moldcast.Unrecoverable}}
		}
		c.content.Store(&content{frames, q + moldcast.Seq(n)})
		s.mu.Lock()
		defer s.mu.Unlock()
		s.stats.ChunksEncoded++
		s.stats.MessagesEncoded += uint64(n)
		if cold {
			s.stats.Reads++
		}
		return nil
	})
}

var readBuffers = sync.Pool{New: func() any { return new([chunkBytes]byte) }}

// appendMessages appends messages from q on to the frames of a chunk, and returns their number.
func (f *feed) appendMessages(frames []byte, q moldcast.Seq, cold bool) ([]byte, int, error) {
	buf := readBuffers.Get().(*[chunkBytes]byte)
	defer readBuffers.Put(buf)
	stored, n, err := f.rec.Append(buf[:0], q, int(chunkMessages-q%chunkMessages), chunkBytes-len(frames), cold)
	if n == 0 {
		return nil, 0, cmp.Or(err, io.ErrNoProgress)
	}
	frames, n = soup.AppendData(slices.Grow(frames, len(stored)+n), moldcast.MessagesOf(stored, n))
	return frames, n, nil
}

// appendPackets is like appendMessages, but it appends each packet up to its end.
func (f *feed) appendPackets(frames []byte, q moldcast.Seq, cold bool) ([]byte, int, error) {
	pieces, err := f.rec.Pieces(q, cold)
	next := q
	for _, p := range pieces {
		if !p.Range().Contains(next) || next/chunkMessages != q/chunkMessages || len(frames) >= chunkBytes {
			break
		}
		p.Cut(int(next - p.First))
		if f.times {
			frames = soup.AppendTime(frames, p.Time, p.Msgs.Len())
		}
		var n int
		if f.packets {
			frames, n = soup.AppendPacket(frames, p.Msgs, p.Header)
		} else {
			frames, n = soup.AppendData(frames, p.Msgs)
		}
		next += moldcast.Seq(n)
	}
	return frames, int(next - q), err
}

// fromArchive tries memory first, so that live readers never wait for the disk.
func (r *reader) fromArchive(read func(cold bool) error) error {
	if err := read(false); !errors.Is(err, store.ErrCold) {
		return err
	}
	return r.fromDisk(func() error { return read(true) })
}

// fromDisk calls read when it is the reader's turn. Readers queue in order.
func (r *reader) fromDisk(read func() error) error {
	s := r.server
	s.locked(func() {
		s.stats.Waiting++
		s.tickets++
		r.ticket = s.tickets
	})
	err := s.disk.Acquire(r.ctx, 1)
	s.locked(func() {
		s.stats.Waiting--
		r.ticket = 0
	})
	if err != nil {
		return err
	}
	defer s.disk.Release(1)
	return read()
}
