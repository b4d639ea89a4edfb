// Package store keeps recorded messages in an archive. They are appended to a journal as
// they arrive. In the background each journal is sealed into compressed, immutable
// segments. A [Recording] writes, and a [View] reads both forms alike.
//
// The name of a file gives its subject. The archive_ files find and select recordings in any
// [Backend], and the directory_ files are the Backend of a local folder. The writer_ files
// append and seal, and the view_ files read one recording.
//
// # Packages
//
// Every import points down: a package imports only from lower rows. The rows below this
// package, except steady, lie in the folder internal.
// They know no [Archive], and cmd/manual/15-format.md gives their bytes.
//
//	jobs      reader      lists, reads and follows recordings in another program.
//	   │      restore     replaces a damaged file with its exact copy.
//	   │      backup      keeps a copy of the archive in another directory, and rebuilds a lost archive.
//	   │      evidence    signs statements, and exports them for an auditor.
//	   │      report      describes recordings and the disk for people.
//	   ▼
//	   │      bucket      uploads an archive, and is the Backend of an object store.
//	   │      verify      proves that recordings are complete.
//	   │      retention   decides when a segment may be deleted.
//	   ▼
//	   │      compare     compares two recordings, and hashes messages.
//	   │      snapshot    stores the state of an application.
//	   │      cache       keeps results that can be computed again.
//	   ▼
//	   │      span        turns names and times into ranges of messages.
//	   │      listing     says what an archive holds, for the repairs of another one.
//	   │      calendar    stores the trading hours of each date.
//	   ▼
//	archive   store       writes and reads recordings, and is the Backend of a directory.
//	   ▼
//	middle    index       finds recordings by name and time, and may be deleted.
//	   ▼
//	   │      inventory   compares the audit log, the descriptions and the files.
//	   │      statement   reads and writes the chain of signed statements.
//	   │      identity    reads archive.json, and creates an archive.
//	   ▼
//	formats   history     reads and appends the manifests and the audit log.
//	   ▼
//	   │      segment     writes and reads one sealed Pebble table.
//	   ▼
//	   │      journal     appends to a journal, and keeps its two slots.
//	   │      traffic     counts each second, line and gap.
//	   ▼
//	   │      judge       has the rules for the verdict of a date.
//	   │      record      is the unit with a checksum, and its index.
//	   │      s3          stores objects, and reads them through a cache.
//	   ▼
//	   │      uptime      finds the outages between the processes of a capture.
//	   ▼
//	basics    block       compresses the messages of a segment.
//	          ledger      knows what is held, durable, missing, pruned or in doubt.
//	          verdict     says whether a recording is complete.
//	          steady      corrects the times of a faulty clock.
//	          compat      has the rules for what a later version has written.
//	          disk        names, syncs and locks files.
//	          background  runs work that can wait.
//
// # From the files to a verdict
//
// Only disk.Dir.Drop removes or replaces a journal, a segment or a snapshot. It needs one of two reasons: the
// file is deleted on purpose and has no hold, or all that is readable in it has a verified copy.
//
// A [Backend] lists, reads, writes and deletes. It collects what the audit log, the descriptions
// and the files say about each segment, and passes that to inventory.Compare. The result is a
// [Sealed] value, which replaces the one of the View. A job sees it as a list of [File] values,
// and alters a recording only within [View.Change].
//
// A directory loads only the recordings that a question needs (directory_catalogue.go). Its index finds
// them, and their lines in the audit log. Verifications, holds and prunes read that whole log.
// A job that concerns all recordings uses a [Watch]. It sees an [Outline] of each one that needs no work.
//
// # The path of a message
//
//  1. Append copies it into the tail of its recording (writer_recording.go).
//  2. The writer appends all tails to the journal within 10 to 50 ms, and syncs every
//     Options.Sync. Then the durable watermark moves (writer_loop.go, writer_append.go).
//  3. The sealer writes one segment for each recording of a finished journal. It reads the
//     segment back, compares it with the journal, renames it, and adds it to the manifest
//     and the audit log. Then it removes the journal (writer_seal.go).
//  4. A reader looks in the tail, the journals and the segments (view_read.go). In another
//     process it scans the journal and follows its growth (directory_journals.go, view_journal.go).
//     A Cursor decodes the blocks of a segment ahead, on [Archive.Workers] cores.
//
// # Damage
//
// A record that fails its checksum is never served. Its messages are a hole with the
// reason "damaged" until a repair stores them again. Slots and seals count the unsequenced
// packets, so their loss shows too. Everything else that a reader needs exists twice.
//
// [View.Info] computes the verdict from holes, doubts, findings and the differences from the
// audit log. A reader keeps its findings in memory, and only a verification stores them.
//
// # Locks
//
// A reader of a Sealed value needs no lock. A goroutine takes the others in this order:
//
//  1. A writer's lock of the archive: Archive.changeMu or that of identity.Keeper, each with a disk.Lock.
//  2. The lock of the outlines, and then that of the Backend. They are held while the audit log or the bucket is read.
//  3. The locks of the journals: journalSet.listMu, then logMu and scanMu of an openJournal.
//  4. View.mu, which is never held during I/O. Only methods of View take it.
//
// Each remaining lock guards one queue, table or file, and none of these four is taken while it is held.
// A process also holds the disk.Lock of its journals, and of the directories that it writes.
package store
