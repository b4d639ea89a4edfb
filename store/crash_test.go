package store_test

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/snapshot"
)

// A crash is the disk after a power failure, with what was promised before it.
type crash struct {
	after *Disk
	where string
	promise
}

type promise struct {
	durable  map[store.Ref]Seq
	prunable Seq            // messages of day1 below it may be pruned
	damaged  moldcast.Range // these messages of day2 may be missing
	hold     bool
}

// crashes runs a life of an archive and returns a crash before each write.
func crashes(round uint64) (all []crash) {
	d, random := NewDisk(), envtest.Rand(13, round)
	d.Options.SegmentSize, d.Options.Sync = store.MinSegmentSize, time.Millisecond
	var mu sync.Mutex
	var open []*store.Recording
	now := promise{durable: map[store.Ref]Seq{}}
	locked := func(fn func()) {
		mu.Lock()
		defer mu.Unlock()
		fn()
	}
	d.Before(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			locked(func() {
				now.durable = maps.Clone(now.durable)
				for _, r := range open {
					now.durable[r.Ref()] = max(now.durable[r.Ref()], durable(r))
				}
				percent := []int{0, 100, random.IntN(100)}[random.IntN(3)]
				all = append(all, crash{d.Crash(percent), fmt.Sprintf("%v, %d %%", op, percent), now})
			})
		}
		return nil
	})
	for start := Seq(1); start < 2000; start += 1000 {
		a := d.Writer()
		recordings := []*store.Recording{Must(a.Record(Day1)), Must(a.Record(Day2))}
		recordings[0].Start(1)
		recordings[1].Start(1)
		locked(func() { open = recordings })
		for q := start; q < start+1000; q += 200 {
			for _, r := range recordings {
				Fill(r, q+20, q+200)
				Fill(r, q, q+20)
			}
			Check(a.Flush(Ctx))
		}
		Check(a.Close())
	}
	a := d.Writer()
	Check(a.Seal(Ctx, nil))
	Must(snapshot.Put(Must(a.LoadOne(Day1, store.FilesOnly)), 5, strings.NewReader("state"), "test"))
	Check(a.Hold(Day2, store.Hold{Reason: "case 7", By: "test"}))
	locked(func() { now.hold, now.prunable = true, 2001 })
	Must(retention.Prune(Ctx, a, retention.Rules{Keep: -1, MaxBytes: int64(d.Verify().Bytes * 3 / 4)}, false, "test"))
	locked(func() { now.damaged = Between(1, 300) })
	d.Flip(Day2.File("000001.sst"), 8*300)
	Repair(a, Day2)
	locked(func() { now.damaged = Between(1, 1) })
	AddSegment(a, Day1, 2001, 2010)
	Check(a.Close())
	return all
}

// TestCrash cuts the power during writing, rolling, sealing, pruning and repair.
func TestCrash(t *testing.T) {
	t.Parallel()
	envtest.NotWithRace(t)
	for round, left := uint64(0), envtest.Size(500, 20); left > 0; round++ {
		all := crashes(round)
		for _, i := range envtest.Rand(14, round).Perm(len(all))[:min(left, len(all))] {
			all[i].check(t)
			left--
		}
	}
}

func (c crash) check(t *testing.T) {
	// A reader sees the archive first, before any writer has run.
	if a, err := store.Open("/a", c.after.Options); err == nil || len(c.durable) > 0 {
		Check(err)
		c.checkPromise(t, a)
		Check(a.Close())
	}
	a := c.after.Writer()
	defer a.Close()
	Check(a.Seal(Ctx, nil))
	c.checkPromise(t, a)
	if c.damaged.First == 0 {
		Equal(t, c.where+": faults", c.after.Verify().Faults, nil)
	}
	for _, ref := range []store.Ref{Day1, Day2} {
		AddSegment(a, ref, 2010, 2020)
		Repair(a, ref)
	}
	Must(retention.Prune(Ctx, a, retention.Rules{Keep: -1, MaxBytes: -1}, false, "test"))
	report := c.after.Verify()
	Equal(t, c.where+": at the end: faults", report.Faults, nil)
	Equal(t, c.where+": at the end: missing", report.Missing, 0)
	Equal(t, c.where+": at the end: journals", c.after.Journals(), nil)
	Equal(t, c.where+": files of segments", strings.Count(c.after.String(), disk.SegmentSuffix), report.Segments)
}

func (c crash) checkPromise(t *testing.T, a *store.Archive) {
	for ref, durable := range c.durable {
		if durable <= 1 {
			continue
		}
		v := Must(a.LoadOne(ref, store.FilesOnly))
		got := ReadAll(t, v)
		if ref == Day2 {
			got.Add(c.damaged)
			Equal(t, c.where+": the hold is lost", c.hold && v.Info().Hold == nil, false)
		} else {
			for _, pruned := range v.Pruned() {
				got.Add(pruned.Intersect(Between(1, c.prunable)))
			}
		}
		Equal(t, c.where+": lost", got.Missing(Between(1, durable)), nil)
	}
}
