// Package takes decides whether a packet continues a take, also after a failover, or shows a restart of its sender.
// A [Router] does that for one session. A take is the recording of one run of a sender's numbers.
//
// A restarted sender uses the same numbers for other messages, but one late or damaged packet must not begin a take. So a
// packet that does not simply continue the take of its sender waits in a probation (as in RFC 3550, A.1), together with the
// packets that follow it. router.go collects them, judge.go applies the rules, and decide.go acts. conditions.go has the exact
// limits and the exceptions of each rule.
//
//  1. A packet with the next number, after a gap or for a hole is stored at once, unless its sender has paused, or it jumps.
//  2. A probation is confirmed by 16 packets in a row, or by 2 if the old stream stays silent. One is enough for an announced
//     reset, or if a sender goes back and contradicts itself.
//  3. Equal bytes continue the take that holds them. After 12 silent hours, the first 100 messages do not count, because two
//     days may begin alike.
//  4. A confirmed probation begins a take if it has a reset or other bytes, or goes back to numbers that the take cannot hold.
//     But a standby may repeat the newest 100 numbers with other bytes.
//  5. If no message can be compared, a probe requests both sides, to see whether a source has them in one take (probe.go).
//  6. Without an answer, the period chooses: the session of another day or week begins a take. Any other probation continues
//     the take, and package continuity records the doubt.
//  7. A new address takes over if it continues the numbers, or the old one has stopped. Beside the old one, its messages get a
//     take of their own, and its heartbeats and ends are ignored.
//  8. Messages that no rule places are kept as strays. So a wrong decision fails a day, but discards nothing.
//  9. The current take answers the requests for its name. Another replaces it when the senders have moved there (current.go).
//  10. Files come in any order, so the time of a packet selects the take that it is compared with (files.go).
//
// feeds.go adds what feeds without session names or without numbers need.
package takes
