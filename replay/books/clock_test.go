package books_test

import (
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/moldcast/envtest"
	"github.com/moldtape/moldtape/moldcast/itch"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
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

// storeWithFaultyTimes has pauses, disorder, outliers and steps. It returns the times of the packets.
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
		case fault < 8:
			at += 100 * ms
		}
		d.storePiece(moldcast.Piece{First: moldcast.Seq(q), Time: at, Arrival: at}, perPacket)
		times = append(times, at)
	}
	check(d.t, d.archive.Flush(d.t.Context()))
	return times
}

func TestLookByArrivalHasThePrefixThatTheArchiveSelects(t *testing.T) {
	d := newDay(t, 3000)
	for i := 50; i < len(d.messages); i += 97 { // These would degrade a look by the venue's clock.
		itch.PutTimestamp(d.messages[i], timeOfDay(1))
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
			next, err := store.SeqAt(v, 0, at+1)
			check(t, err)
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
			isSkipped := func(c books.Checkpoint) bool { return began < c.Seq && c.Seq <= next }
			if r.Seq() != next || slices.ContainsFunc(stored, isSkipped) {
				t.Fatalf("interval %d: a reader goes from %d to %d, want the last checkpoint before %d", interval, began, r.Seq(), next)
			}
		}
		if !slices.Equal(books.Checkpoints(v), stored) {
			t.Errorf("the checkpoints have changed from %v to %v", stored, books.Checkpoints(v))
		}
	}
}

func TestGapIsOpenUntilItsRepairHasArrived(t *testing.T) {
	d := newDay(t, 400)
	d.store(1, 100)
	d.store(110, 401)
	d.storePiece(moldcast.Piece{First: 100, Time: timeOf(100), Arrival: timeOf(200), Line: moldcast.AnswerLine, Flags: moldcast.Repaired}, 10)
	check(t, d.archive.Flush(t.Context()))
	for at, want := range map[moldcast.Stamp]bool{timeOf(100) - 1: false, timeOf(100): true, timeOf(200) - 1: true, timeOf(200): false} {
		if gap, found := d.open().OpenGap(at); found != want || found && gap.LastSeq != 109 {
			t.Errorf("at %v: got %+v, %t", at.Time(), gap, found)
		}
	}
}
