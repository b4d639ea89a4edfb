package store

import (
	"bytes"
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	slotSize    = 128 << 10 // The unused part is never written.
	firstRecord = 2 * slotSize
	slotHeader  = 28
	slotRunSize = 70  // without the channel name, its length and the unsequenced packets
	maxRuns     = 910 // this many fit into a slot with the longest channel names

	hasUnsequenced = 1 << 7 // set in the length of the channel name
)

// A slot says what the last finished sync of a journal covered. A journal has
// two slots. The writer never changes the one that was synced last.
type slot struct {
	magic  magic
	serial uint64 // the slot with the higher serial is newer
	length int64  // of the file
	runs   []slotRun
}

// slotRun assigns a run to its recording.
type slotRun struct {
	ref      Ref
	stored   moldcast.Range // bounds of the synced messages of the run
	messages uint64         // how many they are

	unsequenced uint64 // packets of the run that are synced, or recorded as refused

	first, durable, known, end moldcast.Seq // of the recording
}

// numbers lists the 64-bit fields in the order of the file.
func (r *slotRun) numbers() [7]*moldcast.Seq {
	return [...]*moldcast.Seq{&r.stored.First, &r.stored.Next, (*moldcast.Seq)(&r.messages), &r.first, &r.durable, &r.known, &r.end}
}

func (s slot) holds(ref Ref) bool {
	return slices.ContainsFunc(s.runs, func(r slotRun) bool { return r.ref == ref })
}

// encode returns the bytes of s. It reuses the memory of scratch.
func (s slot) encode(scratch []byte) []byte {
	b := be.AppendUint64(scratch[:0], 0) // checksum and size
	b = be.AppendUint32(b, uint32(s.magic))
	b = be.AppendUint64(b, s.serial)
	b = be.AppendUint64(b, uint64(s.length))
	for _, r := range s.runs {
		if r.unsequenced == 0 {
			b = append(b, byte(len(r.ref.Channel)))
		} else {
			b = be.AppendUint64(append(b, byte(len(r.ref.Channel))|hasUnsequenced), r.unsequenced)
		}
		b = append(b, r.ref.Channel...)
		b = append(b, r.ref.Session[:]...)
		b = be.AppendUint32(b, uint32(r.ref.Take))
		for _, n := range r.numbers() {
			b = be.AppendUint64(b, uint64(*n))
		}
	}
	be.PutUint32(b[4:], uint32(len(b)))
	be.PutUint32(b, checksum(b[4:]))
	return b
}

func decodeSlot(b []byte) (s slot, ok bool) {
	if len(b) < slotHeader || checksum(b[4:]) != be.Uint32(b) {
		return s, false
	}
	s = slot{magic: magic(be.Uint32(b[8:])), serial: be.Uint64(b[12:]), length: int64(be.Uint64(b[20:]))}
	for in := bytes.NewBuffer(b[slotHeader:]); in.Len() > 0; {
		var r slotRun
		length := in.Next(1)[0]
		if length&hasUnsequenced != 0 && in.Len() >= 8 {
			r.unsequenced = be.Uint64(in.Next(8))
		}
		r.ref.Channel = string(in.Next(int(length &^ hasUnsequenced)))
		if in.Len() < slotRunSize {
			return s, false
		}
		copy(r.ref.Session[:], in.Next(moldcast.SessionSize))
		r.ref.Take = int(be.Uint32(in.Next(4)))
		for _, n := range r.numbers() {
			*n = moldcast.Seq(be.Uint64(in.Next(8)))
		}
		if !r.ref.valid() {
			return s, false
		}
		s.runs = append(s.runs, r)
	}
	return s, true
}

// readSlots returns the newest intact slot of a journal and the number of
// intact slots.
func readSlots(f io.ReaderAt) (newest slot, intact int, failure error) {
	for _, at := range []int64{0, slotSize} {
		b := make([]byte, slotHeader)
		_, err := f.ReadAt(b, at)
		if err == nil {
			b = make([]byte, min(be.Uint32(b[4:]), slotSize))
			_, err = f.ReadAt(b, at)
		}
		if err != nil && err != io.EOF {
			failure = err
		} else if s, ok := decodeSlot(b); ok {
			if intact++; s.serial > newest.serial {
				newest = s
			}
		}
	}
	if intact > 0 {
		failure = nil
	}
	return newest, intact, failure
}
