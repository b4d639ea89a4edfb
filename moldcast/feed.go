package moldcast

import "cmp"

// Feed describes how a sender numbers its messages. It is stored with each
// recording. The default of a field is its first value below.
type Feed struct {
	Covers     Covers     `json:"sequence_covers"`
	Increments Increments `json:"increments"`
	Restart    Restart    `json:"restart"`
	Heartbeats Heartbeats `json:"heartbeats"`
	Snapshot   Snapshot   `json:"snapshot"`
}

// The properties of a Feed.
type (
	Covers     string // whether the lines share their sequence numbers
	Increments string // whether the sender may skip numbers
	Restart    string // what changes when the sender restarts
	Heartbeats string // which sequence a heartbeat carries
	Snapshot   string // which sequence a snapshot of the venue names
)

// The values of the properties.
const (
	CoversChannel Covers = "channel" // All lines are copies of one stream.
	CoversLine    Covers = "line"    // Each line has its own numbers.

	Consecutive Increments = "consecutive" // A skipped number is a missing message.
	Rising      Increments = "rising"      // A skipped number need not exist.

	RestartSession  Restart = "session"  // The session name changes.
	RestartSequence Restart = "sequence" // The numbers begin at 1 again.

	HeartbeatNext Heartbeats = "next" // the next message, as in MoldUDP64
	HeartbeatLast Heartbeats = "last" // the last message, or 0 before the first
	HeartbeatNone Heartbeats = "none"

	NoSnapshot   Snapshot = "none"
	SnapshotNext Snapshot = "next" // the first message that it does not contain
	SnapshotLast Snapshot = "last" // the last message that it contains
)

// EnsureDefaults fills the fields that are empty.
func (f *Feed) EnsureDefaults() {
	f.Covers = cmp.Or(f.Covers, CoversChannel)
	f.Increments = cmp.Or(f.Increments, Consecutive)
	f.Restart = cmp.Or(f.Restart, RestartSession)
	f.Heartbeats = cmp.Or(f.Heartbeats, HeartbeatNext)
	f.Snapshot = cmp.Or(f.Snapshot, NoSnapshot)
}
