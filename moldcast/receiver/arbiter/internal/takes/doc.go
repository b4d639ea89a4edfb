// Package takes decides whether a packet continues a take, also after a failover, or shows a restart of its sender.
// A [Router] does that for one session.
//
// A take is the recording of one run of a sender's numbers. A restarted sender uses the same numbers for other messages.
// If they went into the old take, they would count as duplicates and be lost. But a single late or damaged packet
// must not begin a take either. So a packet that does not fit waits until more is known.
//
// router.go handles each packet, judge.go decides about the waiting ones by the rules below, and decide.go acts on that.
//
// # Probations
//
// A sender is an address on one line, and follows one take. Its packets are stored at once, even after
// a gap, unless they go back or jump. One that fits a hole is stored too. Any other packet begins a probation,
// as RTP calls it (RFC 3550, A.1). It waits in memory, with the packets that follow it, and is compared with one take, its target.
// The first packet after a start, or after three silent heartbeat intervals, begins one too.
// The established stream is stored meanwhile. A probation is confirmed by 16 packets in a row, or by 2 if the
// established stream on its line stays silent for two heartbeat intervals. Then it is decided in any case.
// One packet is enough if a sender of the take goes back with other bytes, and its old stream stops. So a damaged packet
// begins a take only if a silence follows it. A refused probation is discarded, but helps to confirm one that exactly continues it.
// If a pause precedes damaged packets, the stream after them continues the take behind a discontinuity.
//
//	the probation (the first row that fits)        if confirmed    else
//	continues the take, from any address           same take       same take, at once
//	goes back, with the same bytes                 same take       same take
//	goes back, with other bytes                    another take    counts as conflicts
//	goes back, below all stored messages           another take    same take; after an end, implausible
//	repeats up to 100 numbers with other bytes     same take       same take
//	is more than 100,000 above the head            probe           counts as implausible
//	skips numbers, from a new address              probe           counts as implausible
//	skips numbers after a pause or an end          probe           probe
//	is a new line above the running ones           probe           counts as implausible
//
// One packet confirms a new address if the old one sends no more messages.
// To go back means to begin more than 1,000 below the sender's highest message, or in the first quarter.
// After a pause, the numbers of pruned messages go back too.
// If the take has ended, was silent for 12 hours, or is dormant (only loaded from the archive), any repetition with other bytes counts as going back.
// So does one among the first 1,000 numbers, if it is from the same address after a pause.
// In a take without messages, a sender begins another take with any number below its own heartbeats.
// A sender that pauses and goes back to a lost or pruned message 1 begins another take, unless its old stream continues.
// Another take is an open one with the same bytes, a newer one that expects exactly that number, or a new one. A new take begins with the whole probation.
//
// The first 100 numbers of a take are an exception to the above, because a few lost packets can hide a restart there (early.go).
// One packet with other bytes begins a take if it follows a pause: 100 ms if it goes halfway back to 1, and else 1.25 heartbeat
// intervals. The other lines then wait until they can be compared with that take.
//
// # Probes
//
// A probe requests the highest stored message and one of the probation, for up to 3 s. If a source holds
// both, the probation continues the take. If the stored one differs, or a slower line delivers other bytes, the probation is
// a new take. If no source has the stored one, the probation continues the take by the rules of package continuity, unless:
//   - The session was silent for 12 hours.
//   - The probation begins more than 100 above the End of Session. The old take then gets a discontinuity for a conflict.
//   - The old address continues beside the new one, or the other lines stay below it for 10 s.
//
// Two days may begin with the same messages. So after 12 silent hours, the first 100 messages never show that a take continues.
// If a take has only heartbeats or pruned messages, only its exact next number continues it then, unless that is 1.
// A single heartbeat with the number 1 begins a take then, if the old stream stays silent.
//
// The heartbeats or ends of a new address are ignored if the old address continues beside them. But those above
// the head count if a source holds what they announce, if that is at most 100 messages, or after a cut.
//
// # The current take
//
// The current take answers the requests for its session name. Another one replaces it when all its
// senders have moved there for 100 ms, or after three silent heartbeat intervals. The take of a new address is
// not current while an older address sends messages of that session. Nor is a take of heartbeats or ends alone,
// unless they announce higher numbers after 12 silent hours.
//
// # Other feeds, and files
//
// In a feed without session names, each take is named after the day on which it begins. An announced
// reset begins another take, even if its number is higher. Two packets confirm it when the old stream pauses
// for 20 ms. One packet confirms any restart of such a feed, if it is on two lines or the old stream stays silent.
// A take continues to count when 32-bit numbers roll over. After an end, a packet without a number on a later
// day begins a take. A raw feed is numbered by arrival, and begins a take at each start and each day.
//
// Files may come in any order. A packet is compared with the take that is nearest in time, and a repeated
// import finds its earlier take. A jump needs no confirmation, and an unconfirmed probation is stored unless it conflicts.
// A packet begins another take if its number is above the take, but its time is over an hour before it.
package takes
