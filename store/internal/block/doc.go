// Package block compresses the packets of a sealed segment. It needs no knowledge
// of a feed's message types, and it has no I/O, clock or goroutine.
//
// Messages of the same length and type form a shape, and have their fields at the
// same offsets. So the bytes at one offset form a column of similar values. A
// column often gets smaller if it stores differences to an earlier message, the
// reference. For a timestamp, that is the previous message. For a price, it is the
// last message with the same key (the instrument). [Sample.Learn] chooses the keys and
// the references from a sample, and a [Builder] applies that [Plan]. Messages
// of rare shapes remain rows, which are compressed with zstd. If columns gain
// nothing, the whole block is stored as rows. A message of CME is a whole packet, so it
// is first cut into parts, which then take the place of the messages (parts.go).
//
// For example, the time and the price of three orders are stored as these differences:
//
//	            as sent                      stored
//	type  time  instrument  price      time  price
//	A     1000  X           500        1000  500
//	A     1002  Y           71         +2    71
//	A     1003  X           501        +1    +1
//
// Read plan.go first, then messages.go, packets.go, headers.go and column_writer.go.
//
// A block needs neither the plan nor another block, so damage stays within it. It has no
// checksum, because its record has one. cmd/manual/15-format.md gives the bytes.
package block
