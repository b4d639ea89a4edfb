package retransmit

import (
	"cmp"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store"
)

// Many clients of a StreamServer read the same messages, for example when all applications of a site restart together. To
// read and encode each message only once, the server caches its SoupBinTCP frames in chunks, and each reader writes the
// same bytes to its own connection. A reader is the server's state for one client.
//
// Readers that log in at the messages 100 and 700 begin with a chunk each. Both chunks end before message 2048, and from
// there on the two readers share their chunks.
//
// r.info.Next is the next message that a reader must send. r.shared is its recording together with the kind of frames that it
// has requested, so only readers that need the same bytes share a chunk. s.chunks evicts the least recently used chunk.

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
	extending *semaphore.Weighted // a lock for which a reader stops waiting when its connection ends
	first     moldcast.Seq
	content   atomic.Pointer[content]
}

// A chunkKey identifies a chunk by its recording and its first message.
type chunkKey struct {
	shared *sharedRecording
	first  moldcast.Seq
}

// content is the state of a chunk at one time. It is immutable, so readers use it without a lock. A later state begins with
// the same bytes, so a reader's offset stays valid.
type content struct {
	frames []byte
	next   moldcast.Seq // one past the last message
}

// nextFrames returns the frames from the reader's next message on, which must be below the end of the stored messages. If
// that message is missing, the error is a *moldcast.HoleError. r.offset counts the bytes of r.chunk that were returned
// before.
func (r *reader) nextFrames() (content, error) {
	q := r.info.Next
	needsChunk := r.chunk == nil || q/chunkMessages != r.chunk.first/chunkMessages || r.offset >= chunkBytes
	if needsChunk {
		r.chunk = r.server.chunkAt(chunkKey{r.shared, q})
		r.offset = 0
	}
	if hasSentAll := r.chunk.content.Load().next == q; hasSentAll {
		if err := r.extendChunk(q); err != nil {
			return content{}, err
		}
	}
	all := r.chunk.content.Load()
	unsent := content{all.frames[r.offset:], all.next}
	r.offset = len(all.frames)
	return unsent, nil
}

// chunkAt returns the cached chunk of a key, or adds an empty one. If two readers add one at once, both get the same.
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
	encode := r.shared.appendMessages
	if r.shared.packets || r.shared.times { // The readers have requested packet boundaries or arrival times.
		encode = r.shared.appendPackets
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

// appendMessages appends messages from q on to the frames of a chunk, and returns their number. It may read the disk only if
// cold is set.
func (f *sharedRecording) appendMessages(frames []byte, q moldcast.Seq, cold bool) ([]byte, int, error) {
	buf := readBuffers.Get().(*[chunkBytes]byte)
	defer readBuffers.Put(buf)
	stored, n, err := f.rec.Append(buf[:0], q, int(chunkMessages-q%chunkMessages), chunkBytes-len(frames), cold) // up to both limits of the chunk
	if n == 0 {
		return nil, 0, cmp.Or(err, io.ErrNoProgress)
	}
	frames, n = soup.AppendData(slices.Grow(frames, len(stored)+n), moldcast.MessagesOf(stored, n))
	return frames, n, nil
}

// appendPackets is appendMessages for readers that have requested packet boundaries or times. It appends whole packets, so
// the chunk may end a little beyond its limits.
func (f *sharedRecording) appendPackets(frames []byte, q moldcast.Seq, cold bool) ([]byte, int, error) {
	pieces, err := f.rec.Pieces(q, cold)
	next := q
	for _, p := range pieces {
		isChunkFull := next/chunkMessages != q/chunkMessages || len(frames) >= chunkBytes
		if followsGap := !p.Range().Contains(next); followsGap || isChunkFull {
			break
		}
		p.Cut(int(next - p.First)) // Drop its messages before next.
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

// fromArchive calls read with cold false, which uses only memory. Only if that is not enough does the reader queue for the
// disk, and call read with cold true. So live readers never wait behind those that read old messages.
func (r *reader) fromArchive(read func(cold bool) error) error {
	if err := read(false); !errors.Is(err, store.ErrCold) {
		return err
	}
	return r.fromDisk(func() error { return read(true) })
}

// fromDisk calls read when it is the reader's turn. Readers queue in order. The ticket only serves to report the reader's
// place in that queue.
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
