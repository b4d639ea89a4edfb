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
// One of several lines may be a retransmission group, whose packets begin no take (groups.go).
// In doubt a line is live, because a needless take is better than a loss.
// An unknown address may resend only on a line without a living member, and must first
// repeat a stored message. It never becomes a member by that.
//
// NYSE and CTA mark resent packets, but not the group's own reset and heartbeats. So these
// wait in memory until their line shows a later original message. While no line has, they
// are also stored at a stop, if two lines have the same reset, or after 2.5 heartbeat intervals
// unless another line has a different one.
//
// Cboe marks nothing, but only a group follows its messages with a heartbeat without a number
// while another line continues the take. Messages wait 2.5 intervals for that sign if their line has
// had such a heartbeat, or if they lie far before a late join. Without it they are those of a line,
// and so are all that raise the head or contradict the newest ones. A line is live for good
// after a heartbeat with a number, and for one unit after 64 packets in sequence, until that sign.
//
// A busy group of Cboe has no heartbeats, so it counts as a line. Its bursts and jumps are no sign,
// because a line with losses or a restart has them, too.
package gate
