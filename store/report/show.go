// Package report describes an archive for people: one recording in detail (show.go), a recording and its lines over time
// (timeline.go, lines.go), the audit log, and when the disk will be full. The commands and the console print its results.
//
// The figures come from the seals, which are the descriptions and statistics that are stored with each segment. Only
// [Timeline.Refine] counts the messages themselves, so a report stays cheap for a large recording.
package report

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/traffic"
	"github.com/moldtape/moldtape/store/snapshot"
)

// These types are parts of a seal.
type (
	// Rate counts the messages of the second or minute that begins at Time.
	Rate = traffic.Rate

	// LineInfo counts the stored messages and unsequenced packets that one line delivered.
	LineInfo = traffic.LineInfo

	// Gap is a range that was missing and was repaired. Both ends are inclusive.
	Gap = traffic.Gap
)

// A Detail is all that the archive knows about one recording. It is the result of `show --json`, so its JSON must not
// change.
type Detail struct {
	store.Info
	BytesCache   uint64              `json:"bytes_checkpoints,omitempty"` // of cached results; a part of BytesDisk
	Ended        bool                `json:"ended"`
	EndSeq       *moldcast.Seq       `json:"end_seq"`           // one past the last message, if it has ended
	Groups       []string            `json:"groups"`            // the multicast groups of the lines, in order
	Senders      []netip.Addr        `json:"senders,omitempty"` // the source addresses of its packets
	Feed         FeedInfo            `json:"feed"`
	Clock        store.Clock         `json:"clock"`             // the host's; the worst of the segments with messages
	Timestamps   store.Timings       `json:"timestamps"`        // of the segments with messages
	HoleList     []moldcast.Hole     `json:"hole_list"`         // the ranges of missing messages
	Outages      store.Outages       `json:"outages,omitempty"` // the outages of the capture that explain a hole or a possible restart
	PrunedList   []moldcast.Hole     `json:"pruned_list"`       // the ranges that retention has deleted
	GapList      []Gap               `json:"gap_list"`          // the gaps that the capture has closed; at most 1,000 of each segment
	FillList     []store.Fill        `json:"fill_list"`         // the ranges that repairs have copied from other sources
	ImportList   []store.Fill        `json:"import_list"`
	CaptureList  []store.CaptureInfo `json:"capture_list"`
	SegmentList  []SegmentInfo       `json:"segment_list"`
	SnapshotList []snapshot.Info     `json:"snapshot_list"`
	Schemas      []store.Schema      `json:"schemas,omitempty"` // see store.Schemas
	Lines        []LineInfo          `json:"lines"`
	LineQuality  Lines               `json:"line_quality"`    // of the whole recording, in one step
	Rates        []Rate              `json:"rates"`           // of each minute, in order of time
	Busiest      []Rate              `json:"busiest_seconds"` // the ten seconds with the most messages
}

// FeedInfo describes the feed of a recording.
type FeedInfo struct {
	feed.Properties
	Unit     uint32 `json:"unit"`      // the part of a divided feed, such as 3 in "cboe.3"
	LineCopy bool   `json:"line_copy"` // it is a raw recording of one line, beside the merged recording
}

// SegmentInfo describes a segment, or the part of a journal that will become
// one. It may have holes between FirstSeq and LastSeq, which is inclusive.
type SegmentInfo struct {
	Segment   string       `json:"segment"` // "000012.sst" or "journal/000012"
	Sealed    bool         `json:"sealed"`
	FirstSeq  moldcast.Seq `json:"first_seq"`
	LastSeq   moldcast.Seq `json:"last_seq"`
	Blocks    int          `json:"blocks"`
	Messages  uint64       `json:"messages"`
	BytesRaw  uint64       `json:"bytes_raw"`
	BytesDisk uint64       `json:"bytes_disk"`
	FirstTime *time.Time   `json:"first_time"`
	LastTime  *time.Time   `json:"last_time"`
	Node      string       `json:"node"` // the node that has sealed it
	SealedAt  *time.Time   `json:"sealed_time"`
	Clock     store.Clock  `json:"clock"` // of the host, while it received the messages
	SHA256    string       `json:"sha256,omitempty"`
	Object    string       `json:"object,omitempty"` // its URL, if it was uploaded
	Moved     bool         `json:"moved,omitempty"`  // its local copy was removed
	Fault     string       `json:"fault,omitempty"`  // why its statistics are missing

	Timestamps store.Timings `json:"timestamps,omitempty"` // if it has messages
}

// DescribeFills counts the messages that repairs took from each source.
func DescribeFills(fills []store.Fill) string {
	messages := map[string]uint64{}
	for _, f := range fills {
		messages[f.Source] += f.Seqs().Len()
	}
	var parts []string
	for _, source := range slices.Sorted(maps.Keys(messages)) {
		n := int64(messages[source])
		parts = append(parts, fmt.Sprintf("%s %s from %s", humanize.Comma(n), english.PluralWord(int(n), "message", ""), source))
	}
	return strings.Join(parts, ", ")
}

// Show describes one recording in detail. It reads the seals.
// Errors wrap store.ErrNotFound for an unknown recording.
func Show(a *store.Archive, r store.Ref) (Detail, error) {
	v, err := a.LoadOne(r, store.OwnLines) // Of the audit log, this reads only the lines that name the recording.
	if err != nil {
		return Detail{}, err
	}
	d := Detail{Groups: v.Groups(), Senders: v.Senders().Addrs, SnapshotList: snapshot.List(v), PrunedList: []moldcast.Hole{}}
	d.addFiles(v)
	d.LineQuality = LinesOf(v, Window{Steps: 1})
	d.Info = v.Info()
	d.Schemas, _ = v.Schemas() // The verification reports a damaged audit log.
	d.BytesCache = cache.Size(v, cache.All)
	d.BytesDisk += d.BytesCache
	d.HoleList = v.Holes()
	d.Outages = v.Explain(d.HoleList, d.Doubts)
	d.Feed = FeedInfo{d.Properties(), d.Unit, d.LineCopy}
	if end, ok := v.Ended(); ok {
		d.Ended = true
		d.EndSeq = &end
	}
	for _, pruned := range v.Pruned() {
		d.PrunedList = append(d.PrunedList, moldcast.Hole{Range: pruned, Reason: moldcast.Pruned})
	}
	return d, nil
}

// addFiles lists the files, and sums their counts and their notes, which say what repairs, imports and captures have stored.
func (d *Detail) addFiles(v *store.View) {
	counts := traffic.NewCounts()
	notes := ledger.Notes{Fills: []store.Fill{}, Imports: []store.Fill{}, Captures: []store.CaptureInfo{}}
	d.SegmentList = []SegmentInfo{}
	d.Timestamps = store.Timings{}
	for f := range v.Files() {
		info := describeFile(f)
		notes.Merge(f.Notes)
		hasData := f.Messages+f.Controls.Unsequenced > 0 // and not only heartbeats or notes
		if hasData {
			d.Clock.Include(info.Clock)
			info.Timestamps = f.Timings()
			d.Timestamps = d.Timestamps.With(info.Timestamps...)
		}
		if !f.Spare { // A spare file is a second node's copy of the same time, and would be counted twice.
			if err := f.AddCounts(&counts); err != nil {
				info.Fault = err.Error()
			}
		}
		d.SegmentList = append(d.SegmentList, info)
	}
	d.Clock = d.Clock.OrUnknown()
	d.FillList = notes.Fills
	d.ImportList = notes.Imports
	d.CaptureList = notes.Captures
	d.addCounts(&counts)
}

func (d *Detail) addCounts(counts *traffic.Counts) {
	const busiestSeconds = 10
	d.GapList = traffic.JoinGaps(append([]Gap{}, counts.Gaps...))
	d.Lines = []LineInfo{}
	for _, line := range slices.Sorted(maps.Keys(counts.Lines)) {
		d.Lines = append(d.Lines, *counts.Lines[line])
	}
	d.Rates = counts.Rates(time.Minute)
	seconds := counts.Rates(time.Second)
	slices.SortStableFunc(seconds, func(a, b Rate) int { return cmp.Compare(b.Messages, a.Messages) })
	d.Busiest = seconds[:min(len(seconds), busiestSeconds)]
}

func describeFile(f store.File) SegmentInfo {
	info := SegmentInfo{
		Segment: f.Label, FirstSeq: f.Bounds.First, LastSeq: ledger.LastOf(f.Bounds.Seqs()),
		Blocks: f.Blocks, Messages: f.Messages, BytesRaw: f.Raw, BytesDisk: uint64(f.Size),
		FirstTime: f.Bounds.From.TimeOrNil(), LastTime: f.Bounds.To.TimeOrNil(), Node: f.Node, SHA256: f.SHA256,
		Clock: f.Clock.OrUnknown(),
	}
	if f.State != store.InJournal {
		info.Sealed = true
		info.SealedAt = new(f.Sealed)
	}
	if f.Upload != nil {
		info.Object = f.Upload.URL + "/" + f.Upload.Key
		info.Moved = f.Upload.Moved
	}
	return info
}

// LineName returns the name of a moldcast.Piece.Line: "A", "B", …, or "answer".
func LineName(line uint8) string { return traffic.LineName(line) }
