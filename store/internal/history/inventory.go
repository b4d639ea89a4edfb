package history

import (
	"bytes"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// Listed is a recording in an entry about a journal. After the seal it describes a segment.
type Listed struct {
	Session     string            `json:"session"`
	Number      uint64            `json:"number,omitempty"` // only for AuditUploaded
	SHA256      string            `json:"sha256,omitempty"`
	Bounds      ledger.TimedRange `json:"bounds,omitzero"`
	Unsequenced uint64            `json:"unsequenced,omitempty"`
}

// ListedOf describes a segment.
func ListedOf(s segment.Info) Listed {
	return Listed{Session: s.Recording, SHA256: s.SHA256, Bounds: s.Bounds, Unsequenced: s.Marks.Unsequenced}
}

// Lost returns what l says about a segment whose seal is lost.
func (l Listed) Lost(number uint64, sealed time.Time) segment.Info {
	s := segment.Info{SHA256: l.SHA256}
	s.Recording = l.Session
	s.Number = number
	s.Sealed = sealed
	s.Bounds = l.Bounds
	s.Marks.Unsequenced = l.Unsequenced
	if !l.Bounds.Seqs().Empty() {
		s.Ranges = []ledger.TimedRange{l.Bounds}
	}
	return s
}

// An Inventory says which files should exist, according to one audit log.
type Inventory struct {
	Recordings map[string]*Recorded // by name
	Settled    map[string]bool      // the IDs of faults
	Targets    map[string]bool      // the URLs of all AuditUploaded entries
	IsPatch    bool                 // see AuditPatch

	entries     int
	isRestarted bool                // the first entry is not AuditCreated
	isRecreated bool                // archive.json was replaced, so its count of journals was lost
	named       moldcast.Set        // the numbers of journals
	open        map[uint64][]opened // the recordings of each journal that is not sealed
}

// opened says since when a journal has a part of a recording.
type opened struct {
	session string
	since   time.Time
}

// Recorded is what an Inventory has of one recording.
type Recorded struct {
	Segments   map[uint64]Sealed // by number
	Pruned     map[uint64]bool
	IsHeld     bool
	HasActions bool // the log has a hold, a snapshot, or the repair of their absence

	uploaded map[string]*moldcast.Set // the numbers of segments, by URL
}

// Uploads reports whether a segment was uploaded to a URL, and whether to any.
func (r *Recorded) Uploads(number uint64, url string) (there, anywhere bool) {
	for target, numbers := range r.uploaded {
		if numbers.Contains(moldcast.Seq(number)) {
			there = there || target == url
			anywhere = true
		}
	}
	return there, anywhere
}

func (r *Recorded) addUpload(number uint64, url string) {
	if r.uploaded[url] == nil {
		r.uploaded[url] = new(moldcast.Set)
	}
	r.uploaded[url].Add(moldcast.Range{First: moldcast.Seq(number), Next: moldcast.Seq(number) + 1})
}

// Sealed is a segment in an Inventory.
type Sealed struct {
	Listed
	Time time.Time
}

// NewInventory returns the inventory of an empty log.
func NewInventory() *Inventory {
	return &Inventory{Recordings: map[string]*Recorded{}, Settled: map[string]bool{}, Targets: map[string]bool{}, open: map[uint64][]opened{}}
}

// Apply adds the next entry of the log.
func (x *Inventory) Apply(e AuditEntry) {
	if x.entries == 0 {
		x.isRestarted = e.Event != AuditCreated
	}
	x.entries++
	number := numberOf(e.File)
	switch e.Event {
	case AuditCreated:
		x.isRecreated = x.isRecreated || x.entries > 1
	case AuditDamage:
		x.isRecreated = x.isRecreated || e.File == disk.IdentityFile
	case AuditOpened:
		x.name(number, number)
		x.open[number] = slices.Clip(x.open[number]) // An entry without recordings counts, too.
		for _, l := range e.Recordings {
			x.recording(l.Session)
			x.open[number] = append(x.open[number], opened{l.Session, e.Time})
		}
	case AuditSealed:
		x.name(number, number)
		delete(x.open, number)
		x.addSegments(number, e)
	case AuditSkipped:
		x.name(1, number)
	case AuditUploaded:
		x.Targets[e.File] = true
		for _, l := range e.Recordings {
			x.recording(l.Session).addUpload(l.Number, e.File)
		}
	case AuditPatch:
		x.IsPatch = true
	case AuditPrune:
		x.recording(e.Session).Pruned[number] = true
	case AuditHold, AuditRelease:
		r := x.recording(e.Session)
		r.IsHeld = e.Event == AuditHold
		r.HasActions = true
	case AuditSnapshot:
		x.recording(e.Session).HasActions = true
	case AuditAcknowledged, AuditAccepted:
		x.Settled[e.SHA256] = true
		x.addSegments(number, e)
	}
}

func (x *Inventory) name(first, last uint64) {
	x.named.Add(moldcast.Range{First: moldcast.Seq(first), Next: moldcast.Seq(last) + 1})
}

func (x *Inventory) addSegments(number uint64, e AuditEntry) {
	for _, l := range e.Recordings {
		x.recording(l.Session).Segments[number] = Sealed{l, e.Time}
	}
}

func (x *Inventory) recording(name string) *Recorded {
	if x.Recordings[name] == nil {
		x.Recordings[name] = &Recorded{Segments: map[uint64]Sealed{}, Pruned: map[uint64]bool{}, uploaded: map[string]*moldcast.Set{}}
	}
	return x.Recordings[name]
}

// HashOf returns the SHA-256 of a segment, or "" if the log does not have it.
func (x *Inventory) HashOf(recording string, number uint64) string {
	if r := x.Recordings[recording]; r != nil {
		return r.Segments[number].SHA256
	}
	return ""
}

// LastJournal returns the highest number that the log names, or 0.
func (x *Inventory) LastJournal() uint64 { return uint64(ledger.LastOf(x.named.Bounds())) }

// numberOf returns the number of a journal or a segment, or 0.
func numberOf(file string) uint64 {
	name := path.Base(file)
	digits := len(name) - len(strings.TrimLeft(name, "0123456789"))
	number, _ := strconv.ParseUint(name[:digits], 10, 63)
	return number
}

// WithoutRecordings removes the list of recordings from a line. Nearly all bytes of a long
// log are in these lists, and decoding them takes ten times as long as checking them.
func WithoutRecordings(line []byte) []byte {
	members, _, found := bytes.Cut(line, []byte(`,"recordings":[`))
	if !found {
		return line
	}
	return append(slices.Clip(members), '}')
}

// A Follower keeps an Inventory up to date with the audit log of a directory. It belongs to
// one goroutine. The zero value has read nothing.
type Follower struct {
	*Inventory
	chain  Chain
	wanted map[string]bool // nil for all recordings
}

// Read applies the new lines. The inventory then has at least the segments of the named
// recordings, or those of all if there is no name.
func (f *Follower) Read(d disk.Dir, names []string) error {
	size, err := d.Size(disk.AuditFile)
	if err != nil {
		return err
	}
	isWider := f.wanted != nil && (len(names) == 0 || slices.ContainsFunc(names, func(name string) bool { return !f.wanted[name] }))
	if f.Inventory == nil || isWider || size < f.chain.Offset {
		f.restart(names)
	}
	return Follow(d, disk.AuditFile, &f.chain, f.Apply)
}

// Continue is Read for a caller that needs no segments.
func (f *Follower) Continue(d disk.Dir) error {
	names := slices.Collect(maps.Keys(f.wanted))
	if f.Inventory == nil {
		names = []string{disk.AuditFile} // No recording has this name.
	}
	return f.Read(d, names)
}

func (f *Follower) restart(names []string) {
	const maxNames = 4 // Each name costs one search through the log.
	*f = Follower{Inventory: NewInventory()}
	if len(names) == 0 || len(names) > maxNames {
		return
	}
	f.wanted = map[string]bool{}
	var quoted [][]byte
	for _, name := range names {
		f.wanted[name] = true
		text, _ := json.Marshal(name) // A string can be encoded.
		quoted = append(quoted, text[1:])
	}
	f.chain.Shorten = func(line []byte) []byte {
		if slices.ContainsFunc(quoted, func(name []byte) bool { return bytes.Contains(line, name) }) {
			return line
		}
		return WithoutRecordings(line)
	}
}
