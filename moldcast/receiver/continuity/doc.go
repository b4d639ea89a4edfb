// Package continuity tracks the places in a recording where the sender may have restarted, until a proof rules that out.
// It does no I/O, and has no clock.
//
// A restarted sender uses the same numbers for other messages. So a recording with all numbers from 1 to 9000 may still
// consist of two runs of the sender, which are called takes: 1 to 5000 from before an outage, and the rest from after it.
// Such a recording must not count as complete, unless something shows that messages 5000 and 5001 are of one take.
//
// A boundary lies between two messages, and has the number of the upper one.
// A discontinuity is a range whose boundaries may divide two takes. It is reported before its messages are
// stored, so a crash cannot lose it.
//
// A source is a server that answers requests for missing messages, and a line is one multicast copy of the feed. The neighbours
// of a gap are the stored messages just below and above it. The head is one past the highest message. Each discontinuity has a
// reason, such as "source", "skipped" or "late", which says how its messages have arrived.
//
// # The rule for all sources
//
// One answer comes from one take. So each request includes the stored neighbours of its gap.
//
//	the answer                                                 its new messages
//	repeats the upper neighbour                                need no discontinuity
//	repeats the lower one, and closes the hole or its tail     need no discontinuity
//	repeats a stored message with other bytes                  are not stored
//	is any other one                                           are stored behind a discontinuity with the reason "source"
//
// That discontinuity reaches the upper neighbour, or else the lower one. If the neighbour is in doubt
// itself, the new discontinuity includes that doubt. Messages inside an open discontinuity need no second one.
// A discontinuity ends when equal answers have shown all its boundaries. So the repair is the proof.
// If two answers cannot overlap, as with large messages, a later repetition of the lower one shows their boundary.
// A server ends each answer at an open discontinuity of its own, so two nodes cannot prove each other's doubt.
//
// # The rule for lines
//
// The new messages of a packet need no discontinuity if their sender had no time to restart:
//   - They have the next number, within 12 hours or in a file without times. Heartbeats extend that time, also stored ones ([IdleUntil]).
//   - They skip up to four packets, within 1.25 heartbeat intervals. That interval is 30 s for CME, and 10 s for CTA.
//   - They arrive within 100 ms of a stored neighbour, or fill a hole within 1 s while their sender continues the take.
//   - Their sender has just repeated a stored message.
//
// Otherwise the discontinuity has the reason "skipped" above the head, and "late" in an older hole. It ends
// by the rule above, or when one line has delivered both of its sides with equal bytes.
// For late messages, an equal packet later in their stream counts too. A skip also ends
// when the lines alone have delivered all of it. Only the command repair ends a conflict.
// A restart stays unseen if it hits the next number almost exactly, or passes the old head within 100 ms.
//
// If a source supplies the first messages of a take while the lines are silent, the reason is "replaced", and no answer ends it.
// It becomes "source" if the lines then continue with the message that their last heartbeat has announced.
// The reason is "replaced" too if a line delivers the first messages more than 100 ms after a heartbeat has announced them,
// unless that line has not paused since it was up to date, and so only lags.
//
// A [Table] holds the discontinuities of one recording. A [Source] says what an answer shows, and [Lines] judges packets.
package continuity
