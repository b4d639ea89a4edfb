package verdict

import (
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// A Fault is damage in one file of an archive, or a difference between the files and what the audit log has recorded. It makes
// its recording incomplete until a repair ends it or a person accepts it.
//
// A verification that finds a fault by reading a file stores it in the recording's manifest (its list of files). Only the
// fields with JSON names are stored.
type Fault struct {
	Session  string       `json:"session,omitempty"`   // the recording; empty if the file belongs to no single one
	File     string       `json:"file"`                // relative to the archive
	FirstSeq moldcast.Seq `json:"first_seq,omitempty"` // the affected messages, inclusive; 0 if they are unknown
	LastSeq  moldcast.Seq `json:"last_seq,omitempty"`
	Problem  string       `json:"problem"`

	// Unreadable says that these messages of the file fail their checksum.
	Unreadable bool `json:"unreadable,omitempty"`

	// The fault can affect only the packets between these times. 0 means no limit.
	Since, Until moldcast.Stamp `json:"-"`

	// A repair uses these fields to end the fault.
	Kind   Kind   `json:"-"`
	Remedy Remedy `json:"-"`
	ID     string `json:"-"` // identifies the fault in the audit log
}

// A Kind names a sort of fault, so that no code depends on the wording of Fault.Problem. Package inventory lists the kinds.
type Kind string

// A Remedy says what ends a fault if its file stays as it is. Except with NoRemedy, a person can also end it by accepting it.
type Remedy int

// The remedies.
const (
	NoRemedy     Remedy = iota // The file or its messages must be replaced.
	Harmless                   // Other files show that no message is lost.
	CompareRange               // Another copy must have the same messages in the range of the fault.
	CompareAll                 // Another archive must have all the same messages, up to the end of the take or of the fault.
	AcceptOnly                 // Nothing can prove that no message is lost.
)

// At returns f with the affected messages. An empty range means that they are not known.
func (f Fault) At(r moldcast.Range) Fault {
	if !r.Empty() {
		f.FirstSeq, f.LastSeq = r.First, r.Next-1
	}
	return f
}

// Seqs returns the affected messages, or the zero range.
func (f Fault) Seqs() moldcast.Range {
	if f.FirstSeq == 0 {
		return moldcast.Range{}
	}
	return moldcast.Range{First: f.FirstSeq, Next: f.LastSeq + 1}
}

// Touches reports whether the fault may affect a message of r.
func (f Fault) Touches(r moldcast.Range) bool {
	isRangeUnknown := f.FirstSeq == 0
	return isRangeUnknown || !f.Seqs().Intersect(r).Empty()
}

// Stored returns f without the fields that are not stored.
func (f Fault) Stored() Fault {
	f.Since, f.Until = 0, 0
	f.Kind = ""
	f.Remedy = NoRemedy
	f.ID = ""
	return f
}

func (f Fault) String() string {
	if f.FirstSeq == 0 {
		return fmt.Sprintf("%s: %s", f.File, f.Problem)
	}
	return fmt.Sprintf("%s: messages %d..%d: %s", f.File, f.FirstSeq, f.LastSeq, f.Problem)
}

// Union returns each fault of some lists once, in their order. The result is never nil.
func Union(lists ...[]Fault) []Fault {
	seen := map[Fault]bool{}
	return slices.DeleteFunc(append([]Fault{}, slices.Concat(lists...)...), func(f Fault) bool {
		isRepeated := seen[f.Stored()]
		seen[f.Stored()] = true
		return isRepeated
	})
}
