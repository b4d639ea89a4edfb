package merge

import "github.com/moldtape/moldtape/moldcast"

// This file has the states of a take that its messages do not show.

// A role is what the router has decided about a take.
type role struct{ current, undecided bool }

// IsCurrent reports whether the take answers the requests for its session name.
func (r *role) IsCurrent() bool { return r.current }

// RecallCurrent notes that the archive lists the take as the current one.
func (r *role) RecallCurrent() { r.current = true }

// IsUndecided reports whether a kill would lose packets that wait for a decision about the take, or about its successor.
func (r *role) IsUndecided() bool { return r.undecided }

// SetUndecided sets the result of IsUndecided.
func (r *role) SetUndecided(undecided bool) { r.undecided = undecided }

// arrivalTimes says when the packets of a take have arrived. An instant of 0 means never.
type arrivalTimes struct {
	Began        moldcast.Instant // when it was created or loaded
	active       moldcast.Instant // when a sender last continued it
	lastAt       moldcast.Instant // of the packet with LastStamp
	resumedAt    moldcast.Instant // when it last continued after a silence
	CutAt        moldcast.Instant // when a packet last followed a pause of more than a heartbeat interval
	StoredAt     moldcast.Instant // when a line last delivered a new message
	UnnumberedAt moldcast.Instant // of its newest packet without a sequence number
	Seniority    moldcast.Instant // the seniority of its oldest sender

	FirstStamp, LastStamp moldcast.Stamp // of its packets
	IdleUntil             moldcast.Stamp // of the last stored packet that continues a loaded take; see continuity.IdleUntil
	UnnumberedStamp       moldcast.Stamp // of the newest one without a number that is no heartbeat
}

// IsDormant reports whether no sender has continued the take since it was loaded or created.
func (t *arrivalTimes) IsDormant() bool { return t.active == 0 }

// ActiveAt returns when a sender last continued the take.
func (t *arrivalTimes) ActiveAt() moldcast.Instant { return t.active }

// EndSilence notes that a sender continues the take after a silence of all lines.
func (t *arrivalTimes) EndSilence(now moldcast.Instant) { t.resumedAt = now }

// HasResumedSince reports whether such a silence has ended at or after an instant.
func (t *arrivalTimes) HasResumedSince(at moldcast.Instant) bool { return t.resumedAt >= at }

// controlEvidence holds what heartbeats and ends have shown about a take.
type controlEvidence struct {
	staleSenders      []moldcast.StaleSender   // that an earlier process has found
	storedRegressions []moldcast.SeqRegression // that an earlier process has received

	seqRegressions map[*Sender]moldcast.Seq // the head that a heartbeat or end of each sender has contradicted
	regressedHead  moldcast.Seq             // the head at which one has contradicted its own line, or 0
	unsureHead     moldcast.Seq             // the head at which another address has taken over after a silence or a sequence regression, or 0

	failover     failover
	earlierLines LinesAt // see RecallLines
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
