package store

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/inventory"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/traffic"
)

// FileState says where a File lies.
type FileState int

// The states of a File, in the order in which it passes through them.
const (
	InJournal FileState = iota // it is not sealed yet
	Local                      // it is sealed, and not uploaded
	Uploaded                   // it lies in the archive, and has the copy that Upload names
	Moved                      // only that copy is left
	Pruned                     // retention has deleted it
)

// A File describes a segment, or the part of a journal that will become one. Jobs such as verification, upload and retention
// see a recording as a list of these values; see [View.Files].
//
// A File is a copy from the moment when it was listed, and [File.Current] returns a newer one. Its methods that read may
// return ErrStale if it was sealed or pruned since.
type File struct {
	View  *View
	Name  string // relative to the archive
	Label string // a short name for tables
	State FileState

	// Rank is 0 for a file that this directory has recorded. In a recording that several
	// nodes have uploaded, each node has its own rank from 1 on, and its own numbers.
	Rank int

	// Spare says that a node of lower rank has recorded the same time, so statistics skip this file.
	Spare bool

	// These come from the comparison with the audit log.
	Standing inventory.State // whether the file agrees with its description and with that log
	Unlisted bool            // the manifest, or its counterpart in a bucket, has lost the description of the file
	Hash     string          // the SHA-256 that it should have, or "" if that is unknown

	Loaded time.Time       // when this process first saw the segment, which is at least that old
	Upload *history.Upload // nil unless it was uploaded

	// Info is the content of the seal, the description that a segment has of itself. It is shared, and must not be changed.
	// For a part of a journal it has only the number, the journal's magic number, the totals, the notes and the size.
	*segment.Info

	run     *run           // set for the state InJournal
	segment *storedSegment // set for the other states
}

// Spans returns the ranges of the file's messages, with their times. A part of a journal has only one range, which may
// include holes.
func (f File) Spans() []ledger.TimedRange {
	if f.State == InJournal {
		return []ledger.TimedRange{f.Bounds}
	}
	return f.Ranges
}

// FileOf describes a segment that a Backend has found. The upload may be nil.
func FileOf(s inventory.Segment, upload *history.Upload) File {
	f := File{Name: s.File, Info: s.Info, Upload: upload, Standing: s.State, Unlisted: s.IsUnlisted, Hash: s.Hash}
	switch {
	case s.State == inventory.Pruned:
		f.State = Pruned
	case upload == nil:
		f.State = Local
	case upload.Moved:
		f.State = Moved
	default:
		f.State = Uploaded
	}
	return f
}

func (f File) id() fileID { return fileID{f.Rank, f.Number} }

// isOfBucket reports whether the file was found in a bucket, and not recorded by this directory.
func (f File) isOfBucket() bool { return f.Rank > 0 }

// preferredTo chooses between two files that have the same message. A segment whose hash is in the audit log wins. Then the
// lowest rank wins, so that the times come from one clock, and then the later segment, which holds a repair.
func (f File) preferredTo(o File) bool {
	if f.hasLoggedHash() != o.hasLoggedHash() {
		return f.hasLoggedHash()
	}
	if f.Rank != o.Rank {
		return f.Rank < o.Rank
	}
	return f.Number > o.Number
}

// hasLoggedHash reports whether the audit log vouches for the segment with a hash.
func (f File) hasLoggedHash() bool { return f.Standing != inventory.Unrecorded && f.Hash != "" }

// Current returns the file in the state that its View knows now.
func (f File) Current() File {
	if f.State == InJournal {
		return f.run.file()
	}
	return f.segment.file()
}

// Open opens the file of a segment, or else its uploaded copy.
func (f File) Open() (vfs.File, error) { return f.segment.open() }

// Occupied returns the bytes that the file takes in its archive, which is 0 if only an uploaded copy is left. The file must
// not be pruned.
func (f File) Occupied() uint64 {
	if f.State == Moved {
		return 0
	}
	return uint64(f.Size)
}

// AwaitsUpload reports whether a segment has yet to be uploaded to a URL. It is false if the URL is "", and for a lost
// segment, of which only the entry in the audit log is left.
func (f File) AwaitsUpload(url string) bool {
	if url == "" || f.isOfBucket() || f.IsLost() {
		return false
	}
	return f.State == Local || f.State == Uploaded && f.Upload.URL != url
}

// Files yields the segments that are not pruned, by rank and number, and then the parts
// of journals. It does no I/O.
func (v *View) Files() iter.Seq[File] {
	var files []File
	stored := v.fileSet()
	for _, s := range stored.segments {
		files = append(files, s.file())
	}
	for _, r := range stored.runs {
		files = append(files, r.file())
	}
	return slices.Values(files)
}

// Segments lists all segments, including the pruned ones, by File.Rank and number.
func (v *View) Segments() []File { return slices.Clone(v.Sealed().Files) }

// AddCounts adds the counts of each second, line and gap of a file to sum. It reads the
// seal of a segment. After an error, sum lacks some or all of them.
func (f File) AddCounts(sum *traffic.Counts) error {
	if f.State == InJournal {
		return f.run.counts.Read(sum.Merge)
	}
	counts, err := f.segment.readCounts()
	sum.Merge(&counts)
	return err
}

// Traffic returns the seconds, gaps and measured lines of a file. It reads no messages, and a seal only if
// that is not cached. The error says what the result lacks.
func (f File) Traffic() (t traffic.Compact, err error) {
	if f.State == InJournal {
		err = f.run.counts.Read(func(c *traffic.Counts) { t = c.Compact() })
		t.Gaps = traffic.JoinGaps(t.Gaps)
		return t, err
	}
	t, err = f.View.env.seals.Get(f.segment, f.segment.readCounts)
	if err != nil {
		return t, fmt.Errorf("the seal of %s cannot be read: %w", f.Name, err)
	}
	return t, nil
}

func (s *storedSegment) readCounts() (traffic.Counts, error) {
	seal, err := segment.ReadSeal(s.open)
	if err == nil && seal.Magic != s.Magic { // Each segment has a random magic number.
		return traffic.Counts{}, errors.New("it belongs to another segment")
	}
	return seal.Counts, err
}

// Timings says where the times of the file's messages were taken. Repairs during a capture are not listed.
func (f File) Timings() Timings {
	switch {
	case f.Timestamps != nil: // Only other times than the unchanged ones of the host or of a file are stored.
		return f.Timestamps
	case f.IsCaptured():
		return Timings{{Source: moldcast.FromHost}}
	case len(f.Fills) > 0: // A fill is the note of a repair.
		return Timings{{Source: ledger.FromRepair}}
	}
	return Timings{{Source: ledger.FromFile}}
}

// FilesOf joins the results of View.Files for some recordings.
func FilesOf(views []*View) (files []File) {
	for _, v := range views {
		files = slices.AppendSeq(files, v.Files())
	}
	return files
}

// FilesByNode groups the files of some recordings by File.Uploader.
func FilesByNode(views ...*View) map[string][]File {
	byNode := map[string][]File{}
	for _, f := range FilesOf(views) {
		byNode[f.Uploader()] = append(byNode[f.Uploader()], f)
	}
	return byNode
}

// IsCaptured reports whether a capture has written the file. Only a capture stores its counters (Captures), or the state of
// the host's clock.
func (f File) IsCaptured() bool { return len(f.Captures) > 0 || f.Clock != ledger.Clock{} }

// IsOfLines reports whether a capture has stored the file while it received the live feed, and not only for a repair. A file
// without counters qualifies only if it has no note of a repair (Fills).
func (f File) IsOfLines() bool { return len(f.Captures) > 0 || f.IsCaptured() && len(f.Fills) == 0 }
