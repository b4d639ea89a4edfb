// Package books reads the order books of a recording, at any moment.
//
// All times are the venue's own, from the messages. The first look at a day
// builds all books from the start, and stores checkpoints with the recording.
// Later looks begin at the nearest checkpoint, and build only the books they need.
package books

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/itch"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
)

// ErrNoBooks means that the messages of a recording are of another protocol.
var ErrNoBooks = errors.New("order books need Nasdaq ITCH 5.0 or IEX DEEP")

// Recording gives access to the books of a recording. It belongs to one goroutine.
type Recording struct {
	// Interval is the least number of messages between two checkpoints. Tests lower it.
	Interval uint64
	// Progress, if set, is called now and then with the sequences that are done, and their total.
	Progress func(done, total uint64)
	// NotStored says why a checkpoint could not be stored. Looks then work, but stay slow.
	NotStored error

	view  *store.View
	cfg   book.Config
	first moldcast.Stamp
}

// Open finds the protocol of a recording from its first messages. Errors wrap
// ErrNoBooks, or io.EOF if it has no message yet.
func Open(v *store.View) (*Recording, error) {
	const samples = 100
	var first moldcast.Piece
	var seen, fitting int
	rec := &Recording{Interval: 1_000_000, view: v}
	for c := v.Cursor(0); seen < samples; {
		p, err := c.Next()
		if _, isHole := errors.AsType[*moldcast.HoleError](err); isHole {
			continue
		} else if err == io.EOF && seen > 0 {
			break
		} else if err == io.EOF {
			return nil, fmt.Errorf("%v has no messages (%w)", v.Ref(), err)
		} else if err != nil {
			return nil, err
		}
		if seen == 0 {
			first = p
		}
		if feed.IsDEEP(v.Feed(), p.Header) {
			rec.cfg.Protocol = book.DEEP
		}
		for ; p.Msgs.Len() > 0; seen++ {
			if book.IsITCH(p.Msgs.Next()) {
				fitting++
			}
		}
	}
	// MoldUDP64 does not say what it carries.
	if v.Feed().Name == moldcast.DefaultFeed && fitting > seen*3/4 {
		rec.cfg = book.Config{Protocol: book.ITCH, Midnight: moldcast.StampOf(itch.Midnight(first.Time.Time().In(itch.Zone())))}
	}
	if rec.cfg.Protocol == "" {
		return nil, fmt.Errorf("%v: %w, and this %s recording has other messages", v.Ref(), ErrNoBooks, v.Feed().Name)
	}
	m, err := rec.reader(book.New(rec.cfg), Checkpoint{Seq: first.First}).Peek()
	rec.first = m.Time
	return rec, err
}

// Ref returns the name of the recording.
func (rec *Recording) Ref() store.Ref { return rec.view.Ref() }

// Span returns the venue's times of the first and the last stored message.
func (rec *Recording) Span() (first, last moldcast.Stamp) {
	const tail = 1000 // The very last message may not be the latest.
	_, head := rec.view.Bounds()
	r := rec.reader(book.New(rec.cfg), Checkpoint{Seq: head - min(head-1, tail)})
	for _, err := r.Peek(); err == nil; _, err = r.Peek() {
		r.Skip()
	}
	return rec.first, max(rec.first, r.Books.Clock)
}

// Start says where a Reader must begin. A zero field sets no limit.
type Start struct {
	Seq  moldcast.Seq   // No message from here on is applied yet.
	Time moldcast.Stamp // No message after this time is applied yet.
}

func (s Start) allows(c Checkpoint) bool {
	return (s.Seq == 0 || c.Seq <= s.Seq) && (s.Time == 0 || c.Time <= s.Time)
}

// Reader returns a Reader at the last checkpoint that start allows, or else at
// the beginning. It builds the books of some symbols, or all if none is given.
func (rec *Recording) Reader(start Start, symbols ...string) *Reader {
	cfg := rec.cfg
	if len(symbols) > 0 {
		cfg.Keep = func(symbol string) bool { return slices.Contains(symbols, symbol) }
	}
	for _, c := range slices.Backward(Checkpoints(rec.view)) {
		if !start.allows(c) {
			continue
		}
		if state, err := cache.Read(rec.view, c.File()); err == nil {
			if books, err := book.Load(cfg, state); err == nil {
				return rec.reader(books, c)
			}
		}
		cache.Remove(rec.view, c.File()) // Index builds it again.
	}
	return rec.reader(book.New(cfg), Checkpoint{Seq: 1})
}

// spacing returns the number of messages from a checkpoint to the next. Large books
// are stored less often, so that all checkpoints take about as much space as the messages.
// The 13.6 MB of 2 million orders then give a look of up to 0.8 s.
func (rec *Recording) spacing(c Checkpoint) uint64 {
	const bytesPerMessage = 8
	return max(rec.Interval, uint64(c.Bytes)/bytesPerMessage)
}

// Index stores the checkpoints that are needed to reach start quickly. What it has
// stored remains if ctx ends. If it cannot store one, it sets NotStored and returns nil.
func (rec *Recording) Index(ctx context.Context, start Start) error {
	last := Checkpoint{Seq: 1}
	end := rec.view.Extent().Next
	for _, c := range Checkpoints(rec.view) {
		if !start.allows(c) {
			end = c.Seq
			break
		}
		last = c
	}
	missing := MissingBelow(rec.view, end) - MissingBelow(rec.view, last.Seq)
	if uint64(end-last.Seq)-missing <= rec.spacing(last) || rec.NotStored != nil {
		return nil
	}
	// The first checkpoint beyond start is stored too. It tells later looks that nothing is left to do.
	r := rec.Reader(start)
	for last = r.began; start.allows(last) && rec.NotStored == nil; {
		for left := rec.spacing(last); left > 0; r.Apply() {
			m, err := r.PeekContext(ctx)
			switch {
			case err == io.EOF:
				return nil
			case err != nil:
				return err
			case m.Hole == nil:
				left--
			}
		}
		state := r.Books.Save()
		last = Checkpoint{Seq: r.Seq(), Time: r.Books.Clock, Missing: r.missing, Bytes: int64(len(state))}
		rec.NotStored = cache.Put(rec.view, last.File(), state)
	}
	return nil
}

// Message is the next message of a recording, or the next hole.
type Message struct {
	Seq     moldcast.Seq
	Time    moldcast.Stamp // of the venue; for a hole or a wrong time, the latest time before it
	Arrival moldcast.Stamp
	Hole    *moldcast.Hole // nil for a message
}

// Reader applies the messages of a recording to books, one at a time.
type Reader struct {
	Books *book.Books

	rec     *Recording
	began   Checkpoint
	cursor  *store.Cursor
	piece   moldcast.Piece // read ahead
	next    Message
	data    []byte // of next
	peeked  bool
	missing uint64 // messages below next.Seq that were not applied
	polls   uint
}

func (rec *Recording) reader(books *book.Books, c Checkpoint) *Reader {
	return &Reader{Books: books, rec: rec, began: c, cursor: rec.view.Cursor(c.Seq), next: Message{Seq: c.Seq}, missing: c.Missing}
}

// Seq returns the sequence of the next message. The books stand for all below it.
func (r *Reader) Seq() moldcast.Seq { return r.next.Seq }

// Outdated reports whether messages that the books lack have been repaired since.
func (r *Reader) Outdated() bool {
	return r.missing > 0 && r.missing > MissingBelow(r.rec.view, r.Seq())
}

// Peek returns what comes next, without applying it. It returns io.EOF until more
// is stored. If it is called again at a hole, it looks whether that has been filled.
func (r *Reader) Peek() (Message, error) {
	if r.peeked && r.next.Hole == nil {
		return r.next, nil
	}
	if r.peeked {
		r.cursor = r.rec.view.Cursor(r.Seq())
	}
	r.peeked = false
	r.next = Message{Seq: r.Seq(), Time: r.Books.Clock}
	if r.piece.Msgs.Len() == 0 {
		if err := r.read(); err != nil {
			return Message{}, err
		}
	}
	r.peeked = true
	if r.next.Hole == nil {
		r.data = r.piece.Msgs.Next()
		r.next.Time = r.Books.TimeOf(r.data)
		r.next.Arrival = r.piece.Arrival
		if r.next.Time-MaxDisorder > r.Books.Clock {
			r.next.Time = r.checkJump(r.next.Time)
		}
	}
	return r.next, nil
}

// PeekContext is Peek for long loops. From time to time it reports the progress,
// and returns the error of ctx.
func (r *Reader) PeekContext(ctx context.Context) (Message, error) {
	const every = 1 << 14
	m, err := r.Peek()
	r.polls++
	if err != nil || r.polls%every != 0 {
		return m, err
	}
	if all := r.rec.view.Extent(); r.rec.Progress != nil && all.Contains(r.Seq()) {
		r.rec.Progress(uint64(r.Seq()-all.First), all.Len())
	}
	return m, ctx.Err()
}

// checkJump returns the time of a message that is much later than all before it.
// That time is wrong as soon as most of the messages after it are much earlier.
// It would end looks and tables early, and make all later checkpoints useless.
func (r *Reader) checkJump(t moldcast.Stamp) moldcast.Stamp {
	const witnesses = 100
	c := r.rec.view.Cursor(r.Seq() + 1)
	seen, against := 0, 0
	for seen < witnesses {
		p, err := c.Next()
		if _, isHole := errors.AsType[*moldcast.HoleError](err); isHole {
			continue
		} else if err != nil {
			break // The reader gets this error too.
		}
		for ; p.Msgs.Len() > 0 && seen < witnesses; seen++ {
			switch next := r.Books.TimeOf(p.Msgs.Next()); {
			case next == r.Books.Clock: // The message may have no valid time.
			case next >= t-MaxDisorder:
				against--
			default:
				against++
				if against > 0 {
					return cmp.Or(r.Books.Clock, next)
				}
			}
		}
	}
	return t
}

// read fetches a piece, or sets the hole of next.
func (r *Reader) read() error {
	p, err := r.cursor.Next()
	if missing, isHole := errors.AsType[*moldcast.HoleError](err); isHole {
		r.next.Hole = &missing.Hole
	} else if err != nil {
		return err
	} else if p.First == r.Seq() {
		r.piece = p
		return nil
	} else { // The cursor has skipped to the first message of the recording.
		r.next.Hole = &moldcast.Hole{Range: moldcast.Range{Next: p.First}, Reason: moldcast.NotCaptured}
		r.cursor = r.rec.view.Cursor(p.First)
	}
	r.next.Hole.Range.First = r.Seq()
	return nil
}

// Apply applies what Peek has returned.
func (r *Reader) Apply() *book.Event {
	defer r.Skip()
	if r.next.Hole != nil {
		return r.Books.Lose(*r.next.Hole)
	}
	before := r.Books.Clock
	event := r.Books.Apply(r.next.Seq, r.data)
	r.Books.Clock = before // Skip advances it, by the time that Peek has checked.
	return event
}

// Skip passes what Peek has returned, without applying it.
func (r *Reader) Skip() {
	if h := r.next.Hole; h != nil {
		r.next.Seq = h.Range.Next
		r.missing += h.Range.Len()
	} else {
		r.next.Seq++
	}
	r.peeked = false
	r.Books.Clock = max(r.Books.Clock, r.next.Time)
}
