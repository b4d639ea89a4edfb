package books_test

import (
	"context"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/retention"
)

func (d *day) keeper() *books.Keeper {
	k := books.NewKeeper(nil, d.archive, func(i store.Info) bool { return i.Channel != "unwanted" })
	k.Interval = 1000
	return k
}

// update reports whether the keeper has written a file.
func (d *day) update(k *books.Keeper) (hasWritten bool) {
	for _, file := range d.checkpointFiles() {
		check(d.t, os.Chtimes(file, midnight, midnight))
	}
	k.Update(d.t.Context(), func(store.Ref) bool { return true })
	return slices.ContainsFunc(d.checkpointFiles(), func(file string) bool {
		info, err := os.Stat(file)
		return err != nil || !info.ModTime().Equal(midnight)
	})
}

// wantReady checks that the books before a message need only a short read.
func (d *day) wantReady(q moldcast.Seq) {
	d.t.Helper()
	if from := d.open().Reader(books.Start{Seq: q}).Seq(); q-from > 2500 {
		d.t.Errorf("the books before message %d begin at %d", q, from)
	}
}

// storeOn stores messages that arrive some days after those of store.
func (d *day) storeOn(days int, first, next moldcast.Seq) {
	for q := first; q < next; q++ {
		at := timeOf(q) + moldcast.Stamp(days)*moldcast.Stamp(24*time.Hour)
		msgs := moldcast.MessagesOf(moldcast.AppendMessage(nil, d.messages[q-1]), 1)
		_, err := d.writer.Append(moldcast.Piece{First: q, Msgs: msgs, Time: at, Arrival: at})
		check(d.t, err)
	}
	check(d.t, d.archive.Flush(d.t.Context()))
}

func (d *day) begin(channel string, number int) {
	var err error
	d.writer, err = d.archive.RecordNew(channel, moldcast.Session(fmt.Appendf(nil, "DAY%07d", number)))
	check(d.t, err)
}

func TestKeeperFollowsGrowthRepairsAndRestarts(t *testing.T) {
	const step, steps = 3000, 8
	d, random := newDay(t, step*steps), envtest.Rand(1, 0)
	k := d.keeper()
	for first := moldcast.Seq(1); first < step*steps; first += step {
		gap := first + 100 + moldcast.Seq(random.IntN(500))
		d.store(first, gap)
		d.store(gap+10, first+step)
		d.update(k)
		if from := d.open().Reader(books.Start{}).Seq(); from > gap {
			t.Errorf("checkpoint %d lacks message %d, which is still requested", from, gap)
		}
		d.writer.AddHole(moldcast.Hole{Range: moldcast.Range{First: gap, Next: gap + 10}, Reason: moldcast.NotCaptured})
		d.update(k)
		d.wantReady(first + step)
		if random.IntN(2) == 0 {
			d.seal()
		}
		if random.IntN(2) == 0 {
			k = d.keeper()
		}
		d.store(gap, gap+10)
		d.update(k)
		d.wantReady(first + step)
		if d.update(k) || d.update(d.keeper()) {
			t.Error("a keeper has repeated its work")
		}
		if files := d.checkpointFiles(); len(files) != len(cache.List(d.writer.View())) {
			t.Errorf("stale files are left: %v", files)
		}
		d.want(d.open(), first+step-2, "")
	}
}

func TestKeeperLeavesNoLongReadToALook(t *testing.T) {
	const messages = 100_000
	d := newDay(t, messages)
	d.store(1, messages+1)
	d.update(d.keeper())
	kept := d.checkpoints()
	for q := moldcast.Seq(500); q < messages; q += 9973 {
		rec := d.open()
		rec.Progress = func(done, _ uint64) {
			if done < messages-1 { // Only the last stretch is never stored.
				t.Errorf("a look at message %d has read up to %d", q, done)
			}
		}
		d.look(rec, q)
		d.wantReady(q)
	}
	if !reflect.DeepEqual(d.checkpoints(), kept) {
		t.Error("the looks had to store files")
	}
}

func TestKeeperKeepsTheLastDaysOfEachWantedChannel(t *testing.T) {
	d := newDay(t, 1500)
	k := d.keeper()
	var views []*store.View
	add := func(channel string, number int) {
		d.begin(channel, number)
		d.storeOn(number, 1, 1501)
		views = append(views, d.writer.View())
		d.update(k)
	}
	want := func(want string) {
		t.Helper()
		var got strings.Builder
		for _, v := range views {
			fmt.Fprint(&got, len(books.Checkpoints(v)))
		}
		if got.String() != want {
			t.Errorf("the recordings have %s checkpoints, want %s", &got, want)
		}
	}
	add("unwanted", 0)
	add("silent", 0)
	for number := range 7 {
		add("daily", number)
	}
	want("010001111")
	if d.update(d.keeper()) {
		t.Error("a restart has built an old day again")
	}
	check(t, d.openView(views[2]).Index(t.Context(), books.Start{}))
	d.update(k)
	want("011001111") // Those of a look stay until the next day.
	add("daily", 7)
	want("0100001111")
	d.keeper().Update(t.Context(), func(r store.Ref) bool { return r == views[3].Ref() })
	want("0101001111") // An import prepares an old day too.
}

func TestKeeperKeepsTheLastDaysOfAWeek(t *testing.T) {
	const perDay, firstKept = 4000, 3*4000 + 1
	d := newDay(t, 7*perDay)
	k := d.keeper()
	for n := range moldcast.Seq(7) {
		d.storeOn(int(n), n*perDay+1, (n+1)*perDay+1)
		d.update(k)
	}
	kept := books.Checkpoints(d.writer.View())
	if kept[0].Seq > firstKept || kept[1].Seq <= firstKept {
		t.Errorf("want one checkpoint up to message %d: %v", firstKept, kept)
	}
	if d.update(d.keeper()) {
		t.Error("a restart has built an old day again")
	}
	check(t, cache.RemoveUpTo(d.writer.View(), cache.All))
	d.update(d.keeper())
	if late := books.Checkpoints(d.writer.View()); !slices.Equal(late, kept) {
		t.Errorf("a keeper that starts on the last day stores %v, want %v", late, kept)
	}
}

func TestKeeperSeldomBuildsWhatRetentionDeletes(t *testing.T) {
	d := newDay(t, 3000)
	var minutes atomic.Int64
	clock := func() time.Time { return midnight.Add(time.Duration(minutes.Load()) * time.Minute) }
	a, err := store.OpenWriter(t.TempDir(), store.Options{Batch: true, Clock: clock})
	check(t, err)
	defer a.Close()
	d.archive = a
	d.begin("itch", 1)
	d.store(1, 3001)
	d.seal()
	before, err := retention.Prune(t.Context(), a, retention.Rules{Keep: -1, MaxBytes: -1}, true, "test")
	check(t, err)
	k, builds := d.keeper(), 0
	for minutes.Add(10) < 36*60 {
		if d.update(k) {
			builds++
		}
		r, err := retention.Apply(t.Context(), a, retention.Rules{Keep: -1, MaxBytes: int64(before.BytesBefore)}, "test")
		if err != nil || r.Removed > 0 || r.Over > 0 {
			t.Fatalf("%v, %+v", err, r)
		}
	}
	if builds != 4 {
		t.Errorf("%d builds; want one at once, and one after a minute, an hour and a day", builds)
	}
}

func TestKeeperStoresNothingAfterItsContextHasEnded(t *testing.T) {
	d := newDay(t, 40_000)
	d.store(1, 40_001)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	k := d.keeper()
	var stored []string
	k.Progress = func(_, _ uint64) {
		stored = d.checkpointFiles()
		cancel()
	}
	k.Update(ctx, func(store.Ref) bool { return true })
	if len(stored) == 0 || !slices.Equal(stored, d.checkpointFiles()) {
		t.Errorf("got %v, want %v", d.checkpointFiles(), stored)
	}
	d.update(k)
	d.wantReady(40_000)
}

// Only a checkpoint can know the orders of the pruned messages.
func TestSnapshotsBeginAtTheCheckpointsOfAKeeper(t *testing.T) {
	d := newDay(t, 8000)
	d.store(1, 3001)
	d.seal()
	d.store(3001, 8001)
	want := d.image(newImages(), 7500)
	d.update(d.keeper())
	_, err := retention.Prune(t.Context(), d.archive, retention.Rules{Keep: 0, MaxBytes: -1}, false, "test")
	check(t, err)
	source := newImages()
	check(t, source.Prepare(t.Context(), d.writer.View(), 7000))
	if got := d.image(source, 7500); !reflect.DeepEqual(got, want) {
		t.Errorf("the image differs, and has the fault %q", got.Fault)
	}
}
