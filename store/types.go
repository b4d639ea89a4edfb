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

// These types are defined in the packages below store/internal, and callers need them too. Each comment names
// the main fields. For all fields and methods, run for example `go doc ./store/internal/ledger Witness`.
type (
	// A Ref names a recording by its fields Channel (the user's name of the feed), Session (the sender's name of the
	// numbering) and Take (counted from 1). Its String method returns "itch/DAY1", or "itch/DAY1@2" for the second take.
	Ref = disk.Ref

	// A Fill records that a repair or an import has obtained the messages FirstSeq to LastSeq, both inclusive, from Source.
	// Time, Node and By say when, on which machine, and for which user. For an import, Imported counts the messages that were
	// new.
	Fill = ledger.Fill

	// A CaptureInfo has the counters of one capture process for a recording, as JSON in Stats. They cover the time from Began
	// to Until. Started is the start of the process, and Node its machine. IsRunning says that later counters should follow,
	// so it remains set if the process was killed.
	CaptureInfo = ledger.CaptureInfo

	// A Witness is what another site has observed of a take, besides its messages. A repair copies it, so that a date can be
	// proved although our own capture was down. Packets has the Observations, Watched the periods in which that site's
	// capture was running, and Restarts its restarts. Site names the archive whose clock has measured all these times.
	Witness = ledger.Witness

	// A Restart is the change from one capture process of a site to the next one. The first has stored nothing after Stopped,
	// and the next began at Started, with the file number FirstFile.
	Restart = ledger.Restart

	// An Observation says that a packet with the messages from First up to Next was received at Time, which was measured and
	// not estimated. For a heartbeat or an End of Session (IsEnd), First equals Next.
	Observation = ledger.Observation

	// Times is the period between its fields From and To, often the times of a first and a last packet. Both are 0 if there
	// is none. Its methods Add and Include widen it.
	Times = ledger.Times

	// A TimeSet is a union of periods, each without its To. The zero value is empty. See TimeSetOf and Watched.
	TimeSet = ledger.TimeSet

	// A Clock says how far the host's clock could be trusted: State is Synchronized, ClockUnknown or Unsynchronized, and
	// MaxError is the kernel's bound of its error in seconds. The zero value stands for no reading.
	Clock = ledger.Clock

	// A Timing says which clock has stamped some packets. Source is the host, a network card, a switch, an imported file or a
	// repair. Offset was added to its times. Inexact counts the packets for which a card or a switch gave no usable time.
	Timing = ledger.Timing

	// Timings is a list with one Timing for each source and offset, in the order of their first use.
	Timings = ledger.Timings

	// A Hold is a legal hold, which forbids removing anything of a recording. It has the Reason, the user who has placed it
	// (By), and the Time of that.
	Hold = history.Hold

	// Holds are all those of one recording.
	Holds = history.Holds

	// An AuditEntry is one line of the audit log, which records what was done to an archive. Event says what has happened,
	// and decides which other fields are set, such as Session (the name of a recording), File, By and Reason. Archive.Audit
	// sets Time, Node and Prev, which is the hash of the line before. cmd/manual/15-format.md lists the events and their
	// fields.
	AuditEntry = history.AuditEntry

	// A Break is a line of the audit log or of a manifest that was changed, or that does not follow the line before it. Line
	// counts from 1, Problem says what is wrong, and Acknowledged says that a later repair has noted it.
	Break = history.Break

	// A Verdict says whether a recording is complete. It is one of the strings Complete, Intact, Unverified and Incomplete.
	// Its method Sound is true for the first two.
	Verdict = verdict.Verdict

	// A Fault is damage in one file, or a difference between the files and the audit log. File is relative to the archive,
	// and Problem is a text for people. Session names the recording, or is empty for a shared file. FirstSeq and LastSeq are
	// the affected messages, both inclusive, or 0. A fault makes its recording incomplete until it is repaired or accepted.
	Fault = verdict.Fault

	// Space is a measurement of the disk of an archive, with FreeBytes, SizeBytes and ReserveBytes. Nothing is stored while
	// less than the reserve is free; see Options.MinFree.
	Space = disk.Space

	// Progress says that a long job has finished Done of Total bytes.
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

// The verdicts, from the best to the worst.
const (
	Complete   = verdict.Complete   // Every message from the first to the end is stored and unchanged.
	Intact     = verdict.Intact     // Nothing is known to be lost or wrong, but that is no proof.
	Unverified = verdict.Unverified // The sender may have restarted, or a time within the trading hours is not proved.
	Incomplete = verdict.Incomplete // There is a hole, a loss of unknown size, or a fault.
)

// Verdicts lists all verdicts from the best to the worst.
func Verdicts() []Verdict { return slices.Clone(verdict.All) }

// Worst returns the worst of several verdicts. Without any, it returns Intact, because nothing is proved.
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
