package store

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	maxPacket = 64 << 10 // a larger piece is stored as several packets
	noteCost  = 256      // bytes that a note counts against Options.QueueBytes

	// While Append refuses messages, their range is recorded at once and then at this interval.
	refusalEvery = 10 * time.Second

	maxStats = 64 << 10 // keeps a record of notes below maxRecord
)

var errNotWriter = errors.New("the archive was opened for reading")

// Recording writes one recording. What it stores can be read at once through
// its View, and is durable after the next sync. It is safe for concurrent use.
// Only Held and Close wait for the disk, unless Options.Batch is set.
type Recording struct {
	view   *View
	writer *writer

	// The mutex of the View guards the rest.
	lock         vfs.File // the locked directory; nil after it was released
	closed       bool
	queued       bool  // it is in the queue of the writer
	waiting      int64 // its part of writer.waiting
	factsChanged bool
	marks        []byte // encoded, and not taken by the writer yet
	takenMarks   []byte // the writer's until its next take; then the two buffers change places
	notes        []notes
	refused      timedRange // by Append, and not recorded yet
	refusedMarks uint64     // unsequenced packets, likewise
	refusedAt    time.Time  // when refused messages were last recorded
}

// Record opens a recording for writing and creates it if necessary. Take 0
// selects the latest take. Record waits for the scan of left-behind journals
// that hold this recording. Errors wrap ErrLocked if it is open already.
func (a *Archive) Record(ref Ref) (*Recording, error) {
	if a.writer == nil {
		return nil, errNotWriter
	}
	if ref.Take == 0 && ValidChannel(ref.Channel) {
		takes, err := a.Takes(ref.Channel, ref.Session)
		if err != nil {
			return nil, err
		}
		if ref.Take = 1; len(takes) > 0 {
			ref = takes[len(takes)-1]
		}
	}
	if !ref.valid() {
		return nil, fmt.Errorf("%q is not a valid name of a recording", ref)
	}
	if v := a.view(ref); v.lastSegment.Load() > 0 && a.dir.missing(ref.dir()) {
		a.dropView(v)
	}
	lock, err := a.dir.claim(ref.dir())
	if err != nil {
		return nil, fmt.Errorf("session %v: %w", ref, err)
	}
	r := &Recording{view: a.view(ref), writer: a.writer, lock: lock}
	if err := r.open(); err != nil {
		return nil, errors.Join(fmt.Errorf("session %v: %w", ref, err), unlock(lock))
	}
	return r, nil
}

// RecordNew creates the next take of a session.
func (a *Archive) RecordNew(channel string, s moldcast.Session) (*Recording, error) {
	takes, err := a.Takes(channel, s)
	if err != nil {
		return nil, err
	}
	ref := Ref{Channel: channel, Session: s, Take: 1}
	if len(takes) > 0 {
		ref.Take += takes[len(takes)-1].Take
	}
	return a.Record(ref)
}

// CurrentTake returns the highest take of a session that is current, or else the
// highest one. Its Take is 0 if the archive does not have the session.
func (a *Archive) CurrentTake(channel string, s moldcast.Session) (Ref, error) {
	takes, err := a.Takes(channel, s)
	if err != nil || len(takes) == 0 {
		return Ref{}, err
	}
	for _, ref := range slices.Backward(takes) {
		if v, err := a.View(ref); err != nil || !v.Activity().Superseded {
			return ref, err
		}
	}
	return takes[len(takes)-1], nil
}

// NewestTake returns the current take of the session of a feed whose name sorts
// last in a channel. Its Take is 0 if the channel has no recording of that feed.
func (a *Archive) NewestTake(channel string, f moldcast.Feed) (Ref, error) {
	refs, err := a.refs(channel, "")
	for _, ref := range slices.Backward(refs) {
		if v, err := a.View(ref); err != nil {
			return Ref{}, err
		} else if v.Feed() == f {
			return a.CurrentTake(channel, ref.Session)
		}
	}
	return Ref{}, err
}

func (r *Recording) open() error {
	v := r.view
	if err := v.Refresh(); err != nil {
		return err
	}
	// A killed process leaves messages that are readable but not synced. They
	// count as durable from now on.
	for _, run := range v.contents().runs {
		if !run.journal.own {
			if err := run.journal.use(vfs.File.SyncData); err != nil && err != errStale {
				return fmt.Errorf("sync %s: %w", run.journal.name(), err)
			}
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.recording != nil {
		return ErrLocked
	}
	v.recording, v.tail, v.writtenElsewhere = r, newTail(), false
	r.writer.setOpen(r, true)
	return nil
}

// Close waits until everything is durable and unlocks the recording. After an
// error, Unsynced lists the messages that may be lost.
func (r *Recording) Close() error {
	v := r.view
	v.mu.Lock()
	r.recordRefused()
	again := r.closed
	r.closed = true
	v.mu.Unlock()
	if again {
		return nil
	}
	r.writer.sessionEnded.Store(true)
	if err := v.archive.Flush(context.Background()); err != nil {
		// The writer releases the recording when it has written the rest.
		r.writer.abandon(r)
		return err
	}
	r.release()
	return nil
}

// release frees the memory and the lock of a recording.
func (r *Recording) release() {
	v := r.view
	v.mu.Lock()
	defer v.mu.Unlock()
	if r.lock != nil {
		_ = unlock(r.lock) // Nothing was written to it.
		r.lock, r.closed = nil, true
		v.recording, v.tail = nil, tail{}
		r.writer.setOpen(r, false)
	}
}

// Ref names the recording.
func (r *Recording) Ref() Ref { return r.view.ref }

// View reads the recording. It stays valid after Close.
func (r *Recording) View() *View { return r.view }

// Append copies the messages of p that are not stored yet, and returns their
// number. It never changes a stored message. After an error nothing was stored.
// Errors: ErrBusy, ErrDiskFull, ErrClosed, or Archive.Err.
func (r *Recording) Append(p moldcast.Piece) (stored int, err error) {
	if p.First == 0 || p.Range().Next < p.First {
		return 0, moldcast.ErrSeqOverflow
	}
	refusal := r.writer.admit()
	v := r.view
	v.mu.Lock()
	defer v.mu.Unlock()
	if r.closed {
		return 0, ErrClosed
	}
	if refusal != nil {
		if r.refused.include(timedRangeOf(&p)); time.Since(r.refusedAt) >= refusalEvery {
			r.recordRefused()
		}
		return 0, refusal
	}
	r.recordRefused()
	r.refusedAt = time.Time{}
	if v.ledger.SupersededBy != "" && p.Range().Next > v.ledger.head() {
		v.ledger.SupersededBy = ""
		r.reviseFacts()
	}
	for p.Msgs.Len() > 0 {
		part, known := v.ledger.covers(p.Range())
		count := int(part.Len())
		if len(p.Msgs.Framed()) > maxPacket {
			count = max(1, p.Msgs.Fit(count, maxPacket))
		}
		if packet := p.Cut(count); !known {
			v.ledger.addHeld(timedRangeOf(&packet))
			r.enqueue(v.tail.add(packet))
			stored += count
		}
	}
	return stored, nil
}

// recordRefused records that the refused messages exist. Otherwise a recording
// would look complete while the disk is full. The caller holds the mutex.
func (r *Recording) recordRefused() {
	if r.refusedMarks > 0 {
		r.addNote(notes{LostMarks: r.refusedMarks}, 0)
		r.refusedMarks, r.refusedAt = 0, time.Now()
	}
	l, refused := &r.view.ledger, r.refused.seqs()
	if refused.Empty() {
		return
	}
	r.refused, r.refusedAt = timedRange{}, time.Now()
	l.Start, l.Known = min(cmp.Or(l.origin(), maxSeq), refused.First), max(l.Known, refused.Next)
	r.reviseFacts()
}

// addHole stores the reason of a hole. The caller holds the mutex.
func (r *Recording) addHole(h holeNote) {
	r.view.ledger.addReason(h)
	r.addNote(notes{Holes: []holeNote{h}}, 0)
}

// enqueue reports new bytes to the writer. The caller holds the mutex.
func (r *Recording) enqueue(size int64) {
	r.waiting += size
	if !r.queued {
		r.queued = true
		r.writer.enqueue(r)
	}
	r.writer.addWaiting(size)
}

// reviseFacts stores the changed facts. The caller holds the mutex.
func (r *Recording) reviseFacts() {
	r.view.ledger.Revision++
	r.factsChanged = true
	r.enqueue(0)
}

// addNote stores a note. Notes may exceed the write buffer, because holes are
// recorded exactly when it is full. The caller holds the mutex.
func (r *Recording) addNote(n notes, size int) {
	if r.writer.waiting.Load() > r.writer.opts.QueueBytes+DefaultQueueBytes {
		r.writer.dropped.Add(1)
		return
	}
	r.notes = append(r.notes, n)
	r.enqueue(noteCost + int64(size))
}

// update runs change under the mutex, unless the recording is closed. The
// function change reports whether it changed the facts.
func (r *Recording) update(change func(l *ledger) bool) {
	r.view.mu.Lock()
	defer r.view.mu.Unlock()
	if !r.closed && change(&r.view.ledger) {
		r.reviseFacts()
	}
}

// set stores a value and reports whether it differs from the old one.
func set[T comparable](field *T, value T) bool {
	changed := *field != value
	*field = value
	return changed
}

// Start records that the session begins at first, unless something lower is
// known. Messages from there on that are not stored are holes.
func (r *Recording) Start(first moldcast.Seq) {
	r.update(func(l *ledger) bool {
		return first != 0 && first < cmp.Or(l.origin(), maxSeq) && set(&l.Start, first)
	})
}

// Hole records that a range is lost, and why. Its messages can still be
// appended later. A time of 0 means now.
func (r *Recording) Hole(h moldcast.Hole) {
	note := holeNote{h.Range.First, h.Range.Next, h.Reason, cmp.Or(h.Time, r.view.archive.now())}
	r.update(func(l *ledger) bool {
		if h.Range.Empty() || l.origin() == 0 {
			return false
		}
		r.addHole(note)
		return note.Next > max(l.head(), l.Known) && set(&l.Known, note.Next)
	})
}

// Expect records that the messages below next exist. Those that are not stored
// are holes, but not lost ones: the durable watermark waits for them.
func (r *Recording) Expect(next moldcast.Seq) {
	r.update(func(l *ledger) bool { return l.origin() != 0 && next > l.limit() && !l.ended() && set(&l.Known, next) })
}

// Mark records a packet that uses no sequence numbers, and copies its datagram of at
// most 65,535 bytes. A mark that is refused counts in Health.Dropped. An unsequenced
// packet then also counts in Info.UnsequencedLost.
func (r *Recording) Mark(m moldcast.Mark) {
	if m.Kind == moldcast.Data {
		return
	}
	refused := r.writer.admit() != nil || len(m.Datagram) > maxDatagram
	r.update(func(l *ledger) bool {
		if refused {
			r.refuseMark(m)
		} else {
			before := len(r.marks)
			r.marks = appendMark(r.marks, m)
			r.enqueue(int64(len(r.marks) - before))
			r.recordRefused()
		}
		changed := l.origin() == 0 && set(&l.Start, m.Next)
		if m.Kind == moldcast.End && m.Next > l.End {
			l.End, l.SupersededBy, changed = m.Next, "", true
			r.writer.sessionEnded.Store(true)
		}
		return changed
	})
}

// refuseMark counts a mark that is not stored. The caller holds the mutex.
func (r *Recording) refuseMark(m moldcast.Mark) {
	if r.writer.dropped.Add(1); m.Kind != moldcast.Unsequenced {
		return
	}
	if r.refusedMarks++; time.Since(r.refusedAt) >= refusalEvery {
		r.recordRefused()
	}
}

// Withdraw cancels the End of Session, because the sender did not send it.
func (r *Recording) Withdraw() {
	r.update(func(l *ledger) bool {
		changed := l.End != 0 || l.Known != 0
		l.End, l.Known = 0, 0
		l.settled.Remove(onward(l.head()))
		return changed
	})
}

// Supersede records that the sender continued as another recording without an
// End of Session. A message beyond the head, or an End of Session, cancels it.
func (r *Recording) Supersede(by string) {
	r.update(func(l *ledger) bool { return !l.ended() && set(&l.SupersededBy, by) })
}

// Lines records the multicast groups of the lines, in order.
func (r *Recording) Lines(groups []string) {
	r.update(func(l *ledger) bool {
		changed := !slices.Equal(l.Groups, groups)
		l.Groups = slices.Clone(groups)
		return changed
	})
}

// Feed records from which packets the messages come. Only the first call for a
// recording counts, so that converted messages can fill its holes.
func (r *Recording) Feed(f moldcast.Feed) {
	r.update(func(l *ledger) bool { return l.Feed.Name == "" && set(&l.Feed, f) })
}

// SetCurrent records whether this take answers for its session name. A new take does.
func (r *Recording) SetCurrent(current bool) {
	r.update(func(l *ledger) bool { return set(&l.NotCurrent, !current) })
}

// Captured records the counters of a capture as a JSON document of at most
// 64 KiB. A later call with the same beginning replaces them.
func (r *Recording) Captured(began, until moldcast.Stamp, stats []byte) {
	if len(stats) > maxStats || !json.Valid(stats) {
		r.writer.dropped.Add(1)
		return
	}
	c := CaptureInfo{Began: began.Time(), Until: until.Time(), Node: r.writer.opts.Node, Stats: slices.Clone(stats)}
	r.update(func(*ledger) bool {
		r.addNote(notes{Captures: []CaptureInfo{c}}, len(stats))
		return false
	})
}

// Filled records the source from which a repair obtained a range.
func (r *Recording) Filled(filled moldcast.Range, source string) {
	f := Fill{FirstSeq: filled.First, LastSeq: filled.Next - 1, Time: r.view.archive.now().Time(), Node: r.writer.opts.Node, Source: source}
	r.update(func(*ledger) bool {
		r.addNote(notes{Fills: []Fill{f}}, len(source))
		return false
	})
}

// Watermarks returns three sequences. Next is the first missing message. Every
// message below durable is on disk, or is recorded on disk as lost. Head is one
// past the highest stored message. All are 0 for an empty recording.
func (r *Recording) Watermarks() (next, durable, head moldcast.Seq) {
	r.view.mu.Lock()
	defer r.view.mu.Unlock()
	l := &r.view.ledger
	return l.next(), l.reach(&l.settled), l.head()
}

// Durable returns the messages from the first one on that are on disk without a
// hole. This is what an archive may acknowledge to a publisher.
func (r *Recording) Durable() moldcast.Range {
	r.view.mu.Lock()
	defer r.view.mu.Unlock()
	l := &r.view.ledger
	return moldcast.Range{First: l.first(), Next: min(l.reach(&l.synced), l.next())}
}

// Unsynced lists the appended messages that are not on disk yet.
func (r *Recording) Unsynced() (ranges []moldcast.Range) {
	r.view.mu.Lock()
	defer r.view.mu.Unlock()
	l := &r.view.ledger
	for _, held := range l.held.Ranges() {
		ranges = append(ranges, l.synced.Missing(held)...)
	}
	return ranges
}

// Floor is the sequence below which retention has removed everything, or 0.
// Nothing below it is served, missing or stored.
func (r *Recording) Floor() moldcast.Seq {
	r.view.mu.Lock()
	defer r.view.mu.Unlock()
	l := &r.view.ledger
	return l.floor()
}

// Held returns what a capture or repair continues from. It reads the disk only
// for the times of the messages next to damaged ones.
func (r *Recording) Held() moldcast.Held {
	v := r.view
	v.mu.Lock()
	l := &v.ledger
	h := moldcast.Held{First: l.first(), Next: l.next(), Head: l.limit(), Floor: l.floor(), Holes: slices.Collect(l.eachHole)}
	if h.Ended = l.ended(); h.Ended {
		h.End = l.End
	}
	held := slices.Clone(l.held.Ranges())
	v.mu.Unlock()

	for i := range h.Holes {
		hole := &h.Holes[i]
		above := sort.Search(len(held), func(i int) bool { return held[i].First >= hole.Range.Next })
		if above > 0 {
			hole.Before = v.timeOf(held[above-1].Next - 1)
		}
		if above < len(held) {
			hole.After = v.timeOf(held[above].First)
		}
	}
	if len(held) > 0 {
		h.HeadTime = v.timeOf(held[len(held)-1].Next - 1)
	}
	return h
}
