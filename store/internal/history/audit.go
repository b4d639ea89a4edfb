package history

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// This file has the entries of the audit log, the one file in which an archive records all that was done to it. The log is
// also the inventory: it has the hash of each segment, so that a deleted or replaced file is noticed. Entries are never
// changed. A later entry ends the effect of an earlier one, as a release ends a hold.
//
// Each line has the hash of the line before it. A Break is a line at which that chain is damaged.

// MaxReason is the longest reason in an audit entry, in bytes.
const MaxReason = 4096

// AuditEvent is the kind of an AuditEntry.
type AuditEvent string

// The events of the audit log. A removal is logged before the file is deleted.
const (
	AuditPrune           AuditEvent = "prune"
	AuditHold            AuditEvent = "hold"
	AuditRelease         AuditEvent = "release" // the last hold of a recording ends
	AuditRepair          AuditEvent = "repair"
	AuditSnapshot        AuditEvent = "snapshot"
	AuditSnapshotRemoved AuditEvent = "snapshot_removed"
	AuditDamage          AuditEvent = "damage"          // a damaged file was replaced, or a restore has left it out
	AuditAcknowledged    AuditEvent = "acknowledged"    // a repair has proved that a fault costs no message
	AuditAccepted        AuditEvent = "accepted"        // a person has accepted a fault or a doubt without a proof
	AuditImport          AuditEvent = "import"          // a file begins to add messages
	AuditUnchecked       AuditEvent = "unchecked"       // a capture could not rule out a restart of the sender
	AuditHours           AuditEvent = "hours"           // the trading hours of a channel have changed
	AuditHoursCorrected  AuditEvent = "hours_corrected" // a person has changed the trading hours of a date
	AuditSchema          AuditEvent = "schema"          // a venue's description of its messages is stored
	AuditStatement       AuditEvent = "statement"       // a statement was signed
	AuditNewChain        AuditEvent = "new_chain"       // a person has given up the earlier statements
	AuditNewID           AuditEvent = "new_id"          // the bucket has another history under the earlier ID
	AuditRestore         AuditEvent = "restore"         // the archive was rebuilt; with a file, that segment is no longer pruned
)

// These events say what retention must keep.
const (
	AuditHoldDate    AuditEvent = "hold_date"    // FirstDate of Channel is on hold, with the recordings that it gains later
	AuditReleaseDate AuditEvent = "release_date" // the last hold of a date ends
	AuditHoldEnded   AuditEvent = "hold_ended"   // one of several holds of a recording or a date ends
	AuditLimits      AuditEvent = "limits"       // a node applies these Limits from now on
	AuditLimitsWait  AuditEvent = "limits_wait"  // a node delays these Limits, because they would delete much
)

// Limits say when the retention of a node deletes recordings: by their age, or by the size of all. Zero means no limit.
type Limits struct {
	Keep     time.Duration `json:"keep_ns,omitempty"`
	MaxBytes int64         `json:"max_bytes,omitempty"`
}

// String names the limits by their keys in the configuration.
func (l Limits) String() string {
	var keys []string
	if l.Keep > 0 {
		keys = append(keys, fmt.Sprint("keep ", l.Keep))
	}
	if l.MaxBytes > 0 {
		keys = append(keys, "max_bytes "+humanize.Bytes(uint64(l.MaxBytes)))
	}
	return cmp.Or(strings.Join(keys, " and "), "no limits")
}

// These events say which files should exist. Their File is a journal.
const (
	AuditCreated AuditEvent = "created" // the first line of a log; it has no file
	AuditOpened  AuditEvent = "opened"  // the journal exists, and holds something of these recordings
	AuditSealed  AuditEvent = "sealed"  // it has become these segments
	AuditSkipped AuditEvent = "skipped" // the journal numbers up to this one are unused, except those that other lines name
)

// These events say which segments have a copy in another place.
const (
	AuditUploaded AuditEvent = "uploaded" // File is a URL, which now holds these segments
	AuditPatch    AuditEvent = "patch"    // the log is that of one repair, which never resumes an upload
)

// IsRoutine reports whether an event only keeps the inventory up to date.
func (e AuditEvent) IsRoutine() bool {
	return slices.Contains([]AuditEvent{AuditCreated, AuditOpened, AuditSealed, AuditUploaded, AuditPatch, AuditStatement}, e)
}

// ChangesHours reports whether an event has a calendar.
func (e AuditEvent) ChangesHours() bool { return e == AuditHours || e == AuditHoursCorrected }

// IsDecision reports whether an event has an effect on what must be kept: trading hours, holds and the limits of retention.
func (e AuditEvent) IsDecision() bool {
	others := []AuditEvent{AuditHold, AuditRelease, AuditHoldDate, AuditReleaseDate, AuditHoldEnded, AuditLimits, AuditLimitsWait}
	return e.ChangesHours() || slices.Contains(others, e)
}

// An AuditEntry is one line of the audit log. Its Event decides which of the other fields are set; cmd/manual/15-format.md
// lists them.
type AuditEntry struct {
	Prev     string       `json:"prev,omitempty"` // SHA-256 of the line before, without its newline
	Time     time.Time    `json:"time"`
	Event    AuditEvent   `json:"event"`
	Session  string       `json:"session,omitempty"` // CHANNEL/SESSION[@TAKE]
	By       string       `json:"by,omitempty"`
	Node     string       `json:"node,omitempty"`
	Reason   string       `json:"reason,omitempty"`
	File     string       `json:"file,omitempty"` // relative to the archive
	SHA256   string       `json:"sha256,omitempty"`
	FirstSeq moldcast.Seq `json:"first_seq,omitempty"`
	LastSeq  moldcast.Seq `json:"last_seq,omitempty"` // inclusive
	Messages uint64       `json:"messages,omitempty"`
	Bytes    uint64       `json:"bytes,omitempty"`

	Channel   string          `json:"channel,omitempty"` // without the suffix of a unit (a part of a feed with its own numbers)
	Calendar  json.RawMessage `json:"calendar,omitempty"`
	FirstDate string          `json:"first_date,omitempty"` // the first and the last date to which the calendar applies
	LastDate  string          `json:"last_date,omitempty"`
	Feed      string          `json:"feed,omitempty"`   // the name of the channel's framing
	Name      string          `json:"name,omitempty"`   // of the file with a schema, or of the command and file that gave the hours
	Schema    []byte          `json:"schema,omitempty"` // that file in gzip

	From   moldcast.Stamp `json:"from,omitempty"`  // the beginning of a held date, for channels without hours
	Until  moldcast.Stamp `json:"until,omitempty"` // the beginning of the next date
	Limits Limits         `json:"limits,omitzero"`

	Of   string `json:"of,omitempty"`   // see Hold.Of
	Ends *Hold  `json:"ends,omitempty"` // the hold that a release ends

	Log string `json:"-"` // in a bucket, the ID of the archive whose log has the entry

	// Recordings must stay the last member, because WithoutRecordings cuts the line there.
	Recordings []Listed `json:"recordings,omitempty"`
}

// BeginsLog reports whether e is the first entry of an archive.
func (e AuditEntry) BeginsLog() bool { return e.Event == AuditCreated }

// BeginsSameLog reports whether e and o are the first entry of one archive. It compares the host and the nanosecond of the
// creation, so it also recognizes an archive that has changed its ID.
func (e AuditEntry) BeginsSameLog(o AuditEntry) bool {
	return e.BeginsLog() && e.Time.Equal(o.Time) && e.Node == o.Node
}

// RestoresLog reports whether lines before e were replaced by their copies.
func (e AuditEntry) RestoresLog() bool { return e.Event == AuditDamage && e.File == disk.AuditFile }

// Settles reports whether e ends a fault. Its SHA256 is then the ID of that fault.
func (e AuditEntry) Settles() bool { return e.Event == AuditAcknowledged || e.Event == AuditAccepted }

// BreaksOf returns the breaks of the audit log that c has read. It marks those that one of the entries has acknowledged.
func (c *Chain) BreaksOf(entries []AuditEntry) []Break {
	for _, e := range entries {
		if e.Settles() {
			c.Acknowledge(e.SHA256)
		}
	}
	return c.Breaks
}

// ReadLines visits the entries of the audit log that begin at some offsets. It fails unless each one is intact.
func ReadLines(d disk.Dir, offsets []int64, visit func(e AuditEntry, offset int64)) error {
	f, err := d.Open(disk.AuditFile)
	if err != nil {
		return err
	}
	defer f.Close()
	for _, offset := range offsets {
		line, _ := bufio.NewReader(io.NewSectionReader(f, offset, MaxLine)).ReadBytes('\n') // A failed read fails the checksum.
		entries := Parse[AuditEntry](line, new(Chain))
		if len(entries) == 0 {
			return fmt.Errorf("%s has no intact line at byte %d", d.Path(disk.AuditFile), offset)
		}
		visit(entries[0], offset)
	}
	return nil
}

// A Follower reads the lines that are appended to the audit log, so that a process reads a long log only once. The zero value
// has read none.
type Follower struct {
	Shorten func(line []byte) []byte // if set, it returns the part of a line that is decoded
	chain   Chain
}

// NewFollower returns a Follower that continues after a line. It knows no earlier breaks.
func NewFollower(p Position) *Follower {
	return &Follower{chain: Chain{Start: p.Start, Offset: p.Offset, lines: p.Line, prev: p.Hash, isDamaged: p.IsDamaged}}
}

// Read visits the new entries with their offsets. It calls restart before it begins with the
// first line. That also happens if the file was replaced, or if a repair has restored earlier lines.
func (f *Follower) Read(d disk.Dir, restart func(), visit func(e AuditEntry, offset int64)) error {
	continues := f.hasLastLine(d)
	if !continues {
		f.chain = Chain{}
		restart()
	}
	f.chain.Shorten = f.Shorten
	wasRestored := false
	err := Follow(d, disk.AuditFile, &f.chain, func(e AuditEntry) {
		visit(e, f.chain.Start)
		wasRestored = wasRestored || e.RestoresLog()
	})
	if continues && wasRestored { // The lines that earlier calls have read may have changed, so all are read again.
		f.chain = Chain{}
		return f.Read(d, restart, visit)
	}
	return err
}

// hasLastLine reports whether the file still has the last line that was read, at the same place.
func (f *Follower) hasLastLine(d disk.Dir) bool {
	file, err := d.Open(disk.AuditFile)
	if err != nil {
		return false
	}
	defer file.Close()
	c := &f.chain
	length := min(max(c.Offset-c.Start-1, 0), MaxLine)                // without the newline
	line, _ := io.ReadAll(io.NewSectionReader(file, c.Start, length)) // After a failed read, the hash differs.
	return HashOf(line) == c.prev
}

// Position describes the last line that was read.
func (f *Follower) Position() Position { return f.chain.Position() }

// Breaks returns the breaks among the lines that were read.
func (f *Follower) Breaks() []Break { return f.chain.Breaks }
