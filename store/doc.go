// Package store keeps recorded messages in an archive. They are appended to a journal as
// they arrive. In the background each journal is sealed into compressed, immutable
// segments. A [Recording] writes, and a [View] reads both forms alike. README.md is the
// guide for operators.
//
// # Layers
//
// Imports point down. A format knows nothing of an [Archive], and a job uses no lock of it.
// The formats lie in the folder internal, and FORMAT.md gives the bytes.
//
//	jobs     verify      proves that recordings are complete
//	         evidence    signs statements, and exports them for an auditor
//	         restore     replaces a segment with its exact copy
//	         retention   decides when a segment may be deleted
//	         snapshot    stores the state of an application
//	         report      describes recordings and the disk for people
//	         compare     compares two recordings, and hashes messages
//	         cache       keeps results that can be computed again
//	         reader      reads messages in another program
//	         bucket      uploads; a bucket as a Backend
//	--------------------------------------------------------------------------
//	store    Archive, Recording, View, Cursor, the writer, the sealer, holds, [Select];
//	         a directory as a Backend
//	         verdict is its part that needs no Archive
//	--------------------------------------------------------------------------
//	formats  journal     the file that is appended to, and its two slots
//	         segment     one sealed Pebble table; its blocks are those of package block
//	         history     the hash-chained manifest and audit log; the inventory
//	         statement   the signed and timestamped statements, and their chain
//	         identity    archive.json, and the creation of an archive
//	         compat      the rules for what a later version has written
//	         record      the unit with a checksum, and its index
//	         traffic     counts for each second, line and gap
//	         ledger      what is held, durable, missing, pruned or in doubt
//	         disk        names, syncs and locks files
//
// A job sees a recording as a list of [File] values. It alters one only within
// [View.Change]. What differs between a directory and a bucket is in [Backend].
//
// # The path of a message
//
//  1. Append copies it into the tail of its recording (recording.go).
//  2. The writer appends all tails to the journal within 10 ms, and syncs every
//     Options.Sync. Then the durable watermark moves (writeloop.go, appender.go).
//  3. The sealer writes one segment for each recording of a finished journal. It reads the
//     segment back, compares it with the journal, renames it, and adds it to the manifest
//     and the audit log. Then it removes the journal (sealer.go, seal.go).
//  4. A reader looks in the tail, the journals and the segments (read.go). In another
//     process it scans the journal and follows its growth (journals.go, run.go).
//     A Cursor decodes the blocks of a segment ahead, on [Archive.Workers] cores.
//
// # Damage
//
// A record that fails its checksum is never served. Its messages are a hole with the
// reason "damaged" until a repair stores them again. Slots and seals count the unsequenced
// packets, so their loss shows too. Everything else that a reader needs exists twice.
//
// [View.Info] computes the verdict from holes, doubts and found damage. [Archive.TakeInventory]
// adds the differences from the audit log. It reads that whole log, so a capture never waits for it.
//
// # Locks
//
// A goroutine takes them in this order. The last three are never held during I/O.
//
//  1. Archive.changeMu, with the disk.Lock of recordings/
//  2. the mutex of identity.Keeper, with the disk.Lock of journal/
//  3. directory.inventoryMu; then directory.refreshMu, or the lock of another Backend
//  4. journalSet.listMu
//  5. openJournal.logMu; then openJournal.scanMu
//  6. manifest.mu
//  7. the locks within one file, and directory.appendMu
//  8. View.mu, which only methods of View take
//  9. writer.mu
//  10. Archive.mu and journalSet.mu
//
// A process also holds the disk.Lock of its journals, and of the directories that it writes.
package store
