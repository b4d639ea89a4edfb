// Package statement writes and reads the signed statements of an archive. They let an auditor check that recorded messages
// were not changed later, with standard tools and without moldtape.
//
// A statement is a text for `sha256sum -c`, with comments. It lists the hashes of the messages that are new since the previous
// statement, and the hash of that statement, so the statements form a chain. Each one is signed, and gets a timestamp from an
// outside authority. cmd/manual/15-format.md describes their four files.
//
// The first statement of a chain names no earlier one. A chain lists each message once. The verdict and the lines after it are
// the state of a recording. They replace its earlier state, and are written only if the recording has changed.
package statement

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/escape"
	"github.com/moldtape/moldtape/store/internal/disk"
)

// The endings of the files of a statement.
const (
	AuditSuffix     = ".audit"
	SignatureSuffix = ".txt.sig"
	TextSuffix      = ".txt"
	StampSuffix     = ".txt.tsr"
)

// Suffixes lists the endings in the order in which the files are written.
var Suffixes = []string{AuditSuffix, SignatureSuffix, TextSuffix, StampSuffix}

// Name returns the name of a file of a statement within its folder.
func Name(number uint64, suffix string) string { return fmt.Sprintf("%06d%s", number, suffix) }

// Path returns the name of a file of a statement below the root.
func Path(number uint64, suffix string) string { return disk.EvidenceDir + "/" + Name(number, suffix) }

// Hash is a SHA-256.
type Hash = [sha256.Size]byte

// A Statement is the content of one text.
type Statement struct {
	Number   uint64 // from 1
	ID       string // of the archive
	Node     string
	Key      string // the fingerprint of the public key
	Signed   time.Time
	Previous Hash // of the text before it; zero if it begins a chain
	Log      LogPart
	Accounts []Account
	Hours    []Hours
}

// Hours is the verdict on the trading hours of one channel and day, or their correction. It replaces an earlier one.
type Hours struct {
	Key  string // "hours DATE CHANNEL" or "corrected DATE CHANNEL"
	Text string // the verdict, the period, and the recordings with their ranges; or the new hours and the reason
}

// BeginsChain reports whether s follows no other statement.
func (s *Statement) BeginsChain() bool { return s.Previous == Hash{} }

// LogPart describes the bytes [From, To) of the audit log.
type LogPart struct {
	From, To    int64
	Hash        Hash
	IsRewritten bool // the log differs from the earlier parts, so From is 0
}

// An Account is what one statement says about one recording.
type Account struct {
	Ref    disk.Ref
	Stored []Stored
	State  []Line // the first one is the verdict
}

// Stored is a range of messages that a statement lists with its hashes. It has no hole, and it is pruned as a whole.
type Stored struct {
	Range    moldcast.Range
	Remark   string // for people: the origin, the verdict, the source of times and the host's clock
	Segment  uint64 // the number of the file that was read
	Messages Hash   // of the framed messages, which an export writes as the file .bin
	Times    Hash   // of their arrival times, which an export writes as the file .times

	Statement uint64 // the number of the statement that lists it; set by Read
}

// The endings of the two files of a listed range.
const (
	MessagesSuffix = ".bin"
	TimesSuffix    = ".times"
)

// Folder returns the name of a recording in a statement, such as "itch/DAY1@1". It always ends with the take, which counts
// the recordings of one session.
func Folder(r disk.Ref) string { return strings.TrimPrefix(r.Dir(), disk.RecordingsDir+"/") }

// FileOf returns the name of a file of a listed range.
func FileOf(r disk.Ref, seqs moldcast.Range, suffix string) string {
	return fmt.Sprintf("%s/%d-%d%s", Folder(r), seqs.First, seqs.Next-1, suffix)
}

// A Line is one fact of the state of a recording.
type Line struct {
	Kind  Kind
	Range moldcast.Range // may be empty
	Text  string
}

// Kind is the first word of a Line.
type Kind string

// The kinds of lines. If Pruned, Vanished or Replaced concerns listed messages, its range
// is exactly the listed one.
const (
	Verdict   Kind = "verdict"   // the range is the whole recording, and the text begins with the verdict
	Hole      Kind = "hole"      // the messages are missing, and the text is the reason
	Unchecked Kind = "unchecked" // a possible restart of the sender
	Doubt     Kind = "doubt"     // a loss of unknown size, or an accepted fault
	Fault     Kind = "fault"     // the first damaged, replaced or missing file
	Pruned    Kind = "pruned"    // retention has deleted the messages
	Vanished  Kind = "vanished"  // listed or unlisted messages are missing, and were not pruned
	Replaced  Kind = "replaced"  // a repair has stored listed messages again, perhaps with other times
	Unlisted  Kind = "unlisted"  // the messages are held, but a later statement must list them
)

// The lines that Encode writes and Parse reads.
const (
	headerFormat  = "# moldtape statement %d, archive %s, node %s, key %s\n"
	signedFormat  = "# signed %s\n"
	logFormat     = "# audit.log from byte %d to byte %d\n"
	rewrittenLine = "# rewritten audit.log: it differs from the lines that earlier statements hold\n"
	hashFormat    = "%x  %s\n"
	hoursFormat   = "# %s %s\n"
	storedWord    = "stored"
	segmentMark   = "; segment "
)

// Encode returns the text.
func (s *Statement) Encode() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, headerFormat, s.Number, s.ID, strings.ReplaceAll(Printable(s.Node), " ", "_"), s.Key)
	fmt.Fprintf(&b, signedFormat, s.Signed.UTC().Format(time.RFC3339))
	if !s.BeginsChain() {
		fmt.Fprintf(&b, hashFormat, s.Previous, Name(s.Number-1, TextSuffix))
	}
	if s.Log.IsRewritten {
		b.WriteString(rewrittenLine)
	}
	fmt.Fprintf(&b, logFormat, s.Log.From, s.Log.To)
	fmt.Fprintf(&b, hashFormat, s.Log.Hash, Name(s.Number, AuditSuffix))
	for _, a := range s.Accounts {
		for _, r := range a.Stored {
			writeLine(&b, a.Ref, Line{storedWord, r.Range, fmt.Sprint(r.Remark, segmentMark, r.Segment)})
			fmt.Fprintf(&b, hashFormat, r.Messages, FileOf(a.Ref, r.Range, MessagesSuffix))
			fmt.Fprintf(&b, hashFormat, r.Times, FileOf(a.Ref, r.Range, TimesSuffix))
		}
		for _, line := range a.State {
			writeLine(&b, a.Ref, line)
		}
	}
	for _, h := range s.Hours {
		fmt.Fprintf(&b, hoursFormat, h.Key, h.Text)
	}
	return b.Bytes()
}

func writeLine(b *bytes.Buffer, r disk.Ref, l Line) {
	fmt.Fprintf(b, "# %s %s %v", l.Kind, Folder(r), l.Range)
	if l.Text != "" {
		b.WriteString(" " + Printable(l.Text))
	}
	b.WriteByte('\n')
}

// maxText bounds a text within a line, in bytes.
const maxText = 1000

// Printable returns a text as a statement holds it: short, and in printable ASCII. A file name
// could otherwise add a line. The result does not change in a second call.
func Printable(text string) string {
	var b strings.Builder
	for _, r := range text {
		if !escape.IsUnprintable(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		}
	}
	return b.String()[:min(b.Len(), maxText)]
}
