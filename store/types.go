package store

import (
	"fmt"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// These types belong to internal packages, and callers need them too.
type (
	// Ref names a recording: one take, counted from 1, of a session on a channel.
	Ref = disk.Ref

	// Fill records where a repair obtained a range. Both ends are inclusive.
	Fill = ledger.Fill

	// CaptureInfo holds the counters of one capture process for a recording.
	CaptureInfo = ledger.CaptureInfo

	// Hold says why nothing of a recording may be removed.
	Hold = history.Hold

	// AuditEntry is one line of the audit log.
	AuditEntry = history.AuditEntry

	// Break is a line of the audit log or of a manifest that was changed, or that
	// does not follow the line before it.
	Break = history.Break

	// Progress says how many bytes of a long job are done.
	Progress = background.Progress
)

// The events that callers write to the audit log. Package history lists all events.
const (
	AuditRepair    = history.AuditRepair
	AuditUnchecked = history.AuditUnchecked
)

// MaxReason is the longest reason in an audit entry, in bytes.
const MaxReason = history.MaxReason

// ParseRef reads the result of Ref.String.
func ParseRef(name string) (r Ref, ok bool) { return disk.ParseRef(name) }

// ValidChannel reports whether name has 1 to 64 of the characters A-Z a-z 0-9
// . _ : - and is neither "." nor "..".
func ValidChannel(name string) bool { return disk.ValidChannel(name) }

// Fault is damage in one file.
type Fault struct {
	Session  string       `json:"session,omitempty"`
	File     string       `json:"file"`                // relative to the archive
	FirstSeq moldcast.Seq `json:"first_seq,omitempty"` // the affected messages, inclusive, or 0
	LastSeq  moldcast.Seq `json:"last_seq,omitempty"`
	Problem  string       `json:"problem"`
}

// NewFault describes a problem with a file of a recording. The range may be zero.
func NewFault(ref Ref, file string, r moldcast.Range, problem string) Fault {
	return Fault{Session: ref.String(), File: file, FirstSeq: r.First, LastSeq: ledger.LastOf(r), Problem: problem}
}

func (f Fault) String() string {
	if f.FirstSeq == 0 {
		return fmt.Sprintf("%s: %s", f.File, f.Problem)
	}
	return fmt.Sprintf("%s: messages %d..%d: %s", f.File, f.FirstSeq, f.LastSeq, f.Problem)
}
