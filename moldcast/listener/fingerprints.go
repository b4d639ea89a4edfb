package listener

import (
	"hash/crc32"
	"maps"
	"math/bits"

	"github.com/moldtape/moldtape/moldcast"
)

const (
	recentMessages = 1 << 20 // 8 MiB of fingerprints
	otherMessages  = 1 << 12 // replaces recentMessages for a take that is not delivered
	maxOlder       = 1 << 20 // about 40 MB; beyond it, a doubt may stay open although a source could rule it out

	sampleEvery     = 1 << 10 // Of the highest sampledMessages, one in so many is kept.
	sampledMessages = 1 << 25

	minSweep = 1 << 12
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// fingerprints takes the place of an archive when the arbiter compares a duplicate or an answer with earlier messages. Such
// comparisons show whether a supplier holds our messages, and rule out a restart of the sender.
//
// It keeps a checksum of each of the highest messages. An older one is kept for as long as the arbiter may need it, however
// many messages arrive meanwhile. For example, a listener joins at message 50,000,000 and fetches the rest. The last answer
// of that repair is compared with message 50,000,000, which arrived a minute earlier.
type fingerprints struct {
	recent     []fingerprint // message q has the index q % len(recent), unless a higher message has taken that place
	older      map[moldcast.Seq]uint32
	untilSweep int // After so many further messages, older is cleared of what is no longer needed.

	isNeeded func(moldcast.Seq) bool
}

// A fingerprint stands for one message. Its number follows from its index and its lap.
type fingerprint struct {
	lap uint32 // 1 + q / len(recent), or 0 for an empty place
	sum uint32
}

// newFingerprints keeps the highest size messages, and the others while isNeeded returns true for them. size is a power of 2.
func newFingerprints(size int, isNeeded func(moldcast.Seq) bool) *fingerprints {
	return &fingerprints{recent: make([]fingerprint, size), older: map[moldcast.Seq]uint32{}, untilSweep: minSweep, isNeeded: isNeeded}
}

func (f *fingerprints) place(q moldcast.Seq) (index moldcast.Seq, lap uint32) {
	size := uint(len(f.recent))
	return q & moldcast.Seq(size-1), uint32(q>>bits.TrailingZeros(size)) + 1
}

// add remembers the messages of p.
func (f *fingerprints) add(p moldcast.Piece) {
	for q := p.First; p.Msgs.Len() > 0; q++ {
		index, lap := f.place(q)
		higher, lower := fingerprint{lap: lap, sum: crc32.Checksum(p.Msgs.Next(), castagnoli)}, f.recent[index]
		if lower.lap > higher.lap {
			higher, lower = lower, higher
		}
		f.recent[index] = higher
		if lower.lap != 0 {
			f.keepIfNeeded(moldcast.Seq(lower.lap-1)*moldcast.Seq(len(f.recent))+index, lower.sum)
		}
	}
}

func (f *fingerprints) keepIfNeeded(q moldcast.Seq, sum uint32) {
	if !f.isNeeded(q) {
		return
	}
	if len(f.older) < maxOlder {
		f.older[q] = sum
	}
	f.untilSweep--
	if f.untilSweep == 0 {
		maps.DeleteFunc(f.older, func(q moldcast.Seq, _ uint32) bool { return !f.isNeeded(q) })
		f.untilSweep = max(minSweep, len(f.older)) // So the sweeps cost at most two calls of isNeeded for each message.
	}
}

// compare counts the messages of m that equal, or differ from, the remembered ones. f may be nil.
func (f *fingerprints) compare(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	for q := first; f != nil && m.Len() > 0; q++ {
		message := m.Next()
		switch sum, isKnown := f.find(q); {
		case !isKnown:
		case sum == crc32.Checksum(message, castagnoli):
			same++
		default:
			different++
		}
	}
	return same, different
}

func (f *fingerprints) find(q moldcast.Seq) (sum uint32, isKnown bool) {
	if index, lap := f.place(q); f.recent[index].lap == lap {
		return f.recent[index].sum, true
	}
	sum, isKnown = f.older[q]
	return sum, isKnown
}
