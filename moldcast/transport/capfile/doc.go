// Package capfile reads UDP datagrams from capture files, finds the sequenced
// streams among them, and writes such files. It also reads and writes the two formats
// that hold only messages: see [BinaryReader] and [NDJSONReader].
//
// # File formats
//
// [NewReader] accepts pcap and pcapng in both byte orders, plain or compressed
// (see [Decompress]). It recognizes the format by the first bytes. Several files may follow
// each other, each in its own format. Byte positions refer to the uncompressed input.
// Sizes below are in bytes.
//
// A pcap file has one header and then records. The magic is 0xa1b2c3d4 if
// fractions are microseconds, and 0xa1b23c4d if they are nanoseconds.
//
//	header  magic 4, version 2+2, unused 8, snap length 4, link type 4
//	record  seconds 4, fraction 4, captured length 4, original length 4, data
//
// A pcapng file is a sequence of blocks. Other block types are skipped. Of the
// options, only the time resolution (9) and offset (14) of an interface are used.
//
//	block              type 4, total length 4, body padded to 4, total length 4
//	option             code 2, length 2, value padded to 4
//	section 0x0a0d0d0a magic 0x1a2b3c4d 4, version 2+2, section length 8, options
//	interface 1        link type 2, unused 2, snap length 4, options
//	old packet 2       interface 2, drops 2, time 4+4, captured 4, original 4, data
//	simple packet 3    original length 4, data
//	packet 6           interface 4, time 4+4, captured 4, original 4, data, options
//
// # Frames
//
// Package [dissect] finds the datagram in each frame, and lists the link types and tunnels that it knows.
//
// # Damaged files
//
// Every length is checked against [MaxFrame] and the file, so memory is bounded.
// One odd field does not cost the rest of the file:
//
//   - A fraction of one to two seconds is carried over into the seconds. If most are larger, they are nanoseconds.
//   - A frame whose time is missing, zero or out of range gets that of the previous one.
//   - A pcapng packet with an invalid captured length or interface number is reported as [dissect.BadRecord].
//   - A datagram that is cut, damaged or incomplete is delivered with its [dissect.Fault].
//
// If the file is cut, continues with zeros, or the length of a record is damaged, reading ends with a
// [*FormatError]. Every datagram before that position has been delivered.
//
// # Streams
//
// A flow consists of the datagrams to one address and port, including port 0.
// A framing is the packet format of one venue, from package feed. It fits a flow if at least 90 % of the datagrams are valid,
// with plausible session names. [Survey] accepts a flow as a stream if exactly one
// framing fits. Otherwise it names those that fit, or gives the reason of the nearest.
// The raw framing is never tried unless it is selected. It then accepts every multicast flow.
//
// A stream of snapshots or repeated definitions becomes a [feed.Loop].
// [Survey.Channels] says which streams are lines of one channel, that is, redundant copies of the same messages.
// [Survey.WrongClocks] finds the lines that have the messages of another one at other times.
//
// Receive offload (GRO) merges several datagrams under one UDP header. [Split]
// separates them again, except in feeds whose packets do not show their size, such as raw ones.
//
// UDP checksums are judged for each flow and file. If some are right, the wrong ones
// are faults. If none is right, or at most one in 4,096 by chance, the capture point
// computed none. Merged datagrams are judged apart from the others. A checksum of 0
// and the partial sum of transmit offload are never faults. See [Checksums].
//
// # Writing
//
// [Writer] writes frames that tcpreplay can send and a UDP socket receives:
//
//	Ethernet  from 02:00:00:00:00:01 to the group's address, or to broadcast for a unicast
//	          destination; padded to 60 bytes
//	IP        from 192.0.2.123 or 2001:db8::123, TTL 1; fragmented above 1,500 bytes
//	UDP       from the destination's port, with a valid checksum
//
// A receiver with reverse path filtering (rp_filter) needs a route to that sender.
package capfile
