// Package index finds recordings by their name and by their time, so that a command need not
// open the recordings of all years. It also finds the lines of the audit log that name them.
//
// An [Index] is a disposable summary of the audit log and of the names of the recordings. It
// knows up to which line it has read the log, and continues from there. If the file is missing
// or damaged, or the log has another line there, the index is built again. It only says where
// to look. The caller then reads the recordings and the lines themselves.
package index

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// An Index is never changed. The zero value has read nothing.
type Index struct {
	header
	entries []entry // in the order of compareEntry
}

// header says what an Index was made of.
type header struct {
	Position history.Position // in the audit log
	Size     int64            // of that log
	Modified moldcast.Stamp   // when it was last written
	HasGaps  bool             // it has unreadable or missing lines

	// Channels says when the directory of each channel was last changed. That is 0 if the
	// directory must be listed again.
	Channels map[string]moldcast.Stamp
}

// An entry describes one recording.
type entry struct {
	ref   disk.Ref
	times ledger.Times // include those of all its messages

	// These are the highest numbers of its segments with more than heartbeats, and of its pruned ones.
	lastBusy, lastPruned uint64

	lines []byte // the offsets of the lines that name it, each as a uvarint
}

// compareEntry sorts by session first, because requests name only that.
func compareEntry(e entry, r disk.Ref) int {
	if bySession := bytes.Compare(e.ref.Session[:], r.Session[:]); bySession != 0 {
		return bySession
	}
	return e.ref.Compare(r)
}

func (e *entry) addSegment(number uint64, s history.Listed) {
	e.times.Add(s.Bounds.From, s.Bounds.To)
	if s.Bounds.Next != 0 || s.Unsequenced > 0 {
		e.lastBusy = max(e.lastBusy, number)
	}
}

// isBusy reports whether a recording has more than heartbeats and pruned segments.
func (e *entry) isBusy() bool { return e.lastBusy > e.lastPruned }

// Update returns the index with what has happened since, or x itself if that is nothing.
func (x *Index) Update(d disk.Dir) (*Index, error) {
	u := update{disk: d, Index: *x, changed: map[disk.Ref]*entry{}}
	if err := u.readLog(); err != nil {
		return nil, err
	}
	if err := u.listChannels(); err != nil {
		return nil, err
	}
	if u.Position == x.Position && u.Modified == x.Modified && maps.Equal(u.Channels, x.Channels) && len(u.changed) == 0 {
		return x, nil
	}
	u.merge()
	return &u.Index, nil
}

// An update is an Index that is not finished.
type update struct {
	Index
	disk    disk.Dir
	changed map[disk.Ref]*entry
}

// entry returns a copy of the entry of a recording, which merge then adds.
func (u *update) entry(r disk.Ref) *entry {
	if u.changed[r] == nil {
		u.changed[r] = &entry{ref: r}
		if i, found := slices.BinarySearchFunc(u.entries, r, compareEntry); found {
			*u.changed[r] = u.entries[i]
			u.changed[r].lines = slices.Clip(u.entries[i].lines)
		}
	}
	return u.changed[r]
}

func (u *update) readLog() error {
	status := u.disk.Status(disk.AuditFile)
	chain, continues := history.Resume(u.disk, disk.AuditFile, u.Position)
	log := inventory.NewLog()
	wasRestored := false
	err := history.Follow(u.disk, disk.AuditFile, &chain, func(e history.AuditEntry) {
		log.Apply(e, chain.Start)
		wasRestored = wasRestored || e.RestoresLog()
	})
	wasEdited := status.Size == u.Size && status.Modified != u.Modified
	if u.Position.Offset > 0 && (!continues || wasRestored || wasEdited) {
		u.Index = Index{}
		return u.readLog()
	}
	lacksBeginning := u.Position.Offset == 0 && len(log.Gaps(nil)) > 0
	u.HasGaps = u.HasGaps || lacksBeginning || len(chain.Breaks) > 0
	u.Position = chain.Position()
	u.Size = status.Size
	u.Modified = status.Modified
	for ref, recorded := range log.Refs {
		u.entry(ref).addRecorded(recorded)
	}
	return err
}

func (e *entry) addRecorded(r *inventory.Recorded) {
	for number, s := range r.Segments {
		e.addSegment(number, s.Listed)
	}
	for number := range r.Pruned {
		e.lastPruned = max(e.lastPruned, number)
	}
	for _, offset := range r.Positions {
		e.lines = binary.AppendUvarint(e.lines, uint64(offset))
	}
}

// A file system takes its times from a coarse clock. So a directory that has just changed may
// change again, and keep its time.
const coarseClock = 50 * time.Millisecond

// listChannels finds the recordings that the log does not name, because they were copied by hand.
func (u *update) listChannels() error {
	channels, err := u.disk.List(disk.RecordingsDir)
	listed := u.Channels
	u.Channels = map[string]moldcast.Stamp{}
	for _, channel := range channels {
		changed := u.disk.Status(disk.RecordingsDir + "/" + channel).Modified
		if time.Since(changed.Time()) < coarseClock {
			changed = 0
		}
		u.Channels[channel] = changed
		if changed != 0 && changed == listed[channel] {
			continue
		}
		refs, err := u.disk.Recordings(disk.Selection{Channel: channel})
		if err != nil {
			return err
		}
		for _, r := range refs {
			if _, isKnown := slices.BinarySearchFunc(u.entries, r, compareEntry); !isKnown {
				u.entry(r)
			}
		}
	}
	return err
}

// merge replaces the list of entries.
func (u *update) merge() {
	entries := slices.Clone(u.entries)
	for r, e := range u.changed {
		if e.times.To == 0 {
			e.readManifest(u.disk)
		}
		if i, found := slices.BinarySearchFunc(u.entries, r, compareEntry); found {
			entries[i] = *e
		} else {
			entries = append(entries, *e)
		}
	}
	slices.SortFunc(entries, func(a, b entry) int { return compareEntry(a, b.ref) })
	u.entries = entries
}

// readManifest is for a recording of which the log has no times. After an error, only its name finds it.
func (e *entry) readManifest(d disk.Dir) {
	m, _ := new(history.Manifest).Continue(d, e.ref.File(disk.ManifestFile))
	for number, s := range m.Segments {
		e.addSegment(number, history.ListedOf(s))
		e.times.Add(s.Marks.From, s.Marks.To)
	}
}

// named returns the entries of a session name.
func (x *Index) named(s moldcast.Session) []entry {
	first, _ := slices.BinarySearchFunc(x.entries, disk.Ref{Session: s}, compareEntry)
	next := first
	for next < len(x.entries) && x.entries[next].ref.Session == s {
		next++
	}
	return x.entries[first:next]
}

// Has reports whether a recording has a session name. It does not allocate.
func (x *Index) Has(s moldcast.Session) bool { return len(x.named(s)) > 0 }

// Named returns the recordings of a session name.
func (x *Index) Named(s moldcast.Session) (refs []disk.Ref) {
	for _, e := range x.named(s) {
		refs = append(refs, e.ref)
	}
	return refs
}

// find returns the recordings of a channel that match.
func (x *Index) find(channel string, matches func(*entry) bool) (refs []disk.Ref) {
	for i := range x.entries {
		if e := &x.entries[i]; matches(e) && e.ref.MayBeIn(channel) {
			refs = append(refs, e.ref)
		}
	}
	return refs
}

// During returns the recordings that may have a packet at a time from t.From to t.To. The
// channel includes its units and lines, and "" means all channels.
func (x *Index) During(channel string, t ledger.Times) []disk.Ref {
	return x.find(channel, func(e *entry) bool { return e.times.From <= t.To && t.From <= e.times.To })
}

// Newest returns from each channel the last recording that began up to a time, and those that
// overlap it or follow it up to that time. A recording with only heartbeats or pruned segments
// counts as the last one only if the channel has no other.
func (x *Index) Newest(channel string, upTo moldcast.Stamp) []disk.Ref {
	type class struct {
		channel string
		isBusy  bool
	}
	began := map[class]moldcast.Stamp{}
	for i := range x.entries {
		if e := &x.entries[i]; e.times.From <= upTo {
			c := class{e.ref.Channel, e.isBusy()}
			began[c] = max(began[c], e.times.From)
		}
	}
	since := map[string]moldcast.Stamp{}
	for c, at := range began {
		since[c.channel] = cmp.Or(began[class{c.channel, true}], at)
	}
	return x.find(channel, func(e *entry) bool { return e.times.From <= upTo && since[e.ref.Channel] <= e.times.To })
}

// LogOf reads the lines of the audit log that name some recordings. The result is not ok if
// a line is damaged, or if the log was found to have a gap.
func (x *Index) LogOf(d disk.Dir, refs []disk.Ref) (log *inventory.Log, ok bool) {
	var offsets []int64
	for _, r := range refs {
		if i, found := slices.BinarySearchFunc(x.entries, r, compareEntry); found {
			offsets = x.entries[i].appendOffsets(offsets)
		}
	}
	slices.Sort(offsets)
	log = inventory.NewLog()
	log.MayLackJournals = true
	err := history.ReadLines(d, slices.Compact(offsets), log.Apply)
	return log, err == nil && !x.HasGaps
}

func (e *entry) appendOffsets(offsets []int64) []int64 {
	lines := bytes.NewReader(e.lines)
	for {
		offset, err := binary.ReadUvarint(lines)
		if err != nil {
			return offsets
		}
		offsets = append(offsets, int64(offset))
	}
}
