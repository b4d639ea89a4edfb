package store

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/traffic"
)

const (
	maxPacket = 64 << 10 // a larger piece is stored as several packets
	noteCost  = 256      // bytes that a note counts against Options.QueueBytes

	// While Append refuses messages, their range is recorded at once and then at this interval.
	refusalEvery = 10 * time.Second

	maxStats = 64 << 10 // keeps a record of notes below record.MaxSize
)

// Recording writes one recording. What it stores can be read at once through
// its View, and is durable after the next sync. It is safe for concurrent use.
// Only Held and Close wait for the disk, unless Options.Batch is set.
type Recording struct {
	view   *View
	writer *writer

	// The mutex of the View guards the rest.
	writerState
	lock            *disk.Lock // of the directory; nil after it was released
	closed          bool
	unwritten       unwritten
	takenControls   []byte    // the writer's until its next take; then the two buffers change places
	refusedControls uint64    // unsequenced packets, likewise
	refusedAt       time.Time // when refused messages were last recorded

	headShownAt moldcast.Stamp // see showHead
	mayHaveLoss bool           // otherwise a packet need not look at the doubts

	timestamps moldcast.Timestamps // see SetTimestamps
}

// unwritten is what the writer has not taken yet, besides the packets in the tail.
type unwritten struct {
	queued       bool  // the recording is in the queue of the writer
	size         int64 // its part of what waits, with those packets
	factsChanged bool
	controls     []byte // encoded
	notes        []ledger.Notes
}

func (r *Recording) open() (err error) {
	v := r.view
	if err := v.Refresh(); err != nil {
		return err
	}
	// A killed process leaves messages that are readable but not synced. They
	// count as durable from now on.
	for _, run := range v.contents().runs {
		if run.journal.own {
			continue
		}
		if err := run.journal.Sync(); err != nil && !errors.Is(err, ErrStale) {
			return err
		}
	}
	v.locked(func(h *viewState) {
		if h.writing != nil {
			err = ErrLocked
			return
		}
		h.writing = &r.writerState
		h.tail = journal.NewTail()
		h.writtenElsewhere = false
		r.writer.setOpen(r, true)
		r.mayHaveLoss = true
		if h.ledger.SetDoubts(h.ledger.Doubts.Abandoned()) {
			r.reviseFacts(&h.ledger)
		}
	})
	return err
}

// Close waits until everything is durable and unlocks the recording. After an
// error, Unsynced lists the messages that may be lost.
func (r *Recording) Close() error {
	wasClosed := r.markClosed()
	if wasClosed {
		return nil
	}
	_, isRepair := r.writer.givingWay.Load(r)
	if !isRepair { // A repair within a capture must not seal the journal of all channels.
		r.writer.noteEnd()
	}
	if err := r.writer.flush(context.Background(), false); err != nil {
		// The writer releases the recording when it has written the rest.
		r.writer.abandon(r)
		return err
	}
	r.release()
	if isRepair || r.view.Activity().Redundant { // Within a capture, the next seal may be an hour away.
		r.writer.placeHolds(r.Ref().Channel)
	}
	return nil
}

// markClosed makes the recording refuse further changes.
func (r *Recording) markClosed() (wasClosed bool) {
	r.view.locked(func(h *viewState) {
		r.recordRefused(&h.ledger)
		wasClosed = r.closed
		r.closed = true
	})
	return wasClosed
}

// release frees the memory and the lock of a recording.
func (r *Recording) release() {
	r.view.locked(func(h *viewState) {
		if r.lock == nil {
			return
		}
		r.lock.Release()
		r.lock = nil
		r.closed = true
		h.writing = nil
		h.tail = journal.Tail{}
		r.writer.setOpen(r, false)
	})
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
	err = r.writer.gate.Admit()
	r.view.locked(func(h *viewState) {
		switch {
		case r.closed:
			err = ErrClosed
		case err != nil:
			r.refused.Include(ledger.TimedRangeOf(&p))
			r.recordRefusedIfDue(&h.ledger)
		default:
			stored = r.store(h, &p)
		}
	})
	return stored, err
}

// store copies the new messages of p to the tail, and returns their number. It empties p.
func (r *Recording) store(h *viewState, p *moldcast.Piece) (stored int) {
	l := &h.ledger
	r.recordRefused(l)
	r.refusedAt = time.Time{}
	if l.SupersededBy != "" && p.Range().Next > l.Head() {
		l.SupersededBy = ""
		r.reviseFacts(l)
	}
	if p.Flags&moldcast.Repaired == 0 && p.Range().Next >= l.HighWaterMark() {
		r.showHead(l, p.HostTime())
		r.noteSkew(l, p.Skew)
	}
	for left := p.Msgs.Len(); left > 0; {
		part, known := l.Covers(p.Range())
		count := int(part.Len())
		if len(p.Msgs.Framed()) > maxPacket {
			count = max(1, p.Msgs.Fit(count, maxPacket))
		}
		packet := p
		if count < left {
			packet = new(p.Cut(count))
		}
		left -= count
		if !known {
			l.AddHeld(ledger.TimedRangeOf(packet))
			r.enqueue(h.tail.Add(packet))
			stored += count
		}
	}
	return stored
}

func (r *Recording) recordRefusedIfDue(l *ledger.Ledger) {
	if time.Since(r.refusedAt) >= refusalEvery {
		r.recordRefused(l)
	}
}

// recordRefused records that the refused messages exist. Otherwise a recording
// would look complete while the disk is full.
func (r *Recording) recordRefused(l *ledger.Ledger) {
	if r.refusedControls > 0 {
		r.addNote(ledger.Notes{LostControls: r.refusedControls}, 0)
		r.refusedControls = 0
		r.refusedAt = time.Now()
	}
	refused := r.refused.Seqs()
	if refused.Empty() {
		return
	}
	l.RefusedTime = max(l.RefusedTime, r.refused.To)
	r.refused = ledger.TimedRange{}
	r.refusedAt = time.Now()
	l.WantedFrom = moldcast.MinNonZero(l.Origin(), refused.First)
	l.AnnouncedNext = max(l.AnnouncedNext, refused.Next)
	l.Refused = max(l.Refused, refused.Next)
	r.reviseFacts(l)
}

// enqueue reports new bytes to the writer. The caller holds the mutex.
func (r *Recording) enqueue(size int64) {
	r.unwritten.size += size
	if !r.unwritten.queued {
		r.unwritten.queued = true
		r.writer.enqueue(r)
	}
	r.writer.addWaiting(size)
}

// takeUnwritten passes what waits to the writer. The caller holds the mutex.
func (r *Recording) takeUnwritten() unwritten {
	taken := r.unwritten
	r.unwritten = unwritten{controls: r.takenControls[:0]}
	r.takenControls = taken.controls
	if cap(taken.controls) > keptControls {
		r.takenControls = nil
	}
	return taken
}

// reviseFacts stores the changed facts.
func (r *Recording) reviseFacts(l *ledger.Ledger) {
	l.Revision++
	r.unwritten.factsChanged = true
	r.enqueue(0)
}

// addNote stores a note. Notes may exceed the write buffer, because holes are
// recorded exactly when it is full. The caller holds the mutex.
func (r *Recording) addNote(n ledger.Notes, size int) {
	if r.writer.gate.Waiting() > r.writer.tuned.Load().QueueBytes+DefaultQueueBytes {
		r.writer.dropped.Add(1)
		return
	}
	r.unwritten.notes = append(r.unwritten.notes, n)
	r.enqueue(noteCost + int64(size))
}

// update runs change under the mutex, unless the recording is closed. The
// function change reports whether it changed the facts.
func (r *Recording) update(change func(l *ledger.Ledger) bool) {
	r.view.locked(func(h *viewState) {
		if !r.closed && change(&h.ledger) {
			r.reviseFacts(&h.ledger)
		}
	})
}

// Start records that the session begins at first, unless something lower is
// known. Messages from there on that are not stored are holes.
func (r *Recording) Start(first moldcast.Seq) {
	r.update(func(l *ledger.Ledger) bool {
		isLower := l.Origin() == 0 || first < l.Origin()
		return first != 0 && isLower && set(&l.WantedFrom, first)
	})
}

// JoinAt records that the messages below first precede a late join, so they are no hole. Stored messages stay.
func (r *Recording) JoinAt(first moldcast.Seq) {
	r.update(func(l *ledger.Ledger) bool { return set(&l.WantedFrom, first) })
}

// AddControlImport records that the file of an import has supplied control packets; see ledger.ControlImport.
func (r *Recording) AddControlImport(of Fill, packets Times) {
	note := ledger.ControlImport{Source: of.Source, Time: of.Time, FileBegan: of.FileBegan, Packets: packets}
	r.update(func(*ledger.Ledger) bool {
		r.addNote(ledger.Notes{ControlImports: []ledger.ControlImport{note}}, len(of.Source))
		return false
	})
}

// AddWitness records what another site has seen of the take.
func (r *Recording) AddWitness(w Witness) {
	r.update(func(*ledger.Ledger) bool {
		r.addNote(ledger.Notes{Witnesses: []Witness{w}}, noteCost*(len(w.Packets)+len(w.Restarts)))
		return false
	})
}

// AddHole records that a range is lost, and why. Its messages can still be
// appended later. A time of 0 means now.
func (r *Recording) AddHole(h moldcast.Hole) {
	note := ledger.HoleNote{First: h.Range.First, Next: h.Range.Next, Reason: h.Reason, Time: h.Time}
	if note.Time == 0 {
		note.Time = r.writer.now()
	}
	r.update(func(l *ledger.Ledger) bool {
		if h.Range.Empty() || l.Origin() == 0 {
			return false
		}
		l.AddReason(note)
		r.addNote(ledger.Notes{Holes: []ledger.HoleNote{note}}, 0)
		return note.Next > max(l.Head(), l.AnnouncedNext) && set(&l.AnnouncedNext, note.Next)
	})
}

// Expect records that the messages below next exist. Those that are not stored
// are holes, but not lost ones: the durable watermark waits for them.
func (r *Recording) Expect(next moldcast.Seq) {
	r.update(func(l *ledger.Ledger) bool {
		return l.Origin() != 0 && next > l.HighWaterMark() && !l.Ended() && set(&l.AnnouncedNext, next)
	})
}

// AddControl records a packet that uses no sequence numbers, and copies its datagram of at
// most 65,535 bytes. A control packet that is refused counts in Health.Dropped. An unsequenced
// packet then also counts in Info.UnsequencedLost.
func (r *Recording) AddControl(m moldcast.ControlPacket) {
	if m.Kind == moldcast.Data {
		return
	}
	refused := r.writer.gate.Admit() != nil || len(m.Datagram) > record.MaxDatagram
	r.update(func(l *ledger.Ledger) bool {
		if m.Kind == moldcast.Unsequenced {
			r.unenteredControls++
		}
		if refused {
			r.refuseControl(l, m)
		} else {
			before := len(r.unwritten.controls)
			r.unwritten.controls = record.AppendControl(r.unwritten.controls, m)
			r.enqueue(int64(len(r.unwritten.controls) - before))
			r.recordRefused(l)
		}
		if !m.Unnumbered && m.Next >= l.HighWaterMark() {
			r.showHead(l, m.Stamp-m.Skew)
		}
		if m.Kind == moldcast.End && m.Next > l.End {
			r.writer.noteEnd()
		}
		return l.AddControl(m)
	})
}

// refuseControl counts a control packet that is not stored.
func (r *Recording) refuseControl(l *ledger.Ledger, m moldcast.ControlPacket) {
	r.writer.dropped.Add(1)
	if m.Kind == moldcast.Unsequenced {
		r.refusedControls++
		r.recordRefusedIfDue(l)
		return
	}
	// Without any time, a hole would fail all dates, and no source could be matched with its take.
	hasNoTime := l.Bounds.To == 0 && l.RefusedTime == 0
	if hasNoTime && !m.Unnumbered && m.Next > 1 {
		l.RefusedTime = m.Stamp
		r.reviseFacts(l)
	}
}

// AddLostUnsequenced adds packets to Info.UnsequencedLost. A recording that replaces another one takes over its loss.
func (r *Recording) AddLostUnsequenced(packets uint64) {
	r.update(func(*ledger.Ledger) bool {
		r.addNote(ledger.Notes{LostControls: packets}, 0)
		return false
	})
}

// Withdraw cancels the End of Session, because the sender did not send it.
func (r *Recording) Withdraw() {
	r.update(func(l *ledger.Ledger) bool {
		changed := l.End != 0 || l.AnnouncedNext != 0
		l.End, l.AnnouncedNext = 0, 0
		l.Settled.Remove(ledger.Onward(l.Head()))
		return changed
	})
}

// Supersede records that the sender continued as another recording without an
// End of Session. A message beyond the head, or an End of Session, cancels it.
func (r *Recording) Supersede(by string) {
	r.update(func(l *ledger.Ledger) bool { return !l.Ended() && set(&l.SupersededBy, by) })
}

// SetLines records the multicast groups of the lines, in order.
func (r *Recording) SetLines(groups []string) {
	r.update(func(l *ledger.Ledger) bool {
		changed := !slices.Equal(l.Groups, groups)
		l.Groups = slices.Clone(groups)
		return changed
	})
}

// SetFeed records from which packets the messages come. Only the first call for a
// recording counts, so that converted messages can fill its holes.
func (r *Recording) SetFeed(f moldcast.Feed) {
	r.update(func(l *ledger.Ledger) bool { return l.Feed.Name == "" && set(&l.Feed, f) })
}

// SetCopyOf records of which recording a repair has created this copy.
func (r *Recording) SetCopyOf(origin string) {
	r.update(func(l *ledger.Ledger) bool { return set(&l.CopyOf, origin) })
}

// SetQuiet records the heartbeat interval of a framing without code. Call it after SetFeed.
func (r *Recording) SetQuiet(quiet time.Duration) {
	r.update(func(l *ledger.Ledger) bool { return l.Feed.Spec != "" && set(&l.Quiet, quiet) })
}

// SetCurrent records whether this take answers for its session name. A new take does.
func (r *Recording) SetCurrent(current bool) {
	r.update(func(l *ledger.Ledger) bool { return set(&l.NotCurrent, !current) })
}

// AddStaleSender records a stale sender, so that a later capture or import ignores it too. Only the first 16 are kept.
func (r *Recording) AddStaleSender(site moldcast.StaleSender) {
	r.update(func(l *ledger.Ledger) bool { return l.AddStaleSender(site) })
}

// AddSeqRegression records a sequence regression, so that a later capture or import asks for a proof too.
func (r *Recording) AddSeqRegression(d moldcast.SeqRegression) {
	r.update(func(l *ledger.Ledger) bool { return l.AddSeqRegression(d) })
}

// AddSender records an address that has sent messages. Only the first 16 are kept.
func (r *Recording) AddSender(addr netip.Addr) {
	r.update(func(l *ledger.Ledger) bool { return l.AddSender(addr) })
}

// MarkDeleted records that a user deletes the recording. That counts when all its segments are pruned.
func (r *Recording) MarkDeleted() {
	r.update(func(l *ledger.Ledger) bool { return set(&l.Provenance.Deleted, true) })
}

// MarkRedundant records that the recording mixes or repeats takes, and that other recordings hold all its messages.
// From Close on, its hold covers those too; see DueHolds.
func (r *Recording) MarkRedundant() {
	r.update(func(l *ledger.Ledger) bool { return set(&l.Provenance.Redundant, true) })
}

// SetProvenance writes what version 1.0 wrote, so that tests can build its recordings.
func (r *Recording) SetProvenance(p moldcast.Provenance) {
	r.update(func(l *ledger.Ledger) bool { return set(&l.Provenance, p) })
}

// AddCaptureStats records the counters of a capture as a JSON document of at most
// 64 KiB. A later call with the same beginning replaces them. The start of the process may be 0.
func (r *Recording) AddCaptureStats(started, began, until moldcast.Stamp, stats []byte) {
	r.AddCapture(CaptureInfo{Started: moldcast.TimeOrZero(started.TimeOrNil()), Began: began.Time(), Until: until.Time(), Stats: stats})
}

// AddCapture is AddCaptureStats for a process that may continue. It sets the node.
func (r *Recording) AddCapture(c CaptureInfo) {
	if len(c.Stats) > maxStats || !json.Valid(c.Stats) {
		r.writer.dropped.Add(1)
		return
	}
	c.Node = r.writer.opts.Node
	c.Stats = slices.Clone(c.Stats)
	r.update(func(*ledger.Ledger) bool {
		r.addNote(ledger.Notes{Captures: []CaptureInfo{c}}, len(c.Stats))
		return false
	})
}

// AddLineStats records the quality of the lines in one second. It records nothing while Append would fail.
func (r *Recording) AddLineStats(s measure.Second) {
	if err := r.writer.gate.Admit(); err != nil {
		return
	}
	packed := traffic.PackSecond(s)
	r.update(func(*ledger.Ledger) bool {
		r.addNote(ledger.Notes{LineSeconds: packed}, len(packed))
		return false
	})
}

// AddFill records from where a repair or an import has obtained messages. It sets the node,
// and a time that is zero. A later call for an import with the same source and time replaces it.
func (r *Recording) AddFill(f Fill) {
	f.Node = r.writer.opts.Node
	if f.Time.IsZero() {
		f.Time = r.writer.now().Time()
	}
	note := ledger.Notes{Fills: []Fill{f}}
	if f.Imported > 0 {
		note = ledger.Notes{Imports: []Fill{f}}
	}
	r.update(func(*ledger.Ledger) bool {
		r.addNote(note, len(f.Source))
		return false
	})
}

// Watermarks returns three sequences. Next is the first missing message. Every
// message below durable is on disk, or is recorded on disk as lost. Head is one
// past the highest stored message. All are 0 for an empty recording.
func (r *Recording) Watermarks() (next, durable, head moldcast.Seq) {
	r.view.locked(func(h *viewState) {
		next = h.ledger.FirstMissing()
		durable = h.ledger.FirstUnsettled()
		head = h.ledger.Head()
	})
	return next, durable, head
}

// Durable returns the messages from the first one on that are on disk without a
// hole. This is what an archive may acknowledge to a publisher.
func (r *Recording) Durable() (durable moldcast.Range) {
	r.view.locked(func(h *viewState) {
		l := &h.ledger
		durable = moldcast.Range{First: l.FirstRetained(), Next: min(l.FirstUnsynced(), l.FirstMissing())}
	})
	return durable
}

// NotifySynced makes each sync of the recording send to c, unless that would block.
func (r *Recording) NotifySynced(c chan struct{}) {
	r.view.locked(func(*viewState) { r.onSync = c })
}

// Unsynced lists the appended messages that are not on disk yet.
func (r *Recording) Unsynced() (ranges []moldcast.Range) {
	r.view.locked(func(h *viewState) { ranges = h.ledger.Synced.Missing(h.ledger.Held.Ranges()...) })
	return ranges
}

// Floor is the sequence below which retention has removed everything, or 0.
// Nothing below it is served, missing or stored.
func (r *Recording) Floor() (floor moldcast.Seq) {
	r.view.locked(func(h *viewState) { floor = h.ledger.Floor() })
	return floor
}

// Held is View.Held.
func (r *Recording) Held() moldcast.Held { return r.view.Held() }
