package store

import (
	"cmp"
	"fmt"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Defaults and limits of Options.
const (
	DefaultSync        = 50 * time.Millisecond
	DefaultSegmentSize = 1 << 30
	DefaultSegmentTime = time.Hour
	DefaultQueueBytes  = 64 << 20
	DefaultBlockSize   = 256 << 10
	MinSegmentSize     = 16 << 10
)

// Options configure an Archive. The zero value of a field selects its default.
type Options struct {
	FS    vfs.FS           // default: the file system of the machine; any other has no locks
	Log   *slog.Logger     // default: nothing is logged
	Clock func() time.Time // wall clock for seals, retention and the audit log
	Node  string           // name of this machine in seals and in the audit log

	// Sync is the time between two syncs of the journal. With a very small
	// value the journal is synced as often as the disk allows.
	Sync time.Duration

	// A journal is sealed when it holds SegmentSize uncompressed bytes (at
	// least MinSegmentSize), or when it is SegmentTime old.
	SegmentSize int64
	SegmentTime time.Duration

	// MinFree is the free disk space in bytes below which nothing is stored.
	// The default is 1 GiB, or 5 % of the disk if that is less.
	MinFree int64

	// QueueBytes limits the bytes that wait in memory to be written.
	QueueBytes int64

	// BlockSize is the uncompressed size of a sealed block, 1 KiB to 512 KiB.
	BlockSize int

	// Batch is for jobs that can wait, such as an import. Recording.Append
	// waits instead of returning ErrBusy. Sealing runs at normal priority, and
	// the end of a session does not start it.
	Batch bool

	// HostClock reads the state of the clock that stamps the messages. A writer calls it at
	// its start, every minute, and at the end of a journal. Only a capture may set it.
	HostClock func() Clock

	// Remote reaches the uploaded copies of segments. Package bucket sets it. Without
	// it, a segment that has no local file cannot be read.
	Remote Remote
}

// withDefaults returns o with its defaults set, or the first invalid value.
func (o Options) withDefaults() (Options, error) {
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.Clock == nil {
		o.Clock = time.Now
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Remote == nil {
		o.Remote = noRemote{}
	}
	o.Sync = cmp.Or(o.Sync, DefaultSync)
	o.SegmentSize = cmp.Or(o.SegmentSize, DefaultSegmentSize)
	o.SegmentTime = cmp.Or(o.SegmentTime, DefaultSegmentTime)
	o.QueueBytes = cmp.Or(o.QueueBytes, DefaultQueueBytes)
	o.BlockSize = cmp.Or(o.BlockSize, DefaultBlockSize)
	switch {
	case o.Sync < 0 || o.SegmentTime < 0:
		return o, fmt.Errorf("sync %v, segment time %v: want durations that are not negative", o.Sync, o.SegmentTime)
	case o.MinFree < 0 || o.QueueBytes < 0:
		return o, fmt.Errorf("free space %d, write buffer %d: want sizes that are not negative", o.MinFree, o.QueueBytes)
	case o.SegmentSize < MinSegmentSize:
		return o, fmt.Errorf("segment size %d: want 16 KiB or more", o.SegmentSize)
	case o.BlockSize < 1<<10 || o.BlockSize > 512<<10:
		return o, fmt.Errorf("block size %d: want 1 KiB to 512 KiB", o.BlockSize)
	}
	return o, nil
}
