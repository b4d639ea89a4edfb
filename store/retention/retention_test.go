package retention_test

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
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
		d := DiskOf(vfs.NewMem())
		var now atomic.Int64
		d.Options.Clock, d.Options.Batch = func() time.Time { return time.Unix(now.Load()*86400, 0) }, true
		a := d.Writer()
		for i, sealed := range c.seals {
			now.Store(int64(sealed))
			AddSegment(a, Day1, Seq(i+1), Seq(i+2))
		}
		now.Store(int64(c.now))
		byAge := Must(retention.Prune(Ctx, a, retention.Rules{Keep: 90 * day, MaxBytes: -1}, false, "test"))
		byDate := Must(retention.Prune(Ctx, a, retention.Rules{Keep: -1, MaxBytes: -1, Before: time.Unix(1<<32, 0)}, false, "test"))
		Check(a.Close())
		Equal(t, name+": removed by age", byAge.Removed, c.removed)
		Equal(t, name+": removed by date", byDate.Removed, len(c.seals)-c.removed)
	}
}

func TestIdleNodeRemovesOnTime(t *testing.T) {
	d := NewDisk()
	Virtual(t, d, func(t *testing.T, w *store.Archive, _ *store.Recording) {
		AddSegment(w, Day2, 1, 10)
		Check(w.Close())
		a := d.Reader()
		defer a.Close()
		for i := range 91 {
			Equal(t, fmt.Sprint("removed on day ", i), Must(retention.Prune(Ctx, a, retention.Rules{Keep: 90 * day, MaxBytes: -1}, false, "test")).Removed, i/90)
			Pass(day)
		}
	})
}

func TestPruneBesideWriterAndReader(t *testing.T) {
	d := NewDisk()
	Virtual(t, d, func(t *testing.T, a *store.Archive, r *store.Recording) {
		r.Start(1)
		for q := Seq(100); q < 3000; q += 1000 {
			Fill(r, q, q+1000)
			Check(a.Seal(Ctx, nil))
		}
		admin, reader := d.Reader(), d.Reader()
		defer admin.Close()
		defer reader.Close()
		v := Must(reader.LoadOne(Day1, store.FilesOnly))
		Must(v.Cursor(100).Next())

		Check(admin.Hold(Day1, store.Hold{Reason: "case 7", By: "test"}))
		WantError(t, a.Hold(Day1, store.Hold{Reason: "case 7", By: "test"}), store.ErrOnHold)
		Equal(t, "on hold", PruneOldest(a).Held, []string{"itch/DAY1"})
		Check(Release(admin, Day1))
		WantError(t, Release(a, Day1), store.ErrNotOnHold)
		Equal(t, "removed", PruneOldest(admin).Removed+PruneOldest(admin).Removed, 2)

		Equal(t, "a reader finishes its open segment", ReadAll(t, v).Ranges(), []moldcast.Range{Between(100, 1100), Between(2100, 3100)})
		Pass(time.Second)
		Equal(t, "floor", r.Floor(), 2100)
		Equal(t, "holes", HolesOf(r.View()), nil)
		Equal(t, "stored", Must(r.Append(Packet(Day1, 1, 200))), 0)
		_, _, err := r.View().Append(nil, 500, 1, 1400, true)
		Equal(t, "request", err.Error(), "hole 500..2099 (pruned)")
		entries, breaks, err := a.AuditLog()
		entries = slices.DeleteFunc(entries, func(e store.AuditEntry) bool { return e.Event.IsRoutine() })
		Equal(t, "audit log: entries", len(entries), 4)
		Equal(t, "audit log: event", entries[3].Event, history.AuditPrune)
		Equal(t, "audit log: last seq", entries[3].LastSeq, 2099)
		Equal(t, "audit log: breaks", breaks, nil)
		Equal(t, "audit log: error", err, nil)
	})
}

// After a late join the lowest messages are in the youngest segment.
func TestPruneKeepsYoungerMessagesBelow(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	AddSegment(a, Day1, 1000, 2000)
	AddSegment(a, Day1, 1, 1000)
	PruneOldest(a)
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	Equal(t, "messages", ReadAll(t, v).Ranges(), []moldcast.Range{Between(1, 1000)})
	Equal(t, "holes", HolesOf(v), nil)
	Check(d.Remove("/a/" + Day1.File("000002.sst")))
	Equal(t, "missing after damage", d.Verify().Missing, 999)
}

// A lost segment takes no space. If only its repair were pruned, it would be a hole again.
func TestPruneBySizeRemovesALostSegmentWithItsRepair(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	AddSegment(a, Day1, 1, 101)
	manifest := d.Read(Day1.File(disk.ManifestFile))
	AddSegment(a, Day1, 101, 201)
	Check(a.Close())
	d.Write(Day1.File(disk.ManifestFile), manifest)
	Check(d.Remove("/a/" + Day1.File("000002.sst")))

	a = d.Writer()
	Repair(a, Day1)
	Must(retention.Prune(Ctx, a, retention.Rules{Keep: -1}, false, "test"))
	Check(a.Close())
	Equal(t, "the verdict", d.Verify().Verdict, store.Intact)
}

func TestHoldSurvivesTheLossOfOneFile(t *testing.T) {
	for _, file := range []string{Day1.File(disk.ManifestFile), disk.AuditFile, Day1.Dir()} {
		d := NewDisk()
		w := d.Writer()
		AddSegment(w, Day1, 1, 100)
		withoutHold := d.Read(Day1.File(disk.ManifestFile))
		Check(errors.Join(w.Hold(Day1, store.Hold{Reason: "case 7", By: "test"}), w.Close(), d.RemoveAll("/a/"+file)))
		if file == Day1.File(disk.ManifestFile) {
			d.Write(file, withoutHold)
		} else {
			Equal(t, "verdict without "+file, d.Verify().Verdict, store.Incomplete)
		}
		a := d.Reader()
		Equal(t, "removed", Must(retention.Prune(Ctx, a, retention.Rules{}, false, "test")).Removed, 0)
		Check(a.Close())
	}
}

func TestPruneFreesAFullDisk(t *testing.T) {
	for _, file := range []string{disk.ManifestFile, disk.AuditFile} {
		d := NewDisk()
		a := d.Writer()
		AddSegment(a, Day1, 1, 100)
		d.Before(func(op errorfs.Op) error {
			if _, err := d.Stat("/a/" + Day1.File("000001.sst")); err == nil && op.Kind == errorfs.OpFileWriteAt && path.Base(op.Path) == file {
				return unix.ENOSPC
			}
			return nil
		})
		Equal(t, "removed", PruneOldest(a).Removed, 1)
		Equal(t, "faults", d.Verify().Faults, nil)
		Check(a.Close())
	}
}

func TestASecondPruneRecordsWhatAFullDiskHasRefused(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	AddSegment(a, Day1, 1, 100)
	var hasRoom atomic.Bool
	d.Before(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWriteAt && !hasRoom.Load() {
			return unix.ENOSPC
		}
		return nil
	})
	_, err := retention.Prune(Ctx, a, retention.Rules{}, false, "test")
	Equal(t, "advice", err != nil && strings.Contains(err.Error(), "prune again"), true)
	hasRoom.Store(true)
	Equal(t, "verdict in between", d.Verify().Verdict, store.Incomplete)
	Equal(t, "removed", Must(retention.Prune(Ctx, a, retention.Rules{}, false, "test")).Removed, 1)
	Equal(t, "faults", d.Verify().Faults, nil)
}

const day = 24 * time.Hour

// The hold of an older archive does not say for which of the two dates of its recording it was placed.
func TestADateEndsNoHoldThatMayServeAnotherDate(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	AddSegment(a, Day1, 1, 2)
	AddSegment(a, Day2, 1, 2001)
	Check(errors.Join(a.Hold(Day1, store.Hold{Reason: "case 1"}), a.Hold(Day2, store.Hold{Reason: "case 1"})))

	// In this zone, midnight is one second after the first message. Only the second recording lasts that long.
	first := Stamp(1).Time().In(time.FixedZone("", -int((Stamp(1).Time().Unix()+1)%86400)))
	date := Must(span.Select(a, span.Request{Names: []string{"today"}, Now: first}))
	Must(retention.Release(a, date, "closed", "test"))
	Equal(t, "Day1 is still held", InMemory(a, Day1).Protection().IsHeld(), false)
	Equal(t, "Day2 is still held", InMemory(a, Day2).Protection().IsHeld(), true)
}

func TestPruneTakesNoLockIfItHasNothingToRemove(t *testing.T) {
	a := Must(store.OpenWriter(t.TempDir(), store.Options{MinFree: 1}))
	defer a.Close()
	AddSegment(a, Day1, 1, 101)
	Check(InMemory(a, Day1).Change(func(*store.Change) error { // A prune that takes the lock waits forever.
		_, err := retention.Prune(Ctx, a, retention.Rules{Keep: -1, MaxBytes: -1}, false, "test")
		return err
	}))
}

// Each line in turn is damaged. It may have been the hold of any recording that had begun by then.
func TestAGapInTheAuditLogKeepsWhatItMayConcern(t *testing.T) {
	refs := []store.Ref{Named("itch", "A"), Named("itch", "B"), Named("itch", "C")}
	base := NewDisk()
	base.Options.Batch = true
	a := base.Writer()
	for _, ref := range refs {
		AddSegment(a, ref, 1, 11)
	}
	Check(a.Close())
	log := base.Read(disk.AuditFile)
	verdicts := func(d *Disk) (list []store.Verdict) {
		for _, r := range d.Verify().Recordings {
			list = append(list, r.Verdict)
		}
		return list
	}
	pruned := func(d *Disk) (names []string) {
		a := d.Reader()
		defer a.Close()
		report, err := retention.Prune(Ctx, a, retention.Rules{MaxBytes: -1}, true, "test")
		for _, item := range report.Items {
			names = append(names, item.Session)
		}
		Equal(t, "fails for those that it keeps", err != nil, len(names) < len(refs))
		return names
	}
	end := 0
	for line := range bytes.Lines(log) {
		end += len(line)
		d := base.Crash(100)
		d.Flip(disk.AuditFile, 8*(end-30))
		var wantVerdicts []store.Verdict
		var wantPruned []string
		for _, ref := range refs {
			from := end
			if end == len(line) { // The lost beginning lies at the first intact line.
				from += bytes.IndexByte(log[end:], '\n') + 1
			}
			between := log[from:max(from, bytes.Index(log, []byte(ref.String())))]
			between = between[:bytes.LastIndexByte(between, '\n')+1]
			if !bytes.Contains(between, []byte(`"sealed"`)) {
				wantVerdicts = append(wantVerdicts, store.Incomplete)
			} else {
				wantVerdicts = append(wantVerdicts, store.Intact)
				wantPruned = append(wantPruned, ref.String())
			}
		}
		Equal(t, "verdicts", verdicts(d), wantVerdicts)
		Equal(t, "the whole archive", d.Verify().Verdict, store.Incomplete)
		Equal(t, "pruned", pruned(d), wantPruned)

		a := d.Reader()
		proved, unproved := Must(verify.Run(Ctx, a, refs[:1], nil)).Classify(InMemory(a, refs[0]), verify.Proof{})
		Check(errors.Join(verify.Settle(Ctx, InMemory(a, refs[0]), slices.Concat(proved, unproved), "test", "no backup"), a.Close()))
		wantVerdicts[0] = store.Intact
		Equal(t, "verdicts after one is accepted", verdicts(d), wantVerdicts)
		Equal(t, "it is pruned then", slices.Contains(pruned(d), refs[0].String()), true)
	}
}

func TestAPrunedRecordingWithManyHolesKeepsOnlyThoseAfterItsEnd(t *testing.T) {
	const holes = 3000
	d := NewDisk()
	d.Options.Batch = true
	a := d.Writer()
	r := Must(a.Record(Day1))
	for q := Seq(1); q < 2*holes; q += 2 {
		Fill(r, q, q+1)
		r.AddHole(moldcast.Hole{Range: Between(q+1, q+2), Reason: moldcast.Unrecoverable})
	}
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil), a.Close()))

	a = d.Reader()
	before := HolesOf(Must(a.LoadOne(Day1, store.FilesOnly)))
	Equal(t, "holes before", len(before), 3000)
	Equal(t, "first hole before", before[0], "2..2 unrecoverable")
	PruneOldest(a)
	Check(a.Close())

	a = d.Reader()
	defer a.Close()
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	Equal(t, "afterwards: holes", HolesOf(v), []string{"6000..6000 unrecoverable"})
	Equal(t, "afterwards: pruned messages", v.Info().PrunedMessages, 3000)
	Equal(t, "most notes are not decoded", len(v.Segments()[0].Holes) < holes/2, true)
}

// The backup lacks the hold in both files. Only the newer recording shows that the log has lost its end.
func TestAnOlderAuditLogKeepsAllRecordings(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	AddSegment(a, Day1, 1, 11)
	backup := d.Crash(100)
	Check(a.Hold(Day1, store.Hold{Reason: "case 1", By: "test"}))
	AddSegment(a, Day2, 1, 11)
	Check(a.Close())
	for _, name := range []string{disk.AuditFile, Day1.File(disk.ManifestFile)} {
		d.Write(name, backup.Read(name))
	}
	a = d.Reader()
	defer a.Close()
	report, err := retention.Prune(Ctx, a, retention.Rules{MaxBytes: -1}, false, "test")
	Equal(t, "removed", report.Removed, 0)
	Equal(t, "has failed", err != nil, true)
}
