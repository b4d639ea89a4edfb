package store

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
)

// A crash is the disk after a power failure, with what was promised before it.
type crash struct {
	disk  *disk
	where string
	promise
}

type promise struct {
	durable  map[Ref]seq
	prunable seq            // messages of day1 below it may be pruned
	damaged  moldcast.Range // these messages of day2 may be missing
	hold     bool
}

// crashes runs a life of an archive and returns a crash before each write.
func crashes(round uint64) (all []crash) {
	d, random := newDisk(), testenv.Rand(13, round)
	d.opts.SegmentSize, d.opts.Sync = MinSegmentSize, time.Millisecond
	var mu sync.Mutex
	var open []*Recording
	now := promise{durable: map[Ref]seq{}}
	locked := func(fn func()) {
		mu.Lock()
		defer mu.Unlock()
		fn()
	}
	d.before(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			locked(func() {
				now.durable = maps.Clone(now.durable)
				for _, r := range open {
					now.durable[r.Ref()] = max(now.durable[r.Ref()], durable(r))
				}
				percent := []int{0, 100, random.IntN(100)}[random.IntN(3)]
				all = append(all, crash{d.crash(percent), fmt.Sprintf("%v, %d %%", op, percent), now})
			})
		}
		return nil
	})
	for start := seq(1); start < 2000; start += 1000 {
		a := d.writer()
		recordings := []*Recording{must(a.Record(day1)), must(a.Record(day2))}
		recordings[0].Start(1)
		recordings[1].Start(1)
		locked(func() { open = recordings })
		for q := start; q < start+1000; q += 200 {
			for _, r := range recordings {
				fill(r, q+20, q+200)
				fill(r, q, q+20)
			}
			check(a.Flush(ctx))
		}
		check(a.Close())
	}
	a := d.writer()
	check(a.Seal(ctx, nil))
	must(a.PutSnapshot(day1, 5, strings.NewReader("state"), "test"))
	check(a.Hold(day2, "case 7", "test"))
	locked(func() { now.hold, now.prunable = true, 2001 })
	must(a.Prune(ctx, Retention{Keep: -1, MaxBytes: int64(d.verify().Bytes * 3 / 4)}, false, "test"))
	locked(func() { now.damaged = between(1, 300) })
	d.flip(day2.file("000001.sst"), 8*300)
	repair(a, day2)
	locked(func() { now.damaged = between(1, 1) })
	addSegment(a, day1, 2001, 2010)
	check(a.Close())
	return all
}

// TestCrash cuts the power during writing, rolling, sealing, pruning and repair.
func TestCrash(t *testing.T) {
	for round, left := uint64(0), testenv.Size(500, 50); left > 0; round++ {
		all := crashes(round)
		for _, i := range testenv.Rand(14, round).Perm(len(all))[:min(left, len(all))] {
			all[i].check(t)
			left--
		}
	}
}

func (c crash) check(t *testing.T) {
	// A reader sees the archive first, before any writer has run.
	if a, err := Open("/a", c.disk.opts); err == nil || len(c.durable) > 0 {
		check(err)
		c.checkPromise(t, a)
		check(a.Close())
	}
	a := c.disk.writer()
	defer a.Close()
	check(a.Seal(ctx, nil))
	c.checkPromise(t, a)
	if c.damaged.First == 0 {
		equal(t, c.where+": faults", c.disk.verify().Faults, "[]")
	}
	for _, ref := range []Ref{day1, day2} {
		addSegment(a, ref, 2010, 2020)
		repair(a, ref)
	}
	must(a.Prune(ctx, Retention{Keep: -1, MaxBytes: -1}, false, "test"))
	report := c.disk.verify()
	equal(t, c.where+": at the end", []any{report.Faults, report.Missing, c.disk.journals()}, "[[] 0 []]")
	equal(t, c.where+": files of segments", strings.Count(c.disk.String(), segmentSuffix), report.Segments)
}

func (c crash) checkPromise(t *testing.T, a *Archive) {
	for ref, durable := range c.durable {
		if durable <= 1 {
			continue
		}
		v := must(a.View(ref))
		got := readAll(t, v)
		if ref == day2 {
			got.Add(c.damaged)
			equal(t, c.where+": the hold is lost", c.hold && v.Info().Hold == nil, false)
		} else {
			for _, pruned := range v.Pruned() {
				got.Add(pruned.Intersect(between(1, c.prunable)))
			}
		}
		equal(t, c.where+": lost", got.Missing(between(1, durable)), "[]")
	}
}
