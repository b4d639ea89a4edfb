package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// This file has the methods of an Archive that concern recording: opening a Recording, reserving a channel, waiting for the
// disk, and asking how the writer fares. Most of them need an Archive from OpenWriter. The writer_ files do the work.
//
// The write buffer is the memory in which appended messages wait for the disk (Options.QueueBytes). The writer's gate counts
// its bytes, and has a refusal while the disk is full or has failed. Live packets go first: jobs such as a repair pause when
// the buffer is three quarters full (AwaitRoom), and the lines, which deliver the live feed, only at seven eighths
// (IsCongested).
//
// a.writer is nil in an archive that was opened for reading. a.local is the directory with its locks, a.views has the loaded
// recordings, and a.tuned has the Options with the changes of Tune.

// Record opens a recording for writing and creates it if necessary. It waits for
// the scan of left-behind journals that hold this recording. Errors wrap
// ErrLocked if it is open already.
func (a *Archive) Record(ref Ref) (*Recording, error) {
	if a.writer == nil {
		return nil, errNotWriter
	}
	if !ref.Valid() {
		return nil, fmt.Errorf("%q is not a valid name of a recording", ref)
	}
	// If the recording had segments and its folder is missing, it was deleted by hand. Its messages must not count as stored.
	if v := a.views.view(ref); v.lastSegment.Load() > 0 && !a.local.has(ref) {
		a.views.drop(v)
	}
	lock, err := a.local.disk.Claim(ref.Dir())
	if err != nil {
		return nil, fmt.Errorf("recording %v: %w", ref, err)
	}
	r := &Recording{view: a.views.view(ref), writer: a.writer, lock: lock}
	if err := r.open(); err != nil {
		lock.Release()
		return nil, fmt.Errorf("recording %v: %w", ref, err)
	}
	return r, nil
}

// RecordNew is like Record, but creates a new recording: take 1 of the session, or the take after the highest one.
func (a *Archive) RecordNew(channel string, s moldcast.Session) (*Recording, error) {
	last, err := a.lastTake(channel, s)
	if err != nil {
		return nil, err
	}
	return a.Record(Ref{Channel: channel, Session: s, Take: last + 1})
}

var errNotWriter = errors.New("the archive was opened for reading")

// TakeOver is Archive.Record for a capture. It waits briefly for another writer to give way.
// If the error wraps ErrLocked, call it again.
func (a *Archive) TakeOver(ref Ref) (*Recording, error) {
	// This second lock shows the present writer, such as a repair, that a capture waits for the recording.
	wanted, err := a.local.disk.TryLock(wantedName(ref))
	if err != nil {
		return nil, err
	}
	defer wanted.Release()
	for began := time.Now(); ; time.Sleep(pollEvery) {
		r, err := a.Record(ref)
		if !errors.Is(err, ErrLocked) || time.Since(began) > takeOverTimeout {
			return r, err
		}
	}
}

// AwaitRoom lets a job wait while the lines may need the write buffer. It does not wait for a failed disk.
func (a *Archive) AwaitRoom(ctx context.Context) error {
	for a.writer != nil && !a.Room() && a.Health().Err == nil && ctx.Err() == nil {
		time.Sleep(pollEvery)
	}
	return ctx.Err()
}

// SyncSoon makes the writer sync what was appended so far, if that is due within DefaultSync. It returns at once. A capture calls
// it after packets that have waited in a ring, because their time counts from their arrival.
func (a *Archive) SyncSoon() { background.Signal(a.writer.syncWanted) }

// IsCongested reports whether the lines should wait too, because only an eighth of the write buffer is free.
// It is false for a full or failed disk, which makes no room.
func (a *Archive) IsCongested() bool {
	w := a.writer
	return w.gate.Waiting() > a.tuned.Load().QueueBytes/8*7 && w.gate.Refusal() == nil
}

// LockChannel reserves a channel for this capture until Close or UnlockChannel. The error wraps
// ErrLocked if another capture has reserved it.
// The name must be valid. From now on, other processes leave this one its reserve of free space.
func (a *Archive) LockChannel(channel string) error {
	if a.writer == nil {
		return errNotWriter
	}
	if a.local.withdraw.Load() == nil {
		a.local.announce()
	}
	err := a.local.channels.Claim(a.local.disk, disk.RecordingsDir+"/"+channel)
	if err == ErrLocked {
		return fmt.Errorf("%w: channel %s of %s is being captured already", err, channel, a.Dir())
	}
	return err
}

// UnlockChannel undoes Archive.LockChannel, if that has succeeded. The archive must be a directory.
func (a *Archive) UnlockChannel(channel string) {
	a.local.channels.ReleaseOne(disk.RecordingsDir + "/" + channel)
}

// IsCaptured reports whether a process has called Archive.LockChannel for a channel. The archive must be a directory.
func (a *Archive) IsCaptured(channel string) bool {
	return a.local.disk.Claimed(disk.RecordingsDir + "/" + channel)
}

// HasCapture reports whether a capture is running on any channel of the archive, in this process or another; see LockChannel.
func (a *Archive) HasCapture() bool {
	d, err := a.Disk()
	if err != nil {
		return false
	}
	channels, _ := d.List(disk.RecordingsDir) // A listing that fails shows no capture.
	return slices.ContainsFunc(channels, func(channel string) bool { return a.IsCaptured(channel) })
}

// Flush returns when everything that was appended before is durable. Errors
// wrap ErrDiskFull or ErrClosed, or they are Err or the error of ctx.
func (a *Archive) Flush(ctx context.Context) error {
	if a.writer == nil {
		return errNotWriter
	}
	return a.writer.flush(ctx, onlySync)
}

// Seal finishes the current journal and waits until it is sealed, together with
// all journals that were left behind. Recordings may stay open. The function
// progress may be nil. After an error the unsealed journals remain readable.
// A journal that this version does not understand is left as it is, which only Health reports.
func (a *Archive) Seal(ctx context.Context, progress func(Progress)) error {
	if a.writer == nil {
		return errNotWriter
	}
	if err := a.writer.flush(ctx, syncAndFinish); err != nil {
		return err
	}
	if err := a.writer.sealer.Await(ctx, progress); err != background.ErrStopped {
		return err
	}
	return ErrClosed
}

// Health reports whether messages are stored and sealed. It does no I/O.
// Like Room, it needs an Archive from OpenWriter.
func (a *Archive) Health() Health {
	h := Health{Waiting: a.writer.gate.Waiting(), Dropped: a.writer.dropped.Load(), Unsealed: a.local.journals.unsealed()}
	h.Clock = *a.writer.clock.Load()
	a.writer.progress.describe(&h)
	if f := a.writer.sealer.refusal.Load(); f != nil {
		h.SealErr, h.Since = f.Err, f.Since
	}
	if f := a.writer.sealer.lastFailure.Load(); f != nil { // A failure is more urgent than a refusal.
		h.SealErr, h.Since = f.Err, f.Since
	}
	if f := a.writer.gate.Refusal(); f != nil && f.Err != ErrClosed {
		h.Err, h.Since = f.Err, f.Since
	}
	return h
}

// Room reports whether it is worthwhile to request refused messages again: the
// disk has room, and a quarter of the write buffer is free.
func (a *Archive) Room() bool {
	w := a.writer
	return w.gate.Refusal() == nil && w.gate.Waiting() <= a.tuned.Load().QueueBytes/4*3
}

// Err is set when a write or sync of the journal has failed, or when the archive was
// removed. Nothing is stored after that, so the process should exit.
func (a *Archive) Err() error {
	if a.writer == nil {
		return nil
	}
	return a.writer.gate.Err()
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
	if a.local.withdraw.Load() != nil {
		a.local.announce()
	}
	a.writer.gate.SetLimit(o.QueueBytes)
}
