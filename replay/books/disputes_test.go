package books_test

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
)

// In these tests, a stretch begins after each 16,000 messages.
const longDay = 40_000

// setBack gives the messages of r the times of those from like on.
func (d *day) setBack(r moldcast.Range, like moldcast.Seq) {
	for q := r.First; q < r.Next; q++ {
		fields.PutITCHTime(d.messages[q-1], timeOfDay(like+q-r.First))
	}
}

func (d *day) wantDoubt(q moldcast.Seq, doubted bool) {
	d.t.Helper()
	look := d.look(d.open(), q)
	if strings.Contains(look.Fault, "out of order") != doubted || (look.Status == book.OK) == doubted {
		d.t.Errorf("at the time of message %d, the book is %s: %s", q, look.Status, look.Fault)
	}
}

func TestATimeThatOccursTwiceIsDegraded(t *testing.T) {
	random := rand.New(rand.NewPCG(envtest.Seed(), 0))
	places := []moldcast.Seq{16_001, 15_999, 16_000, 16_002, 20_001, 32_001, 9000 + moldcast.Seq(random.IntN(20_000))}
	for _, first := range places[:envtest.Size(len(places), 1)] {
		for _, late := range []moldcast.Seq{longDay + 1 - first, 2, 500, 5000}[:envtest.Size(4, 1)] {
			like := 1000 + moldcast.Seq(random.IntN(1000))
			t.Logf("%d messages from %d on have the times from %d on", late, first, like)
			d := newDay(t, longDay)
			d.setBack(moldcast.Range{First: first, Next: first + late}, like)
			d.store(1, longDay+1)
			d.wantDoubt(like+min(late, 5000)-1, true) // The other looks use what this one stores.
			d.wantDoubt(like, true)
			d.wantDoubt(like-2, false)
			d.wantDoubt(first-2500, true)
			if late <= 500 {
				d.wantDoubt(first+late+2, false)
			}
		}
	}
}

func TestADisputeIsFoundWhenItIsStoredLater(t *testing.T) {
	envtest.LongOnly(t)
	d := newDay(t, longDay)
	d.setBack(moldcast.Range{First: 9000, Next: 9100}, 1000)
	d.setBack(moldcast.Range{First: 30_000, Next: longDay + 1}, 3000)
	d.store(1, 9000)
	d.store(9100, 29_000)
	d.wantDoubt(1050, false)
	d.wantDoubt(4000, false)
	d.store(31_000, longDay+1) // The times go back within a hole.
	d.wantDoubt(4000, true)
	d.store(9000, 9100)
	d.wantDoubt(1050, true)
	d.wantDoubt(20_000, true) // The recording ends with an earlier time.
}

func TestASearchForDisputesContinuesWhereTheLastHasStopped(t *testing.T) {
	envtest.LongOnly(t)
	d := newDay(t, longDay)
	d.store(1, longDay+1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	rec := d.open()
	rec.Progress = func(_, _ uint64) { cancel() }
	_, err := rec.Disputes(ctx, 1)
	wantError(t, err, context.Canceled)
	if !rec.TimesStored {
		t.Error("nothing was stored")
	}

	for _, want := range []int{2, 1} { // The last of the three stretches is always read.
		rec, stretches := d.open(), 0
		rec.Progress = func(_, _ uint64) { stretches++ }
		found, err := rec.Disputes(t.Context(), 1)
		if err != nil || len(found) > 0 || stretches != want {
			t.Errorf("read %d stretches, want %d; found %v: %v", stretches, want, found, err)
		}
	}
}

func TestCorpusHasNoDisputes(t *testing.T) {
	envtest.LongOnly(t)
	for _, file := range []string{"../feeds/iex-2026/deep.pcap.zst", "../feeds/iex-2026/tops.pcap.zst", "iex-tops-2017/TOPS16.pcap.gz", "../feeds/real/01302020.aapl.itch.zst"} {
		rec, err := books.Open(imported(t, file))
		check(t, err)
		if found, err := rec.Disputes(t.Context(), 1); err != nil || len(found) > 0 {
			t.Errorf("%s has %d: %v, %v", file, len(found), found, err)
		}
	}
}
