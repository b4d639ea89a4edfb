package store

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"go.uber.org/goleak"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type seq = moldcast.Seq

var (
	ctx  = context.Background()
	day1 = named("itch", "DAY1")
	day2 = named("other", "DAY2")
)

// check and must end the test with a stack trace that shows the failed call.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

type failer interface {
	Helper()
	Fatalf(string, ...any)
}

// equal compares the printed forms.
func equal(t failer, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func wantError(t failer, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}

func named(channel, session string) Ref { return Ref{channel, must(moldcast.ParseSession(session)), 1} }

func between(first, next seq) moldcast.Range { return moldcast.Range{First: first, Next: next} }

// message depends on the recording and the sequence. Some messages are empty.
func message(ref Ref, q seq) []byte {
	sum := sha256.Sum256(be.AppendUint64(ref.Session[:], uint64(q)))
	return sum[:q%33]
}

func stamp(q seq) moldcast.Stamp { return 1_800_000_000e9 + moldcast.Stamp(q)*1e6 }

func packet(ref Ref, first, next seq) moldcast.Piece {
	var framed []byte
	for q := first; q < next; q++ {
		framed = moldcast.AppendMessage(framed, message(ref, q))
	}
	return moldcast.Piece{First: first, Msgs: moldcast.MessagesOf(framed, int(next-first)), Time: stamp(first), Arrival: stamp(first)}
}

// fill appends a range in packets of five messages.
func fill(r *Recording, first, next seq) {
	for q := first; q < next; q += 5 {
		must(r.Append(packet(r.Ref(), q, min(q+5, next))))
	}
}

// readAll checks every message of a recording and returns those that it read.
func readAll(t failer, v *View) *moldcast.Set {
	t.Helper()
	var got moldcast.Set
	for c := v.Cursor(0); ; {
		p, err := c.nextHeld()
		if err == io.EOF {
			return &got
		}
		if err != nil || !bytes.Equal(p.Msgs.Framed(), packet(v.Ref(), p.First, p.Range().Next).Msgs.Framed()) {
			t.Fatalf("%v: messages %v are wrong: %v", v.Ref(), p.Range(), err)
		}
		got.Add(p.Range())
	}
}

func holesOf(v *View) (holes []string) {
	for _, h := range v.Holes() {
		holes = append(holes, fmt.Sprint(h.Range, " ", h.Reason))
	}
	return holes
}

// disk is a file system in memory that can crash and fail.
type disk struct {
	*vfs.MemFS
	hook atomic.Pointer[func(errorfs.Op) error]
	opts Options
}

func newDisk() *disk { return diskOf(vfs.NewCrashableMem()) }

func diskOf(mem *vfs.MemFS) *disk {
	d := &disk{MemFS: mem}
	d.before(func(errorfs.Op) error { return nil })
	d.opts = Options{BlockSize: 4 << 10, FS: errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error { return (*d.hook.Load())(op) }))}
	return d
}

// before sets the function that runs before each operation.
func (d *disk) before(hook func(errorfs.Op) error) { d.hook.Store(&hook) }

// fail makes some operations on paths that contain part return err.
func (d *disk) fail(err error, part string, kinds ...errorfs.OpKind) {
	d.before(func(op errorfs.Op) error {
		if strings.Contains(op.Path, part) && slices.Contains(kinds, op.Kind) {
			return err
		}
		return nil
	})
}

func (d *disk) writer() *Archive { return must(OpenWriter("/a", d.opts)) }
func (d *disk) reader() *Archive { return must(Open("/a", d.opts)) }

// crash returns the disk after a power failure. So many percent of the unsynced
// pages and names survive. With 100 it is the disk after kill -9.
func (d *disk) crash(percent int) *disk {
	return diskOf(d.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: testenv.Rand(1, uint64(percent))}))
}

func (d *disk) read(name string) []byte {
	f := must(d.Open("/a/" + name))
	defer f.Close()
	return must(io.ReadAll(f))
}

func (d *disk) write(name string, data []byte) {
	f := must(d.OpenReadWrite("/a/"+name+".new", ""))
	must(f.WriteAt(data, 0))
	check(errors.Join(f.Sync(), f.Close(), d.Rename("/a/"+name+".new", "/a/"+name)))
}

func (d *disk) flip(name string, bit int) {
	f := must(d.OpenReadWrite("/a/"+name, ""))
	must(f.WriteAt([]byte{d.read(name)[bit/8] ^ 1<<(bit%8)}, int64(bit/8)))
	check(errors.Join(f.Sync(), f.Close()))
}

func (d *disk) journals() []uint64 { return must(directory{d.MemFS, "/a"}.numbers(journalDir, "")) }

// addSegment records a range and seals it.
func addSegment(a *Archive, ref Ref, first, next seq) {
	r := must(a.Record(ref))
	fill(r, first, next)
	check(errors.Join(r.Close(), a.Seal(ctx, nil)))
}

// repair does what the command does, with a source that has every message.
func repair(a *Archive, ref Ref) {
	must(a.Verify(ctx, []Ref{ref}, nil))
	r := must(a.Record(ref))
	for _, h := range r.Held().Holes {
		fill(r, h.Range.First, h.Range.Next)
	}
	check(errors.Join(r.Close(), a.Seal(ctx, nil)))
	must(a.Acknowledge(ctx, ref, "test"))
}

// verify verifies the archive in a new reader.
func (d *disk) verify() Report {
	a := d.reader()
	defer a.Close()
	return must(a.Verify(ctx, nil, nil))
}

// pass lets virtual time pass until all goroutines are idle.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
