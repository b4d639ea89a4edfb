package disk_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	_ "github.com/moldtape/moldtape/moldcast/support/envtest" // fixes the seed
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/formattest"
)

func TestRefSurvivesItsNameAndItsDirectory(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		ref := disk.Ref{
			Channel: rapid.StringMatching(`[a-z][A-Z0-9._:-]{0,63}`).Draw(t, "channel"),
			Take:    rapid.SampledFrom([]int{1, 2, 11, math.MaxInt32}).Draw(t, "take"),
		}
		character := rapid.OneOf(rapid.Byte(), rapid.SampledFrom([]byte("@1/. %")))
		copy(ref.Session[:], rapid.SliceOfN(character, 10, 10).Draw(t, "session"))
		if parsed, ok := disk.ParseRef(ref.String()); !ok || parsed != ref {
			t.Fatalf("%v was read as %v, %v", ref, parsed, ok)
		}
		d := NewDir()
		Check(d.Mkdir(ref.Dir()))
		Check(d.Mkdir(ref.Dir() + ".old"))
		Equal(t, "recordings", Must(d.Recordings(disk.Selection{})), []disk.Ref{ref})
		Equal(t, "of another channel", Must(d.Recordings(disk.Selection{Channel: "0"})), nil)
		Equal(t, "of its session", Must(d.Recordings(disk.Selection{Session: &ref.Session})), []disk.Ref{ref})
	})
}

// No name leads out of the directory of its channel.
func FuzzParseRef(f *testing.F) {
	for _, name := range []string{"a/DAY", "a/DAY@2", "a", "../DAY", "./DAY", "a/..", "a/../..", "a/DAY@0", "a/DAY@-1"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		ref, ok := disk.ParseRef(name)
		if !ok {
			return
		}
		again, _ := disk.ParseRef(ref.String())
		if again != ref || ref.Take < 1 || strings.Count(filepath.Clean(ref.Dir()), "/") != 2 {
			t.Fatalf("%q was accepted as %s", name, ref.Dir())
		}
	})
}

func TestNumbersAreSortedAndIgnoreOtherFiles(t *testing.T) {
	d := NewDir()
	for _, name := range []string{"1000000.sst", "999999.sst", "000002.sst", "3.sst", "000004", "000005.sst.tmp"} {
		WriteFile(d, name, nil)
	}
	Equal(t, "numbers", Must(d.Numbers(".", disk.SegmentSuffix)), []uint64{2, 999999, 1000000})
	Equal(t, "of no directory", Must(d.Numbers("absent", "")), nil)
}

func TestPublishAndRemoveSurviveACrash(t *testing.T) {
	const name = "recordings/a/b/file"
	d := NewDir()
	Check(d.Mkdir("recordings/a/b"))
	WriteFile(d, name+".tmp", []byte("abc"))
	Check(d.Sync(name + ".tmp"))
	Check(d.Publish(name+".tmp", name))
	sum, size, err := disk.HashFile(t.Context(), Crash(d, 0).Opener(name))
	Check(err)
	Equal(t, "hash", sum, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad")
	Equal(t, "size", size, 3)
	Check(d.RemoveDurably(name, disk.Deleted(nil)))
	Equal(t, "missing", Crash(d, 0).Missing(name), true)
}

func TestRemovedArchiveIsNotCreatedAgain(t *testing.T) {
	d := NewDir()
	Check(d.FS.RemoveAll(d.Root))
	WantError(t, d.Mkdir("recordings/a"), fs.ErrNotExist)
}

func TestLockedHoldsBothLocksOnlyDuringTheCall(t *testing.T) {
	d := RealDir(t)
	var mu sync.Mutex
	err := d.Locked(disk.JournalDir, &mu, func() error {
		Equal(t, "claimed", d.Claimed(disk.JournalDir), true)
		Equal(t, "the mutex is locked", !mu.TryLock(), true)
		return io.ErrNoProgress
	})
	WantError(t, err, io.ErrNoProgress)
	Equal(t, "claimed afterwards", d.Claimed(disk.JournalDir), false)
	Equal(t, "the mutex is locked afterwards", !mu.TryLock(), false)
}

func TestShrinkSparesAFileThatCanStillBeRead(t *testing.T) {
	const size = disk.ShrinkStep + 1
	d := RealDir(t)
	f := Must(d.Create("file"))
	defer f.Close()
	Check(os.Truncate(d.Path("file"), size))
	disk.Shrink(t.Context(), f)
	Equal(t, "size with a name", Must(f.Stat()).Size(), size)
	Equal(t, "replaced", d.Replaced("file", f), false)

	reader := Must(d.Open("file"))
	defer reader.Close()
	WriteFile(d, "file", nil)
	Equal(t, "replaced", d.Replaced("file", f), true)
	disk.Shrink(t.Context(), f)
	Equal(t, "size with a reader", Must(f.Stat()).Size(), size)
}

const sector = 4096

// badDisk fails each read that touches a bad sector.
type badDisk struct {
	data []byte
	bad  []bool
}

func (d badDisk) ReadAt(p []byte, at int64) (int, error) {
	if slices.Contains(d.bad[at/sector:(int(at)+len(p)-1)/sector+1], true) {
		return 0, unix.EIO
	}
	return copy(p, d.data[at:]), nil
}

func TestSectorReaderLosesOnlyTheBadSectors(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := badDisk{bytes.Repeat([]byte{1, 2, 3}, 2*sector), rapid.SliceOfN(rapid.Bool(), 6, 6).Draw(t, "bad")}
		at := rapid.IntRange(0, len(d.data)-1).Draw(t, "at")
		end := len(d.data) - rapid.IntRange(0, len(d.data)-at-1).Draw(t, "rest")
		want, bad := slices.Clone(d.data), 0
		for i := at / sector; i*sector < end; i++ {
			if d.bad[i] {
				clear(want[i*sector:][:sector])
				bad++
			}
		}
		r := disk.SectorReader{File: d}
		got := bytes.Repeat([]byte{9}, end-at)
		n, err := r.ReadAt(got, int64(at))
		if !slices.Contains(d.bad[at/sector:(end-1)/sector+1], false) {
			WantError(t, err, unix.EIO)
			return
		}
		Check(err)
		Equal(t, "same bytes", bytes.Equal(got[:n], want[at:end]), true)
		Equal(t, "bad sectors", r.Bad, bad)
	})
}

func TestAStoredFileIsLostOnlyForAReason(t *testing.T) {
	ref := disk.Ref{Channel: "itch", Take: 1}
	objection := errors.New("no")
	for _, name := range []string{disk.JournalName(1), ref.File(disk.SegmentName(1)), ref.File(disk.SnapshotName(1))} {
		d := disk.Dir{FS: vfs.NewMem(), Root: "/a"}
		Check(errors.Join(d.CreateRoot(0o755), d.Mkdir(path.Dir(name))))
		Check(errors.Join(d.WriteFile(name, strings.NewReader("old")), d.WriteFile("new", strings.NewReader("new"))))
		_, createErr := d.Create(name)
		attempts := []error{createErr, d.Remove(name), d.Remove("./" + name), d.Publish("new", name), d.WriteFile(name, strings.NewReader(""))}
		for _, why := range []disk.Reason{{}, disk.Deleted(objection), disk.Copied(objection)} {
			attempts = append(attempts, d.RemoveDurably(name, why), d.Replace("new", name, why))
		}
		Equal(t, "the attempt that succeeds", slices.Index(attempts, nil), -1)
		Equal(t, name, string(Must(d.ReadFile(name, 9))), "old")
		Check(d.Replace("new", name, disk.Copied(nil)))
		Equal(t, name, string(Must(d.ReadFile(name, 9))), "new")
	}
}

// With another file system user, the files of root get another owner, as on NFS with root_squash.
func TestRootMayWriteWhereItsFilesGetTheRightOwner(t *testing.T) {
	const nobody = 65534
	d := disk.Dir{FS: vfs.Default, Root: t.TempDir()}
	if os.Geteuid() != 0 || os.Chown(d.Root, nobody, nobody) != nil {
		t.Skip("it needs root")
	}
	Equal(t, "refused without squashing", d.CheckOwner() != nil, true)
	root := Must(os.Open(d.Root))
	defer root.Close()
	d.Root = fmt.Sprint("/proc/self/fd/", root.Fd()) // That user may not pass the parents.
	runtime.LockOSThread()                           // The thread ends with the test.
	Check(unix.Setfsuid(nobody))
	defer unix.Setfsuid(0)
	Check(d.CreateRoot(0o700))
	Must(d.TryLock("name")).Release()
}
