package store

import (
	"cmp"
	"log/slog"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
)

// Defaults and limits of Options.
const (
	DefaultSync        = 50 * time.Millisecond
	DefaultSegmentSize = 1280 << 20
	DefaultSegmentTime = time.Hour
	DefaultQueueBytes  = 64 << 20
	DefaultBlockSize   = 192 << 10 // A request for an old message decodes most of a block. With 128 KiB, archives would be 3 % larger.
	MinSegmentSize     = 16 << 10
)

// MaxJournalRuns is the largest number of recordings that one journal holds. One more begins the next journal.
const MaxJournalRuns = journal.MaxRuns

// FS is a file system. A simulated one can also provide file locks (disk.Locker) and sockets (remote.Sockets).
type FS = vfs.FS

// Options configure an Archive. The zero value of a field selects its default. The caller checks the ranges of the numbers.
// None may be negative.
//
// Messages are first appended to a journal, which is later sealed into compressed segments.
type Options struct {
	FS    FS               // default: the file system of the machine
	Log   *slog.Logger     // default: nothing is logged
	Clock func() time.Time // wall clock for seals, retention and the audit log
	Node  string           // name of this machine in seals and in the audit log

	// Hours apply to the dates for which the archive has stored none.
	Hours Hours

	// Sync is the time between two syncs of the journal. With a very small
	// value the journal is synced as often as the disk allows.
	Sync time.Duration

	// A journal is sealed when it holds SegmentSize uncompressed bytes (at
	// least MinSegmentSize), or when it is SegmentTime old.
	SegmentSize int64
	SegmentTime time.Duration

	// MinFree is the free disk space in bytes below which nothing is stored.
	// The default is 1 GiB, or 5 % of the disk if that is less. Any other job than a capture also stops
	// before it takes the reserve of a capture that runs on the same disk.
	MinFree int64

	// QueueBytes limits the bytes that wait in memory to be written.
	QueueBytes int64

	// BlockSize is the uncompressed size of a sealed block, 1 KiB to 512 KiB.
	BlockSize int

	// Batch is for jobs that can wait, such as an import. Recording.Append
	// waits instead of returning ErrBusy. Sealing runs at normal priority, and
	// the end of a session does not start it.
	Batch bool

	// Temporary is for an archive that is deleted when its process ends, and whose messages still exist elsewhere, such as in
	// a capture file. Nothing is synced, and a new segment is not read back. Such an archive must not be the source of a repair.
	Temporary bool

	// HostClock reads the state of the clock that stamps the messages. A writer calls it at
	// its start, every minute, and at the end of a journal. Only a capture may set it.
	HostClock func() Clock

	// Remote reaches the uploaded copies of segments. Package bucket sets it. Without
	// it, a segment that has no local file cannot be read.
	Remote Remote
}

// withDefaults returns o with its defaults set.
func (o Options) withDefaults() Options {
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.Temporary {
		o.FS = disk.WithoutSyncs(o.FS)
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
	return o
}

// Hours are the calendars that a user has configured.
type Hours struct {
	Channels map[string]hours.Calendar // of a configuration file, by their names without a unit
	Default  hours.Calendar            // of the other channels
}

// Of returns the configured calendar of a channel.
func (h Hours) Of(channel string) hours.Calendar {
	if c, isListed := h.Channels[channel]; isListed {
		return c
	}
	return h.Default
}

// settings are the part of an open archive that all its layers read: the views, the directory and the writer.
type settings struct {
	opts   Options                 // as they were at the start
	tuned  atomic.Pointer[Options] // with the changes of Archive.Tune
	closed atomic.Bool

	// isCapture is set for a writer that records live feeds, which must not wait for other work of the process.
	isCapture bool
}

func newSettings(o Options) *settings {
	s := &settings{opts: o.withDefaults()}
	s.tuned.Store(new(s.opts))
	return s
}

func (s *settings) now() moldcast.Stamp { return moldcast.StampOf(s.opts.Clock()) }

// workers returns how many goroutines a job may use. It implements Archive.Workers.
func (s *settings) workers() int {
	if s.isCapture {
		return 1
	}
	return runtime.GOMAXPROCS(0)
}

// stamped returns an entry with the time and the node that the audit log stores.
func (s *settings) stamped(e AuditEntry) AuditEntry {
	e.Prev = "" // The log adds the hash of the previous line.
	e.Time = s.opts.Clock().UTC()
	e.Node = s.opts.Node
	return e
}
