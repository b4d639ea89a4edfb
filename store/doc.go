// Package store keeps recorded market data in an archive. Messages are appended to a journal as they arrive.
// In the background, each journal is sealed into compressed, immutable segments. A [Recording] writes,
// and a [View] reads both forms alike.
//
// # Reading
//
// [Open] opens a directory, and [Archive.Load] is the one way to get recordings from it. A [Query] says which
// ones are wanted, and the result has a View of each that is ready to be read. This job prints each message that
// the channel "itch" has recorded in a period:
//
//	a, err := store.Open("/var/lib/moldtape", store.Options{})
//	...
//	defer a.Close()
//	from, to := moldcast.StampOf(begin), moldcast.StampOf(end)
//	found, err := a.Load(store.Query{Channel: "itch", From: from, To: to})
//	...
//	for _, v := range found.Views {
//		fmt.Println(v.Ref(), v.Info().Verdict)
//		for c := v.Scan(0); ; {
//			packet, err := c.Next()
//			if err == io.EOF {
//				break
//			}
//			if moldcast.IsHole(err) {
//				continue // The error says which messages are missing, and why.
//			}
//			...
//			for seq := packet.First; packet.Msgs.Len() > 0; seq++ {
//				fmt.Println(seq, packet.Time.Time(), packet.Msgs.Next())
//			}
//		}
//	}
//
// A query selects whole recordings. Package store/span resolves the names that users type, such as "itch/yesterday",
// by the trading hours of each channel, and cuts a day out of a longer session. Package store/bucket opens an archive
// in an object store. Programs outside this module should use package store/reader, whose API is stable.
//
// A server must answer from memory, so it has a second entrance: [Archive.Resident].
//
// # Writing
//
// [OpenWriter] opens or creates a directory, and [Archive.Record] opens one recording in it. [Recording.Append] stores a
// packet without waiting for the disk, and [Archive.Flush] waits until all of them are durable. Sealing needs no call. A
// process that is killed leaves its journal behind; readers use it as it is, and the next writer seals it.
//
// # Words
//
// A channel is one feed, under the name that the user has given it. The sender numbers the messages of a session from 1.
// If it starts again at a lower number under the same session name, the archive begins another take. A recording
// is one take of one session on one channel, and a [Ref] such as "itch/DAY1@2" names it.
//
// A hole is a range of messages that is known to be missing. A doubt says that the recording may be wrong
// although it has no hole, for example because the sender may have restarted unseen. A fault is damage to a file.
// A stray is a received packet that fits no take, and is kept beside one. A hold forbids any deletion. The manifest of a
// recording lists its segments, and the archive's one audit log lists them again, so that the loss of either shows.
//
// A line is one of the redundant network paths on which a feed arrives. A unit is a part of a feed with its own numbers, and
// is recorded as its own channel, such as "cboe.3". A control packet uses no sequence number: it is a heartbeat, an End of
// Session, or an unsequenced packet, whose messages have no numbers. The head is one past the highest stored message.
//
// Each writing process appends to one journal, for all its recordings. A run is the part of a journal that belongs to one
// recording, and the two slots are the journal's header. To seal is to rewrite each run as a segment. To prune is to delete a
// segment on purpose. The tail has the newest packets of a recording in memory, and the ledger tracks which of its sequence
// numbers are stored, durable or missing.
//
// # Files
//
// The files of this package form four layers. A file uses only its own layer and those below it, which a test checks.
//
//	archive*    the API: opens, loads, holds, and starts the writer
//	   ▼
//	writer*     appends to journals and seals them; a Recording is its handle
//	   ▼
//	directory*  the Backend of a local folder: lists, scans journals, compares with the audit log
//	   ▼
//	view*       reads one recording; it reaches the layers above only through the interface viewOwner
//
// The files without such a prefix have the options, the errors and the shared types. They belong to the lowest layer.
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
//	   │      userfile    creates the files that a command writes for its user.
//	   │      cache       keeps results that can be computed again.
//	   ▼
//	   │      listing     says what an archive holds, for the repairs of another one.
//	   │      calendar    stores the trading hours of each date.
//	   ▼
//	   │      span        turns names and times into recordings and ranges of messages.
//	   ▼
//	archive   store       writes and reads recordings, and is the Backend of a directory.
//	   ▼
//	middle    index       finds and describes recordings without opening them, and may be deleted.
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
// A [Backend] lists, reads, writes and deletes. It collects what the audit log, the manifest (or its
// counterpart in a bucket) and the files say about each segment, and passes that to inventory.Compare.
// The result is a [Sealed] value, which replaces the one of the View. A job sees it as a list of
// [File] values, and alters a recording only within [View.Change].
//
// A directory loads only the recordings that a query needs (directory_index.go). Its index finds
// them, and their lines in the audit log. Verifications, holds and prunes read that whole log.
// A job that concerns all recordings sets [Query.NeedsView], and gets a [CachedInfo] of each one that needs no work.
// The bucket of a server hides its older sessions until they are needed; see [Distant].
//
// # The path of a message
//
//  1. Append copies it into the tail of its recording (writer_recording.go).
//  2. The writer appends all tails to the journal within 50 ms, and syncs every
//     Options.Sync. Then the durable watermark moves (writer_loop.go, writer_append.go).
//  3. The sealer writes one segment for each recording of a finished journal. It reads the
//     segment back, compares it with the journal, renames it, and adds it to the manifest
//     and the audit log. Then it removes the journal (writer_sealer.go, writer_seal.go).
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
// Only disk.Dir.Drop removes or replaces a journal, a segment or a snapshot. It needs one of two reasons: the
// file is deleted on purpose and has no hold, or all that is readable in it has a verified copy.
//
// # Locks
//
// A reader of a Sealed value needs no lock. A goroutine takes the others in this order:
//
//  1. A writer's lock of the archive: viewEnv.changeMu or that of identity.Keeper, each with a disk.Lock.
//  2. The lock of the infoCache, and then that of the Backend. They are held while the audit log or the bucket is read.
//  3. The locks of the journals: journalSet.listMu, then logMu and scanMu of an openJournal.
//  4. View.mu, which is never held during I/O. Only methods of View take it.
//
// Each remaining lock guards one queue, table or file, and none of these four is taken while it is held.
// A process also holds the disk.Lock of its journals, and of the directories that it writes.
package store
