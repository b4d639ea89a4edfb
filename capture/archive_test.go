package capture

import (
	"errors"
	"io"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// disk is a file system in memory whose faults a test switches on and off.
type disk struct {
	vfs.FS
	full      atomic.Bool
	noMkdir   atomic.Bool
	noSegment atomic.Bool
	noJournal atomic.Bool
	stall     atomic.Pointer[chan struct{}] // journal writes wait until it is closed
	stallRead atomic.Pointer[chan struct{}] // the next read of a segment sends to it, and then waits until it is closed
	hangs     atomic.Pointer[chan struct{}] // the next mkdir sends to it, and then waits until it is closed
}

func (d *disk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if d.full.Load() {
		return vfs.DiskUsage{TotalBytes: 1 << 40, UsedBytes: 1 << 40}, nil
	}
	return vfs.DiskUsage{TotalBytes: 1 << 40, AvailBytes: 1 << 40}, nil
}

func (d *disk) inject(op errorfs.Op) error {
	write := op.Kind == errorfs.OpFileWrite || op.Kind == errorfs.OpFileWriteAt
	journal := write && strings.Contains(op.Path, "journal")
	if stall := d.stall.Load(); journal && stall != nil {
		<-*stall
	}
	if op.Kind == errorfs.OpFileReadAt && strings.Contains(op.Path, ".sst") {
		if stall := d.stallRead.Swap(nil); stall != nil {
			*stall <- struct{}{}
			<-*stall
		}
	}
	if op.Kind == errorfs.OpMkdirAll && strings.Contains(op.Path, "@") { // Only the directory of a recording has a take.
		if hangs := d.hangs.Swap(nil); hangs != nil {
			*hangs <- struct{}{}
			<-*hangs
		}
	}
	switch {
	case op.Kind == errorfs.OpMkdirAll && d.noMkdir.Load():
		return fs.ErrPermission
	case journal && d.noJournal.Load(), write && strings.Contains(op.Path, ".sst") && d.noSegment.Load():
		return syscall.EIO
	}
	return nil
}

// testArchive is a real archive on a disk.
type testArchive struct {
	*store.Archive
	t    *testing.T
	disk *disk
}

func newArchive(t *testing.T) *testArchive { return newArchiveWithBuffer(t, 1<<20) }

func newArchiveWithBuffer(t *testing.T, bytes int64) *testArchive {
	t.Helper()
	d := &disk{}
	d.FS = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(d.inject))
	a, err := store.OpenWriter("/archive", store.Options{FS: d, QueueBytes: bytes})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close() })
	return &testArchive{a, t, d}
}

// take returns a take of sess, counted from 1.
func (a *testArchive) take(n int) *store.View {
	a.t.Helper()
	takes := a.Resident().Named(sess)
	if len(takes) < n {
		a.t.Fatalf("the archive has %d takes, want take %d", len(takes), n)
	}
	return takes[n-1]
}

// messages reads everything that a recording holds.
func (a *testArchive) messages(v *store.View) map[moldcast.Seq]string {
	a.t.Helper()
	all := map[moldcast.Seq]string{}
	first, _ := v.Bounds()
	for cursor := v.Cursor(first); ; {
		p, err := cursor.Next()
		if err == io.EOF {
			return all
		}
		if err != nil && !errors.As(err, new(*moldcast.HoleError)) {
			a.t.Fatal(err)
		}
		for q := p.First; p.Msgs.Len() > 0; q++ {
			all[q] = string(p.Msgs.Next())
		}
	}
}

// prefill stores packets in a take of sess, as an earlier capture would have.
func (a *testArchive) prefill(take int, packets ...[]byte) {
	a.t.Helper()
	rec, err := a.Record(store.Ref{Channel: "test", Session: sess, Take: take})
	if err != nil {
		a.t.Fatal(err)
	}
	for _, b := range packets {
		p, _ := moldcast.Parse(b)
		if _, err := rec.Append(moldcast.Piece{First: p.First, Msgs: p.Msgs, Time: moldcast.StampOf(time.Now()), Arrival: moldcast.StampOf(time.Now())}); err != nil {
			a.t.Fatal(err)
		}
	}
	if err := rec.Close(); err != nil {
		a.t.Fatal(err)
	}
}
