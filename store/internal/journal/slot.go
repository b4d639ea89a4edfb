package journal

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
)

var be = binary.BigEndian

// The layout of a journal, in bytes.
const (
	SlotSize    = 128 << 10 // The unused part is never written.
	FirstRecord = 2 * SlotSize
	slotHeader  = 28  // checksum (4), size (4), magic (4), serial (8) and length (8)
	slotRunSize = 86  // an entry of a run, without the channel name, its length and the count of unsequenced packets
	MaxRuns     = 824 // this many fit into a slot with the longest channel names

	hasUnsequenced = 1 << 7 // set in the length of the channel name if a count of unsequenced packets follows
)

// A Slot is the header of a journal. It says what the last finished sync has covered, and lists the runs: the parts of the
// journal that belong to one recording each.
//
// The header changes after every sync, and a crash could tear that write. So a journal has two slots, and the writer never
// overwrites the one that was synced last. A reader uses the intact slot with the higher serial.
type Slot struct {
	Magic  record.Magic
	serial uint64 // the slot with the higher serial is newer
	Length int64  // the synced bytes of the file
	Runs   []SlotRun
}

// A SlotRun assigns a run to its recording. It also repeats the most important facts of that recording. If records are
// damaged, or a full disk has kept them from being written, these facts still show what is lost.
type SlotRun struct {
	Ref      disk.Ref
	Stored   moldcast.Range // bounds of the synced messages of the run
	Messages uint64         // how many they are

	Unsequenced uint64 // data packets without sequence numbers that are synced, or recorded as refused

	// These describe the whole recording, and not only this run.
	Origin        moldcast.Seq // its first sequence, or 0
	Durable       moldcast.Seq // the first message that is neither on disk nor recorded as lost
	AnnouncedNext moldcast.Seq // one past the highest announced message
	End           moldcast.Seq // one past the last message according to the End of Session, or 0
	Doubts        uint64       // counts its possible restarts and losses of unknown size, without those that are proved harmless

	// Refused is 0 unless the disk is full. It is then one past the highest message that the recording knows, and the entry
	// also counts what could not be written as a record.
	Refused moldcast.Seq
}

// numbers lists the 64-bit fields in the order of the file.
func (r *SlotRun) numbers() [9]*moldcast.Seq {
	return [...]*moldcast.Seq{
		&r.Stored.First, &r.Stored.Next, (*moldcast.Seq)(&r.Messages),
		&r.Origin, &r.Durable, &r.AnnouncedNext, &r.End, (*moldcast.Seq)(&r.Doubts), &r.Refused,
	}
}

// Restore adds the facts of the entry to a ledger, for a run whose records are damaged or unwritten. The flag isNewer says
// that the entry is newer than the last intact record of facts.
func (r SlotRun) Restore(l *ledger.Ledger, isNewer bool) {
	l.Merge(ledger.Facts{WantedFrom: r.Origin, AnnouncedNext: max(r.AnnouncedNext, r.Refused), End: r.End, Refused: r.Refused})
	if !isNewer || r.Origin == 0 { // The entry of a new run has no bounds yet.
		return
	}
	// An End of Session hides what is missing after it, so its withdrawal must not get lost.
	if endWasWithdrawn := r.End < l.End; endWasWithdrawn {
		l.End = r.End
		l.Revision++ // Otherwise a merge with an earlier copy of the facts would bring the end back.
	}
	// If the entry counts more doubts than the ledger has, the record of one is lost. Its place is unknown, so the whole
	// recording is in doubt.
	if r.Doubts > l.Doubts.Unproved() {
		all := moldcast.Range{First: r.Origin, Next: max(l.HighWaterMark(), r.Stored.Next, r.Origin+1)}
		l.Doubts = l.Doubts.With(moldcast.Doubt{Reason: moldcast.Several, Range: all})
	}
}

// Holds reports whether the journal has a run of a recording.
func (s Slot) Holds(ref disk.Ref) bool {
	return slices.ContainsFunc(s.Runs, func(r SlotRun) bool { return r.Ref == ref })
}

// encode returns the bytes of s. It reuses the memory of scratch.
func (s Slot) encode(scratch []byte) []byte {
	b := be.AppendUint64(scratch[:0], 0) // checksum and size
	b = be.AppendUint32(b, uint32(s.Magic))
	b = be.AppendUint64(b, s.serial)
	b = be.AppendUint64(b, uint64(s.Length))
	for _, r := range s.Runs {
		if r.Unsequenced == 0 {
			b = append(b, byte(len(r.Ref.Channel)))
		} else {
			b = be.AppendUint64(append(b, byte(len(r.Ref.Channel))|hasUnsequenced), r.Unsequenced)
		}
		b = append(b, r.Ref.Channel...)
		b = append(b, r.Ref.Session[:]...)
		b = be.AppendUint32(b, uint32(r.Ref.Take))
		for _, n := range r.numbers() {
			b = be.AppendUint64(b, uint64(*n))
		}
	}
	be.PutUint32(b[4:], uint32(len(b)))
	be.PutUint32(b, record.Checksum(b[4:]))
	return b
}

// decodeSlot omits the runs unless the serial is above known, the newest one that the caller has already decoded. A reader
// checks the slots once for each recording, so the time for decoding would otherwise grow with the square of their number.
func decodeSlot(b []byte, known uint64) (s Slot, ok bool) {
	if len(b) < slotHeader || record.Checksum(b[4:]) != be.Uint32(b) {
		return s, false
	}
	s = Slot{Magic: record.Magic(be.Uint32(b[8:])), serial: be.Uint64(b[12:]), Length: int64(be.Uint64(b[20:]))}
	if s.serial <= known {
		return s, true
	}
	for in := bytes.NewBuffer(b[slotHeader:]); in.Len() > 0; {
		var r SlotRun
		length := in.Next(1)[0]
		if length&hasUnsequenced != 0 && in.Len() >= 8 {
			r.Unsequenced = be.Uint64(in.Next(8))
		}
		r.Ref.Channel = string(in.Next(int(length &^ hasUnsequenced)))
		if in.Len() < slotRunSize {
			return s, false
		}
		copy(r.Ref.Session[:], in.Next(moldcast.SessionSize))
		r.Ref.Take = int(be.Uint32(in.Next(4)))
		for _, n := range r.numbers() {
			*n = moldcast.Seq(be.Uint64(in.Next(8)))
		}
		if !r.Ref.Valid() {
			return s, false
		}
		s.Runs = append(s.Runs, r)
	}
	return s, true
}

// readSlots returns the newest intact slot of a journal and the number of intact slots. The slot lacks its runs unless its
// serial is above known. A read error counts only if no slot is intact.
func readSlots(f io.ReaderAt, known uint64) (newest Slot, intact int, failure error) {
	for _, at := range []int64{0, SlotSize} {
		b := make([]byte, slotHeader) // The header has the size of the whole slot at offset 4.
		_, err := f.ReadAt(b, at)
		if err == nil {
			b = make([]byte, min(be.Uint32(b[4:]), SlotSize))
			_, err = f.ReadAt(b, at)
		}
		if err != nil && err != io.EOF {
			failure = err
		} else if s, ok := decodeSlot(b, known); ok {
			intact++
			if s.serial > newest.serial {
				newest = s
			}
		}
	}
	if intact > 0 {
		failure = nil
	}
	return newest, intact, failure
}
