package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/block"
)

const (
	// The sealer looks for left-behind journals every sealEvery. After a failure
	// it waits twice as long each time, up to maxSealDelay.
	sealEvery    = time.Second
	maxSealDelay = time.Minute

	// maxUnsealed bounds the finished journals of a batch job. An import writes
	// faster than it seals, and would otherwise fill the disk with journals.
	maxUnsealed = 2

	// sealNice is the priority of the sealing thread of a capture. The garbage
	// collector stops all threads until this one has stopped. On a busy machine
	// that took up to 220 ms at nice 19, and 26 ms at nice 5.
	sealNice = 5
)

// The sealer turns finished journals into segments, one journal at a time.
type sealer struct {
	archive  *Archive
	ctx      context.Context // ends when the archive is closed
	cancel   context.CancelFunc
	wake     chan struct{}
	requests chan chan error // from Seal, which waits for the result
	progress chan Progress   // to Seal, if it is waiting
	sealed   chan struct{}   // makes throttle look again
	done     chan struct{}
	trouble  atomic.Pointer[trouble]
}

func newSealer(a *Archive) *sealer {
	s := &sealer{
		archive:  a,
		wake:     make(chan struct{}, 1),
		requests: make(chan chan error),
		progress: make(chan Progress),
		sealed:   make(chan struct{}, 1),
		done:     make(chan struct{}),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

func (s *sealer) run() {
	defer close(s.done)
	var result chan error
	for delay := sealEvery; s.ctx.Err() == nil; {
		failure, unreadable := s.sealAll()
		if result != nil {
			result <- failure
			failure = nil
		}
		switch err := cmp.Or(failure, unreadable); {
		case err == nil || s.archive.closed.Load():
			delay = sealEvery
		case !errors.Is(err, ErrNotArchive): // The writer reports a removed archive.
			delay = min(2*delay, maxSealDelay)
			s.archive.opts.Log.Error("sealing failed; the journal is kept, and sealing is retried", "err", err)
		}
		result = nil
		select {
		case result = <-s.requests:
		case <-s.wake:
		case <-time.After(delay):
		case <-s.ctx.Done():
		}
	}
}

// throttle makes the writer of a batch job wait until the sealer has caught up.
func (s *sealer) throttle() {
	for s.archive.opts.Batch && s.archive.unsealed() >= maxUnsealed && s.trouble.Load() == nil {
		select {
		case <-s.sealed:
		case <-s.ctx.Done():
			return
		}
	}
}

// Seal finishes the current journal and waits until it is sealed, together with
// all journals that were left behind. Recordings may stay open. The function
// progress may be nil. After an error the unsealed journals remain readable.
func (a *Archive) Seal(ctx context.Context, progress func(Progress)) error {
	if err := a.flush(ctx, true); err != nil {
		return err
	}
	for requests, result := a.sealer.requests, make(chan error, 1); ; {
		select {
		case requests <- result:
			requests = nil
		case p := <-a.sealer.progress:
			if progress != nil {
				progress(p)
			}
		case err := <-result:
			return err
		case <-a.sealer.done:
			return ErrClosed
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// report passes the progress to a call of Seal, and never waits.
func (s *sealer) report(p Progress) {
	select {
	case s.progress <- p:
	default:
	}
}

// meter reports the progress of a job.
type meter struct {
	Progress
	report func(Progress) // may be nil
}

func (m *meter) add(done uint64) {
	if m.Done = min(m.Done+done, m.Total); m.report != nil {
		m.report(m.Progress)
	}
}

// sealAll seals every finished journal. One that fails does not stop the others.
// A left-behind journal that is unreadable does not fail the current job.
func (s *sealer) sealAll() (failure, unreadable error) {
	defer signal(s.sealed)
	journals, failure := s.archive.listJournals()
	m := &meter{report: s.report}
	var ready []*journal
	for _, j := range journals {
		// The scan runs at normal priority, because Record may wait for it.
		err := j.claim()
		if err == nil {
			ready = append(ready, j)
			for _, r := range j.runs {
				m.Total += r.Raw
			}
		} else if err != ErrLocked {
			unreadable = cmp.Or(unreadable, err)
		}
	}
	for _, j := range ready {
		seal := func() { failure = cmp.Or(failure, j.seal(s.ctx, m)) }
		if s.archive.opts.Batch {
			seal()
		} else {
			withLowPriority(seal)
		}
		if s.ctx.Err() != nil {
			return ErrClosed, nil
		}
		signal(s.sealed)
	}
	setTrouble(&s.trouble, cmp.Or(failure, unreadable), s.archive.opts.Clock())
	return failure, unreadable
}

// withLowPriority runs fn on a thread at sealNice. The thread ends afterwards,
// because only root could raise its priority again.
func withLowPriority(fn func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			// The main thread cannot end. While it is locked, the call gets another.
			defer runtime.UnlockOSThread()
			withLowPriority(fn)
			return
		}
		_ = unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), sealNice) // Sealing works at any priority.
		fn()
	}()
	<-done
}

// claim takes the lock of a journal that was left behind, and scans it. It
// returns ErrLocked if a process still writes or seals the journal.
func (j *journal) claim() error {
	if j.own {
		if j.claimed.Load() {
			return nil
		}
		return ErrLocked
	}
	j.slotMu.Lock()
	err := j.use(tryLock)
	removed := err == errStale || j.archive.dir.missing(j.name())
	j.claimed.Store(err == nil && !removed)
	j.slotMu.Unlock()
	if removed {
		return ErrLocked // Another process has sealed it.
	}
	if err != nil {
		return err
	}
	j.readTable()
	// A segment must not hold more than its journal would after a power failure.
	if err := j.use(vfs.File.SyncData); err != nil {
		return fmt.Errorf("sync %s: %w", j.name(), err)
	}
	if err := j.scan(); err != nil {
		return err
	}
	j.scanMu.Lock()
	defer j.scanMu.Unlock()
	if j.sectors.bad > 0 { // The disk may still return them later.
		return fmt.Errorf("%s has %d unreadable sectors and is not sealed; to give them up, stop moldtape and replace the file with a copy from `dd conv=noerror,sync`", j.name(), j.sectors.bad)
	}
	return nil
}

// seal writes a segment for each run of a claimed journal, and removes the
// journal. After a crash it is repeated for the runs without a segment.
func (j *journal) seal(ctx context.Context, m *meter) (failure error) {
	a := j.archive
	for _, r := range j.runs {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := r.seal(ctx, m); err != nil {
			failure = cmp.Or(failure, fmt.Errorf("%s cannot be sealed for %v: %w", j.name(), r.view.ref, err))
		}
	}
	if failure != nil {
		return failure
	}
	if faults := j.faults(); len(faults) > 0 {
		if err := a.Audit(AuditEntry{Event: AuditDamage, File: j.name(), Reason: someOf(faults)}); err != nil {
			return err
		}
	}
	return j.remove(ctx)
}

// remove deletes a sealed journal.
func (j *journal) remove(ctx context.Context) error {
	a := j.archive
	var large vfs.File // keeps the space of the file after its name is removed
	if size, _ := a.dir.size(j.name()); size > shrinkStep && !a.opts.Batch {
		if f, err := a.dir.fs.OpenReadWrite(a.dir.path(j.name()), vfs.WriteCategoryUnspecified); err == nil {
			large = f
			defer f.Close()
		}
	}
	if err := a.dir.remove(j.name()); err != nil {
		return err
	}
	a.closeJournal(j)
	err := a.dir.sync(journalDir)
	if err == nil && large != nil {
		shrink(ctx, large)
	}
	return err
}

// seal makes sure that a durable segment has replaced the run.
func (r *run) seal(ctx context.Context, m *meter) error {
	v, dir := r.view, r.view.archive.dir
	name := v.ref.file(segmentName(r.journal.number))
	if err := v.readManifest(); err != nil {
		return err
	}
	if s := v.segment(r.journal.number); s != nil {
		return r.checkSealed(ctx, s)
	}
	temp := name + tempSuffix
	defer dir.remove(temp)
	var s sealedFile
	var err error
	if s.summary, err = r.writeTable(ctx, temp, m); err != nil {
		return err
	}
	if err := r.compareTable(ctx, temp); err != nil {
		return fmt.Errorf("read back %s: %w", temp, err)
	}
	if s.SHA256, s.Size, err = hashFile(ctx, dir.opener(temp)); err != nil {
		return err
	}
	if err := dir.publish(temp, name); err != nil {
		return err
	}
	if err := v.appendManifest(manifestEntry{Sealed: &s}); err != nil {
		return err
	}
	level := slog.LevelInfo
	if v.archive.opts.Batch {
		level = slog.LevelDebug
	}
	v.archive.opts.Log.Log(ctx, level, "segment sealed", "session", v.ref, "segment", segmentName(s.Number), "messages", s.Messages, "bytes", s.Size)
	return nil
}

// checkSealed checks the segment of an earlier attempt, before its journal is
// removed.
func (r *run) checkSealed(ctx context.Context, s *segment) error {
	dir := r.view.archive.dir
	if !s.replaces(r) {
		return fmt.Errorf("%s comes from another archive; move that recording away", s.name())
	}
	sum, _, err := hashFile(ctx, s.open)
	if err != nil && !lostForGood(err) {
		return err
	}
	if sum != s.SHA256 && !s.removed.Load() {
		return fmt.Errorf("%s is damaged, and the journal still has its messages; move the journal into an empty archive and repair from there", s.name())
	}
	// An earlier process may have written this line of the manifest and stopped before it synced.
	return dir.sync(r.view.ref.file(manifestFile))
}

func (r *run) writeTable(ctx context.Context, name string, m *meter) (_ summary, err error) {
	v, a, j := r.view, r.view.archive, r.journal
	if err := a.dir.mkdir(v.ref.dir()); err != nil {
		return summary{}, err
	}
	plan, err := r.learn(ctx, a.opts.BlockSize)
	if err != nil {
		return summary{}, err
	}
	f, err := a.dir.create(name)
	if err != nil {
		return summary{}, err
	}
	s := summary{Recording: v.ref.String(), Number: j.number, Magic: j.magic, Sealed: a.opts.Clock().UTC(), Node: a.opts.Node}
	w := newTableWriter(f, s, plan, a.opts.BlockSize)
	defer func() { err = cmp.Or(err, w.close()) }()
	err = r.each(ctx, func(pieces []moldcast.Piece) error {
		before := w.seal.Raw
		err := w.addPieces(pieces)
		w.seal.add(v.firstCopies(pieces))
		m.add(w.seal.Raw - before)
		return err
	})
	if err != nil {
		return s, err
	}
	if err := r.openMarks().each(w.addMarks); err != nil {
		return s, err
	}
	v.mu.Lock()
	n := r.notes
	n.LostMarks += r.damagedMarks
	v.mu.Unlock()
	err = w.addSeal(n)
	return w.seal.summary, err
}

// learn makes the codec's plan from stretches of about blockSize bytes, which lie
// evenly across a finished run. It counts extents, because sequences may jump.
func (r *run) learn(ctx context.Context, blockSize int) (block.Plan, error) {
	r.view.mu.Lock()
	extents := r.extents.Len()
	r.view.mu.Unlock()
	var sample [][]moldcast.Piece
	passed, wanted := 0, 0 // extents so far, and bytes that the last stretch lacks
	for e, ok := r.extentAt(0); ok && ctx.Err() == nil; e, ok = r.extentAt(e.Next) {
		if wanted <= 0 && passed*block.SampleBlocks >= len(sample)*extents {
			sample, wanted = append(sample, nil), blockSize
		}
		if passed++; wanted > 0 {
			pieces, err := r.journal.pieces(e, nil)
			if err != nil {
				return block.Plan{}, err
			}
			sample[len(sample)-1] = append(sample[len(sample)-1], pieces...)
			wanted -= int(e.size)
		}
	}
	return block.Learn(sample, ctx.Err)
}

// compareTable reads a new segment and compares every packet with the journal.
func (r *run) compareTable(ctx context.Context, name string) error {
	t, err := openTable(r.view.archive.dir.opener(name), r.journal.magic)
	if err != nil {
		return err
	}
	defer t.close()
	// The comparison should see the disk, not the page cache. This is only advice.
	_ = unix.Fadvise(int(t.f.Fd()), 0, 0, unix.FADV_DONTNEED)
	if t.fault != nil {
		return t.fault
	}
	var s scratch
	var sealed []moldcast.Piece
	err = r.each(ctx, func(pieces []moldcast.Piece) (err error) {
		for i := range pieces {
			want := &pieces[i]
			if len(sealed) == 0 {
				if e := t.seek(want.First); e != nil {
					sealed, err = t.pieces(*e, &s)
				}
			}
			if err != nil || len(sealed) == 0 || !samePiece(&sealed[0], want) {
				return cmp.Or(err, fmt.Errorf("messages %v differ from the journal", want.Range()))
			}
			sealed = sealed[1:]
		}
		return nil
	})
	if err := cmp.Or(err, r.compareMarks(t)); err != nil {
		return err
	}
	_, err = readSeal(r.view.archive.dir.opener(name))
	return err
}

func (r *run) compareMarks(t *table) error {
	var sealed []moldcast.Mark
	extents := t.index.marks
	return r.openMarks().each(func(marks []moldcast.Mark) (err error) {
		for _, want := range marks {
			if len(sealed) == 0 && len(extents) > 0 {
				sealed, err = t.recordFile.marks(extents[0])
				extents = extents[1:]
			}
			if err != nil || len(sealed) == 0 || !sameMark(sealed[0], want) {
				return cmp.Or(err, fmt.Errorf("the %v packet before message %d differs from the journal", want.Kind, want.Next))
			}
			sealed = sealed[1:]
		}
		return nil
	})
}

func samePiece(a, b *moldcast.Piece) bool {
	return a.First == b.First && a.Time == b.Time && a.Arrival == b.Arrival && a.Line == b.Line && a.Flags == b.Flags &&
		a.Header == b.Header && bytes.Equal(a.Msgs.Framed(), b.Msgs.Framed())
}
