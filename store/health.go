package store

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/dustin/go-humanize"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

// Health describes the writing side of an archive.
type Health struct {
	// Err says why messages are refused. It wraps ErrDiskFull, which passes
	// when there is room again, or it is the final error of Archive.Err.
	Err error
	// SealErr says why a journal could not be sealed. The journal is kept,
	// storing continues, and the seal is retried.
	SealErr  error
	Since    time.Time // when Err began, or else SealErr
	Waiting  int64     // bytes in memory that are not written yet
	Unsealed int       // finished journals that wait to be sealed
	Dropped  uint64    // marks and notes that were refused
}

// trouble is an error that has lasted for some time.
type trouble struct {
	err   error
	since time.Time
}

// setTrouble stores err and keeps the time of an earlier error. Nil clears it.
func setTrouble(p *atomic.Pointer[trouble], err error, now time.Time) {
	if err == nil {
		p.Store(nil)
		return
	}
	if earlier := p.Load(); earlier != nil {
		now = earlier.since
	}
	p.Store(&trouble{err, now})
}

// Health reports whether messages are stored and sealed. It does no I/O.
func (a *Archive) Health() (h Health) {
	if a.writer == nil {
		return h
	}
	h = Health{Waiting: a.writer.waiting.Load(), Dropped: a.writer.dropped.Load(), Unsealed: a.unsealed()}
	if t := a.sealer.trouble.Load(); t != nil {
		h.SealErr, h.Since = t.err, t.since
	}
	if t := a.writer.refusal.Load(); t != nil && t.err != ErrClosed {
		h.Err, h.Since = t.err, t.since
	}
	return h
}

func (a *Archive) unsealed() (n int) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	for _, j := range a.journals {
		if j.claimed.Load() {
			n++
		}
	}
	return n
}

// Room reports whether it is worthwhile to request refused messages again: the
// disk has room, and a quarter of the write buffer is free.
func (a *Archive) Room() bool {
	w := a.writer
	return w != nil && w.refusal.Load() == nil && w.waiting.Load() <= w.opts.QueueBytes/4*3
}

// Failed is closed when a write or sync of the journal has failed, or when the
// archive was removed. Nothing is stored after that, so the process should exit
// with Err.
func (a *Archive) Failed() <-chan struct{} {
	if a.writer == nil {
		return nil
	}
	return a.writer.failed
}

// Err returns the reason why Failed is closed, or nil.
func (a *Archive) Err() error {
	select {
	case <-a.Failed():
		return a.writer.err
	default:
		return nil
	}
}

func (a *Archive) now() moldcast.Stamp { return moldcast.StampOf(a.opts.Clock()) }

// fail ends all writing.
func (w *writer) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = err
		setTrouble(&w.refusal, err, w.opts.Clock())
		w.room.Broadcast()
		close(w.failed)
	}
}

// refuse makes Append return err. Nil ends that, unless the writer has failed.
func (w *writer) refuse(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		setTrouble(&w.refusal, err, w.opts.Clock())
		w.room.Broadcast()
	}
}

func diskFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// Space describes the file system of an archive.
type Space struct {
	FreeBytes    uint64 `json:"free_bytes"` // available to this user
	SizeBytes    uint64 `json:"size_bytes"`
	ReserveBytes uint64 `json:"reserve_bytes"` // see Options.MinFree
}

// Space measures the disk. It returns nil if that fails.
func (a *Archive) Space() *Space {
	usage, err := a.dir.fs.GetDiskUsage(a.Dir())
	if err != nil {
		return nil
	}
	return &Space{usage.AvailBytes, usage.TotalBytes, cmp.Or(uint64(a.opts.MinFree), min(DefaultMinFree, usage.TotalBytes/20))}
}

// checkFree returns an error that wraps ErrDiskFull if the free space is below
// Options.MinFree. With margin it requires a quarter more.
func (a *Archive) checkFree(margin bool) error {
	space := a.Space()
	if space == nil {
		return nil // If the free space is unknown, the write decides.
	}
	a.free.Store(int64(space.FreeBytes))
	need := space.ReserveBytes
	if margin {
		need += need / 4
	}
	if space.FreeBytes >= need {
		return nil
	}
	return fmt.Errorf("%w: %s has %s free, and storing needs %s", ErrDiskFull, a.Dir(), humanize.IBytes(space.FreeBytes), humanize.IBytes(need))
}

// checkSpace refuses messages while the disk is full. It reports whether that
// has just begun.
func (w *writer) checkSpace() (becameFull bool) {
	// The margin keeps the state from changing with every write.
	wasFull := w.refusal.Load() != nil
	if err := w.archive.checkFree(wasFull); err != nil {
		w.refuse(err)
		return !wasFull
	}
	if wasFull {
		w.refuse(nil)
		signal(w.archive.sealer.wake)
	}
	return false
}

const watchEvery = 500 * time.Millisecond

// watch notices what other processes do to the files of the writer. Writes to a
// deleted file succeed, so only this check reveals that they are lost.
func (w *writer) watch(root vfs.File) {
	ticker := time.NewTicker(watchEvery)
	defer ticker.Stop()
	for running := true; running; {
		select {
		case <-ticker.C:
		case <-w.stopping:
			running = false
		}
		if name := w.findRemoved(root); name != "" {
			w.fail(w.archive.dir.removedError(name))
			return
		}
		for _, r := range w.recordings() {
			_ = r.view.readManifest() // It may have a new floor. An error is in Info.Fault.
		}
	}
}

// findRemoved returns the name of a missing file or directory, or "".
func (w *writer) findRemoved(root vfs.File) string {
	dir := w.archive.dir
	if dir.replaced(".", root) {
		return "."
	}
	for _, r := range w.recordings() {
		if dir.missing(r.Ref().dir()) && r.view.Activity().Local {
			return r.Ref().dir()
		}
		for _, run := range r.view.contents().runs {
			// The sealer removes only journals that it has claimed before.
			if j := run.journal; j.own && dir.missing(j.name()) && !j.claimed.Load() {
				return j.name()
			}
		}
	}
	return ""
}
