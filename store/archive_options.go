package store

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store/internal/journal"
)

// Defaults and limits of Options.
const (
	DefaultSync        = 50 * time.Millisecond
	DefaultSegmentSize = 1280 << 20
	DefaultSegmentTime = time.Hour
	DefaultQueueBytes  = 64 << 20
	DefaultBlockSize   = 256 << 10
	MinSegmentSize     = 16 << 10
)

// MaxJournalRuns is the number of recordings that one journal holds. One more begins the next journal.
const MaxJournalRuns = journal.MaxRuns

// FS is a file system. See also disk.Locker and remote.Sockets, which a simulated one can implement.
type FS = vfs.FS

// Options configure an Archive. The zero value of a field selects its default.
// The caller checks the ranges of the numbers. None may be negative.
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

// withDefaults returns o with its defaults set.
func (o Options) withDefaults() Options {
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
	return o
}

// Tune gives an archive that is open for writing the Hours, Sync, SegmentSize, SegmentTime,
// MinFree and QueueBytes of o. Only one goroutine may call it.
func (a *Archive) Tune(o Options) {
	o = o.withDefaults()
	tuned := a.opts
	tuned.Hours = o.Hours
	tuned.Sync = o.Sync
	tuned.SegmentSize = o.SegmentSize
	tuned.SegmentTime = o.SegmentTime
	tuned.MinFree = o.MinFree
	tuned.QueueBytes = o.QueueBytes
	a.tuned.Store(&tuned)
	a.writer.gate.SetLimit(o.QueueBytes)
}
