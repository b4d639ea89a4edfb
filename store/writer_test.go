package store

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

func durable(r *Recording) seq {
	_, durable, _ := r.Watermarks()
	return durable
}

// virtual runs a test with a writer and a recording in virtual time.
func virtual(t *testing.T, d *disk, test func(*testing.T, *Archive, *Recording)) {
	synctest.Test(t, func(t *testing.T) {
		a := d.writer()
		defer a.Close()
		test(t, a, must(a.Record(day1)))
	})
}

func TestChannelsShareOneSync(t *testing.T) {
	d := newDisk()
	virtual(t, d, func(t *testing.T, a *Archive, r *Recording) {
		all := []*Recording{r}
		for i := range 63 {
			all = append(all, must(a.Record(named(fmt.Sprint("c", i), "DAY1"))))
		}
		r.Start(1)
		check(a.Flush(ctx))
		var syncs atomic.Int64
		d.before(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData {
				syncs.Add(1)
			}
			return nil
		})
		for q := seq(1); q <= 500; q++ {
			for _, r := range all {
				fill(r, q, q+1)
			}
			if pass(time.Millisecond); durable(r)+50 < q {
				t.Fatalf("after %d ms only %d is durable", q, durable(r))
			}
		}
		equal(t, "syncs in 500 ms, journals", []any{syncs.Load(), d.journals()}, "[10 [1]]")
	})
}

func TestMoreRecordingsThanOneJournalHolds(t *testing.T) {
	d := diskOf(vfs.NewMem())
	d.opts.Batch = true
	a := d.writer()
	defer a.Close()
	for i := range maxRuns + 5 {
		fill(must(a.Record(named(fmt.Sprintf("%064d", i), "DAY1"))), 1, 3)
	}
	check(a.Close())
	report := d.verify()
	equal(t, "verify", []any{report.Complete, report.Messages}, []any{true, 2 * (maxRuns + 5)})
}

func TestWhenJournalsAreSealed(t *testing.T) {
	d := newDisk()
	d.opts.SegmentTime = 5 * time.Minute
	virtual(t, d, func(t *testing.T, a *Archive, r *Recording) {
		after := func(wait time.Duration, journals string) {
			t.Helper()
			pass(wait)
			equal(t, "journals", d.journals(), journals)
		}
		fill(r, 1, 10)
		after(299*time.Second, "[1]")
		after(2*time.Second, "[]")
		r.Mark(moldcast.Mark{Kind: moldcast.End, Next: 10})
		after(6*time.Second, "[]")
		must(a.Record(day2)).Mark(moldcast.Mark{Kind: moldcast.End, Next: 1})
		after(50*time.Second, "[3]")
		after(10*time.Second, "[]")
	})
}

// Every step of sealing fails in turn, for one of two recordings.
func TestFailedSealLosesNothing(t *testing.T) {
	for _, kind := range []errorfs.OpKind{errorfs.OpCreate, errorfs.OpFileWrite, errorfs.OpFileWriteAt, errorfs.OpFileSyncData, errorfs.OpFileSync, errorfs.OpFileReadAt, errorfs.OpRename} {
		d := newDisk()
		d.opts.SegmentSize = MinSegmentSize
		virtual(t, d, func(t *testing.T, a *Archive, r *Recording) {
			d.fail(unix.EIO, day1.dir(), kind)
			other := must(a.Record(day2))
			for q := seq(1); q < 3000; q += 300 {
				fill(r, q, q+300)
				fill(other, q, q+300)
				pass(time.Second)
			}
			wantError(t, a.Health().SealErr, unix.EIO)
			wantError(t, a.Seal(ctx, nil), unix.EIO)
			equal(t, "storing", []any{durable(r), a.Health().Err, other.View().Info().Segments > 0}, "[3001 <nil> true]")
			equal(t, "after a crash", d.crash(0).verify().Messages, 6000)

			d.fail(nil, "")
			pass(maxSealDelay)
			report := d.verify()
			equal(t, "after the retry", []any{a.Health().SealErr, d.journals(), report.Faults, report.Messages}, "[<nil> [] [] 6000]")
		})
	}
}

func TestSegmentIsComparedBeforeTheJournalIsRemoved(t *testing.T) {
	d := newDisk()
	virtual(t, d, func(t *testing.T, a *Archive, r *Recording) {
		d.before(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpOpen && strings.HasSuffix(op.Path, ".sst.tmp") {
				d.flip(strings.TrimPrefix(op.Path, "/a/"), 8*500)
			}
			return nil
		})
		fill(r, 1, 1000)
		equal(t, "error", strings.Contains(fmt.Sprint(a.Seal(ctx, nil)), "differ from the journal"), true)
		equal(t, "kept", []any{d.journals(), d.verify().Messages}, "[[1] 999]")
	})
}

func TestJournalFailureIsFinal(t *testing.T) {
	for name, breakIt := range map[string]func(*disk){
		"write":             func(d *disk) { d.fail(unix.EIO, journalDir, errorfs.OpFileWriteAt) },
		"sync":              func(d *disk) { d.fail(unix.EIO, journalDir, errorfs.OpFileSyncData) },
		"archive removed":   func(d *disk) { check(d.RemoveAll("/a")); pass(time.Second) },
		"journal removed":   func(d *disk) { check(d.Remove("/a/journal/000001")); pass(time.Second) },
		"recording removed": func(d *disk) { check(d.RemoveAll("/a/" + day1.dir())); pass(time.Second) },
	} {
		d := newDisk()
		virtual(t, d, func(t *testing.T, a *Archive, r *Recording) {
			fill(r, 1, 10)
			pass(time.Second)
			breakIt(d)
			_, _ = r.Append(packet(day1, 10, 20))
			pass(time.Second)
			d.fail(nil, "")
			pass(time.Second)
			_, err := r.Append(packet(day1, 20, 30))
			equal(t, name, []any{err != nil, durable(r)}, "[true 10]")
			<-a.Failed()
			wantError(t, r.Close(), err)
			wantError(t, a.Close(), err)
		})
	}
}

func TestFullDisk(t *testing.T) {
	for _, sudden := range []bool{false, true} {
		d := newDisk()
		virtual(t, d, func(t *testing.T, a *Archive, r *Recording) {
			if sudden {
				d.fail(unix.ENOSPC, "", errorfs.OpFileWriteAt, errorfs.OpFileWrite)
			}
			must(r.Append(packet(day1, 1, 10)))
			if !sudden {
				d.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1000, AvailBytes: 49})
			}
			pass(time.Second)
			_, err := r.Append(packet(day1, 10, 20))
			wantError(t, err, ErrDiskFull)
			wantError(t, a.Health().Err, ErrDiskFull)
			equal(t, "room, error", []any{a.Room(), a.Err()}, "[false <nil>]")
			r.Mark(moldcast.Mark{Kind: moldcast.End, Next: 30})

			d.fail(nil, "")
			d.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1000, AvailBytes: 100})
			pass(time.Second)
			fill(r, 10, 20)
			pass(time.Second)
			report := d.crash(0).verify()
			equal(t, "afterwards", []any{a.Room(), report.Messages, report.Missing}, "[true 19 10]")
		})
	}
}

func TestAppendDoesNotWaitForTheDisk(t *testing.T) {
	d := newDisk()
	d.opts.QueueBytes = 100_000
	virtual(t, d, func(t *testing.T, a *Archive, r *Recording) {
		fill(r, 1, 10)
		pass(time.Second)
		resume := make(chan struct{})
		d.before(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileWriteAt {
				<-resume
			}
			return nil
		})
		var err error
		for q := seq(10); err == nil; q += 10 {
			_, err = r.Append(packet(day1, q, q+10))
		}
		pass(time.Minute)
		_, n, readErr := r.View().Append(nil, 1, 3000, 1<<20, false)
		got := []any{err, durable(r), a.Room(), n, readErr}
		close(resume)
		equal(t, "while the disk hangs", got, []any{ErrBusy, 10, false, 3000, nil})
		pass(time.Second)
		equal(t, "afterwards", []any{a.Room(), r.Unsynced()}, "[true []]")
	})
}

func TestStartDoesNotWaitForOldJournals(t *testing.T) {
	d := newDisk()
	old := d.writer()
	fill(must(old.Record(day2)), 1, 1000)
	check(old.Close())
	resume := make(chan struct{})
	d.before(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && op.Offset >= firstRecord {
			<-resume
		}
		return nil
	})
	a := d.writer()
	defer a.Close()
	fill(must(a.Record(day1)), 1, 10)
	check(a.Flush(ctx))
	close(resume)
	equal(t, "next", must(a.Record(day2)).Held().Next, 1000)
}

func TestDatagramsAndRequestsDoNotAllocate(t *testing.T) {
	a := must(OpenWriter(t.TempDir(), Options{MinFree: 1}))
	defer a.Close()
	r, p := must(a.Record(day1)), packet(day1, 1, 71)
	next := func() {
		must(r.Append(p))
		p.First += 70
	}
	for range 2 * tailOfOne / len(p.Msgs.Framed()) {
		next()
	}
	check(a.Flush(ctx))
	equal(t, "allocations of Append", testing.AllocsPerRun(5000, next), 0)
	check(a.Flush(ctx))

	buf := make([]byte, 0, 1400)
	request := func(q seq, cold bool) error {
		_, _, err := a.Named(day1.Session)[0].Append(buf, q, 100, cap(buf), cold)
		return err
	}
	wantError(t, request(5, false), ErrCold)
	check(request(5, true))
	for _, q := range []seq{5, p.First - 1000} {
		equal(t, "allocations of a request", testing.AllocsPerRun(5000, func() { check(request(q, false)) }), 0)
	}
}

func TestRefusedMessagesAreMissing(t *testing.T) {
	d := newDisk()
	virtual(t, d, func(t *testing.T, a *Archive, r *Recording) {
		fill(r, 1, 10)
		d.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1000})
		pass(time.Second)
		for q := seq(10); q < 50; q += 10 {
			_, err := r.Append(packet(day1, q, q+10))
			wantError(t, err, ErrDiskFull)
			pass(time.Second)
		}
		equal(t, "complete on a full disk", d.crash(0).verify().Complete, false)
		d.TestingSetDiskUsage(vfs.DiskUsage{})
		pass(time.Second)
		fill(r, 50, 60)
		check(a.Seal(ctx, nil))
		equal(t, "missing, acknowledged", []any{d.verify().Missing, r.Durable()}, "[40 1..9]")
	})
}

func TestJournalLeavesRoomForItsSegments(t *testing.T) {
	d := newDisk()
	d.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 4 << 20, AvailBytes: 3 << 20})
	virtual(t, d, func(t *testing.T, a *Archive, r *Recording) {
		fill(r, 1, 50_000) // 1 MB
		pass(time.Second)
		equal(t, "segments", r.View().Info().Segments, 1)
	})
}

// A large journal is freed in steps after its seal. That must not affect a reader
// in another process, or a backup that was made with hard links.
func TestSealedJournalStaysWholeForOthers(t *testing.T) {
	for _, other := range []string{"reader", "link"} {
		dir := t.TempDir()
		a := must(OpenWriter(dir, Options{}))
		r := must(a.Record(day1))
		large := moldcast.MessagesOf(moldcast.AppendMessage(nil, make([]byte, 1<<15)), 1)
		for q := range seq(2 * shrinkStep >> 15) {
			must(r.Append(moldcast.Piece{First: 1 + q, Msgs: large}))
		}
		check(a.Flush(ctx))
		name, backup := filepath.Join(dir, journalName(1)), filepath.Join(t.TempDir(), "backup")
		stat := func() (os.FileInfo, error) { return os.Stat(backup) }
		if other == "link" {
			check(os.Link(name, backup))
		} else {
			f := must(os.Open(name))
			defer f.Close()
			stat = f.Stat
		}
		before := must(stat()).Size()
		check(a.Seal(ctx, nil))
		equal(t, "the journal is removed", a.dir.missing(journalName(1)), true)
		equal(t, "it is whole for the "+other, must(stat()).Size() >= before, true)
		check(a.Close())
	}
}

func TestCompareRecentUsesOnlyMemory(t *testing.T) {
	a := must(OpenWriter(t.TempDir(), Options{MinFree: 1}))
	defer a.Close()
	r, msgs := must(a.Record(day1)), packet(day1, 5, 15).Msgs
	must(r.Append(packet(day1, 1, 10)))
	compare := func(first seq) (counts [2]int) {
		counts[0], counts[1] = r.View().CompareRecent(first, msgs)
		return counts
	}
	equal(t, "same bytes", compare(5), [2]int{5, 0})
	equal(t, "other bytes", compare(6), [2]int{0, 4})
	equal(t, "allocations", testing.AllocsPerRun(1000, func() { compare(5) }), 0)
	check(r.Close())
	equal(t, "closed", compare(5), [2]int{})
}
