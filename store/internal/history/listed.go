package history

import (
	"bytes"
	"slices"
	"time"

	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// Listed is one recording in an entry of the audit log. One journal holds many recordings, so the entries about its opening,
// its seal and the upload of its segments each have a list.
//
// A seal turns the recording's messages in the journal into a segment. From then on, a Listed sums up that segment.
// The hash shows whether that file was replaced. The bounds still show which messages are missing if both the file and its
// line in the manifest are lost.
type Listed struct {
	Session     string            `json:"session"`          // the name of the recording
	Number      uint64            `json:"number,omitempty"` // of the segment; only for AuditUploaded
	SHA256      string            `json:"sha256,omitempty"`
	Bounds      ledger.TimedRange `json:"bounds,omitzero"`
	Unsequenced uint64            `json:"unsequenced,omitempty"` // counts its packets without numbers
}

// ListedOf describes a segment.
func ListedOf(s *segment.Info) Listed {
	return Listed{Session: s.Recording, SHA256: s.SHA256, Bounds: s.Bounds, Unsequenced: s.Controls.Unsequenced}
}

// Lost describes a segment from the audit log alone, for the case that its file and its line in the manifest are both lost.
// Its holes are unknown, so it counts as having all messages within its bounds.
func (l Listed) Lost(number uint64, sealed time.Time) *segment.Info {
	s := &segment.Info{SHA256: l.SHA256}
	s.Recording = l.Session
	s.Number = number
	s.Sealed = sealed
	s.Bounds = l.Bounds
	s.Controls.Unsequenced = l.Unsequenced
	if !l.Bounds.Seqs().Empty() {
		s.Ranges = []ledger.TimedRange{l.Bounds}
	}
	return s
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
