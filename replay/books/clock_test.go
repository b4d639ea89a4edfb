package books_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

func (d *day) storePiece(p moldcast.Piece, count int) {
	var framed []byte
	for _, m := range d.messages[p.First-1:][:count] {
		framed = moldcast.AppendMessage(framed, m)
	}
	p.Msgs = moldcast.MessagesOf(framed, count)
	_, err := d.writer.Append(p)
	check(d.t, err)
}

// storeWithFaultyTimes has pauses, disorder, outliers, steps and repairs. It returns the times of the packets.
func (d *day) storeWithFaultyTimes() (times []moldcast.Stamp) {
	const perPacket = 5
	const ms = moldcast.Stamp(time.Millisecond)
	random := envtest.Rand(61, 2)
	now := timeOf(1)
	for q := 1; q <= len(d.messages); q += perPacket {
		now += 20 * ms
		at := now
		switch fault := random.IntN(60); {
		case q < 500: // They name all symbols.
		case fault == 0:
			now += 2000 * ms
		case fault == 1:
			now -= 600 * ms
		case fault == 2:
			at += 5000 * ms
		case fault == 3:
			at -= 1000 * ms
		case fault == 4:
			at += 60_000 * ms
		case fault < 8:
			at += 100 * ms
		}
		p := moldcast.Piece{First: moldcast.Seq(q), Time: at, Arrival: at}
		if q >= 500 && random.IntN(60) == 0 {
			p.Flags = moldcast.Repaired
			p.Arrival += ms << random.IntN(16)
		}
		d.storePiece(p, perPacket)
		times = append(times, at)
	}
	check(d.t, d.archive.Flush(d.t.Context()))
	return times
}

// firstAwaited returns the first message that had not arrived at a time, and was not so late that it counts when it was due.
func firstAwaited(t *testing.T, v *store.View, at moldcast.Stamp) moldcast.Seq {
	next, err := span.SeqAt(v, 0, at+1)
	check(t, err)
	for pieces, err := range v.Scan(1).HeldBelow(t.Context(), next) {
		check(t, err)
		for _, p := range pieces {
			if p.Arrival <= at {
				continue
			}
			due, err := span.TimeOf(v, p.First)
			check(t, err)
			if p.Arrival-due <= books.MaxWait {
				return p.First
			}
		}
	}
	return next
}

func TestLookByArrivalHasThePrefixThatHadArrived(t *testing.T) {
	envtest.LongOnly(t)
	d := newDay(t, 3000)
	for i := 50; i < len(d.messages); i += 97 { // These would degrade a look by the venue's clock.
		fields.PutITCHTime(d.messages[i], timeOfDay(1))
	}
	times := d.storeWithFaultyTimes()
	v := d.writer.View()
	messages := messagesOf(t, v)
	for _, interval := range []uint64{1 << 20, 100} {
		rec := d.open()
		rec.Interval = interval
		_, err := rec.At(t.Context(), "ZAA", 0, 0) // It stores the checkpoints by the venue's clock.
		check(t, err)
		stored := books.Checkpoints(v)
		rec.Clock = books.Arrival
		_, last := rec.Span()
		for i := 100; i < len(times); i += 5 {
			at := min(max(times[i]-moldcast.Stamp(i%2), times[99]), last)
			next := firstAwaited(t, v, at)
			if seqs, err := rec.SeqsAt(t.Context(), at); err != nil || seqs[0] != next {
				t.Fatalf("interval %d: the books lack the messages from %v on (%v), want %d", interval, seqs, err, next)
			}
			want := newReference()
			for _, m := range messages[:next-1] {
				want.apply(m)
			}
			look, err := rec.At(t.Context(), "ZAA", at, 0)
			check(t, err)
			if !slices.Equal(look.Bids, want.levels("ZAA", 'B')) || !slices.Equal(look.Asks, want.levels("ZAA", 'S')) || look.Status != book.OK {
				t.Fatalf("interval %d: the look is not the book before message %d: %+v", interval, next, look)
			}
			r := rec.Reader(books.Start{Time: at})
			began := r.Seq()
			for m, err := r.Peek(); err == nil && m.Time <= at; m, err = r.Peek() {
				r.Skip()
			}
			settled, err := span.SeqAt(v, 0, max(times[0], at-books.MaxWait))
			check(t, err)
			isSkipped := func(c books.Checkpoint) bool { return began < c.Seq && c.Seq <= settled }
			if r.Seq() != next || slices.ContainsFunc(stored, isSkipped) {
				t.Fatalf("interval %d: a reader goes from %d to %d, want the last checkpoint before %d", interval, began, r.Seq(), next)
			}
		}
		if !slices.Equal(books.Checkpoints(v), stored) {
			t.Errorf("the checkpoints have changed from %v to %v", stored, books.Checkpoints(v))
		}
	}
}

func TestBooksNoteARepairThatHadNotArrived(t *testing.T) {
	for delay, want := range map[moldcast.Stamp]string{books.MaxWait / 2: "message 100 was due", 2 * books.MaxWait: "100..109 came later"} {
		d := newDay(t, 400)
		d.store(1, 100)
		d.store(110, 401)
		arrival := timeOf(100) + delay
		d.storePiece(moldcast.Piece{First: 100, Time: timeOf(100), Arrival: arrival, Line: moldcast.AnswerLine, Flags: moldcast.Repaired}, 10)
		check(t, d.archive.Flush(t.Context()))
		rec := d.open()
		rec.Clock = books.Arrival
		for at, isOpen := range map[moldcast.Stamp]bool{timeOf(100) - 1: false, timeOf(100): true, min(arrival-1, timeOf(400)): true, arrival + 1: false} {
			seqs, err := rec.SeqsAt(t.Context(), at)
			check(t, err)
			var notes string
			rec.NoteLate(at, seqs[0], func(format string, args ...any) { notes += fmt.Sprintf(format, args...) })
			if strings.Contains(notes, want) != isOpen || !isOpen && notes != "" {
				t.Errorf("with a delay of %v, at %v: %q", time.Duration(delay), at.Time(), notes)
			}
		}
	}
}
