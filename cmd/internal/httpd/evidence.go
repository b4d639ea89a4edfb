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
	Signed     time.Time `json:"signed,omitzero"`     // the newest statement
	Stamped    time.Time `json:"stamped,omitzero"`    // the newest timestamp
	Problem    string    `json:"problem,omitempty"`   // why the chain is broken or cannot be read
	Unchecked  string    `json:"unchecked,omitempty"` // why no statements are shown although the archive has some

	// These say that the newest statement or timestamp is older than an auditor accepts.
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
	Statement uint64    `json:"statement"` // its number in the chain
	Signed    time.Time `json:"signed"`
	Stamped   time.Time `json:"stamped,omitzero"`
	Unlisted  uint64    `json:"unlisted"` // messages that no statement lists, including those that retention has deleted
}

// listingOf returns nil if no statement lists the recording.
func listingOf(s evidence.Status, info store.Info) *listing {
	l, isListed := s.Recordings[info.Ref()]
	if !isListed {
		return nil
	}
	stored := info.Messages + info.PrunedMessages
	unlisted := stored - min(stored, l.Messages)
	return &listing{l.Statement, l.Signed.UTC(), l.Stamped.UTC(), unlisted}
}
