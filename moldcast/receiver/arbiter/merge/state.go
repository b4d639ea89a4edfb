package merge

import "github.com/moldtape/moldtape/moldcast"

// This file has the state of a Take that its stored messages do not show: its role in the session, when its packets
// arrived, and what heartbeats and ends have revealed. Package takes reads this state to tell a failover from a restart.
//
// A take is the recording of one run of a sender's numbers. After a restart of the sender, one session has several takes. A
// sender is one address on one line, and a line is one of the redundant copies of the feed.

// IsCurrent reports whether the take answers the requests for its session name.
func (t *Take) IsCurrent() bool { return t.current }

// RecallCurrent notes that the archive already lists the take as the current one. Unlike SetCurrent, it writes nothing.
func (t *Take) RecallCurrent() { t.current = true }

// IsUndecided reports whether packets wait in memory that may belong to the take or begin its successor. If the process
// were killed now, they would be lost without a trace, so a capture records that state.
func (t *Take) IsUndecided() bool { return t.undecided }

// SetUndecided sets the result of IsUndecided.
func (t *Take) SetUndecided(undecided bool) { t.undecided = undecided }

// arrivalTimes says when the packets of a take arrived. An Instant is on the monotonic clock of this process, and 0 means
// never. A Stamp is on the wall clock, so it can be compared with stored messages.
type arrivalTimes struct {
	Began        moldcast.Instant // when the take was created or loaded
	active       moldcast.Instant // when a sender last continued the take
	lastAt       moldcast.Instant // when the packet with LastStamp was received
	resumedAt    moldcast.Instant // when the take last continued after a silence
	CutAt        moldcast.Instant // when a packet last followed a pause of more than a heartbeat interval
	StoredAt     moldcast.Instant // when a line last delivered a new message
	UnnumberedAt moldcast.Instant // when the newest packet without a sequence number arrived
	Seniority    moldcast.Instant // when the oldest sender of the take was first seen; 0 for a stored take

	FirstStamp, LastStamp moldcast.Stamp // of the first and the newest numbered packet
	IdleUntil             moldcast.Stamp // for a loaded take, of its highest message or of the last heartbeat after that
	UnnumberedStamp       moldcast.Stamp // of the newest packet without a number that is no heartbeat
}

// IsDormant reports whether no sender has continued the take since it was loaded or created.
func (t *arrivalTimes) IsDormant() bool { return t.active == 0 }

// ActiveAt returns when a sender last continued the take.
func (t *arrivalTimes) ActiveAt() moldcast.Instant { return t.active }

// EndSilence notes that a sender continues the take after a silence of all lines.
func (t *arrivalTimes) EndSilence(now moldcast.Instant) { t.resumedAt = now }

// HasResumedSince reports whether EndSilence was called at or after an instant.
func (t *arrivalTimes) HasResumedSince(at moldcast.Instant) bool { return t.resumedAt >= at }

// controlEvidence holds what heartbeats and ends have revealed about the senders of a take; controls.go has the rules. A
// sequence regression is a heartbeat or end below the head (one past the highest stored message). Its sender lacks
// messages that we have stored, and may use their numbers again.
//
// The fields store the head at that moment instead of a flag, so that they expire when the head moves on.
type controlEvidence struct {
	staleSenders      []moldcast.StaleSender   // the addresses that an earlier process has found the feed to have left
	storedRegressions []moldcast.SeqRegression // the regressions that an earlier process has received

	seqRegressions map[*Sender]moldcast.Seq // the head that a heartbeat or end of each sender has contradicted
	regressedHead  moldcast.Seq             // the head at which a regression has also contradicted an earlier packet of its line, or 0
	unsureHead     moldcast.Seq             // the head at which another address has taken over after a silence or a sequence regression, or 0

	failover     failover // the latest change of address that may be a restart
	earlierLines LinesAt  // the positions of the lines before a reload; see RecallLines
}

// Recall sets what an earlier process has learned from heartbeats and ends.
func (s *controlEvidence) Recall(stale []moldcast.StaleSender, seqRegressions []moldcast.SeqRegression) {
	s.staleSenders = stale
	s.storedRegressions = seqRegressions
	for _, d := range seqRegressions {
		s.regressedHead = max(s.regressedHead, d.Head)
	}
}

// HasRegressedAt reports whether a heartbeat or end has contradicted its own line while the take had this head.
func (s *controlEvidence) HasRegressedAt(head moldcast.Seq) bool { return s.regressedHead == head }
