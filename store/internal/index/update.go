package index

import (
	"encoding/binary"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// This file brings an Index up to date. Its cost should depend on what has happened since, and not on the age of the archive.
// So it reads only the new lines of the audit log, and lists only the folders of channels that have changed.
//
// Other goroutines may be using the old Index, so that is never changed. The entries that change are collected as drafts, and
// finish merges them with the others into a new Index.
//
// An Index has a sorted entry for each recording, with its times and the highest numbers of its segments (lastSealed and the
// like). Its header says what it was made of: Position, Size and Modified describe the audit log as it was last read, and Listed
// has the time at which each channel's folder was last changed. Hours and Schemas are the offsets of two kinds of log lines.

// Update returns the index with what has happened since, or x itself if that is nothing.
func (x *Index) Update(d disk.Dir) (*Index, error) {
	u := update{Index: *x, disk: d, drafts: map[key]*draft{}}
	if err := u.readLog(); err != nil {
		return nil, err
	}
	if err := u.listChannels(); err != nil {
		return nil, err
	}
	if len(u.drafts) == 0 && reflect.DeepEqual(u.header, x.header) {
		return x, nil
	}
	return u.finish(), nil
}

// An update is an Index with a new header, and with the entries that will change.
type update struct {
	Index
	disk   disk.Dir
	drafts map[key]*draft
}

// A draft is an entry that changes.
type draft struct {
	entry
	ref     disk.Ref
	offsets []int64 // of the lines of the audit log that name the recording
}

// draftOf returns the one draft of a recording.
func (u *update) draftOf(r disk.Ref) *draft {
	if !slices.Contains(u.Channels, r.Channel) {
		u.Channels = append(slices.Clip(u.Channels), r.Channel)
	}
	k := u.keyOf(r)
	if u.drafts[k] == nil {
		e, offsets, _ := u.lookUp(k)
		u.drafts[k] = &draft{e, r, offsets}
	}
	return u.drafts[k]
}

// readLog applies the new lines of the audit log. It starts again from an empty index if the log was replaced, or was edited
// without a change of its size.
func (u *update) readLog() error {
	status := u.disk.Status(disk.AuditFile)
	wasEdited := status.Size == u.Size && status.Modified != u.Modified
	if wasEdited {
		u.Position = history.Position{} // The follower then begins with the first line, and calls restart.
	}
	follower := history.NewFollower(u.Position)
	log := inventory.NewLog()
	isWhole := false // whether log has all lines, and not only the new ones
	restart := func() {
		u.Index = Index{}
		log = inventory.NewLog()
		isWhole = true
	}
	err := follower.Read(u.disk, restart, func(e history.AuditEntry, offset int64) {
		log.Apply(e, offset)
		if e.Event.ChangesHours() {
			u.Hours = append(slices.Clip(u.Hours), offset)
		}
		if e.Event == history.AuditSchema {
			u.Schemas = append(slices.Clip(u.Schemas), offset) // The old index shares its list.
		}
	})
	hasBrokenLines := len(follower.Breaks()) > 0
	lacksBeginning := isWhole && len(log.Gaps(nil)) > 0 // Without the broken lines, that is the only gap that Gaps reports.
	u.HasGaps = u.HasGaps || hasBrokenLines || lacksBeginning
	u.Position = follower.Position()
	u.Size = status.Size
	u.Modified = status.Modified
	for ref, recorded := range log.Refs {
		u.draftOf(ref).addRecorded(u.disk, recorded)
	}
	return err
}

// addRecorded adds what the new lines of the audit log say about the recording.
func (e *draft) addRecorded(d disk.Dir, r *inventory.Recorded) {
	for number, s := range r.Segments {
		e.addSegment(number, s.Listed)
	}
	// The log has only the times of messages. The manifest, which lists the segments, also has those of other packets.
	if !e.hasMessages() || e.lastUnsequenced > 0 {
		e.readManifest(d)
	}
	for number := range r.Pruned {
		e.lastPruned = max(e.lastPruned, uint32(number))
	}
	e.offsets = append(e.offsets, r.Positions...)
}

// readManifest adds the times that the log lacks: those of control packets, and of a recording that was copied by hand.
// After an error, the recording can still be found by its name, but not by those times.
func (e *draft) readManifest(d disk.Dir) {
	m, _ := new(history.Manifest).Continue(d, e.ref.File(disk.ManifestFile))
	var unsequenced ledger.Times
	for number, s := range m.Segments {
		unsequenced.Include(s.Controls.UnsequencedTimes)
		e.addSegment(number, history.ListedOf(s))
		if !e.hasMessages() {
			e.times.Add(s.Controls.From, s.Controls.To)
		}
	}
	e.times.Include(unsequenced)
}

func (e *entry) addSegment(number uint64, s history.Listed) {
	e.lastSealed = max(e.lastSealed, uint32(number))
	if s.Unsequenced > 0 {
		e.lastUnsequenced = max(e.lastUnsequenced, uint32(number))
	}
	if hasNoMessage := s.Bounds.Next == 0; hasNoMessage {
		return
	}
	if !e.hasMessages() { // A day begins with its messages, and not with the heartbeats before them.
		e.times = ledger.Times{}
	}
	e.lastMessages = max(e.lastMessages, uint32(number))
	e.times.Add(s.Bounds.From, s.Bounds.To)
}

// CoarseClock is longer than one tick of the clock with which a file system stamps its files. Within that time, a folder may
// change again and keep its time, so a younger time does not prove that a listing is still valid.
const CoarseClock = 50 * time.Millisecond

// listChannels finds the recordings that the log does not name, because they were copied by hand.
func (u *update) listChannels() error {
	channels, err := u.disk.List(disk.RecordingsDir)
	listed := u.Listed
	u.Listed = map[string]moldcast.Stamp{}
	for _, channel := range channels {
		changed := u.disk.Status(disk.RecordingsDir + "/" + channel).Placed // when the folder was last changed
		if time.Since(changed.Time()) < CoarseClock {
			changed = 0 // The time proves nothing yet, so the next update lists the folder again.
		}
		u.Listed[channel] = changed
		if changed != 0 && changed == listed[channel] {
			continue
		}
		refs, err := u.disk.Recordings(disk.Selection{Channel: channel})
		if err != nil {
			return err
		}
		for _, r := range refs {
			k := u.keyOf(r)
			if _, isKnown := slices.BinarySearchFunc(u.entries, k, compareEntry); !isKnown && u.drafts[k] == nil {
				u.draftOf(r).readManifest(u.disk)
			}
		}
	}
	return err
}

// finish merges the drafts with the other entries.
func (u *update) finish() *Index {
	x := &Index{header: u.header, entries: make([]entry, 0, len(u.entries)+len(u.drafts))}
	drafts := slices.SortedFunc(maps.Values(u.drafts), func(a, b *draft) int { return compareEntry(a.entry, b.key) })
	copied := 0 // of u.entries
	copyUpTo := func(end int) {
		for ; copied < end; copied++ {
			x.add(u.entries[copied], u.encodedLines(copied))
		}
	}
	for _, d := range drafts {
		place, replaces := slices.BinarySearchFunc(u.entries, d.key, compareEntry)
		copyUpTo(place)
		x.add(d.entry, d.encodedLines())
		if replaces {
			copied++
		}
	}
	copyUpTo(len(u.entries))
	return x
}

func (x *Index) add(e entry, lines []byte) {
	e.linesAt = uint32(len(x.lines))
	x.entries = append(x.entries, e)
	x.lines = append(x.lines, lines...)
}

// encodedLines returns the distances between the offsets as uvarints, which is how an Index keeps them.
func (e *draft) encodedLines() (lines []byte) {
	var previous int64
	for _, offset := range e.offsets {
		lines = binary.AppendUvarint(lines, uint64(offset-previous))
		previous = offset
	}
	return lines
}
