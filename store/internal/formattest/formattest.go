// Package formattest has the assertions and the crashing file system for the tests of the packages below store, such as
// journal and segment. Those cannot use storetest, because it imports store, which imports them. Only tests import it.
package formattest

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// Check panics at an error, which ends the test with a stack trace that shows the failed call.
func Check(err error) {
	if err != nil {
		panic(err)
	}
}

// Must returns v, or panics as Check does.
func Must[T any](v T, err error) T {
	Check(err)
	return v
}

// Failer is a *testing.T or a *rapid.T.
type Failer interface {
	Helper()
	Fatalf(string, ...any)
}

// WantError fails unless err matches want.
func WantError(t Failer, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}

// Hex decodes hexadecimal digits, and ignores white space.
func Hex(text string) []byte { return Must(hex.DecodeString(strings.Join(strings.Fields(text), ""))) }

// Flipped returns a copy of b in which one bit is inverted.
func Flipped(b []byte, bit int) []byte {
	b = slices.Clone(b)
	b[bit/8] ^= 1 << (bit % 8)
	return b
}

// Between returns a half-open range.
func Between(first, next moldcast.Seq) moldcast.Range {
	return moldcast.Range{First: first, Next: next}
}

// Packet returns a packet whose time is first ms after 1970. Each message is its
// sequence in eight bytes.
func Packet(first, next moldcast.Seq) moldcast.Piece {
	var framed []byte
	for q := first; q < next; q++ {
		framed = moldcast.AppendMessage(framed, binary.BigEndian.AppendUint64(nil, uint64(q)))
	}
	at := moldcast.Stamp(first) * 1e6
	return moldcast.Piece{First: first, Msgs: moldcast.MessagesOf(framed, int(next-first)), Time: at, Arrival: at}
}

// NewDir returns an empty archive in memory that can crash.
func NewDir() disk.Dir {
	d := disk.Dir{FS: vfs.NewCrashableMem(), Root: "/a"}
	Check(d.CreateRoot(0o755))
	return d
}

// RealDir returns an empty archive on the disk, where locks work.
func RealDir(t *testing.T) disk.Dir {
	d := disk.Dir{FS: vfs.Default, Root: t.TempDir()}
	Check(d.CreateRoot(0o755))
	return d
}

// Crash returns a copy of a directory from NewDir after a power failure. The given percentage of the unsynced pages and
// names survives.
func Crash(d disk.Dir, percent int) disk.Dir {
	config := vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: envtest.Rand(1, uint64(percent))}
	return disk.Dir{FS: d.FS.(*vfs.MemFS).CrashClone(config), Root: d.Root}
}

// BeforeEachOperation returns d with a hook, whose error makes the operation fail.
func BeforeEachOperation(d disk.Dir, hook func(errorfs.Op) error) disk.Dir {
	return disk.Dir{FS: errorfs.Wrap(d.FS, errorfs.InjectorFunc(hook)), Root: d.Root}
}

// CrashesDuring runs fn, and returns what a power failure may leave before each of its operations.
func CrashesDuring(d disk.Dir, fn func(disk.Dir)) (crashed []disk.Dir) {
	fn(BeforeEachOperation(d, func(errorfs.Op) error {
		for percent := 0; percent <= 100; percent += 10 {
			crashed = append(crashed, Crash(d, percent))
		}
		return nil
	}))
	return crashed
}

// ReadFile returns the content of a file.
func ReadFile(d disk.Dir, name string) []byte {
	f := Must(d.Open(name))
	defer f.Close()
	return Must(io.ReadAll(f))
}

// WriteFile replaces a file. It does not sync.
func WriteFile(d disk.Dir, name string, data []byte) {
	f := Must(d.FS.Create(d.Path(name), vfs.WriteCategoryUnspecified))
	Must(f.WriteAt(data, 0))
	Check(f.Close())
}

// Overwrite changes a part of a file.
func Overwrite(d disk.Dir, name string, at int64, data []byte) {
	f := Must(d.OpenReadWrite(name))
	Must(f.WriteAt(data, at))
	Check(f.Close())
}
