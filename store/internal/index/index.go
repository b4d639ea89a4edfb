// Package index finds recordings by their name and by their time, so that a command need not
// open the recordings of all years. It also finds the lines of the audit log that name them.
//
// An [Index] is a disposable summary of the audit log and of the names of the recordings. It
// knows up to which line it has read the log, and continues from there. If the file is missing
// or damaged, or the log has another line there, the index is built again. It only says where
// to look. The caller then reads the recordings and the lines themselves.
//
// The same file keeps a description of each recording, for jobs that concern all of them; see [WriteInfos].
package index

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// An Index lists every recording of a directory with its times, and with the offsets of its lines in the audit log. It is
// never changed, so it is safe for concurrent use; Update returns a new one. The zero value has read nothing.
type Index struct {
	header
	entries []entry // in the order of their keys
	lines   []byte  // for each entry, the distances between the offsets of its lines, as uvarints
}

// header says what an Index was made of.
type header struct {
	Position history.Position // up to which the audit log was read
	Size     int64            // of that log
	Modified moldcast.Stamp   // when that log was last written
	HasGaps  bool             // that log has unreadable or missing lines, so single lines prove nothing

	Hours   []int64 // the offsets of the lines that change trading hours
	Schemas []int64 // the offsets of the lines that store a venue's description of its messages

	Channels []string // by their number in the keys

	// Listed says when the directory of each channel was last changed, or is 0 if that is not certain.
	Listed map[string]moldcast.Stamp
}

// A key names a recording. The take counts the recordings of one session from 1, and channel is an index into Channels.
type key struct {
	session       moldcast.Session
	channel, take uint32
}

// An entry describes one recording. It is small and has no pointers, because each command reads all entries.
type entry struct {
	key
	linesAt uint32       // where its offsets begin in Index.lines; they end at those of the next entry
	times   ledger.Times // of its messages and unsequenced packets, or else of its control packets

	// These are the highest numbers of its segments: of all, of those with messages, of those with unsequenced packets (data
	// without sequence numbers), and of the pruned ones. Each is 0 if there is no such segment. A number above lastPruned thus
	// means that such a segment is still there.
	lastSealed, lastMessages, lastUnsequenced, lastPruned uint32
}

// hasMessages reports whether the recording has ever had a sealed message, even a pruned one.
func (e *entry) hasMessages() bool { return e.lastMessages > 0 }

// compareEntry sorts by session first, because requests name only that.
func compareEntry(e entry, k key) int {
	bySession := bytes.Compare(e.session[:], k.session[:])
	return cmp.Or(bySession, cmp.Compare(e.channel, k.channel), cmp.Compare(e.take, k.take))
}

// keyOf returns the key of a recording. If the channel is unknown, no entry has that key.
func (x *Index) keyOf(r disk.Ref) key {
	return key{r.Session, uint32(slices.Index(x.Channels, r.Channel)), uint32(r.Take)}
}

func (x *Index) refOf(e *entry) disk.Ref {
	return disk.Ref{Channel: x.Channels[e.channel], Session: e.session, Take: int(e.take)}
}

// encodedLines returns the part of x.lines that belongs to the entry at a place.
func (x *Index) encodedLines(i int) []byte {
	if i+1 == len(x.entries) {
		return x.lines[x.entries[i].linesAt:]
	}
	return x.lines[x.entries[i].linesAt:x.entries[i+1].linesAt]
}

// lookUp returns the entry of a recording, and the offsets of the lines that name it.
func (x *Index) lookUp(k key) (e entry, offsets []int64, found bool) {
	i, found := slices.BinarySearchFunc(x.entries, k, compareEntry)
	if !found {
		return entry{key: k}, nil, false
	}
	var offset int64
	for lines := bytes.NewReader(x.encodedLines(i)); lines.Len() > 0; {
		distance, _ := binary.ReadUvarint(lines) // A wrong offset names no line of this recording.
		offset += int64(distance)
		offsets = append(offsets, offset)
	}
	return x.entries[i], offsets, true
}

// named returns the entries of a session name.
func (x *Index) named(s moldcast.Session) []entry {
	first, _ := slices.BinarySearchFunc(x.entries, key{session: s}, compareEntry)
	next, _ := slices.BinarySearchFunc(x.entries, key{session: s, channel: math.MaxUint32}, compareEntry)
	return x.entries[first:next]
}

// Len counts the recordings.
func (x *Index) Len() int { return len(x.entries) }

// Has reports whether a recording has a session name. It does not allocate.
func (x *Index) Has(s moldcast.Session) bool { return len(x.named(s)) > 0 }

// Named returns the recordings of a session name.
func (x *Index) Named(s moldcast.Session) (refs []disk.Ref) {
	for _, e := range x.named(s) {
		refs = append(refs, x.refOf(&e))
	}
	return refs
}

// find returns the recordings that reach into the time that periodOf gives their channel.
// A channel includes its units and lines, and "" means all channels.
func (x *Index) find(channel string, periodOf func(number uint32) ledger.Times) (refs []disk.Ref) {
	for i := range x.entries {
		e := &x.entries[i]
		period := periodOf(e.channel)
		if e.times.From <= period.To && period.From <= e.times.To && x.refOf(e).MayBeIn(channel) {
			refs = append(refs, x.refOf(e))
		}
	}
	return refs
}

// During returns the recordings of a channel that may have a packet at a time from t.From to t.To.
func (x *Index) During(channel string, t ledger.Times) []disk.Ref {
	return x.find(channel, func(uint32) ledger.Times { return t })
}

// Newest returns from each channel the last recording that began up to a time, and those that
// overlap it. A recording with only heartbeats or pruned segments counts as the last one only if
// the channel has no better one.
func (x *Index) Newest(channel string, upTo moldcast.Stamp) []disk.Ref {
	last := make([]entry, len(x.Channels)) // the best entry so far, by the number of its channel
	for _, e := range x.entries {
		other := &last[e.channel]
		isBetter := cmp.Or(e.weight()-other.weight(), cmp.Compare(e.times.From, other.times.From)) > 0
		if isBetter && e.times.From <= upTo {
			*other = e
		}
	}
	return x.find(channel, func(number uint32) ledger.Times { return ledger.Times{From: last[number].times.From, To: upTo} })
}

// weight ranks the candidates for the newest recording of a channel by what they still hold. Otherwise the heartbeats of a
// night would hide the session of the day before.
func (e *entry) weight() int {
	const hasNothing, hasOnlyHeartbeats, hasData = 0, 1, 2
	switch {
	case e.lastMessages > e.lastPruned:
		return hasData
	case e.hasMessages(): // All of them are pruned.
		return hasNothing
	case e.lastUnsequenced > e.lastPruned:
		return hasData
	case e.lastSealed > e.lastPruned:
		return hasOnlyHeartbeats
	}
	return hasNothing
}

// LogOf reads the lines of the audit log that name some recordings. The result is not ok if
// a line is damaged, or if the log was found to have a gap.
func (x *Index) LogOf(d disk.Dir, refs []disk.Ref) (log *inventory.Log, ok bool) {
	var all []int64
	for _, r := range refs {
		_, offsets, _ := x.lookUp(x.keyOf(r))
		all = append(all, offsets...)
	}
	slices.Sort(all)
	log = inventory.NewLog()
	log.MayLackJournals = true // This Log sees only some lines, so it does not know all journals.
	err := history.ReadLines(d, slices.Compact(all), log.Apply)
	return log, err == nil && !x.HasGaps
}
