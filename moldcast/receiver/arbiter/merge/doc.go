// Package merge does the line arbitration for one recording. A venue sends each packet on several redundant lines (A and B),
// and each line may lose or reorder packets. A [Take] stores each message once, whichever line delivers it first,
// and decides how long a skipped message waits for another line before it is requested.
//
// A take is one run of a sender's sequence numbers; a restart of the sender begins another. Package takes has already
// decided that a packet belongs to the take. The head is one past the highest stored message. A discontinuity is a place
// where the sender may have restarted. It counts against the recording until a proof ends it.
//
// # Messages
//
// A new message is stored at once, in any order. A copy counts as a duplicate. If a message
// arrives twice with different bytes, the first bytes stay. That packet is kept as a stray, counts as conflicts and
// opens a discontinuity with the reason conflict. Its messages above the head are still stored.
// A message that the archive refuses counts as queue_dropped, and stays missing.
// A packet without a number is stored as a control packet, from each line.
//
// Skipped messages may only be out of order. They become a gap after 1 ms, or after 5 ms with
// several lines, or when each live sender has sent two later packets. A line that has not
// reached them gets up to ten more such waits.
//
// # Heartbeats and ends
//
// These packets have no bytes to compare. A heartbeat or end above the head announces messages,
// which become a gap. That claim is withdrawn if its sender goes back, or if another address on its line
// sends lower messages.
//
// An End of Session is confirmed after 1.25 heartbeat intervals. Heartbeats with its number
// change nothing. Any packet with a higher number withdraws it, and the take continues.
//
// A stale sender is an address that repeats its number while another address on its line sends messages.
// Its heartbeats and ends are ignored, also after a restart. An empty take that it has begun begins anew.
//
// Any other heartbeat or end below the head shows that its sender lacks messages. A restart does not forget that.
// The take then gets a discontinuity with the reason skipped at its head, in each of these cases:
//   - That sender continues or ends the take, and has not repeated a stored message.
//   - It contradicts an earlier packet of its line for two heartbeat intervals, and nobody continues the take.
//     That does not count after 12 silent hours.
//   - It withdraws its own claim. One heartbeat is enough for that.
//
// The same discontinuity opens if another address continues the take after three silent intervals,
// or after such a heartbeat of a standby on another line. The file failover.go says when two lines end it.
// Package continuity has the other discontinuities between packets, and says how they end.
package merge
