// Package inventory notices that a file of an archive was deleted, replaced or added. A checksum cannot show that, so three
// sources are compared for each segment:
//
//   - the audit log, which has recorded the hash of each segment at its seal, and each prune;
//   - the description of the segment, which is a line of the manifest in a directory, and a seal object in a bucket;
//   - the file itself.
//
// [Log] sums up the entries of an audit log. [Compare] gives each segment a [State], and each difference a kind of fault. A
// directory and a bucket share these rules; the comments call either one a place. The package is pure: it does no I/O, and has
// no lock and no clock.
package inventory

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// A Log says which files should exist, according to one audit log. A reader passes each entry to Apply, in order.
//
// A journal is logged when it is opened, with the recordings in it, and again when it is sealed into segments. So a journal
// that is neither sealed nor present was deleted, and the Log knows whose messages it held. A Log belongs to one goroutine.
type Log struct {
	Recordings map[string]*Recorded // by name
	Holds      history.HoldsByName
	Settled    Settled
	Targets    map[string]bool // the URLs to which segments were uploaded
	IsPatch    bool            // the log belongs to one repair of a bucket, and not to a node

	// MayLackJournals says that journals may have existed of which the log does not know.
	MayLackJournals bool

	mentioned  map[disk.Ref]bool // the recordings named since the last DrainMentioned; false for an invalid name
	prev       string            // AuditEntry.Prev of the last entry; that hash stands for all lines before it
	lastHashOf map[string]string // for each recording, prev of the last entry that names it

	hasBeginning  bool                // the first entry is that of the archive's creation
	firstPosition int64               // of the first entry
	lastSeal      int64               // the position of the last seal, or of the creation
	knownJournals moldcast.Set        // the numbers of the journals that were opened, sealed or skipped
	unsealed      map[uint64][]opened // the recordings of each journal that is not sealed
	isDamaged     map[string]bool     // the files that were logged as damaged
}

// opened says since when a journal has a part of a recording.
type opened struct {
	session string
	since   time.Time
}

// Recorded is what a Log knows about one recording.
type Recorded struct {
	Segments   map[uint64]Sealed // by number
	Pruned     map[uint64]bool
	HasActions bool    // the log has a hold or a snapshot
	Positions  []int64 // of the entries that name it

	// Times are those of its messages. A segment without messages extends them to the time of its seal, because its heartbeats
	// may show a loss.
	Times ledger.Times

	// Since is the position of the first entry that lists the recording in a journal, or 0.
	Since int64

	firstJournal uint64 // the number of that journal
	newAfter     int64  // the position of the last seal before Since; the recording did not exist yet

	uploaded map[upload]bool
	ref      disk.Ref
	isValid  bool // the name is that of a recording
}

type upload struct {
	number uint64
	url    string // "" stands for any
}

// Sealed is a segment in a Log.
type Sealed struct {
	history.Listed
	Time time.Time
}

// Settled lists the faults that a repair has proved harmless, or a person has accepted. It maps the ID of each one to the
// recordings for which it has ended. The name "" stands for all recordings.
type Settled map[string][]string

// Has reports whether anybody has ended a fault.
func (s Settled) Has(id string) bool { return s[id] != nil }

// HasFor reports whether a fault of a shared file has ended for one recording.
func (s Settled) HasFor(id, name string) bool {
	return slices.Contains(s[id], name) || slices.Contains(s[id], "")
}

// noEntryYet is the firstPosition of an empty Log. It lies after all entries, so a lost beginning concerns everything.
const noEntryYet = math.MaxInt64

// NewLog returns the sum of no entries.
func NewLog() *Log {
	return &Log{
		Recordings: map[string]*Recorded{}, Holds: history.HoldsByName{}, Settled: Settled{}, Targets: map[string]bool{},
		firstPosition: noEntryYet, unsealed: map[uint64][]opened{}, lastHashOf: map[string]string{}, mentioned: map[disk.Ref]bool{},
		isDamaged: map[string]bool{},
	}
}

// Apply adds the next entry. Its position is a number that does not shrink along the log,
// such as an offset or a time.
func (l *Log) Apply(e history.AuditEntry, position int64) {
	if l.firstPosition == noEntryYet {
		l.firstPosition = position
		l.hasBeginning = e.BeginsLog()
	}
	l.prev = e.Prev
	l.Holds.Apply(e.Session, e)
	number := numberOf(e.File)
	r := l.mention(e.Session, position)
	switch e.Event {
	case history.AuditDamage:
		l.MayLackJournals = l.MayLackJournals || e.File == disk.IdentityFile // That file counts the journals.
		l.isDamaged[e.File] = true
	case history.AuditOpened:
		l.addKnownJournals(number, number)
		l.unsealed[number] = slices.Clip(l.unsealed[number]) // This creates the key even if the entry lists no recording.
	case history.AuditSealed:
		l.addKnownJournals(number, number)
		delete(l.unsealed, number)
	case history.AuditSkipped: // The numbers up to this one were not used here, so their journals are not lost.
		l.addKnownJournals(1, number)
	case history.AuditUploaded:
		l.Targets[e.File] = true // Here File is a URL.
	case history.AuditPatch:
		l.IsPatch = true
	case history.AuditPrune:
		r.Pruned[number] = true
	case history.AuditRestore:
		delete(r.Pruned, number)
	case history.AuditHold, history.AuditRelease, history.AuditHoldEnded, history.AuditSnapshot:
		r.HasActions = true
	case history.AuditAcknowledged, history.AuditAccepted: // Here SHA256 is the ID of the fault that has ended.
		l.Settled[e.SHA256] = append(slices.Clip(l.Settled[e.SHA256]), e.Session)
	}
	for _, listed := range e.Recordings {
		l.applyListed(&e, number, listed, position)
	}
	if e.Event == history.AuditSealed || e.BeginsLog() {
		l.lastSeal = position
	}
}

// applyListed applies one element of e.Recordings. The number is that of e.File.
func (l *Log) applyListed(e *history.AuditEntry, number uint64, listed history.Listed, position int64) {
	r := l.mention(listed.Session, position)
	switch e.Event {
	case history.AuditOpened:
		l.unsealed[number] = append(l.unsealed[number], opened{listed.Session, e.Time})
	case history.AuditUploaded:
		r.uploaded[upload{listed.Number, e.File}] = true
		r.uploaded[upload{listed.Number, ""}] = true
	case history.AuditSealed, history.AuditAcknowledged, history.AuditAccepted:
		r.Segments[number] = Sealed{listed, e.Time}
		r.Times.From = moldcast.MinNonZero(r.Times.From, listed.Bounds.From)
		sealed := moldcast.StampOf(e.Time)
		r.Times.To = max(r.Times.To, cmp.Or(listed.Bounds.To, sealed))
	}
	if isFirstJournal := r.Since == 0 && strings.HasPrefix(e.File, disk.JournalDir); isFirstJournal {
		r.Since = position
		r.firstJournal = number
		r.newAfter = l.lastSeal
	}
}

func (l *Log) addKnownJournals(first, last uint64) {
	l.knownJournals.Add(moldcast.Range{First: moldcast.Seq(first), Next: moldcast.Seq(last) + 1})
}

// mention notes that an entry names a recording. The name may be "" or invalid.
func (l *Log) mention(name string, position int64) *Recorded {
	r := l.Recordings[name]
	if r == nil {
		r = &Recorded{Segments: map[uint64]Sealed{}, Pruned: map[uint64]bool{}, uploaded: map[upload]bool{}}
		r.ref, r.isValid = disk.ParseRef(name)
		l.Recordings[name] = r
	}
	l.mentioned[r.ref] = r.isValid
	l.lastHashOf[name] = l.prev
	r.Positions = append(r.Positions, position)
	return r
}

// Refs yields the recordings that the log names.
func (l *Log) Refs(yield func(disk.Ref, *Recorded) bool) {
	for _, r := range l.Recordings {
		if r.isValid && !yield(r.ref, r) {
			return
		}
	}
}

// DrainMentioned returns the recordings that entries have named since its last call.
func (l *Log) DrainMentioned() []disk.Ref {
	named := l.mentioned
	l.mentioned = map[disk.Ref]bool{}
	return slices.DeleteFunc(slices.Collect(maps.Keys(named)), func(r disk.Ref) bool { return !named[r] })
}

// StateOf returns a text that changes whenever the log says something new about a recording. The journals are those that exist.
func (l *Log) StateOf(name string, journals []uint64) string {
	return fmt.Sprint(l.lastHashOf[name], len(l.FolderOf(name, journals).lostJournals))
}

// Of returns what the log knows about a recording now. Its Segments and Pruned are copies, which later entries do not change.
func (l *Log) Of(name string) (r Recorded) {
	if known := l.Recordings[name]; known != nil {
		r = *known
	}
	r.Segments = maps.Clone(r.Segments)
	r.Pruned = maps.Clone(r.Pruned)
	return r
}

// IsUploaded reports whether a segment was uploaded to a URL, or for "" to any.
func (r *Recorded) IsUploaded(number uint64, url string) bool { return r.uploaded[upload{number, url}] }

// LastJournal returns the highest number of a journal that the log names, or 0.
func (l *Log) LastJournal() uint64 { return uint64(ledger.LastOf(l.knownJournals.Bounds())) }

// numberOf returns the number of a journal or a segment, or 0.
func numberOf(file string) uint64 {
	name := path.Base(file)
	digits := len(name) - len(strings.TrimLeft(name, "0123456789"))
	number, _ := strconv.ParseUint(name[:digits], 10, 63)
	return number
}

// A Gap is a place at which entries of an audit log are unreadable or missing.
type Gap struct {
	verdict.Fault
	Position int64 // as in Log.Apply; the lost entries lie at or before it
}

// Gaps returns the breaks of a log (lines at which its hash chain does not continue), and a lost beginning. Break.At is the
// position of each break.
func (l *Log) Gaps(breaks []history.Break) (gaps []Gap) {
	if !l.hasBeginning {
		gaps = append(gaps, Gap{Files.Fault(LostBeginning, disk.AuditFile), l.firstPosition})
	}
	for _, b := range breaks {
		f := verdict.Fault{Kind: BrokenLine, File: disk.AuditFile, Problem: b.String(), ID: b.ID, Remedy: verdict.AcceptOnly}
		gaps = append(gaps, Gap{f, b.At})
	}
	return gaps
}

// Concerns reports whether the lost entries may have named a recording. They cannot if a seal
// follows them, and the recording began after that seal.
func (g Gap) Concerns(r *Recorded, segments []Segment) bool {
	hasEarlierSegment := len(segments) > 0 && segments[0].Info.Number < r.firstJournal // The recording is older than the log shows.
	return r.newAfter <= g.Position || hasEarlierSegment
}

// UnknownJournals returns faults for the journals from 1 to last that neither exist nor appear in the log. Journals are
// numbered without gaps, so these are lost, and nobody knows whose messages they held. Settled faults are left out.
func (l *Log) UnknownJournals(last uint64, existing []uint64) (faults []verdict.Fault) {
	known := l.knownJournals.Clone()
	for number, recordings := range l.unsealed {
		// A damaged journal without logged recordings counts as unknown. A crash may have come before the entry that lists them.
		if len(recordings) == 0 && l.isDamaged[disk.JournalName(number)] {
			known.Remove(moldcast.Only(moldcast.Seq(number)))
		}
	}
	for _, number := range existing {
		known.Add(moldcast.Range{First: moldcast.Seq(number), Next: moldcast.Seq(number) + 1})
	}
	for _, lost := range known.Missing(moldcast.Range{First: 1, Next: moldcast.Seq(last) + 1}) {
		kind := UnknownJournal
		if lost.Len() > 1 {
			kind = UnknownJournals
		}
		faults = append(faults, Files.faultAbout(kind, disk.JournalName(uint64(lost.First)), fmt.Sprintf("%06d", lost.Next-1)))
	}
	return slices.DeleteFunc(faults, func(f verdict.Fault) bool { return l.Settled.Has(f.ID) })
}
