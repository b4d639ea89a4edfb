package store

import (
	"errors"
	"fmt"
	"path"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"golang.org/x/sys/unix"
)

func TestRetentionAndTheClock(t *testing.T) {
	days := func(from, to int) (all []int) {
		for d := from; d < to; d++ {
			all = append(all, d)
		}
		return all
	}
	const today = 20_000 // days since 1970
	var zigzag []int
	for d := today - 80; d < today; d += 5 {
		zigzag = append(zigzag, d+4, d)
	}
	for name, c := range map[string]struct {
		seals        []int
		now, removed int
	}{
		"200 days of running":    {days(today-200, today), today, 111},
		"ten years ahead":        {days(today-20, today), today + 3650, 0},
		"ahead while recording":  {append(days(today-20, today), today+3650, today+3651), today + 3652, 0},
		"recorded in 1970":       {days(0, 5), today, 0},
		"1970, and then 88 days": {append(days(0, 5), days(today-88, today)...), today, 3},
		"one seal in the future": {append([]int{today + 3650}, days(today-90, today)...), today, 2},
		"back in 1970":           {days(today-20, today), 0, 0},
		"seals out of order":     {zigzag, today, 0},
	} {
		d := diskOf(vfs.NewMem())
		var now atomic.Int64
		d.opts.Clock, d.opts.Batch = func() time.Time { return time.Unix(now.Load()*86400, 0) }, true
		a := d.writer()
		for i, sealed := range c.seals {
			now.Store(int64(sealed))
			addSegment(a, day1, seq(i+1), seq(i+2))
		}
		now.Store(int64(c.now))
		byAge := must(a.Prune(ctx, Retention{Keep: 90 * day, MaxBytes: -1}, false, "test"))
		byDate := must(a.Prune(ctx, Retention{Keep: -1, MaxBytes: -1, Before: time.Unix(1<<32, 0)}, false, "test"))
		check(a.Close())
		equal(t, name, []int{byAge.Removed, byDate.Removed}, []int{c.removed, len(c.seals) - c.removed})
	}
}

func TestIdleNodeRemovesOnTime(t *testing.T) {
	d := newDisk()
	virtual(t, d, func(t *testing.T, w *Archive, _ *Recording) {
		addSegment(w, day2, 1, 10)
		check(w.Close())
		a := d.reader()
		defer a.Close()
		for i := range 91 {
			equal(t, fmt.Sprint("removed on day ", i), must(a.Prune(ctx, Retention{Keep: 90 * day, MaxBytes: -1}, false, "test")).Removed, i/90)
			pass(day)
		}
	})
}

// pruneOldest removes one segment.
func pruneOldest(a *Archive) PruneReport {
	size := must(a.Prune(ctx, Retention{}, true, "test")).BytesBefore
	return must(a.Prune(ctx, Retention{Keep: -1, MaxBytes: int64(size) - 1}, false, "test"))
}

func TestPruneBesideWriterAndReader(t *testing.T) {
	d := newDisk()
	virtual(t, d, func(t *testing.T, a *Archive, r *Recording) {
		r.Start(1)
		for q := seq(100); q < 3000; q += 1000 {
			fill(r, q, q+1000)
			check(a.Seal(ctx, nil))
		}
		admin, reader := d.reader(), d.reader()
		defer admin.Close()
		defer reader.Close()
		v := must(reader.View(day1))
		must(v.Cursor(100).Next())

		check(admin.Hold(day1, "case 7", "test"))
		wantError(t, a.Hold(day1, "case 8", "test"), ErrOnHold)
		equal(t, "on hold", pruneOldest(a).Held, "[itch/DAY1]")
		check(admin.Release(day1, "closed", "test"))
		wantError(t, a.Release(day1, "closed", "test"), ErrNotOnHold)
		equal(t, "removed", pruneOldest(admin).Removed+pruneOldest(admin).Removed, 2)

		equal(t, "a reader finishes its open segment", readAll(t, v).Ranges(), "[100..1099 2100..3099]")
		pass(time.Second)
		equal(t, "floor, holes, stored", []any{r.Floor(), holesOf(r.View()), must(r.Append(packet(day1, 1, 200)))}, "[2100 [] 0]")
		_, _, err := r.View().Append(nil, 500, 1, 1400, true)
		equal(t, "request", err, "hole 500..2099 (pruned)")
		entries, breaks, err := a.AuditLog()
		equal(t, "audit log", []any{len(entries), entries[3].Event, entries[3].LastSeq, breaks, err}, "[4 prune 2099 [] <nil>]")
	})
}

// After a late join the lowest messages are in the youngest segment.
func TestPruneKeepsYoungerMessagesBelow(t *testing.T) {
	d := newDisk()
	a := d.writer()
	defer a.Close()
	addSegment(a, day1, 1000, 2000)
	addSegment(a, day1, 1, 1000)
	pruneOldest(a)
	v := must(a.View(day1))
	equal(t, "messages, holes", []any{readAll(t, v).Ranges(), holesOf(v)}, "[[1..999] []]")
	check(d.Remove("/a/" + day1.file("000002.sst")))
	equal(t, "missing after damage", d.verify().Missing, 999)
}

func TestWorkDoesNotGrowWithHistory(t *testing.T) {
	d := diskOf(vfs.NewMem())
	d.opts.Batch = true
	w := d.writer()
	defer w.Close()
	for q := seq(1); q <= 300; q++ {
		addSegment(w, day1, q, q+1)
	}
	must(w.Prune(ctx, Retention{}, false, "test"))
	addSegment(w, day1, 301, 400)
	check(w.Close())

	a := d.reader()
	defer a.Close()
	v := must(a.View(day1))
	equal(t, "ranges that a request searches", len(v.places)+len(v.Pruned()), 2)
	d.before(func(op errorfs.Op) error {
		read := op.Kind == errorfs.OpFileRead || op.Kind == errorfs.OpFileReadAt
		switch name := path.Base(op.Path); {
		case name == auditFile && (!read || op.Offset > int64(len(d.read(auditFile)))-5000):
		case name != segmentName(301):
			t.Errorf("unexpected operation %v", op)
		}
		return nil
	})
	for _, q := range []seq{1, 150, 350} {
		_, n, _ := v.Append(nil, q, 1, 1400, true)
		equal(t, "messages", n, q/301)
	}
	check(a.Audit(AuditEntry{Event: AuditRepair}))
}

func TestHoldSurvivesTheLossOfOneFile(t *testing.T) {
	for _, file := range []string{day1.file(manifestFile), auditFile, day1.dir()} {
		d := newDisk()
		w := d.writer()
		addSegment(w, day1, 1, 100)
		withoutHold := d.read(day1.file(manifestFile))
		check(errors.Join(w.Hold(day1, "case 7", "test"), w.Close(), d.RemoveAll("/a/"+file)))
		if file == day1.file(manifestFile) {
			d.write(file, withoutHold)
		} else {
			equal(t, "faults without "+file, len(d.verify().Faults), 1)
		}
		a := d.reader()
		equal(t, "removed", must(a.Prune(ctx, Retention{}, false, "test")).Removed, 0)
		check(a.Close())
	}
}

func TestPruneFreesAFullDisk(t *testing.T) {
	for _, file := range []string{manifestFile, auditFile} {
		d := newDisk()
		a := d.writer()
		addSegment(a, day1, 1, 100)
		d.before(func(op errorfs.Op) error {
			if _, err := d.Stat("/a/" + day1.file("000001.sst")); err == nil && op.Kind == errorfs.OpFileWriteAt && path.Base(op.Path) == file {
				return unix.ENOSPC
			}
			return nil
		})
		equal(t, "removed, faults", []any{pruneOldest(a).Removed, d.verify().Faults}, "[1 []]")
		check(a.Close())
	}
}
