package httpd

import (
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence"
)

// This file adds the evidence for auditors to the answer of /recordings. A statement is a signed list of stored messages,
// and a timestamp authority may have stamped it. Each statement names the one before, so they form a chain.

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
	return statements{
		Statements: s.Statements, Signed: s.Signed.UTC(), Stamped: s.Stamped.UTC(), Problem: s.Problem, Unchecked: s.Unchecked,
		IsSignedOverdue:  evidence.IsOverdue(s.Signed, time.Now()),
		IsStampedOverdue: evidence.IsOverdue(s.Stamped, time.Now()),
	}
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
