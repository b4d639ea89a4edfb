package replay

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store/steady"
)

const (
	minChunks  = 16      // of a read-ahead
	chunkBytes = 1 << 20 // of the datagrams of a chunk, unless Config.ReadAhead is small
	chunkItems = 4096    // most items of a chunk

	repackWait = time.Millisecond       // most real time that a message waits for a fuller packet
	holePoll   = 200 * time.Millisecond // interval of the checks whether a hole was filled

	afterEnd moldcast.Stamp = math.MaxInt64 // the time of a track that has ended
)

// A chunk passes many items to the conductor with one channel operation.
type chunk struct {
	items []item
	arena []byte // holds their datagrams
}

// An origin says where a stream starts: at which sequence number, and from which time on its control packets are sent (see
// Stream.Since). It may read the disk.
type origin func(stream int) (moldcast.Seq, moldcast.Stamp, error)

// readAhead is the goroutine that keeps the disk away from the conductor, which has to send each packet on time. It reads
// all streams, merges their items by time, and passes them on as finished datagrams. A track reads one stream,
// and its head is its next item: a packet, a heartbeat, a hole (missing messages) or the end.
//
// A fixed number of chunks circulates, so the memory is bounded and the conductor never allocates:
//
//	free ──▶ readAhead fills current ──▶ ready ──▶ the conductor sends ──▶ free
//
// A seek or a new loop replaces the whole readAhead.
//
// windows has a RetransmitWindow for each stream, from which the request servers learn how far that stream was sent. To
// repack is to join recorded messages into fuller packets.
type readAhead struct {
	player  *Player
	streams []Stream // of this loop
	windows []*RetransmitWindow
	clock   steady.Clock
	current chunk
	cancel  context.CancelFunc

	ready, free chan chunk  // each has room for all chunks
	err         error       // set before ready is closed
	full        atomic.Bool // no more can be read for now, so the clock of the replay may start
	starving    atomic.Bool // the conductor has run out of items, so even a partial chunk is passed on
}

// startReadAhead reuses the memory of spare, which may have fewer chunks than it needs.
func (p *Player) startReadAhead(from origin, speed float64, spare []chunk) *readAhead {
	ctx, cancel := context.WithCancel(context.Background())
	chunks := max(minChunks, p.cfg.ReadAhead/chunkBytes)
	r := &readAhead{player: p, streams: *p.streams.Load(), windows: *p.windows.Load(), cancel: cancel, ready: make(chan chunk, chunks), free: make(chan chunk, chunks)}
	for _, c := range append(spare, make([]chunk, chunks)...)[:chunks] {
		r.free <- c
	}
	go func() {
		r.err = r.run(ctx, from, speed)
		r.push() // Packets before an error are still sent.
		r.full.Store(true)
		close(r.ready)
		p.wakeUp()
	}()
	return r
}

// close stops the goroutine and waits until it no longer reads. It returns the chunks that have memory.
func (r *readAhead) close() (spare []chunk) {
	r.cancel()
	for c := range r.ready {
		spare = append(spare, c)
	}
	for range len(r.free) {
		spare = append(spare, <-r.free)
	}
	return slices.DeleteFunc(spare, func(c chunk) bool { return c.items == nil })
}

// newTrack opens the stream i at its origin.
func (r *readAhead) newTrack(i int, from origin, speed float64) (*track, error) {
	cfg := &r.player.cfg
	f := &track{Stream: &r.streams[i], index: i, repack: cfg.Packets == Repack, repackSpan: math.MaxUint64}
	f.repackSize = moldcast.PayloadSize(cfg.MTU) - moldcast.HeaderSize
	first, since, err := from(i)
	if err != nil {
		return nil, err
	}
	first = min(max(first, f.Range.First), f.Range.Next)
	// Only a replay that follows the recorded times has to limit repacking by time, and can send the recorded heartbeats.
	followsRecordedTimes := !cfg.Pace.Max && cfg.Pace.Rate == 0
	if followsRecordedTimes {
		f.repackSpan = uint64(float64(repackWait) * speed) // repackWait, converted to recorded time
		// A stream in a venue's own format (a native one) reads its heartbeats itself. With MaxIdle, pauses are shortened,
		// so the heartbeats are generated instead.
		if f.controls != nil && !f.Native() && cfg.Pace.MaxIdle == 0 {
			f.heartbeats.src = f.controls(first)
		}
	}
	return f, f.begin(&r.clock, first, since)
}

// run merges the streams by time, and by their order where times are equal.
func (r *readAhead) run(ctx context.Context, from origin, speed float64) error {
	var tracks []*track
	// heads has the time of the next item of each track. Such a time is kept below afterEnd, which marks a finished track.
	heads := ordered.NewEarliest[moldcast.Stamp](len(r.streams))
	for i, s := range r.streams {
		f, err := r.newTrack(i, from, speed)
		if err != nil {
			return fmt.Errorf("session %s: %w", s.Session, err)
		}
		tracks = append(tracks, f)
		heads.Set(i, min(f.head.time, afterEnd-1))
	}
	r.publishPositions(tracks)
	for heads.Time() != afterEnd {
		f := tracks[heads.Source()]
		err := r.add(ctx, f)
		switch {
		case err != nil: // It is returned below.
		case f.head.kind == end:
			heads.Set(f.index, afterEnd)
			continue
		case f.head.kind == hole && r.player.cfg.OnHole == Wait:
			err = r.waitForFill(ctx, f)
		default:
			err = f.advance()
		}
		if err != nil {
			return fmt.Errorf("session %s: %w", f.Session, err)
		}
		heads.Set(f.index, min(f.head.time, afterEnd-1))
	}
	return nil
}

// publishPositions tells the request servers where the streams continue. That cannot wait for their next packets, because
// the replay may be paused.
//
// After restarts of the recorded sender, a channel has several streams. The one that is passed to makeCurrent last answers
// its requests. That must be the stream that sends next, or the latest one if all have ended.
func (r *readAhead) publishPositions(tracks []*track) {
	tracks = slices.SortedStableFunc(slices.Values(tracks), func(a, b *track) int { return cmp.Compare(a.head.time, b.head.time) })
	for _, f := range tracks { // The latest stream wins.
		r.player.makeCurrent(r.windows[f.index], f.head.First+f.shift)
	}
	for _, f := range slices.Backward(tracks) { // The earliest stream that has not ended overrides it.
		if f.head.kind != end {
			r.player.makeCurrent(r.windows[f.index], f.head.First+f.shift)
		}
	}
}

// add copies the next item of a track into the current chunk. It blocks while no chunk is free.
func (r *readAhead) add(ctx context.Context, f *track) error {
	c, it := &r.current, f.head
	it.Range = f.onWire(it.Range)
	hasRoom := len(c.items) < cap(c.items) && len(c.arena)+moldcast.HeaderSize+len(it.data) <= cap(c.arena)
	if !hasRoom {
		r.push()
		if len(r.free) == 0 {
			r.becomeFull()
		}
		select {
		case *c = <-r.free:
		case <-ctx.Done():
			return ctx.Err()
		}
		c.items = slices.Grow(c.items[:0], chunkItems)
		c.arena = slices.Grow(c.arena[:0], max(r.player.cfg.ReadAhead/cap(r.free), 2*moldcast.MaxDatagram))
	}
	at := len(c.arena)
	if it.kind == packet && f.encoder == nil { // A MoldUDP64 packet still lacks its header.
		c.arena = moldcast.AppendHeader(c.arena, r.windows[it.stream].session, it.First, uint16(it.Len()))
	}
	c.arena = append(c.arena, it.data...)
	it.data = c.arena[at:]
	c.items = append(c.items, it)
	if r.starving.Load() {
		r.push()
	}
	return ctx.Err()
}

// becomeFull tells the conductor that no more can be read ahead for now, so that it need not wait any longer.
func (r *readAhead) becomeFull() {
	if !r.full.Swap(true) {
		r.player.wakeUp()
	}
}

// push passes the current chunk to the conductor.
func (r *readAhead) push() {
	if len(r.current.items) > 0 {
		r.starving.Store(false)
		r.ready <- r.current
		r.current = chunk{}
		if r.streams[0].isRepeat { // The previous loop has warmed the caches, and a pause between two loops would lower the rate.
			r.becomeFull()
		}
		r.player.wakeUp()
	}
}

// waitForFill polls the recording until another process has filled the hole at the head of a track.
func (r *readAhead) waitForFill(ctx context.Context, f *track) error {
	r.push()
	r.becomeFull()
	for f.head.kind == hole {
		if err := mcast.Sleep(ctx, holePoll); err != nil {
			return err
		}
		if err := f.restart(); err != nil {
			return err
		}
	}
	return nil
}
