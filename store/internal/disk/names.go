// Package disk names, syncs and locks the files of an archive, which lie below one root directory. It knows nothing about
// their content. All access goes through a [Dir], so tests can put an archive on a simulated disk, and a single check
// (stored.go) keeps recorded messages from being deleted by mistake.
//
//	archive.json
//	audit.log
//	journal/000007                                       messages of all recordings that are not sealed yet
//	recordings/CHANNEL/SESSION@TAKE/manifest.jsonl       describes the segments of one recording
//	recordings/CHANNEL/SESSION@TAKE/000006.sst           a segment: what journal 6 held of this recording
package disk

import (
	"fmt"
	"strconv"

	"github.com/moldtape/moldtape/moldcast"
)

// The names below the root, and in the directory of a recording.
const (
	IdentityFile  = "archive.json"
	AuditFile     = "audit.log"
	IndexFile     = "index"     // a cache that describes the sealed recordings
	VerdictsFile  = "verdicts"  // a cache of the last verdict on each day
	UnchangedFile = "unchanged" // a cache of the recordings that are as the statements describe them
	IncomingDir   = "incoming"  // the files of a backup that are committed, and not yet moved into place
	JournalDir    = "journal"
	SpareFile     = "journal.spare" // empty; it reserves space for a journal
	LocksDir      = "locks"
	LockFile      = LocksDir + "/all" // empty; each lock is on one of its bytes
	RecordingsDir = "recordings"
	EvidenceDir   = "evidence" // the signed statements; it is locked while one is written
	UploadDir     = "upload"   // empty; it marks an archive that uploads, and it is locked during an upload
	ManifestFile  = "manifest.jsonl"
	SnapshotsDir  = "snapshots"
	SegmentSuffix = ".sst"
	TempSuffix    = ".tmp"
)

// JournalName returns the name of a journal below the root.
func JournalName(number uint64) string { return JournalDir + "/" + padded(number) }

// SegmentName returns the name of a segment in the directory of its recording.
func SegmentName(number uint64) string { return padded(number) + SegmentSuffix }

// padded returns a number with at least six digits.
func padded(number uint64) string {
	const zeros = "000000"
	digits := strconv.FormatUint(number, 10)
	return zeros[min(len(digits), len(zeros)):] + digits
}

// SnapshotName returns the name of a snapshot in the directory of its recording.
func SnapshotName(seq moldcast.Seq) string { return fmt.Sprintf("%s/%d", SnapshotsDir, seq) }
