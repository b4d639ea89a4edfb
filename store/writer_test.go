package store_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func durable(r *store.Recording) Seq {
	_, durable, _ := r.Watermarks()
	return durable
}

func TestChannelsShareOneSync(t *testing.T) {
	d := NewDisk()
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		all := []*store.Recording{r}
		for i := range 63 {
			all = append(all, Must(a.Record(Named(fmt.Sprint("c", i), "DAY1"))))
		}
		r.Start(1)
		Check(a.Flush(Ctx))
		var syncs atomic.Int64
		d.Before(func(op errorfs.Op) error {
			if isSync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData; isSync && strings.Contains(op.Path, disk.JournalDir) {
				syncs.Add(1)
			}
			return nil
		})
		for q := Seq(1); q <= 500; q++ {
			for _, r := range all {
				Fill(r, q, q+1)
			}
			if Pass(time.Millisecond); durable(r)+50 < q {
				t.Fatalf("after %d ms only %d is durable", q, durable(r))
			}
		}
		Equal(t, "syncs in 500 ms", syncs.Load(), 10)
		Equal(t, "journals", d.Journals(), []uint64{1})
	})
}

func TestSyncSoonKeepsALongerInterval(t *testing.T) {
	for interval, want := range map[time.Duration]int{store.DefaultSync: 44, time.Second: 2} {
		d := NewDisk()
		d.Options.Sync = interval
		Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
			r.Start(1)
			Check(a.Flush(Ctx))
			syncs := 0
			for q := Seq(1); q <= 44; q++ {
				Pass(45 * time.Millisecond)
				before := durable(r)
				Fill(r, q, q+1)
				a.SyncSoon()
				if Pass(0); durable(r) > before {
					syncs++
				}
			}
			Equal(t, fmt.Sprint("syncs in 2 s with ", interval), syncs, want)
		})
	}
}

func TestBatchStoresOnlyWhatIsNew(t *testing.T) {
	write := func(r *store.Recording) {
		Fill(r, 4, 6)
		Fill(r, 8, 9)
		batch := []moldcast.Piece{Packet(r.Ref(), 1, 3), Packet(r.Ref(), 3, 5), Packet(r.Ref(), 5, 11), Packet(r.Ref(), 11, 12)}
		Equal(t, "new messages", Must(r.AppendBatch(batch)), 8)
	}
	InEachForm(t, write, func(t *testing.T, _ *store.Archive, v *store.View) {
		Equal(t, "ranges", ReadAll(t, v).Len(), 1)
		Equal(t, "messages", v.Info().Messages, 11)
	})
}

func TestMoreRecordingsThanOneJournalHolds(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	d := DiskOf(vfs.NewMem())
	d.Options.Batch = true
	a := d.Writer()
	defer a.Close()
	for i := range journal.MaxRuns + 5 {
		Fill(Must(a.Record(Named(fmt.Sprintf("%064d", i), "DAY1"))), 1, 3)
	}
	Check(a.Close())
	report := d.Verify()
	Equal(t, "verify: verdict", report.Verdict, store.Intact)
	Equal(t, "verify: messages", report.Messages, 2*(journal.MaxRuns+5))
}

func TestWhenJournalsAreSealed(t *testing.T) {
	d := NewDisk()
	d.Options.SegmentTime = 5 * time.Minute
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		after := func(wait time.Duration, journals []uint64) {
			t.Helper()
			Pass(wait)
			Equal(t, "journals", d.Journals(), journals)
		}
		Fill(r, 1, 10)
		after(299*time.Second, []uint64{1})
		after(2*time.Second, nil)
		r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 10})
		after(6*time.Second, nil)
		Must(a.Record(Day2)).AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 1})
		after(50*time.Second, []uint64{3})
		after(10*time.Second, nil)
	})
}

// Every step of sealing fails in turn, for one of two recordings.
func TestFailedSealLosesNothing(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	for _, kind := range []errorfs.OpKind{errorfs.OpCreate, errorfs.OpFileWrite, errorfs.OpFileWriteAt, errorfs.OpFileSyncData, errorfs.OpFileSync, errorfs.OpFileReadAt, errorfs.OpRename} {
		d := NewDisk()
		d.Options.SegmentSize = store.MinSegmentSize
		Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
			d.Fail(unix.EIO, Day1.Dir(), kind)
			other := Must(a.Record(Day2))
			for q := Seq(1); q < 3000; q += 300 {
				Fill(r, q, q+300)
				Fill(other, q, q+300)
				Pass(time.Second)
			}
			WantError(t, a.Health().SealErr, unix.EIO)
			WantError(t, a.Seal(Ctx, nil), unix.EIO)
			Equal(t, "storing: durable", durable(r), 3001)
			Equal(t, "storing: error", a.Health().Err, nil)
			Equal(t, "storing: has segments", other.View().Info().Segments > 0, true)
			Equal(t, "after a crash", d.Crash(0).Verify().Messages, 6000)

			d.Fail(nil, "")
			Pass(store.MaxSealDelay)
			report := d.Verify()
			Equal(t, "after the retry: seal error", a.Health().SealErr, nil)
			Equal(t, "after the retry: journals", d.Journals(), nil)
			Equal(t, "after the retry: faults", report.Faults, nil)
			Equal(t, "after the retry: messages", report.Messages, 6000)
		})
	}
}

func TestSegmentIsComparedBeforeTheJournalIsRemoved(t *testing.T) {
	d := NewDisk()
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		d.Before(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpOpen && strings.HasSuffix(op.Path, ".sst.tmp") {
				d.Flip(strings.TrimPrefix(op.Path, "/a/"), 8*500)
			}
			return nil
		})
		Fill(r, 1, 1000)
		Equal(t, "error", strings.Contains(fmt.Sprint(a.Seal(Ctx, nil)), "differ from the journal"), true)
		Equal(t, "kept: journals", d.Journals(), []uint64{1})
		Equal(t, "kept: messages", d.Verify().Messages, 999)
	})
}

func TestJournalFailureIsFinal(t *testing.T) {
	for name, breakIt := range map[string]func(*Disk){
		"write":             func(d *Disk) { d.Fail(unix.EIO, disk.JournalDir, errorfs.OpFileWriteAt) },
		"sync":              func(d *Disk) { d.Fail(unix.EIO, disk.JournalDir, errorfs.OpFileSyncData) },
		"archive removed":   func(d *Disk) { Check(d.RemoveAll("/a")); Pass(time.Second) },
		"journal removed":   func(d *Disk) { Check(d.Remove("/a/journal/000001")); Pass(time.Second) },
		"recording removed": func(d *Disk) { Check(d.RemoveAll("/a/" + Day1.Dir())); Pass(time.Second) },
	} {
		d := NewDisk()
		Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
			Fill(r, 1, 10)
			Pass(time.Second)
			breakIt(d)
			_, _ = r.Append(Packet(Day1, 10, 20))
			Pass(time.Second)
			d.Fail(nil, "")
			Pass(time.Second)
			_, err := r.Append(Packet(Day1, 20, 30))
			Equal(t, name+": has error", err != nil, true)
			Equal(t, name+": durable", durable(r), 10)
			<-a.Failed()
			WantError(t, r.Close(), err)
			WantError(t, a.Close(), err)
		})
	}
}

func TestFullDisk(t *testing.T) {
	for _, sudden := range []bool{false, true} {
		d := NewDisk()
		Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
			if sudden {
				d.Fail(unix.ENOSPC, "", errorfs.OpFileWriteAt, errorfs.OpFileWrite)
			}
			Must(r.Append(Packet(Day1, 1, 10)))
			if !sudden {
				d.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1000, AvailBytes: 49})
			}
			Pass(time.Second)
			_, err := r.Append(Packet(Day1, 10, 20))
			WantError(t, err, store.ErrDiskFull)
			WantError(t, a.Health().Err, store.ErrDiskFull)
			Equal(t, "room", a.Room(), false)
			Equal(t, "error", a.Err(), nil)
			r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 30})

			d.Fail(nil, "")
			d.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1000, AvailBytes: 100})
			Pass(time.Second)
			Fill(r, 10, 20)
			Pass(time.Second)
			report := d.Crash(0).Verify()
			Equal(t, "afterwards: room", a.Room(), true)
			Equal(t, "afterwards: messages", report.Messages, 19)
			Equal(t, "afterwards: missing", report.Missing, 10)
		})
	}
}

func TestAppendDoesNotWaitForTheDisk(t *testing.T) {
	d := NewDisk()
	d.Options.QueueBytes = 100_000
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		Fill(r, 1, 10)
		Pass(time.Second)
		resume := make(chan struct{})
		d.Before(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileWriteAt {
				<-resume
			}
			return nil
		})
		var err error
		for q := Seq(10); err == nil; q += 10 {
			_, err = r.Append(Packet(Day1, q, q+10))
		}
		Pass(time.Minute)
		_, n, readErr := r.View().Append(nil, 1, 3000, 1<<20, false)
		durableThen, hadRoom := durable(r), a.Room()
		close(resume)
		Equal(t, "while the disk hangs: the error is ErrBusy itself", err == store.ErrBusy, true)
		Equal(t, "while the disk hangs: durable", durableThen, 10)
		Equal(t, "while the disk hangs: room", hadRoom, false)
		Equal(t, "while the disk hangs: messages read", n, 3000)
		Equal(t, "while the disk hangs: read error", readErr, nil)
		Pass(time.Second)
		Equal(t, "afterwards: room", a.Room(), true)
		Equal(t, "afterwards: unsynced", r.Unsynced(), nil)
	})
}

func TestStartDoesNotWaitForOldJournals(t *testing.T) {
	d := NewDisk()
	old := d.Writer()
	Fill(Must(old.Record(Day2)), 1, 1000)
	Check(old.Close())
	resume := make(chan struct{})
	d.Before(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && op.Offset >= journal.FirstRecord {
			<-resume
		}
		return nil
	})
	a := d.Writer()
	defer a.Close()
	Fill(Must(a.Record(Day1)), 1, 10)
	Check(a.Flush(Ctx))
	close(resume)
	Equal(t, "next", Must(a.Record(Day2)).Held().Next, 1000)
}

func TestDatagramsAndRequestsDoNotAllocate(t *testing.T) {
	a := Must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1}))
	defer a.Close()
	r, p := Must(a.Record(Day1)), Packet(Day1, 1, 71)
	next := func() {
		Must(r.Append(p))
		p.First += 70
	}
	for range 2 * store.TailOfOne / len(p.Msgs.Framed()) {
		next()
	}
	Check(a.Flush(Ctx))
	Equal(t, "allocations of Append", testing.AllocsPerRun(5000, next), 0)
	Check(a.Flush(Ctx))

	buf := make([]byte, 0, 1400)
	request := func(q Seq, cold bool) error {
		_, _, err := a.Resident().Named(Day1.Session)[0].Append(buf, q, 100, cap(buf), cold)
		return err
	}
	Must(r.View().Scan(1).Next()) // A scan leaves the cache to the requests.
	WantError(t, request(5, false), store.ErrCold)
	Check(request(5, true))
	for _, q := range []Seq{5, p.First - 1000} {
		Equal(t, "allocations of a request", testing.AllocsPerRun(5000, func() { Check(request(q, false)) }), 0)
	}
}

func TestRefusedMessagesAreMissing(t *testing.T) {
	d := NewDisk()
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		Fill(r, 1, 10)
		d.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1000})
		Pass(time.Second)
		for q := Seq(10); q < 50; q += 10 {
			_, err := r.Append(Packet(Day1, q, q+10))
			WantError(t, err, store.ErrDiskFull)
			Pass(time.Second)
		}
		Equal(t, "complete on a full disk", d.Crash(0).Verify().Complete, false)
		d.TestingSetDiskUsage(vfs.DiskUsage{})
		Pass(time.Second)
		Equal(t, "it reaches into the loss", moldcast.StampOf(*d.Verify().Recordings[0].Latest) >= Stamp(10), true)
		Fill(r, 50, 60)
		Check(a.Seal(Ctx, nil))
		Equal(t, "missing", d.Verify().Missing, 40)
		Equal(t, "acknowledged", r.Durable(), Between(1, 10))
	})
}

func TestJournalLeavesRoomForItsSegments(t *testing.T) {
	d := NewDisk()
	d.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 4 << 20, AvailBytes: 3 << 20})
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		Fill(r, 1, 50_000) // 1 MB
		Pass(time.Second)
		Equal(t, "segments", r.View().Info().Segments, 1)
	})
}

// A large journal is freed in steps after its seal. That must not affect a reader
// in another process, or a backup that was made with hard links.
func TestSealedJournalStaysWholeForOthers(t *testing.T) {
	for _, other := range []string{"reader", "link"} {
		dir := t.TempDir()
		a := Must(store.OpenWriter(dir, store.Options{}))
		r := Must(a.Record(Day1))
		large := moldcast.MessagesOf(moldcast.AppendMessage(nil, make([]byte, 1<<15)), 1)
		for q := range Seq(2 * disk.ShrinkStep >> 15) {
			Must(r.Append(moldcast.Piece{First: 1 + q, Msgs: large}))
		}
		Check(a.Flush(Ctx))
		name, backup := filepath.Join(dir, disk.JournalName(1)), filepath.Join(t.TempDir(), "backup")
		stat := func() (os.FileInfo, error) { return os.Stat(backup) }
		if other == "link" {
			Check(os.Link(name, backup))
		} else {
			f := Must(os.Open(name))
			defer f.Close()
			stat = f.Stat
		}
		before := Must(stat()).Size()
		Check(a.Seal(Ctx, nil))
		Equal(t, "the journal is removed", Must(a.Disk()).Missing(disk.JournalName(1)), true)
		Equal(t, "it is whole for the "+other, Must(stat()).Size() >= before, true)
		Check(a.Close())
	}
}

func TestCompareRecentUsesOnlyMemory(t *testing.T) {
	a := Must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1}))
	defer a.Close()
	r, msgs := Must(a.Record(Day1)), Packet(Day1, 5, 15).Msgs
	Must(r.Append(Packet(Day1, 1, 10)))
	type counts struct{ same, different int }
	compare := func(first Seq) (c counts) {
		c.same, c.different = r.View().CompareRecent(first, msgs)
		return c
	}
	Equal(t, "same bytes", compare(5), counts{same: 5})
	Equal(t, "other bytes", compare(6), counts{different: 4})
	Equal(t, "allocations", testing.AllocsPerRun(1000, func() { compare(5) }), 0)
	Check(r.Close())
	Equal(t, "closed", compare(5), counts{})
}
