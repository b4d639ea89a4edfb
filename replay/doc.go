// Package replay publishes recorded sessions again, with the same sequence
// numbers, at the recorded times or at another speed.
//
//	store ──▶ read-ahead ──chunks──▶ conductor ──batches──▶ Sender
//
// The read-ahead goroutine corrects the recorded times (package steady), merges
// the streams by time, and encodes datagrams into a bounded queue. The conductor has
// a thread of its own. It waits for the due times from package pace, and sends
// without allocating. Connect opens the Senders, and RetransmitWindow answers requests.
//
// A stream is one recording together with its destination. It is native if it is sent in the packets of a venue that
// does not use MoldUDP64. A line is one address to which a stream goes, and an impaired line loses, delays or repeats
// packets on purpose. A hole is a range of messages that the recording lacks.
//
//   - All streams share one clock. It starts when the read-ahead is full, also
//     after a seek. A slow disk makes packets late, but does not move the schedule.
//   - A stream is sent in sequence order, whatever its recorded times are.
//   - A packet counts as published when its Sender has accepted it, even if an
//     impaired line then loses it.
//   - A recording of another feed than MoldUDP64 is sent as the venue's datagrams,
//     unless it is converted. See Stream.Native, and AsReceived for single lines.
//   - End of Session is sent only at the end of a stream's range. After an
//     interruption or a failure, receivers see silence and no false end.
package replay
