package store

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// These types belong to internal packages, and callers need them too.
type (
	// Ref names a recording: one take, counted from 1, of a session on a channel.
	Ref = disk.Ref

	// Fill records from where a repair or an import obtained messages. Both ends are inclusive.
	Fill = ledger.Fill

	// CaptureInfo holds the counters of one capture process for a recording.
	CaptureInfo = ledger.CaptureInfo

	// A Witness is what another site has seen of a take, besides its messages.
	Witness = ledger.Witness

	// A Restart is the change from one capture process of a site to its next one.
	Restart = ledger.Restart

	// An Observation is a packet with a measured time.
	Observation = ledger.Observation

	// Times are the earliest and the latest of some times.
	Times = ledger.Times

	// A TimeSet is a set of instants.
	TimeSet = ledger.TimeSet

	// Clock is the state and the maximum error of the host's clock. The zero value is unknown.
	Clock = ledger.Clock

	// A Timing says where the times of some packets were taken.
	Timing = ledger.Timing

	// Timings has one entry for each source and offset.
	Timings = ledger.Timings

	// Hold says why nothing of a recording may be removed.
	Hold = history.Hold

	// AuditEntry is one line of the audit log.
	AuditEntry = history.AuditEntry

	// Break is a line of the audit log or of a manifest that was changed, or that
	// does not follow the line before it.
	Break = history.Break

	// Verdict says whether a recording is complete.
	Verdict = verdict.Verdict

	// Fault is damage in one file, or a difference from the inventory.
	Fault = verdict.Fault

	// Space describes the file system of an archive.
	Space = disk.Space

	// Progress says how many bytes of a long job are done.
	Progress = background.Progress
)

// The events that callers write to the audit log. Package history lists all events.
const (
	AuditAccepted  = history.AuditAccepted
	AuditImport    = history.AuditImport
	AuditRepair    = history.AuditRepair
	AuditUnchecked = history.AuditUnchecked
)

// MaxReason is the longest reason in an audit entry, in bytes.
const MaxReason = history.MaxReason

// ParseRef reads the result of Ref.String.
func ParseRef(name string) (r Ref, ok bool) { return disk.ParseRef(name) }

// SocketDir is the directory of an archive that has the Unix sockets of its captures.
const SocketDir = disk.LocksDir

// ValidChannel reports whether name has 1 to 64 of the characters A-Z a-z 0-9
// . _ : - and is neither "." nor "..".
func ValidChannel(name string) bool { return disk.ValidChannel(name) }

// The states of a Clock, from the best to the worst.
const (
	Synchronized   = ledger.Synchronized
	ClockUnknown   = ledger.ClockUnknown
	Unsynchronized = ledger.Unsynchronized
)

// The verdicts, from the best to the worst. Package verdict defines them.
const (
	Complete   = verdict.Complete
	Intact     = verdict.Intact
	Unverified = verdict.Unverified
	Incomplete = verdict.Incomplete
)

// Verdicts lists all verdicts from the best to the worst.
func Verdicts() []Verdict { return slices.Clone(verdict.All) }

// Worst returns the verdict of several parts. Nothing at all is not complete.
func Worst(verdicts ...Verdict) Verdict { return verdict.Worst(verdicts...) }

// NewFault describes a problem with a file of a recording. The range may be zero.
func NewFault(ref Ref, file string, r moldcast.Range, problem string) Fault {
	return Fault{Session: ref.String(), File: file, Problem: problem}.At(r)
}

// Forever is later than each time of a packet.
const Forever = ledger.Forever

// sortedRefs sorts a list, and removes its repetitions.
func sortedRefs(refs []Ref) []Ref {
	slices.SortFunc(refs, Ref.Compare)
	return slices.Compact(refs)
}
