package books_test

import (
	"bytes"
	"io"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/replay/books"
)

func TestARunHasTheEffectOfItsSingleMessages(t *testing.T) {
	envtest.LongOnly(t)
	const messages = 30_000
	random := rand.New(rand.NewPCG(envtest.Seed(), 0))
	for _, offset := range []int{0, 1, 2, 6, 11, 19, 24} { // type, stock locate, time, order, side, symbol
		d := newDay(t, messages)
		for changed := 0; changed < 3; {
			if m := d.messages[100+random.IntN(20_000)]; m[0] == 'A' {
				m[offset] ^= byte(1 + random.IntN(7))
				changed++
			}
		}
		d.store(1, 25_000)
		d.store(25_010, messages+1)
		single, runs := d.open().Reader(books.Start{}), d.open().Reader(books.Start{})
		var inRuns uint64
		for _, err := runs.Peek(); err != io.EOF; _, err = runs.Peek() {
			check(t, err)
			runs.Queue(false)
			inRuns += runs.QueueRun(math.MaxUint64, math.MaxInt64, false)
			for single.Seq() < runs.Seq() {
				_, err := single.Peek()
				check(t, err)
				apply(single)
			}
			if single.Clock != runs.Clock || single.WrongTimes != runs.WrongTimes {
				t.Fatalf("offset %d: the times differ at message %d", offset, runs.Seq())
			}
		}
		sameBooks := bytes.Equal(single.Books.Save(), runs.Books.Save())
		if !sameBooks || single.Books.Checks != runs.Books.Checks || inRuns == 0 {
			t.Errorf("offset %d: %d messages in runs give other books: %+v, want %+v", offset, inRuns, runs.Books.Checks, single.Books.Checks)
		}
	}
}

// apply returns the only event of a message.
func apply(r *books.Reader) (event *book.Event) {
	r.Apply(func(e *book.Event) { event = e })
	return event
}
