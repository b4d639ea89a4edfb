package backup

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/snapshot"
)

func TestALargeArchiveLoadsOnlyWhatItsCopyLacks(t *testing.T) {
	envtest.LongOnly(t)
	plant, d := Plant{Channels: 7, Days: 30, Segments: 1}, NewDisk()
	plant.Record(d.Writer)
	backUp := func() (r Report, loaded int) {
		a := d.Reader()
		defer a.Close()
		return Must(Run(Ctx, a, "/b")), len(a.Resident().Views())
	}
	backUp()
	r, loaded := backUp()
	Equal(t, "a backup without a change", r, Report{Recordings: 210})
	Equal(t, "loaded", loaded, 0)

	fileOf := func(channel int, name string) string { return plant.Ref(channel, 9).File(name) }
	a := d.Writer()
	PruneOldest(a)
	Check(a.Hold(plant.Ref(1, 9), store.Hold{Reason: "case"}))
	AddSegment(a, plant.Ref(2, 9), 5, 6)
	Check(a.Close())
	copied := disk.Dir{FS: d.MemFS, Root: "/b"}
	Check(d.Remove(copied.Path(fileOf(3, disk.SegmentName(10)))))
	Check(d.RemoveAll(copied.Path(plant.Ref(4, 9).Dir())))
	damaged := d.Read(fileOf(5, disk.ManifestFile))
	damaged[100] ^= 1
	Check(copied.WriteFile(fileOf(5, disk.ManifestFile), bytes.NewReader(damaged)))
	r, _ = backUp()
	Equal(t, "faults", r.Faults, nil)
	for _, name := range []string{fileOf(2, disk.SegmentName(31)), fileOf(3, disk.SegmentName(10)), fileOf(4, disk.SegmentName(10))} {
		Equal(t, name, Must(copied.ReadFile(name, disk.MaxCache)), d.Read(name))
	}
	for channel := range plant.Channels {
		for day := range plant.Days {
			name := plant.Ref(channel, day).File(disk.ManifestFile)
			Equal(t, name, Must(copied.ReadFile(name, disk.MaxCache)), d.Read(name))
		}
	}
}

func TestALargeArchiveReportsAnOldSegmentThatBothHaveLost(t *testing.T) {
	plant, dir := Plant{Channels: 3, Days: 70, Segments: 1}, t.TempDir()
	from, to := filepath.Join(dir, "a"), filepath.Join(dir, "b")
	plant.Write(from)
	Check(os.CopyFS(to, os.DirFS(from)))
	backUp := func() Report {
		a := Must(store.Open(from, store.Options{}))
		defer a.Close()
		return Must(Run(Ctx, a, to))
	}
	Equal(t, "faults", backUp().Faults, nil)
	deleted := plant.Ref(1, 9).File(disk.SegmentName(10))
	Check(os.Remove(filepath.Join(from, deleted)))
	Check(os.Remove(filepath.Join(to, deleted)))
	faults := backUp().Faults
	Equal(t, "faults", len(faults), 1)
	Equal(t, "the damaged file", faults[0].File, deleted)
}

func TestALargeArchiveReportsALostSnapshotEachNight(t *testing.T) {
	envtest.LongOnly(t)
	plant, d := Plant{Channels: 7, Days: 30, Segments: 1}, NewDisk()
	plant.Record(d.Writer)
	a := d.Writer()
	ref := plant.Ref(1, 9)
	Must(snapshot.Put(Must(a.LoadOne(ref, store.FilesOnly)), 2, strings.NewReader("state"), "test"))
	Check(a.Close())
	Check(d.RemoveAll(filepath.Dir("/a/" + ref.File(disk.SnapshotName(2)))))
	for range 2 {
		a := d.Reader()
		Equal(t, "faults", len(Must(Run(Ctx, a, "/b")).Faults), 1)
		Check(a.Close())
	}
}
