// Package storetest holds what the tests of package store and of its jobs share: an archive
// in memory that can crash and fail, and messages that can be checked by their numbers.
// Only tests import it.
package storetest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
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
	"github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/formattest"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/retention"
	"github.com/moldtape/moldtape/store/snapshot"
	"github.com/moldtape/moldtape/store/verify"
)

type Seq = moldcast.Seq

var (
	Ctx  = context.Background()
	Day1 = Named("itch", "DAY1")
	Day2 = Named("other", "DAY2")
)

// The tests of the formats and those of the archive make their assertions in one way.
var (
	Check     = formattest.Check
	WantError = formattest.WantError
)

// Must is formattest.Must. A variable cannot be generic.
func Must[T any](v T, err error) T { return formattest.Must(v, err) }

// Equal is formattest.Equal.
func Equal[T any](t formattest.Failer, what string, got, want T, opts ...cmp.Option) {
	t.Helper()
	formattest.Equal(t, what, got, want, opts...)
}

// Strings is formattest.Strings.
func Strings[T fmt.Stringer](values []T) []string { return formattest.Strings(values) }

// Named returns the name of the first recording (take 1) of a session.
func Named(channel, session string) store.Ref {
	return store.Ref{Channel: channel, Session: Must(moldcast.ParseSession(session)), Take: 1}
}

// Between returns the range from first to just before next.
func Between(first, next Seq) moldcast.Range { return moldcast.Range{First: first, Next: next} }

// Message returns the bytes of message q. They depend on the session and on q, so ReadAll can check any message without a
// copy of what was written. Some messages are empty.
func Message(ref store.Ref, q Seq) []byte {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(ref.Session[:], uint64(q)))
	return sum[:q%33]
}

// Stamp returns the time of message q. The messages are 1 ms apart.
func Stamp(q Seq) moldcast.Stamp { return 1_800_000_000e9 + moldcast.Stamp(q)*1e6 }

// Packet returns one packet with the messages from first to just before next.
func Packet(ref store.Ref, first, next Seq) moldcast.Piece {
	var framed []byte
	for q := first; q < next; q++ {
		framed = moldcast.AppendMessage(framed, Message(ref, q))
	}
	return moldcast.Piece{First: first, Msgs: moldcast.MessagesOf(framed, int(next-first)), Time: Stamp(first), Arrival: Stamp(first)}
}

// Fill appends a range in packets of five messages.
func Fill(r *store.Recording, first, next Seq) {
	for q := first; q < next; q += 5 {
		Must(r.Append(Packet(r.Ref(), q, min(q+5, next))))
	}
}

// ReadAll checks every message of a recording and returns those that it read.
func ReadAll(t formattest.Failer, v *store.View) *moldcast.Set {
	t.Helper()
	var got moldcast.Set
	for c := v.Cursor(0); ; {
		p, err := c.NextHeld()
		if err == io.EOF {
			return &got
		}
		if err != nil || !bytes.Equal(p.Msgs.Framed(), Packet(v.Ref(), p.First, p.Range().Next).Msgs.Framed()) {
			t.Fatalf("%v: messages %v are wrong: %v", v.Ref(), p.Range(), err)
		}
		got.Add(p.Range())
	}
}

// HolesOf returns the range and the reason of each hole as text.
func HolesOf(v *store.View) (holes []string) {
	for _, h := range v.Holes() {
		holes = append(holes, fmt.Sprint(h.Range, " ", h.Reason))
	}
	return holes
}

// A Disk is a file system in memory that can crash and fail. Its archive lies in "/a", and the names that Read, Write and
// Flip take are relative to that.
type Disk struct {
	*vfs.MemFS
	hook    atomic.Pointer[func(errorfs.Op) error]
	Options store.Options
}

func NewDisk() *Disk { return DiskOf(vfs.NewCrashableMem()) }

// DiskOf wraps a file system, so that each operation through Options first calls the hook of Before.
func DiskOf(mem *vfs.MemFS) *Disk {
	d := &Disk{MemFS: mem}
	d.Before(func(errorfs.Op) error { return nil })
	d.Options = store.Options{BlockSize: 4 << 10, FS: errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error { return (*d.hook.Load())(op) }))}
	return d
}

// Before sets the function that runs before each operation.
func (d *Disk) Before(hook func(errorfs.Op) error) { d.hook.Store(&hook) }

// Fail makes some operations on paths that contain part return err.
func (d *Disk) Fail(err error, part string, kinds ...errorfs.OpKind) {
	d.Before(func(op errorfs.Op) error {
		if strings.Contains(op.Path, part) && slices.Contains(kinds, op.Kind) {
			return err
		}
		return nil
	})
}

func (d *Disk) Writer() *store.Archive { return Must(store.OpenWriter("/a", d.Options)) }
func (d *Disk) Reader() *store.Archive { return Must(store.Open("/a", d.Options)) }

// Crash returns a copy of the disk after a power failure. The given percentage of the unsynced pages and names survives.
// With 100, it is the disk after kill -9.
func (d *Disk) Crash(percent int) *Disk {
	return DiskOf(d.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: envtest.Rand(1, uint64(percent))}))
}

func (d *Disk) Read(name string) []byte {
	f := Must(d.Open("/a/" + name))
	defer f.Close()
	return Must(io.ReadAll(f))
}

func (d *Disk) Write(name string, data []byte) {
	f := Must(d.OpenReadWrite("/a/"+name+".new", ""))
	Must(f.WriteAt(data, 0))
	Check(errors.Join(f.Sync(), f.Close(), d.Rename("/a/"+name+".new", "/a/"+name)))
}

// Flip inverts one bit of a file.
func (d *Disk) Flip(name string, bit int) {
	f := Must(d.OpenReadWrite("/a/"+name, ""))
	Must(f.WriteAt([]byte{d.Read(name)[bit/8] ^ 1<<(bit%8)}, int64(bit/8)))
	Check(errors.Join(f.Sync(), f.Close()))
}

// Journals returns the numbers of the journal files.
func (d *Disk) Journals() []uint64 {
	return Must(disk.Dir{FS: d.MemFS, Root: "/a"}.Numbers(disk.JournalDir, ""))
}

// AddSegment records a range and seals it.
func AddSegment(a *store.Archive, ref store.Ref, first, next Seq) {
	r := Must(a.Record(ref))
	Fill(r, first, next)
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
}

// Repair does what `moldtape repair` does, with a source that has every message.
func Repair(a *store.Archive, ref store.Ref) {
	Must(verify.Run(Ctx, a, []store.Ref{ref}, nil))
	r := Must(a.Record(ref))
	for _, h := range r.Held().Holes {
		Fill(r, h.Range.First, h.Range.Next)
	}
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	proof := verify.Proof{AllUntil: store.Forever}
	proof.Messages.Add(r.View().Extent())
	Acknowledge(a, ref, proof)
}

// Acknowledge verifies a recording, and ends those of its faults that a proof shows to have cost no message. The proof says
// which messages a source has confirmed.
func Acknowledge(a *store.Archive, ref store.Ref, proof verify.Proof) {
	v := Must(a.LoadOne(ref, store.FilesOnly))
	proved, _ := Must(verify.Run(Ctx, a, []store.Ref{ref}, nil)).Classify(v, proof)
	Check(verify.Settle(Ctx, v, proved, "test", ""))
	Must(verify.Run(Ctx, a, []store.Ref{ref}, nil))
}

// Verify verifies the archive in a new reader.
func (d *Disk) Verify() verify.Report {
	a := d.Reader()
	defer a.Close()
	return Must(verify.Run(Ctx, a, nil, nil))
}

// Pass lets virtual time pass until all goroutines are idle.
func Pass(d time.Duration) {
	synctest.Sleep(d)
}

// InEachForm runs test on a recording in memory, in a journal, and in a segment.
func InEachForm(t *testing.T, write func(*store.Recording), test func(*testing.T, *store.Archive, *store.View)) {
	d := NewDisk()
	a := d.Writer()
	defer a.Close()
	r := Must(a.Record(Day1))
	write(r)
	Check(a.Flush(Ctx))
	t.Run("memory", func(t *testing.T) { test(t, a, r.View()) })
	for _, form := range []string{"journal", "segment"} {
		other := d.Reader()
		t.Run(form, func(t *testing.T) { test(t, other, Must(other.LoadOne(Day1, store.FilesOnly))) })
		Check(errors.Join(other.Close(), a.Seal(Ctx, nil))) // The seal turns the journal into a segment.
	}
}

// Virtual runs a test with a writer and a recording in virtual time.
func Virtual(t *testing.T, d *Disk, test func(*testing.T, *store.Archive, *store.Recording)) {
	synctest.Test(t, func(t *testing.T) {
		a := d.Writer()
		defer a.Close()
		test(t, a, Must(a.Record(Day1)))
	})
}

// PruneOldest removes one segment, by a limit that is one byte below the size of the archive.
func PruneOldest(a *store.Archive) retention.Report {
	const dryRun, forReal = true, false
	size := Must(retention.Prune(Ctx, a, retention.Rules{}, dryRun, "test")).BytesBefore
	// A negative Keep sets no limit of age.
	return Must(retention.Prune(Ctx, a, retention.Rules{Keep: -1, MaxBytes: int64(size) - 1}, forReal, "test"))
}

// SampleEnd is one past the last message of a Sample.
const SampleEnd = 4001

// Sample returns an archive with every kind of file, after kill -9: two segments, a hold, a snapshot and an open journal.
// Its audit log does not say which recording that journal has, which is the state that can best hide a loss.
func Sample() *Disk { return SampleWith(WithoutRecordings) }

// A LogState is what the audit log says about the open journal of a sample.
type LogState string

const (
	NotLogged         LogState = "not logged"
	WithoutRecordings LogState = "logged without recordings"
	WithItsRecording  LogState = "logged with its recording"
)

// LogStates lists what a kill can leave, because the audit log follows a journal with a short delay.
var LogStates = []LogState{NotLogged, WithoutRecordings, WithItsRecording}

// SampleWith is like Sample. It writes the last line of the audit log itself, so that no test depends on that delay.
func SampleWith(state LogState) *Disk {
	d := killedSample()
	opened := store.AuditEntry{Event: history.AuditOpened, Time: time.Now().UTC(), File: disk.JournalName(3)}
	// Cut the log before the first line that names the open journal, which is the third one.
	before, _, _ := bytes.Cut(d.Read(disk.AuditFile), []byte(opened.File))
	d.Write(disk.AuditFile, before[:bytes.LastIndexByte(before, '\n')+1])
	if state == WithItsRecording {
		opened.Recordings = []history.Listed{{Session: Day1.String()}}
	}
	if state != NotLogged {
		Check(history.Append(disk.Dir{FS: d.MemFS, Root: "/a"}, disk.AuditFile, opened))
	}
	return d.Crash(100)
}

// killedSample writes the files of a Sample, and returns the disk as kill -9 leaves it.
func killedSample() *Disk {
	d := NewDisk()
	d.Options.Batch = true
	a := d.Writer()
	defer a.Close()
	AddSegment(a, Day1, 1, 1001)
	Check(a.Hold(Day1, store.Hold{Reason: "case 7", By: "test"}))
	AddSegment(a, Day1, 1001, 2001)
	Must(snapshot.Put(Must(a.LoadOne(Day1, store.FilesOnly)), 5, strings.NewReader("state"), "test"))
	r := Must(a.Record(Day1))
	for q := Seq(2001); q < SampleEnd; q += 200 {
		Fill(r, q, q+200)
		r.AddControl(moldcast.ControlPacket{Kind: moldcast.Heartbeat, Next: q + 200})
		Check(a.Flush(Ctx))
	}
	return d.Crash(100)
}

// InMemory returns a recording as an archive has last read it, or nil. Unlike Archive.LoadOne, it does not read it again.
func InMemory(a *store.Archive, ref store.Ref) *store.View {
	return store.Recordings{Views: a.Resident().Views()}.View(ref)
}

// Release ends the oldest hold of a recording.
func Release(a *store.Archive, ref store.Ref) error {
	v, err := a.LoadOne(ref, store.OwnLines)
	if err != nil {
		return err
	}
	var oldest store.Hold
	if h := v.Protection().Holds.First(); h != nil {
		oldest = *h
	}
	return a.EndHold(ref, oldest, "closed", "test")
}
