// Package block compresses the packets of a sealed segment. It needs no knowledge
// of a feed's message types, and it has no I/O, clock or goroutine.
//
// Messages of the same length and type form a shape, and have their fields at the
// same offsets. So the bytes at one offset form a column of similar values. A
// column often gets smaller if it stores differences to an earlier message, the
// reference. For a timestamp, that is the previous message. For a price, it is the
// last message with the same key (the instrument). [Learn] chooses the keys and
// the references once for a segment, and a [Builder] applies that [Plan]. Messages
// of rare shapes remain rows, which are compressed with zstd. If columns gain
// nothing, the whole block is stored as rows. A message of CME is a whole packet, so it
// is first cut into parts, which then take the place of the messages (parts.go).
//
// Read plan.go first, then messages.go, packets.go, headers.go and column_writer.go.
//
// # Format
//
// A block needs neither the plan nor another block, so damage stays within it. It
// has no checksum, because its record has one. A uv is an unsigned LEB128 number.
//
//	header  u8 version (2, or 3 with parts), uv bytes of the output, uv messages, uv packets
//	script  uv size, uv compressed size, a zstd frame (empty if the size is 0)
//	pool    the same
//	coded   the rest
//
// Each section is read once, in order. Fields come from the script, unless another
// section is named. A COLUMN has one byte for each item that it describes. It is
// absent if there are none, and else begins with a u8 mode (5 and 6 need 64 items):
//
//	0  all bytes are 0
//	1  u8: the value of all bytes
//	2  uv count, then for each byte that is not 0: uv distance from the last such
//	   position (at first 0), u8 value
//	3  the bytes are in pool
//	4  the bytes are in coded
//	5  in coded: uv size, Huffman tree, jump table, four streams (RFC 8878, 4.2)
//	6  in coded: uv size, FSE table, a stream with two states (RFC 8878, 4.1.1 and
//	   4.2.1.2, but for values up to 255 and accuracies up to 11)
//
// A column that is split by another is stored as two COLUMNs: its bytes where the
// other has 0, then the remaining ones. NUMBERS are a uv width (0 to 8) and a
// column for each byte, the highest first. Each further one is split by the last.
//
//	uv shapes (at most 48); for each: u8 length (at least 6), u8 first byte
//	COLUMN: the group of each message, 1 + 3·shape + state, or 0 for a row
//	uv bytes to take from pool: the rows, as they appear in the output
//	for each group from 1 on that has messages:
//	    in state 1, NUMBERS: the key number of each message
//	    for each byte after the first: uv 5·split + reference
//	    for each byte after the first: a COLUMN of differences; if split is not 0,
//	        it is split by the differences that many bytes before
//	uv sequence and uv time (ns since 1970) from which the first packet counts
//	uv tick in ns, u8 offset, u8 order (1: big-endian, 0: little), u8 options
//	NUMBERS of the packets: gaps, then message counts, errors, delays, origins
//	if there are packets with a header:
//	    uv send time, uv offset and uv flags of the header before the first
//	    NUMBERS of those packets: lags, then skips, changed flags
//
// The output is each message after its big-endian u16 length. The state gives its
// key number: 0 the next value of the block's counter (from 0, modulo 8192), 1 the
// stored one, 2 that of the previous message. The references are: 0 none, 1 the
// previous message, 2 the last of this shape, 3 the last with this key number, 4
// the last with both. Rows are skipped in all this. A byte is its difference plus
// the byte of the output at the same offset from the reference, modulo 256, even if
// the reference ends before. If there is no reference, the difference is the byte.
//
// A packet begins gap sequences after the end of the previous one. The feed's clock
// is the u32 at offset in its last message, whose first byte has offset 0. If that
// message is too short, the clock stays (at first 0). Elapsed is the clock's change
// as an int32, and 0 in the first packet. The predicted step is tick·elapsed. The
// time advances by (step/unit + error)·unit, in int64 with division toward 0. The
// unit is 1000 if option bit 0 is set, else 1. The arrival time is the time plus
// delay. In error, delay, lag and skip, 0, 1, 2, 3 mean 0, -1, 1, -2. Origin is
// 256·flags + line, plus 65536 if the packet has a header.
//
// A header follows from the previous one. Its send time advances by tick·elapsed +
// lag. If option bit 1 is set, that sum is the predicted step of the packet. Its
// offset is skip plus the previous offset. Unless that is 0, the size of the output of
// the previous packet with a header is added too. Its flags are the previous ones XOR
// the changed flags. [moldcast.Piece] explains all these fields.
//
// In version 3, the script begins with the uv bytes (at most 1.5 times those of the
// output) and the uv number of parts. Rows and groups then give parts in place of
// messages. A part is a u8 tag and its content. A message joins the contents from a
// part whose tag is 0 modulo 4 up to the next such part. That first content is a u32 and
// a u64. The message has their sums over the block so far: the sequence and the send
// time. If a tag is 1 modulo 4, the content has a u64 at offset 10, and the message has
// the send time minus it. These numbers are big-endian in a part, and little-endian in a message.
package block
