package httpd

import (
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
)

// statements describes the chain of signed statements in /recordings.
type statements struct {
	Statements int       `json:"statements"`
	Signed     time.Time `json:"signed,omitzero"`  // the newest statement
	Stamped    time.Time `json:"stamped,omitzero"` // the newest timestamp
	Problem    string    `json:"problem,omitempty"`
	Unchecked  string    `json:"unchecked,omitempty"`

	IsSignedOverdue  bool `json:"signed_overdue"`
	IsStampedOverdue bool `json:"stamped_overdue"`
}

func statementsOf(s evidence.Status) statements {
	return statements{s.Statements, s.Signed.UTC(), s.Stamped.UTC(), s.Problem, s.Unchecked, evidence.IsOverdue(s.Signed, time.Now()), evidence.IsOverdue(s.Stamped, time.Now())}
}

// listing describes the last statement that lists messages of a recording.
type listing struct {
	Statement uint64    `json:"statement"`
	Signed    time.Time `json:"signed"`
	Stamped   time.Time `json:"stamped,omitzero"`
	Unlisted  uint64    `json:"unlisted"` // held or pruned messages that no statement lists
}

// listingOf returns nil if no statement lists the recording.
func listingOf(s evidence.Status, info store.Info) *listing {
	l, isListed := s.Recordings[info.Ref()]
	if !isListed {
		return nil
	}
	stored := info.Messages + info.PrunedMessages
	return &listing{l.Statement, l.Signed.UTC(), l.Stamped.UTC(), stored - min(stored, l.Messages)}
}
