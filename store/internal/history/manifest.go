package history

import (
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/record"
	"github.com/moldtape/moldtape/store/internal/segment"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// Entry is one line of a manifest. One member besides Time is set.
type Entry struct {
	Time            time.Time     `json:"time"`
	Sealed          *segment.Info `json:"sealed,omitempty"`
	Removed         *segment.Info `json:"removed,omitempty"`
	Hold            *Hold         `json:"hold,omitempty"`
	Released        bool          `json:"released,omitempty"`
	Snapshot        *Snapshot     `json:"snapshot,omitempty"`
	SnapshotRemoved moldcast.Seq  `json:"snapshot_removed,omitempty"`
	Acknowledged    string        `json:"acknowledged,omitempty"` // identifies damage
	Uploaded        *Upload       `json:"uploaded,omitempty"`
	Found           *Found        `json:"found,omitempty"`
}

// MaxFound bounds the faults in one Found.
const MaxFound = 1000

// Found lists the faults that were found by reading a recording. The last list counts.
type Found struct {
	Faults []verdict.Fault `json:"faults"`
}

// Upload says where a copy of a segment lies. The last one of a segment counts.
type Upload struct {
	Number  uint64 `json:"number"`
	URL     string `json:"bucket"`
	Key     string `json:"key"` // below the URL
	Size    int64  `json:"bytes"`
	ETag    string `json:"etag,omitempty"`
	Version string `json:"version,omitempty"`
	Held    bool   `json:"held,omitempty"`  // the legal hold of the copy is set
	Moved   bool   `json:"moved,omitempty"` // there is no local file
}

// SnapshotInfo describes a snapshot: the state of an application after all
// messages below Seq.
type SnapshotInfo struct {
	Seq   moldcast.Seq `json:"seq"`
	Bytes uint64       `json:"bytes"`
	Sum   string       `json:"sha256"` // hexadecimal
	Time  time.Time    `json:"time"`   // when it was stored
}

// Snapshot is the line of a snapshot in the manifest.
type Snapshot struct {
	SnapshotInfo
	Magic record.Magic `json:"magic"` // of the records in its file
}

// ManifestBreaks reads a whole manifest, and returns the breaks of its chain.
func ManifestBreaks(d disk.Dir, name string) ([]Break, error) {
	var c Chain
	err := Follow(d, name, &c, func(e Entry) { c.Acknowledge(e.Acknowledged) })
	if c.lacksNewline {
		c.addBreak(nil, "has a damaged newline")
	}
	return c.Breaks, err
}
