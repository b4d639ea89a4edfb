package backup

import (
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestOnlyTheLastFolderIsCreated(t *testing.T) {
	d := Sample()
	_, err := run(d, "/a", "/disk/copy/")
	if _, statErr := d.Stat("/disk"); err == nil || statErr == nil {
		t.Fatalf("the parent is created: %v", err)
	}
	Check(d.MkdirAll("/disk", 0o755))
	if !mirror(t, d, "/a", "/disk/copy/").New || mirror(t, d, "/a", "/disk/copy").New {
		t.Error("the first copy must be new, and the second one not")
	}
}

func bytesBelow(fs vfs.FS, name string) (bytes uint64) {
	info, err := fs.Stat(name)
	if err != nil {
		return 0 // A writer has just renamed it.
	}
	if !info.IsDir() {
		return uint64(info.Size())
	}
	for _, base := range Must(fs.List(name)) {
		bytes += bytesBelow(fs, fs.PathJoin(name, base))
	}
	return bytes
}

type sizedFS struct {
	vfs.FS
	size uint64
}

func (fs sizedFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: fs.size, AvailBytes: fs.size - bytesBelow(vfs.Root(fs.FS), "/")}, nil
}

func TestABackupNeverTakesTheReserveOfTheCapture(t *testing.T) {
	const reserve = 1 << 20
	sample := Sample()
	used := bytesBelow(sample, "/")
	for _, spare := range []uint64{0, used / 8, used / 2, 2 * used} {
		d := sample.Crash(100)
		d.Options.MinFree = reserve
		d.Options.FS = sizedFS{d.Options.FS, used + 2*reserve + spare}
		var most uint64
		d.Before(func(errorfs.Op) error {
			most = max(most, bytesBelow(d, "/")-used)
			return nil
		})
		_, err := run(d, "/a", "/b")
		fits := spare > used
		if most > spare || fits != (err == nil) || fits != (bytesBelow(d, "/b") > 0) {
			t.Errorf("it takes %d of %d bytes, and keeps %d: %v", most, spare, bytesBelow(d, "/b"), err)
		}
	}
}

func TestAnInterruptedBackupKeepsOnlyTheFilesThatAreStillRight(t *testing.T) {
	d := Sample()
	d.Fail(syscall.EIO, "/b/"+staged("audit.log"), errorfs.OpFileWrite)
	if _, err := run(d, "/a", "/b"); err == nil {
		t.Fatal("the backup is not interrupted")
	}
	for _, name := range []string{"000002.sst", "000009.sst"} {
		Check(Must(d.Create("/b/"+staged(Day1.File(name)), "")).Close())
	}
	d.Fail(syscall.EIO, "000001.sst", errorfs.OpFileWrite)
	mirror(t, d, "/a", "/b")
	if _, err := d.Stat("/b/" + Day1.File("000009.sst")); err == nil {
		t.Error("the copy has a stale file")
	}
}

// fatFS ignores the case of one channel below /b.
type fatFS struct{ vfs.FS }

func (fs fatFS) PathJoin(parts ...string) string {
	name := fs.FS.PathJoin(parts...)
	if strings.HasPrefix(name, "/b/") {
		return strings.ReplaceAll(name, "ITCH", "itch")
	}
	return name
}

func TestNothingIsCopiedToATargetThatCannotHoldAName(t *testing.T) {
	for _, odd := range []store.Ref{Named("z:26400", "S"), Named("z", "S:1"), Named("ITCH", "S")} {
		for _, hasCopy := range []bool{false, true} {
			d := Sample()
			d.Options.FS = fatFS{d.Options.FS}
			Check(d.MkdirAll("/b", 0o755))
			if hasCopy {
				mirror(t, d, "/a", "/b")
			}
			a := d.Writer()
			AddSegment(a, odd, 1, 11)
			Check(a.Close())
			d.Fail(syscall.EINVAL, ":", errorfs.OpMkdirAll)
			before := bytesBelow(d, "/b")
			_, err := run(d, "/a", "/b")
			if err == nil || !strings.Contains(err.Error(), "cannot hold the name") || bytesBelow(d, "/b") != before {
				t.Errorf("%v: something is copied, or the error is %v", odd, err)
			}
		}
	}
}
