// Package store keeps recorded messages in an archive on disk. They are appended
// to a journal as they arrive. In the background each journal is sealed into
// compressed, immutable segments. A [Recording] writes, and a [View] reads both
// forms alike. README.md is the guide for operators.
//
//	archive.json          format version, ID, the last journal number
//	audit.log             removals, holds, repairs, snapshots
//	journal/000012        everything that one process receives, on all channels
//	upload/               exists if the archive uploads to a bucket
//	recordings/CHANNEL/SESSION@TAKE/
//	  manifest.jsonl      segments sealed and removed, holds, snapshots
//	  000011.sst          what journal 11 held of this recording: a Pebble table
//	  snapshots/SEQ       the state of an application
//
// # The path of a message
//
//  1. Append copies it into the tail of its recording (recording.go, tail.go).
//     The ledger tracks the stored and the missing ranges (ledger.go).
//  2. The writer appends all tails to the journal within 10 ms, and syncs every
//     Options.Sync. Then the durable watermark moves (writer.go, appender.go).
//  3. The sealer writes one segment for each recording of a finished journal.
//     It learns the codec's plan from a sample, and compresses the blocks. It
//     reads the segment back, compares it with the journal, renames it, and
//     adds it to the manifest. Then it removes the journal (sealer.go).
//  4. A reader looks in the tail, the journals and the segments (read.go). In
//     another process it scans the journal and follows its growth (journal.go).
//
// A [Timeline] needs only the counts of each second. A seal stores them, and a
// journal's are kept in memory as its records are written or scanned (traffic.go).
//
// A process holds flock on its journals and on the directories that it writes.
// A journal without a lock was left behind, and the next writer seals it.
//
// # Formats
//
// Integers are big-endian, and times are ns since 1970. Journals, segments and
// snapshots consist of records:
//
//	magic u32, CRC-32C of the rest u32, length of the body u32, kind u8, run u16,
//	bytes of messages u32, first u64, next u64, earliest i64, latest i64, body
//
// A journal begins with two slots of 128 KiB (slot.go). A run is the part of a
// journal that belongs to one recording. The slots assign each run to its
// recording and say what the last sync covered. So a reader can distinguish
// damage from an unfinished write. A slot has this format:
//
//	CRC-32C of the rest u32, size u32, magic u32, serial u64, synced length u64,
//	then for each run: u8 length of the channel, [unsequenced packets u64], the
//	channel, session[10], take u32, and seven u64: first and next of the run, its
//	messages, and the first, durable, known and end sequences of the recording
//
// Bit 7 of the length says that the count of unsequenced packets is present.
//
// The body of a record of messages is a series of packets, whose messages are
// framed as on the wire:
//
//	size u32, count u16, line u8, flags u8, time i64, [arrival time i64],
//	[send time i64, offset u64, flags u32], messages
//
// Bit 31 of the first size says that the arrival time is present, and bit 30 the
// [moldcast.Header]. The body of a record of marks is a series of [moldcast.Mark].
// Bit 7 of the kind says that the datagram is present:
//
//	kind u8, line u8, next u64, time i64, [length u16, datagram]
//
// A segment has these keys:
//
//	'b' first u64    a record with a block of package block
//	'm' counter u64  a record with marks, in order of arrival
//	'r'              kind, first, next, earliest and latest of each record
//	's'              the seal, gzipped JSON: ranges, holes, gaps, lines, each second
//
// # Buckets
//
// An uploader copies the segments and the audit log to a bucket, and notes that in
// the manifest (upload.go). A segment without a local file is read from there (remote.go).
//
//	NODE/archive.json                NODE is the ID of the local archive
//	NODE/audit-OFFSET.log            the lines of its audit log from that byte on
//	NODE/CHANNEL/SESSION@TAKE/
//	  NUMBER-FIRST-NEXT.sst          a segment
//	  NUMBER-FIRST-NEXT.seal         its line of the manifest; it makes the segment visible
//	  NUMBER-FIRST-NEXT.removed      Prune has deleted the segment, if that is absent
//
// To open a bucket as an archive, a catalog reads all seals (catalog.go). It joins the
// recordings of different nodes whose last common messages are equal (join.go).
//
// # Damage
//
// A record that fails its checksum is never served. Its messages are a hole with
// the reason "damaged" until a repair stores them again. Slots and seals count the
// unsequenced packets, so their loss shows too. Everything else that a
// reader needs exists twice. A journal has two slots, the seal repeats the
// manifest line, and the headers of the records repeat the index of a table.
//
// The archive cannot show that a whole journal or recording was deleted, or the
// last lines of a manifest together with their segments. To prove that later,
// keep the hashes of [View.Root] in another place.
package store
