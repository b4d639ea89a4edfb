package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

// Block identifies the messages that one read fetches from disk. It is
// comparable.
type Block struct {
	view *View
	file uint64 // the number of the journal or segment
	seqs moldcast.Range
}

// location says where a message lies: in a run or in a segment.
type location struct {
	run     *run
	segment *segment
	within  timedRange // consecutive messages around it in the same file
}

// locate finds an intact copy of q on disk. The caller holds the mutex.
func (v *View) locate(q moldcast.Seq) (at location, ok bool) {
	for _, r := range v.runs {
		if r.held.Contains(q) {
			return location{run: r, within: r.seek(q).timedRange}, true
		}
	}
	// A later segment is preferred, because it holds the result of a repair. Among
	// nodes the lowest rank is preferred, so that the times come from one clock.
	const ranks = ^uint64(1<<rankShift - 1)
	for _, p := range v.places.near(moldcast.Range{First: q, Next: q + 1}) {
		if q < p.Next && !p.segment.damaged.Contains(q) && (!ok || p.segment.Number^ranks > at.segment.Number^ranks) {
			at, ok = location{segment: p.segment, within: p.timedRange}, true
		}
	}
	return at, ok
}

// blockAt names the read for q without I/O. For a segment that is not open, the
// name stands for the whole segment.
func (v *View) blockAt(at location, q moldcast.Seq) Block {
	if at.run != nil {
		return Block{v, at.run.journal.number, at.within.seqs()}
	}
	b := Block{view: v, file: at.segment.Number}
	if t, ok := v.archive.tables.Get(at.segment); ok {
		if e := t.seek(q); e != nil {
			b.seqs = e.seqs()
		}
	}
	return b
}

// Block names the disk read that the message at q needs, so that a server can
// combine requests. It is the zero Block if the message is not on disk.
func (v *View) Block(q moldcast.Seq) Block {
	v.mu.Lock()
	at, ok := v.locate(q)
	v.mu.Unlock()
	if !ok {
		return Block{}
	}
	return v.blockAt(at, q)
}

// from returns the pieces beginning with the one that contains q, or nil.
func from(pieces []moldcast.Piece, q moldcast.Seq) []moldcast.Piece {
	i := sort.Search(len(pieces), func(i int) bool { return pieces[i].Range().Next > q })
	if i == len(pieces) || pieces[i].First > q {
		return nil
	}
	return pieces[i:]
}

// pieces returns packets in sequence order, possibly with gaps. The first one
// contains q. The caller must not change them. Errors are those of Append.
func (v *View) pieces(q moldcast.Seq, cold bool) ([]moldcast.Piece, error) {
	// Each repetition follows a change: a copy was damaged, sealed or removed.
	for range 100 {
		if v.archive.closed.Load() {
			return nil, ErrClosed
		}
		at, pieces, err := v.lookUp(q)
		if err != nil || pieces != nil {
			return pieces, err
		}
		cached, _ := v.archive.blocks.Get(v.blockAt(at, q))
		switch pieces = from(cached, q); {
		case pieces != nil:
			return pieces, nil
		case !cold:
			return nil, ErrCold
		case at.run != nil:
			pieces, err = at.run.read(q)
		default:
			pieces, err = at.segment.read(q)
		}
		if err != nil && err != errStale {
			return nil, fmt.Errorf("session %v, message %d: %w", v.ref, q, err)
		}
		if pieces = from(pieces, q); pieces != nil {
			return pieces, nil
		}
	}
	return nil, fmt.Errorf("session %v, message %d: %w", v.ref, q, errStale)
}

// Pieces returns the packets that one read yields, from q on. There may be gaps
// between them, and the first may begin below q. The caller must not change them.
// The flag cold and the errors are those of Append.
func (v *View) Pieces(q moldcast.Seq, cold bool) ([]moldcast.Piece, error) { return v.pieces(q, cold) }

// lookUp returns copies of the packets from q on if they are in the tail, and
// else their place on disk.
func (v *View) lookUp(q moldcast.Seq) (location, []moldcast.Piece, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.ledger.held.Contains(q) {
		return location{}, nil, v.ledger.missError(q)
	}
	if rec, ok := v.tail.find(q); ok {
		rec.body = slices.Clone(rec.body)
		return location{}, slices.Collect(rec.packets(q)), nil
	}
	if at, ok := v.locate(q); ok {
		return at, nil, nil
	}
	return location{}, nil, fmt.Errorf("session %v: message %d was not written to the journal", v.ref, q)
}

// read fetches the extent that contains q, and marks what is damaged in it.
func (r *run) read(q moldcast.Seq) ([]moldcast.Piece, error) {
	e, ok := r.extentAt(q)
	if !ok {
		return nil, errStale
	}
	pieces, err := r.journal.pieces(e, nil)
	if err == nil {
		r.markDamaged(unreadable(e.seqs(), pieces))
		r.view.archive.blocks.Add(Block{r.view, r.journal.number, e.seqs()}, pieces)
	}
	return pieces, err
}

// lostForGood reports whether a failed read of a segment means damage. Other
// errors, such as a missing permission, say nothing about the data.
func lostForGood(err error) bool { return notExist(err) || errors.Is(err, unix.EIO) }

// read fetches the block that contains q, or marks it as damaged.
func (s *segment) read(q moldcast.Seq) (pieces []moldcast.Piece, err error) {
	suspect := onward(0)
	t, err := s.table()
	if err != nil && !notExist(err) {
		return nil, err // The next read tries again.
	}
	if err == nil {
		switch e := t.seek(q); {
		case e == nil:
			suspect = onward(q)
		case e.First > q:
			suspect = moldcast.Range{First: q, Next: e.First}
		default:
			suspect = e.seqs()
			if pieces, err = t.pieces(*e, nil); notExist(err) { // An open object can vanish.
				err = s.explain(err)
			}
		}
	}
	if err != nil && !lostForGood(err) {
		return nil, err
	}
	if from(pieces, q) != nil {
		s.view.archive.blocks.Add(Block{s.view, s.Number, suspect}, pieces)
		return pieces, nil
	}
	s.forget() // The object may be restored, and the cache would outlive this process.
	for _, lost := range s.markDamaged(suspect) {
		s.view.logDamage(s.name(), lost)
	}
	return nil, nil
}

// table returns the open file of the segment, or errStale if it was pruned.
func (s *segment) table() (*table, error) {
	a := s.view.archive
	if t, ok := a.tables.Get(s); ok {
		return t, nil
	}
	t, err := openTable(s.open, s.Magic)
	if err != nil {
		return nil, s.explain(err)
	}
	if other, ok, _ := a.tables.PeekOrAdd(s, t); ok {
		t.close()
		t = other
	}
	if s.removed.Load() || a.closed.Load() {
		a.tables.Remove(s)
	}
	return t, nil
}

// explain turns the error for a missing file into errStale if it was pruned.
func (s *segment) explain(err error) error {
	if notExist(err) && s.view.readManifest() == nil {
		if err := s.noteRemoval(); err != nil {
			return err
		} else if s.removed.Load() {
			return errStale
		}
	}
	if err == nil {
		return nil
	}
	return cmp.Or(s.view.archive.dir.checkPresent(), err)
}

// markDamaged stops the use of the segment within a range. It returns the
// messages that thereby become holes.
func (s *segment) markDamaged(within moldcast.Range) (lost []moldcast.Range) {
	v := s.view
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, p := range v.places.near(within) {
		if p.segment != s {
			continue
		}
		for part := range parts(&s.damaged, p.seqs().Intersect(within), false) {
			s.damaged.Add(part)
			v.loseCopy(part)
			lost = append(lost, v.ledger.held.Missing(part)...)
		}
	}
	return lost
}

// answer collects consecutive messages up to a count and a size.
type answer struct {
	out         []byte
	first, next moldcast.Seq
	count, size int // what is left of the limits
}

// add appends what fits of p, and reports whether the following packet may fit.
func (a *answer) add(p moldcast.Piece) bool {
	if p.First > a.next {
		return false
	}
	msgs := clip(p, onward(a.next)).Msgs
	if msgs.Len() > a.count || len(msgs.Framed()) > a.size {
		n := msgs.Fit(a.count, a.size)
		if a.next == a.first {
			n = max(n, 1)
		}
		msgs, _ = msgs.Split(n)
		a.count = n
	}
	a.out = append(a.out, msgs.Framed()...)
	a.next += moldcast.Seq(msgs.Len())
	a.count -= msgs.Len()
	if a.size -= len(msgs.Framed()); a.size < moldcast.LengthSize {
		a.count = 0
	}
	return a.count > 0
}

// Append appends to dst up to count consecutive messages from first on, framed
// as on the wire, in at most size bytes. A first message that is larger is
// appended alone. It returns the number of messages.
//
// If the first message is not held, the error is ErrBelow, ErrBeyond or a
// *moldcast.HoleError. Unless cold is set, Append does not read the disk. It
// then returns ErrCold, possibly after some messages, and does not allocate.
func (v *View) Append(dst []byte, first moldcast.Seq, count, size int, cold bool) (out []byte, n int, err error) {
	a := answer{out: dst, first: first, next: first, count: count, size: size}
	for a.count > 0 && err == nil {
		held, inTail := v.appendTail(&a)
		if inTail {
			continue
		}
		if !held && a.next > first {
			break
		}
		var pieces []moldcast.Piece
		pieces, err = v.pieces(a.next, cold)
		for len(pieces) > 0 && a.add(pieces[0]) {
			pieces = pieces[1:]
		}
	}
	if a.next > first && err != ErrCold {
		err = nil // The caller meets the error when it continues.
	}
	return a.out, int(a.next - first), err
}

// appendTail continues an answer with one record of the tail, if it is there.
func (v *View) appendTail(a *answer) (held, inTail bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.ledger.held.Contains(a.next) {
		return false, false
	}
	rec, inTail := v.tail.find(a.next)
	if inTail {
		for p := range rec.packets(a.next) {
			if !a.add(p) {
				break
			}
		}
	}
	return true, inTail
}

// compareBuffers keeps Compare from allocating. An import calls it for each packet.
var compareBuffers = sync.Pool{New: func() any { return new([2048]byte) }}

// Comparison counts the messages that equal, or differ from, stored ones.
type Comparison struct {
	Same, Different int
	At              moldcast.Seq // the first one that differs
}

// Compare compares m with the stored messages from first on. Unless cold is set,
// it returns ErrCold instead of reading the disk.
func (v *View) Compare(first moldcast.Seq, m moldcast.Messages, cold bool) (c Comparison, err error) {
	buf := compareBuffers.Get().(*[2048]byte)
	defer compareBuffers.Put(buf)
	for at := first; m.Len() > 0; {
		framed, n, err := v.Append(buf[:0], at, m.Len(), len(buf), cold)
		if _, hole := errors.AsType[*moldcast.HoleError](err); hole || err == ErrBelow {
			m.Next()
			at++
			continue
		}
		if err == ErrBeyond {
			break
		}
		if err != nil {
			return c, err
		}
		for stored := moldcast.MessagesOf(framed, n); stored.Len() > 0; at++ {
			if bytes.Equal(stored.Next(), m.Next()) {
				c.Same++
			} else {
				c.Different, c.At = c.Different+1, cmp.Or(c.At, at)
			}
		}
	}
	return c, nil
}

// timeOf returns the time of a message next to a hole, or 0 if it is unknown.
// The index has that time unless the hole is damage.
func (v *View) timeOf(q moldcast.Seq) moldcast.Stamp {
	v.mu.Lock()
	at, ok := v.locate(q)
	v.mu.Unlock()
	switch {
	case ok && q == at.within.First:
		return at.within.From
	case ok && q == at.within.Next-1:
		return at.within.To
	}
	if pieces, err := v.pieces(q, true); err == nil {
		return pieces[0].Time
	}
	return 0
}
