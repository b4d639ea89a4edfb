package backup

import (
	"errors"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/snapshot"
	"github.com/moldtape/moldtape/store/verify"
)

func run(d *Disk, from, to string) (Report, error) {
	a := Must(store.Open(from, d.Options))
	defer a.Close()
	return Run(Ctx, a, to)
}

// archiveState is what a copy must share with its original.
type archiveState struct {
	Verdict    store.Verdict
	Snapshots  int
	Recordings []recordingState
}

type recordingState struct {
	Ref      store.Ref
	Messages []moldcast.Range
	IsHeld   bool
}

// stateOf describes an archive, which must have no fault.
func stateOf(t *testing.T, d *Disk, dir string) archiveState {
	t.Helper()
	a := Must(store.Open(dir, d.Options))
	defer a.Close()
	r := Must(verify.Run(Ctx, a, nil, nil))
	if !r.Verdict.Sound() {
		t.Fatalf("%s is %s: %v", dir, r.Verdict, r.Faults)
	}
	state := archiveState{Verdict: r.Verdict, Snapshots: r.Snapshots}
	for _, v := range a.Resident().Views() {
		recording := recordingState{Ref: v.Ref(), Messages: ReadAll(t, v).Ranges(), IsHeld: v.Info().Hold != nil}
		state.Recordings = append(state.Recordings, recording)
	}
	return state
}

// mirror makes a backup, which must give the copy the state of the original.
func mirror(t *testing.T, d *Disk, from, to string) Report {
	t.Helper()
	r := Must(run(d, from, to))
	Equal(t, "the copy", stateOf(t, d, to), stateOf(t, d, from))
	Equal(t, "faults", r.Faults, nil)
	return r
}

// changedSinceBackup returns an archive with each kind of change since its copy in /b.
func changedSinceBackup(t *testing.T) *Disk {
	d := Sample()
	mirror(t, d, "/a", "/b")
	a := d.Writer()
	AddSegment(a, Day2, 1, 101)
	Check(errors.Join(Release(a, Day1), a.Hold(Day2, store.Hold{Reason: "case 8", By: "test"})))
	PruneOldest(a)
	Must(snapshot.Put(Must(a.LoadOne(Day2, store.FilesOnly)), 7, strings.NewReader("state"), "test"))
	Fill(Must(a.Record(Day1)), SampleEnd, SampleEnd+100)
	Check(a.Close())
	return d.Crash(100)
}

func isWrite(op errorfs.Op) bool { return op.Kind.ReadOrWrite() == errorfs.OpIsWrite }

// crashesOf returns the disk after a kill and after power failures, before each write of a backup.
func crashesOf(d *Disk) (crashes []*Disk) {
	d.Before(func(op errorfs.Op) error {
		if isWrite(op) {
			crashes = append(crashes, d.Crash(0), d.Crash(50), d.Crash(100))
		}
		return nil
	})
	Must(run(d, "/a", "/b"))
	return crashes
}

func TestAnInterruptedBackupLeavesTheOldOrTheNewArchive(t *testing.T) {
	d := changedSinceBackup(t)
	before, after := stateOf(t, d, "/b"), stateOf(t, d, "/a")
	crashes := crashesOf(d)
	for i := 0; i < len(crashes); i += envtest.Size(1, 23) {
		if got := stateOf(t, crashes[i].Crash(100), "/b"); !reflect.DeepEqual(got, before) && !reflect.DeepEqual(got, after) {
			t.Fatalf("crash %d leaves %+v", i, got)
		}
		mirror(t, crashes[i], "/a", "/b")
	}
	Equal(t, "a finished backup after a crash", stateOf(t, d.Crash(0), "/b"), after)
}

func TestAnInterruptedFirstBackupCanBeRepeated(t *testing.T) {
	crashes := crashesOf(Sample())
	for i := 0; i < len(crashes); i += envtest.Size(1, 47) {
		mirror(t, crashes[i], "/a", "/b")
	}
}

func TestAFullDiskLeavesTheOldCopy(t *testing.T) {
	d := changedSinceBackup(t)
	before := stateOf(t, d, "/b")
	for _, file := range []string{".sst", "manifest", "snapshots", "journal", "audit.log"} {
		d.Fail(syscall.ENOSPC, file, errorfs.OpFileWrite)
		_, err := run(d, "/a", "/b")
		_, stageErr := d.Stat("/b/" + stageDir)
		if !errors.Is(err, syscall.ENOSPC) || stageErr == nil || !reflect.DeepEqual(stateOf(t, d, "/b"), before) {
			t.Errorf("%s: the copy has changed, or the error is %v", file, err)
		}
	}
}

func TestTheOriginalMayChangeAtAnyPoint(t *testing.T) {
	sample := changedSinceBackup(t)
	for point, wasReached := 0, true; wasReached; point += envtest.Size(1, 41) {
		d := sample.Crash(100)
		operations := 0
		d.Before(func(errorfs.Op) error {
			if operations == point {
				a := DiskOf(d.MemFS).Writer()
				AddSegment(a, Day2, 101, 201)
				PruneOldest(a)
				PruneOldest(a)
				Check(errors.Join(a.Hold(Day1, store.Hold{Reason: "case 9", By: "test"}), a.Close()))
			}
			operations++
			return nil
		})
		if r, err := run(d, "/a", "/b"); err != nil || len(r.Faults) > 0 {
			t.Fatalf("point %d: %v, %v", point, err, r.Faults)
		}
		wasReached = operations > point
		d = DiskOf(d.MemFS)
		stateOf(t, d, "/b")
		mirror(t, d, "/a", "/b")
	}
}

func TestARestoredLiveRecordingBecomesComplete(t *testing.T) {
	d := NewDisk()
	live := d.Writer()
	defer live.Close()
	AddSegment(live, Day1, 1, 101)
	Fill(Must(live.Record(Day1)), 101, 201)
	Check(live.Flush(Ctx))
	mirror(t, d, "/a", "/b")
	mirror(t, d, "/b", "/restored")
	if r := mirror(t, d, "/restored", "/b"); r.Files != 0 {
		t.Errorf("%d files are copied again", r.Files)
	}

	a := Must(store.OpenWriter("/restored", d.Options))
	r := Must(a.Record(Day1))
	Fill(r, 201, 301)
	r.AddControl(moldcast.ControlPacket{Kind: moldcast.End, Next: 301})
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil), a.Close()))
	mirror(t, d, "/restored", "/b")
	if got := stateOf(t, d, "/b"); got.Verdict != store.Complete || len(Must(d.List("/b/journal"))) > 0 {
		t.Errorf("the copy keeps a journal, or is %s", got.Verdict)
	}
	if _, err := run(d, "/a", "/b"); err == nil || !strings.Contains(err.Error(), "does not continue") {
		t.Errorf("the earlier original is not refused: %v", err)
	}
}

func TestAJournalStaysIfTheOriginalHasSealedItWithDamage(t *testing.T) {
	d := Sample()
	mirror(t, d, "/a", "/b")
	d.Flip("journal/000003", 8*(len(d.Read("journal/000003"))-10_000))
	a := d.Writer()
	defer a.Close()
	Check(a.Seal(Ctx, nil))
	if _, err := run(d, "/a", "/b"); err == nil || !strings.Contains(err.Error(), "has lost messages") {
		t.Errorf("the loss is not refused: %v", err)
	}
	stateOf(t, d, "/b")
}

func TestAKeptJournalStandsInForADamagedSegment(t *testing.T) {
	d := Sample()
	mirror(t, d, "/a", "/b")
	a := d.Writer()
	Check(a.Seal(Ctx, nil))
	Check(a.Close())
	d.Flip(Day1.File("000003.sst"), 8*1000)
	Must(run(d, "/a", "/b"))

	b := Must(store.Open("/b", d.Options))
	defer b.Close()
	held := ReadAll(t, Must(b.LoadOne(Day1, store.WholeLog))).Ranges()
	Equal(t, "messages", held, []moldcast.Range{{First: 1, Next: SampleEnd}})
	Equal(t, "the verdict without the segment", Must(verify.Inspect(Ctx, b, nil)).Verdict, store.Incomplete)
}

func TestADamagedSegmentIsCopiedOnlyAfterItsRepair(t *testing.T) {
	d := Sample()
	name := Day1.File("000001.sst")
	d.Flip(name, 8*1000)
	r := Must(run(d, "/a", "/b"))
	if _, err := d.Stat("/b/" + name); err == nil || len(r.Faults) != 1 || r.Faults[0].File != name {
		t.Errorf("the file is copied, or the faults are %v", r.Faults)
	}
	a := d.Writer()
	Repair(a, Day1)
	Check(a.Close())
	mirror(t, d, "/a", "/b")
}
