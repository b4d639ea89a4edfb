// Package gate tells the senders of a venue from strangers. Like package arbiter, it does
// no I/O and takes the time as an argument.
//
// A capture puts a [Gate] before its Arbiter, so that only members reach it (gate.go,
// members.go). A member is a known sender of a line, or a substitute for it. The first
// sender of a new channel is known, and so is one that the operator names.
//
// The packets of any other address wait in a flow (flows.go). If a member of the line
// sends afterwards, they are a stranger's. A second Arbiter then records them apart,
// within a bounded share (share.go). Copies of the venue's packets are only counted.
// If the members stay silent for 2.5 heartbeat intervals, the address becomes a substitute,
// and its waiting packets go to the Arbiter. While the venue is alive on another line,
// a substitute must first repeat one of its packets, and may only fill its gaps.
//
// A substitute never continues or replaces a take that had ended before it came. It is a
// stranger again when the sender before it returns, or when it begins too many takes.
// After [Probation] it is known.
//
// # Retransmission groups
//
// One of several lines may be a retransmission group, whose packets only fill gaps (groups.go).
// An unknown address may resend only on a line without a living member, and must first
// repeat a stored message. It never becomes a member by that.
//
// NYSE and CTA mark resent packets, but not the group's own reset and heartbeats. So these
// wait in memory until their line shows a later original message. A stop stores them if no line has.
//
// Cboe marks nothing. A line is live after a heartbeat with a number, or 64 new packets in
// sequence. Until then, its old messages count as resent if another line continues the take.
// After a heartbeat without a number beside a running take, all its messages do.
package gate
