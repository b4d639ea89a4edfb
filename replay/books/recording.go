// Package books reads the order books of a recording, at any moment.
//
// A book at 15:00 depends on every message since the morning. So the first query of a day, which is called a look,
// builds all books from the start, and saves their state from time to time as a [Checkpoint] in the recording's cache.
// Later looks begin at the nearest checkpoint, and build only the books they need. A [Keeper] does the work of the
// first look in advance.
//
// [Opener.Open] returns a [Recording]. Its method At returns one look, and Reader steps through the messages.
// [Images] copies all books for snapshot services. Times are the venue's own or those of arrival; see [Clock].
package books

import (
	"context"
	"io"
	"math"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/span"
)

const defaultInterval = 1_000_000 // see Recording.Interval

// Recording gives access to the books of a recording. It belongs to one goroutine.
type Recording struct {
	// Clock gives the meaning of all times in calls, and of Message.Time. Open sets it to Venue.
	Clock Clock
	// Interval is the least number of messages between two checkpoints. Tests lower it.
	Interval uint64
	// Progress, if set, is called now and then with the sequences that are done, and their total.
	Progress func(done, total uint64)
	// NotStored says why a checkpoint could not be stored. Looks then work, but stay slow.
	NotStored error
	// TimesStored says that a scan of the venue's times has stored a result, so an interrupted look has made progress.
	TimesStored bool
	// IgnoredHalt says that the books of the last look or table have ignored a halt of another market; see
	// [book.Books.IgnoredHalt].
	IgnoredHalt bool
	// AssumedDepth is the depth that was assumed for a CME book without a definition, or 0; see [book.Books.AssumedDepth].
	AssumedDepth int

	opener      *Opener
	view        *store.View
	cfg         book.Config
	definitions definitionFinder // only at CME
}

// DepthNote is the format of the note about an AssumedDepth.
const DepthNote = "without a recorded definition, the depth %d is assumed, and prices lack their display factor; " +
	"record CME's definition loop, or name the depth with --set market_depth=N"

// NoteAssumptions sets IgnoredHalt and AssumedDepth for the books of a result.
func (rec *Recording) NoteAssumptions(books *book.Books) {
	rec.IgnoredHalt = books.IgnoredHalt()
	for _, b := range books.All() {
		rec.AssumedDepth = max(rec.AssumedDepth, books.AssumedDepth(b))
	}
}

// Ref returns the name of the recording.
func (rec *Recording) Ref() store.Ref { return rec.view.Ref() }

// Workers returns the number of cores that a job on the recording may use.
func (rec *Recording) Workers() int { return rec.cfg.Workers }

// disorder returns how far the venue's time of a message may lie behind that of an earlier one without being wrong.
func (rec *Recording) disorder() moldcast.Stamp {
	if rec.cfg.IsUnordered() {
		return MaxDisorder
	}
	return 0
}

func (rec *Recording) reportProgress(reached moldcast.Seq) {
	if all := rec.view.Extent(); rec.Progress != nil && all.Contains(reached) {
		rec.Progress(uint64(reached-all.First), all.Len())
	}
}

// TimeOf returns the time of the first stored message from q on, or 0 if none can be read.
func (rec *Recording) TimeOf(q moldcast.Seq) moldcast.Stamp {
	p, err := rec.view.Scan(q).NextHeld()
	if err != nil {
		return 0
	}
	m, _ := rec.reader(book.New(rec.cfg), Checkpoint{Seq: max(q, p.First)}).Peek()
	return m.Time
}

// Span returns the times of the first and the last stored message.
func (rec *Recording) Span() (first, last moldcast.Stamp) { return rec.timesOf(rec.view.Extent()) }

// timesOf returns the times of the first and the last stored message in a range.
func (rec *Recording) timesOf(seqs moldcast.Range) (first, last moldcast.Stamp) {
	const tail = 1000 // So many of the last messages are read, because the very last may not have the latest time.
	const held = true
	head := moldcast.Seq(1) // one past the last stored message in seqs
	stored := moldcast.SetOf(rec.view.Coverage())
	for part := range stored.Parts(seqs, held) {
		head = part.Next
	}
	r := rec.reader(book.New(rec.cfg), Checkpoint{Seq: head - min(head-1, tail)})
	for _, err := r.Peek(); err == nil && r.Seq() < head; _, err = r.Peek() {
		r.Skip()
	}
	first = rec.TimeOf(seqs.First)
	return first, max(first, r.Clock) // r.Clock is the latest time that r has read.
}

// FrameOf returns the times, by Clock, of a span, which is the part of this recording that a user has selected. First and
// Last are those of the span's whole day, and Begin is that of the first selected number.
func (rec *Recording) FrameOf(s span.Span) span.Frame {
	first, last := rec.timesOf(s.Whole)
	return span.Frame{First: first.Time(), Last: last.Time(), Begin: rec.TimeOf(s.Numbers.First).Time()}
}

// EndOf returns the time to pass to At for the books at the end of a span. That is 0 if the span ends with the recording.
func (rec *Recording) EndOf(s span.Span) (last moldcast.Stamp) {
	if s.Whole.Next < s.Extent.Next {
		_, last = rec.timesOf(s.Whole)
	}
	return last
}

// Start says how far a Reader may already be when it begins. A zero field sets no limit.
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
	start = rec.forCheckpoints(start) // Checkpoints have no time of arrival, so such a time becomes a sequence number.
	cfg := rec.cfg
	if len(symbols) > 0 {
		cfg.Keep = func(symbol string) bool { return slices.Contains(symbols, symbol) }
	}
	for _, c := range slices.Backward(Checkpoints(rec.view)) {
		if !start.allows(c) {
			continue
		}
		if len(symbols) == 0 {
			// All books are large, so those of Index or of the previous look are freed first.
			const bytesPerOrder = 8 // in a checkpoint, roughly
			book.Reclaim(int(c.Bytes / bytesPerOrder))
		}
		if state, err := cache.Read(rec.view, c.File()); err == nil {
			if books, err := book.Load(cfg, state); err == nil {
				return rec.reader(books, c)
			}
		}
		cache.Remove(rec.view, c.File()) // It cannot be loaded, so Index must build it again.
	}
	return rec.reader(book.New(cfg), Checkpoint{Seq: 1})
}

// spacing returns the number of messages from a checkpoint to the next. Large books
// are stored less often, so that all checkpoints take about half as much space as the messages.
func (rec *Recording) spacing(c Checkpoint) uint64 {
	const bytesPerMessage = 4
	return max(rec.Interval, uint64(c.Bytes)/bytesPerMessage)
}

// Index stores the checkpoints that are needed to reach start quickly. What it has
// stored remains if ctx ends. If it cannot store one, it sets NotStored and returns nil.
func (rec *Recording) Index(ctx context.Context, start Start) error {
	start = rec.forCheckpoints(start)
	_, end := checkpointsAround(rec.view, start)
	return rec.index(ctx, start, moldcast.Range{First: 1, Next: end})
}

// isDue reports whether enough messages are stored between last and end to warrant another checkpoint.
func (rec *Recording) isDue(last Checkpoint, end moldcast.Seq) bool {
	between := moldcast.Range{First: last.Seq, Next: max(last.Seq, end)}
	return moldcast.CountIn(rec.view.Coverage(), between) > rec.spacing(last)
}

// index builds all books from the last checkpoint that start allows, and stores further checkpoints on its way. It stores
// only those that looks at the messages seqs need.
func (rec *Recording) index(ctx context.Context, start Start, seqs moldcast.Range) error {
	// The first checkpoint beyond start is stored too. It tells later looks that nothing is left to do.
	needsNext := func(last Checkpoint) bool {
		return start.allows(last) && rec.isDue(last, seqs.Next) && rec.NotStored == nil
	}
	if !needsNext(lastCheckpoint(rec.view, start)) {
		return nil
	}
	r := rec.Reader(start)
	for last := r.began; needsNext(last); {
		for left := rec.spacing(last); left > 0; {
			m, err := r.PeekContext(ctx)
			switch {
			case err == io.EOF:
				return nil
			case err != nil:
				return err
			case m.Hole == nil && r.message().IsLast(): // The parts of a CME packet count as one message.
				left--
			}
			// Apply m to the books without reporting events. QueueRun is a fast path for the messages that follow, at any time.
			r.Queue(unwatched)
			left -= r.QueueRun(r.Seq()+moldcast.Seq(left), math.MaxInt64, unwatched)
		}
		state := r.Books.Save()
		last = Checkpoint{Seq: r.Seq(), Time: r.venue, Missing: r.missing, Bytes: int64(len(state))}
		if err := ctx.Err(); err != nil {
			return err
		}
		// A checkpoint is not needed if another one will be due before seqs begins.
		if isTooEarly := rec.isDue(last, seqs.First); !isTooEarly {
			rec.NotStored = cache.Put(rec.view, last.File(), state)
		}
	}
	return nil
}

// Protocol returns that of the messages.
func (rec *Recording) Protocol() *fields.Protocol { return rec.cfg.Protocol }

// Filter returns a filter for the messages of some symbols. The recording must be of a stock exchange.
func (rec *Recording) Filter(symbols []string) *book.Filter { return book.NewFilter(rec.cfg, symbols) }

// HasOrders reports whether the feed shows single orders. The books of DEEP, TOPS and CME have only levels.
func (rec *Recording) HasOrders() bool { return rec.cfg.HasOrders() }
