package store

import (
	"context"
	"errors"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/journal"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

const (
	maxPacket = 64 << 10 // a larger piece is stored as several packets
	noteCost  = 256      // bytes that a note counts against Options.QueueBytes

	// While Append refuses messages, their range is recorded at once and then at this interval.
	refusalEvery = 10 * time.Second

	maxStats = 64 << 10 // keeps a record of notes below record.MaxSize
)

// A Recording is the handle with which one writer adds to a recording. [Archive.Record] opens it, and it holds the
// recording's lock until Close. It is safe for concurrent use.
//
// It is on the path of each datagram, so its methods only change memory, and the write loop stores the changes later. Only
// Held and Close wait for the disk, unless Options.Batch is set. A message passes these states:
//
//	Append returns    it can be read through the View, but a kill of the process loses it
//	within 50 ms      it is in the journal, and other processes can read it
//	the next sync     it is durable; see Durable and NotifySynced
//
// Messages may be appended in any order, and a stored message never changes. If the disk is too slow or full, Append refuses
// messages. It still records that they exist, so they become a hole, and the recording cannot pass for complete.
//
// Besides messages, a Recording stores control packets (AddControl), facts about the whole recording (such as SetFeed and
// AddDoubt), and notes (such as AddHole and AddFill). After Close, those methods do nothing.
//
// The ledger of the View tracks the sequence numbers. Its Head is one past the highest stored message, and its HighWaterMark
// is one past the highest that is known to exist. The tail of the View has the packets in memory. The writer runs the
// write loop for all recordings of the archive, and its gate decides whether there is room for another packet.
type Recording struct {
	view   *View
	writer *writer

	// The mutex of the View guards the rest.
	writerState
	lock            *disk.Lock // of the recording's folder; nil after it was released
	closed          bool
	unwritten       unwritten
	spareControls   []byte    // the loop reads this buffer while unwritten.controls fills; then the two swap
	refusedControls uint64    // refused unsequenced packets that no note counts yet
	refusedAt       time.Time // when refused messages were last recorded

	headSeenAt  moldcast.Stamp // when a packet has last shown the sender's highest number
	mayHaveLoss bool           // false if no loss of unknown size is open, so a packet need not search the doubts

	timestamps moldcast.Timestamps // which clock stamps the packets; see SetTimestamps
}

// unwritten is what the writer has not taken yet, besides the packets in the tail.
type unwritten struct {
	queued       bool  // the recording is in the queue of the writer
	size         int64 // the bytes that it counts at the gate, including those packets
	factsChanged bool
	controls     []byte // encoded
	notes        []ledger.Notes
}

// open reads what the archive has of the recording, and makes r its writer. The caller holds the lock of its folder.
func (r *Recording) open() (err error) {
	v := r.view
	if err := v.Refresh(); err != nil {
		return err
	}
	// A killed process leaves messages that are readable but not synced. They
	// count as durable from now on.
	for _, run := range v.fileSet().runs {
		if run.journal.own { // The write loop syncs the journal of this process.
			continue
		}
		if err := run.journal.Sync(); err != nil && !errors.Is(err, ErrStale) {
			return err
		}
	}
	v.locked(func(st *viewState) {
		if st.writing != nil {
			err = ErrLocked
			return
		}
		st.writing = &r.writerState
		st.tail = journal.NewTail()
		st.writtenElsewhere = false
		r.writer.setOpen(r, true)
		r.mayHaveLoss = true
		// The previous writer can no longer decide its provisional doubts, so they become open ones.
		if st.ledger.SetDoubts(st.ledger.Doubts.Abandoned()) {
			r.reviseFacts(&st.ledger)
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
	_, isRepair := r.writer.givingWay.Load(r) // It lists the recordings that close when a capture wants them.
	// The end of a recording gets the journal sealed soon. But a repair within a capture shares that journal with all channels.
	if !isRepair {
		r.writer.noteEnd()
	}
	if err := r.writer.flush(context.Background(), onlySync); err != nil {
		// The writer releases the recording when it has written the rest.
		r.writer.abandon(r)
		return err
	}
	r.release()
	// A repair may have created recordings, or moved the messages of this (now redundant) one to others. Existing legal holds
	// must cover those. The next seal would see to that, but within a capture it may be an hour away.
	if isRepair || r.view.Activity().Redundant {
		r.writer.placeHolds(r.Ref().Channel)
	}
	return nil
}

// markClosed makes the recording refuse further changes.
func (r *Recording) markClosed() (wasClosed bool) {
	r.view.locked(func(st *viewState) {
		r.recordRefused(&st.ledger)
		wasClosed = r.closed
		r.closed = true
	})
	return wasClosed
}

// release frees the memory and the lock of a recording.
func (r *Recording) release() {
	r.view.locked(func(st *viewState) {
		if r.lock == nil {
			return
		}
		r.lock.Release()
		r.lock = nil
		r.closed = true
		st.writing = nil
		st.tail = journal.Tail{}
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
	return r.AppendBatch([]moldcast.Piece{p})
}

// AppendBatch is Append for one or more packets with consecutive numbers and the same flags. It may change them.
func (r *Recording) AppendBatch(pieces []moldcast.Piece) (stored int, err error) {
	all := moldcast.Range{First: pieces[0].First, Next: pieces[len(pieces)-1].Range().Next}
	if all.First == 0 || all.Next < all.First { // Sequences begin at 1, and must not wrap around.
		return 0, moldcast.ErrSeqOverflow
	}
	err = r.writer.gate.Admit()
	r.view.locked(func(st *viewState) {
		switch {
		case r.closed:
			err = ErrClosed
		case err != nil:
			for i := range pieces {
				r.refused.Include(ledger.TimedRangeOf(&pieces[i]))
			}
			r.recordRefusedIfDue(&st.ledger)
		default:
			stored = r.store(st, pieces, all)
		}
	})
	return stored, err
}

// store copies the new messages of some packets to the tail, and returns their number. all is the range of their messages.
func (r *Recording) store(st *viewState, pieces []moldcast.Piece, all moldcast.Range) (stored int) {
	l, last := &st.ledger, &pieces[len(pieces)-1]
	r.recordRefused(l)
	r.refusedAt = time.Time{} // The next refusal is recorded at once.
	// A message beyond the head shows that the sender has not moved on to another recording after all.
	if l.SupersededBy != "" && all.Next > l.Head() {
		l.SupersededBy = ""
		r.reviseFacts(l)
	}
	isOriginal := last.Flags&moldcast.Repaired == 0 // A repaired packet does not show where the sender is now.
	if isOriginal && all.Next >= l.HighWaterMark() {
		r.noteHeadSeen(l, last.HostTime())
		r.noteSkew(l, last.Skew)
	}
	for !all.Empty() {
		part, isStored := l.Covers(all) // the leading messages that are all stored already, or all new
		all.First = part.Next
		var added ledger.TimedRange
		var size int64
		for next := part.First; next < part.Next; {
			packet := &pieces[0]
			if count := packetLength(packet, part.Next); count < packet.Msgs.Len() {
				packet = new(packet.Cut(count))
			} else {
				pieces = pieces[1:]
			}
			next = packet.Range().Next
			if !isStored {
				added.Include(ledger.TimedRangeOf(packet))
				size += st.tail.Add(packet)
			}
		}
		if !isStored {
			l.AddHeld(added)
			r.enqueue(size)
			stored += int(part.Len())
		}
	}
	return stored
}

// packetLength returns how many leading messages of p lie below a number, and fit into one stored packet.
func packetLength(p *moldcast.Piece, below moldcast.Seq) int {
	count := int(min(below, p.Range().Next) - p.First)
	if len(p.Msgs.Framed()) > maxPacket {
		return max(1, p.Msgs.Fit(count, maxPacket))
	}
	return count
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
	// The recording is widened to include them, which makes them a hole. Refused says that the disk has caused it.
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
	r.unwritten = unwritten{controls: r.spareControls[:0]}
	r.spareControls = taken.controls
	if cap(taken.controls) > keptControls {
		r.spareControls = nil
	}
	return taken
}

// reviseFacts makes the write loop store the facts again, with a higher revision. The caller holds the mutex.
func (r *Recording) reviseFacts(l *ledger.Ledger) {
	l.Revision++
	r.unwritten.factsChanged = true
	r.enqueue(0)
}

// update runs change under the mutex, unless the recording is closed. The
// function change reports whether it changed the facts.
func (r *Recording) update(change func(l *ledger.Ledger) bool) {
	r.view.locked(func(st *viewState) {
		if !r.closed && change(&st.ledger) {
			r.reviseFacts(&st.ledger)
		}
	})
}

// AddControl records a packet that uses no sequence numbers, and copies its datagram of at
// most 65,535 bytes. A control packet that is refused counts in Health.Dropped. An unsequenced
// packet then also counts in Info.UnsequencedLost. A stray opens a doubt; see MaxStrayBytes.
func (r *Recording) AddControl(m moldcast.ControlPacket) {
	switch m.Kind {
	case moldcast.Data:
		return
	case moldcast.Stray:
		r.addStray(m)
		return
	}
	refused := r.writer.gate.Admit() != nil || len(m.Datagram) > record.MaxDatagram
	r.update(func(l *ledger.Ledger) bool {
		if m.Kind == moldcast.Unsequenced {
			r.unenteredControls++ // until a record of the journal counts it
		}
		if refused {
			r.refuseControl(l, m)
		} else {
			r.appendControl(m)
			r.recordRefused(l)
		}
		if !m.Unnumbered && m.Next >= l.HighWaterMark() {
			hostTime := m.Stamp - m.Skew
			r.noteHeadSeen(l, hostTime)
		}
		if m.Kind == moldcast.End && m.Next > l.End {
			r.writer.noteEnd()
		}
		return l.AddControl(m)
	})
}

// appendControl queues a control packet for the write loop. The caller holds the mutex.
func (r *Recording) appendControl(m moldcast.ControlPacket) {
	before := len(r.unwritten.controls)
	r.unwritten.controls = record.AppendControl(r.unwritten.controls, m)
	r.enqueue(int64(len(r.unwritten.controls) - before))
}

// refuseControl counts a control packet that is not stored.
func (r *Recording) refuseControl(l *ledger.Ledger, m moldcast.ControlPacket) {
	r.writer.dropped.Add(1)
	if m.Kind == moldcast.Unsequenced {
		r.refusedControls++
		r.recordRefusedIfDue(l)
		return
	}
	// The messages that this packet announces become a hole. If the recording has no other time, it keeps that of the packet.
	// Otherwise the hole would count against all dates, and a repair could not find the matching recording of its source.
	hasNoTime := l.Bounds.To == 0 && l.RefusedTime == 0
	announcesMessages := !m.Unnumbered && m.Next > 1
	if hasNoTime && announcesMessages {
		l.RefusedTime = m.Stamp
		r.reviseFacts(l)
	}
}

// Watermarks returns three sequences. Next is the first missing message. Every
// message below durable is on disk, or is recorded on disk as lost. Head is one
// past the highest stored message. All are 0 for an empty recording.
func (r *Recording) Watermarks() (next, durable, head moldcast.Seq) {
	r.view.locked(func(st *viewState) {
		next = st.ledger.FirstMissing()
		durable = st.ledger.FirstUnsettled()
		head = st.ledger.Head()
	})
	return next, durable, head
}

// Durable returns the messages from the first one on that are on disk without a
// hole. This is what an archive may acknowledge to a publisher.
func (r *Recording) Durable() (durable moldcast.Range) {
	r.view.locked(func(st *viewState) {
		l := &st.ledger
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
	r.view.locked(func(st *viewState) { ranges = st.ledger.Synced.Missing(st.ledger.Held.Ranges()...) })
	return ranges
}

// Floor is the sequence below which retention has removed everything, or 0.
// Nothing below it is served, missing or stored.
func (r *Recording) Floor() (floor moldcast.Seq) {
	r.view.locked(func(st *viewState) { floor = st.ledger.Floor() })
	return floor
}

// Held returns what a capture or a repair must know to continue the recording; see View.Held.
func (r *Recording) Held() moldcast.Held { return r.view.Held() }
