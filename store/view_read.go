package store

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// This file reads messages by their sequence number, for servers and for the Cursor. A read tries the tail (the newest
// packets in memory), then the cache of decoded blocks, and then a journal or a segment on disk.
//
// A server must not let one slow read delay other requests. So it first asks with cold set to false, which never touches the
// disk. If the answer is ErrCold, it queues the request, and repeats it with cold set to true.
//
// A View is one recording. v.state, which v.mu guards, says which messages it holds (ledger.Held) and in which file each one is
// (locate). v.env has the caches that the recordings of an archive share: decoded blocks, and open segments (tables).

// Block identifies the messages that one read fetches from disk. It is comparable.
type Block struct {
	view *View
	file fileID
	seqs moldcast.Range
}

// blockAt returns the Block that has the message q, without I/O. If the segment is not open, its index is unknown, and the
// result stands for the whole segment.
func (v *View) blockAt(at location, q moldcast.Seq) Block {
	if at.run != nil { // The message is in a run, the recording's part of an unsealed journal.
		return Block{v, at.run.id(), at.within.Seqs()}
	}
	b := Block{view: v, file: at.segment.id()}
	if t, ok := v.env.tables.Get(at.segment); ok {
		if e := t.Seek(q); e != nil {
			b.seqs = e.Seqs()
		}
	}
	return b
}

// Block names the disk read that the message at q needs, so that a server can
// combine requests. It is the zero Block if the message is not on disk.
func (v *View) Block(q moldcast.Seq) Block {
	v.mu.Lock()
	at, ok := v.state.locate(q)
	v.mu.Unlock()
	if !ok {
		return Block{}
	}
	return v.blockAt(at, q)
}

// Pieces returns the packets that one read yields, in sequence order. The first one
// contains q, and there may be gaps between them. The caller must not change them.
// The flag cold and the errors are those of Append.
func (v *View) Pieces(q moldcast.Seq, cold bool) ([]moldcast.Piece, error) {
	if !cold {
		return v.pieces(q, nil) // Without a reader, it answers only from memory.
	}
	return v.pieces(q, new(segment.Reader))
}

// pieces implements Pieces. If reader is nil, it does not use the disk. The mutex is not held during a read, so the file may
// be sealed or pruned meanwhile, or prove to be damaged. The message is then looked up again.
func (v *View) pieces(q moldcast.Seq, reader *segment.Reader) ([]moldcast.Piece, error) {
	// The limit is only a safeguard, because each repetition follows a change of the files.
	for range 100 {
		if v.env.closed.Load() {
			return nil, ErrClosed
		}
		at, pieces, err := v.lookUp(q)
		if err != nil || pieces != nil {
			return pieces, err
		}
		cached, _ := v.env.blocks.Get(v.blockAt(at, q))
		pieces = record.From(cached, q) // The result is nil unless a packet contains q.
		switch {
		case pieces != nil:
			return pieces, nil
		case reader == nil:
			return nil, ErrCold
		case at.run != nil:
			pieces, err = at.run.read(reader, q)
		default:
			pieces, err = at.segment.read(reader, q)
		}
		if err != nil && err != ErrStale {
			return nil, fmt.Errorf("recording %v, message %d: %w", v.ref, q, err)
		}
		pieces = record.From(pieces, q)
		if pieces != nil {
			return pieces, nil
		}
	}
	return nil, fmt.Errorf("recording %v, message %d: %w", v.ref, q, ErrStale)
}

// lookUp returns copies of the packets from q on if they are in the tail, and else their place on disk.
func (v *View) lookUp(q moldcast.Seq) (location, []moldcast.Piece, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if err := v.state.Err; errors.Is(err, compat.ErrNewer) {
		return location{}, nil, err // A later version has written lines that we cannot read, and they may put the messages in doubt.
	}
	if !v.state.ledger.Held.Contains(q) {
		return location{}, nil, v.state.ledger.MissError(q)
	}
	if rec, ok := v.state.tail.Find(q); ok {
		rec.Body = slices.Clone(rec.Body)
		return location{}, slices.Collect(rec.Packets(q)), nil
	}
	if at, ok := v.state.locate(q); ok {
		return at, nil, nil
	}
	return location{}, nil, fmt.Errorf("recording %v: message %d was not written to the journal", v.ref, q)
}

// Append appends to dst up to count consecutive messages from first on, framed
// as on the wire, in at most size bytes. A first message that is larger is
// appended alone. It returns the number of messages.
//
// If the first message is not held, the error is ErrBelow, ErrBeyond or a
// *moldcast.HoleError. Unless cold is set, Append does not read the disk. It
// then returns ErrCold, possibly after some messages, and does not allocate.
func (v *View) Append(dst []byte, first moldcast.Seq, count, size int, cold bool) (out []byte, n int, err error) {
	a := record.Answer{Framed: dst, First: first, Next: first, Count: count, Size: size} // Add advances Next, and lowers Count.
	for a.Count > 0 && err == nil {
		at, held, inTail := v.appendTail(&a)
		if inTail {
			continue
		}
		if !held && a.Next > first {
			break // The answer ends at a hole or at the newest message.
		}
		var flat *record.Flat
		flat, err = v.flatAt(at, a.Next, cold)
		if flat != nil {
			a.AddFlat(flat)
			continue
		}
		if errors.Is(err, disk.ErrUnavailable) {
			break // A second read would wait for the bucket again.
		}
		var pieces []moldcast.Piece
		pieces, err = v.Pieces(a.Next, cold)
		for len(pieces) > 0 && a.Add(pieces[0]) {
			pieces = pieces[1:]
		}
	}
	if a.Next > first && err != ErrCold {
		err = nil // The caller meets the error when it continues.
	}
	return a.Framed, int(a.Next - first), err
}

// flatAt returns the sealed block that has the message q, and reads it only if cold is set. It returns nil for a journal, and
// for a block that has gaps or damage, or whose packets are cached. Pieces deals with those.
func (v *View) flatAt(at location, q moldcast.Seq, cold bool) (*record.Flat, error) {
	if at.segment == nil || v.env.closed.Load() {
		return nil, nil
	}
	key := v.blockAt(at, q)
	cached, _ := v.env.flats.Get(key)
	if cached.Has(q) {
		return cached, nil
	}
	if _, hasPackets := v.env.blocks.Get(key); hasPackets || !cold {
		return nil, nil
	}
	t, err := at.segment.table()
	if err != nil {
		return nil, err
	}
	e := t.Seek(q)
	if e == nil || e.First > q {
		return nil, nil
	}
	// Most gaps are short, so the rest of the block is decoded only for a client that reads on, or for a second one.
	const usualGap = 128 // messages
	next := q + usualGap
	if cached != nil || q == e.First {
		next = e.Next
	}
	flat, err := t.Flat(*e, next)
	if flat != nil {
		v.env.flats.Add(Block{v, at.segment.id(), e.Seqs()}, flat)
	}
	return flat, err
}

// appendTail continues an answer with one record of the tail, if it is there. Otherwise it returns the place of the next message
// on disk, or the zero location.
func (v *View) appendTail(a *record.Answer) (at location, held, inTail bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.state.ledger.Held.Contains(a.Next) {
		return at, false, false
	}
	rec, inTail := v.state.tail.Find(a.Next)
	if inTail {
		for p := range rec.Packets(a.Next) {
			if !a.Add(p) {
				break
			}
		}
	} else if v.state.Err == nil { // Pieces decides whether the error forbids an answer.
		at, _ = v.state.locate(a.Next)
	}
	return at, true, inTail
}

// timeOf returns the time of a message next to a hole, or 0 if it is unknown.
// The index has that time unless the hole is damage.
func (v *View) timeOf(q moldcast.Seq) moldcast.Stamp {
	v.mu.Lock()
	at, _ := v.state.locate(q) // If the message is not on disk, edgeTime fails.
	v.mu.Unlock()
	if t, ok := at.edgeTime(q); ok {
		return t
	}
	const cold = true
	if pieces, err := v.Pieces(q, cold); err == nil {
		return pieces[0].Time
	}
	return 0
}

// EstimateTime returns about the time of a message, or 0 if it is not held. It does no
// I/O, and interpolates between the ends of the stored range around it.
func (v *View) EstimateTime(q moldcast.Seq) moldcast.Stamp {
	v.mu.Lock()
	st := &v.state
	at, isOnDisk := st.locate(q)
	isHeld := st.ledger.Held.Contains(q)
	newest := st.ledger.Bounds.To
	v.mu.Unlock()
	switch {
	case !isHeld:
		return 0
	case !isOnDisk:
		return newest // It is only in the tail, so it is recent.
	}
	r := at.within
	share := float64(q-r.First) / float64(max(r.Seqs().Len()-1, 1))
	return r.From + moldcast.Stamp(share*float64(r.To-r.From))
}

// CompareRecent counts the messages that are in memory with the same bytes, and
// those that are there with other bytes. Only the newest messages of an open
// Recording are in memory. It does not allocate.
func (v *View) CompareRecent(first moldcast.Seq, msgs moldcast.Messages) (same, different int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state.tail.Compare(first, msgs)
}
