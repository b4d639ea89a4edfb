package store

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
)

// State says whether a recording still grows.
type State string

// The states of a recording.
const (
	Live   State = "live"  // a process records it now, and it has not ended
	Ended  State = "ended" // it has an End of Session, or its sender continued under another name
	Opened State = "open"  // it has not ended, and no process records it
)

// Info describes a recording. It is an element of `sessions --json`.
type Info struct {
	Channel        string       `json:"channel"`
	Session        string       `json:"session"` // printed form
	Take           int          `json:"take"`
	State          State        `json:"state"`
	FirstSeq       moldcast.Seq `json:"first_seq"`
	NextSeq        moldcast.Seq `json:"next_seq"` // see Recording.Watermarks
	DurableSeq     moldcast.Seq `json:"durable_seq"`
	HeadSeq        moldcast.Seq `json:"head_seq"`
	Messages       uint64       `json:"messages"`
	Missing        uint64       `json:"missing"` // messages in holes
	Holes          int          `json:"holes"`
	NeverRecorded  uint64       `json:"never_recorded"` // the messages 1..NeverRecorded, before a late join
	BytesRaw       uint64       `json:"bytes_raw"`      // messages with their length fields
	BytesDisk      uint64       `json:"bytes_disk"`     // segments and journal records
	FirstTime      *time.Time   `json:"first_time"`     // of the messages, or else of the venue's other packets, or nil
	LastTime       *time.Time   `json:"last_time"`
	Segments       int          `json:"segments"` // sealed ones
	PrunedMessages uint64       `json:"pruned_messages"`
	Hold           *Hold        `json:"hold"`
	SupersededBy   string       `json:"superseded_by,omitempty"`
	Fault          string       `json:"fault,omitempty"` // why the description may be incomplete

	Feed     string `json:"feed"`           // the name of the framing
	Unit     uint32 `json:"unit,omitempty"` // see moldcast.Feed
	LineCopy bool   `json:"line_copy,omitempty"`

	// Unsequenced counts the stored packets whose messages have no numbers, once for
	// each line. UnsequencedLost counts those that were refused or found damaged.
	Unsequenced     uint64 `json:"unsequenced,omitempty"`
	UnsequencedLost uint64 `json:"unsequenced_lost,omitempty"`
}

// HoleInfo is a missing range. Both ends are inclusive.
type HoleInfo struct {
	FirstSeq moldcast.Seq        `json:"first_seq"`
	LastSeq  moldcast.Seq        `json:"last_seq"`
	Reason   moldcast.HoleReason `json:"reason"`
	Time     *time.Time          `json:"time"` // when it was recorded as lost, or nil
}

// Detail is the result of `show --json`.
type Detail struct {
	Info
	Ended        bool           `json:"ended"`
	EndSeq       *moldcast.Seq  `json:"end_seq"` // one past the last message, if it has ended
	Groups       []string       `json:"groups"`  // of the lines, in order
	Feed         FeedInfo       `json:"feed"`
	HoleList     []HoleInfo     `json:"hole_list"`
	PrunedList   []HoleInfo     `json:"pruned_list"`
	GapList      []Gap          `json:"gap_list"` // at most 1,000 of each segment
	FillList     []Fill         `json:"fill_list"`
	CaptureList  []CaptureInfo  `json:"capture_list"`
	SegmentList  []SegmentInfo  `json:"segment_list"`
	SnapshotList []SnapshotInfo `json:"snapshot_list"`
	Lines        []LineInfo     `json:"lines"`
	Rates        []Rate         `json:"rates"`           // of each minute, in order of time
	Busiest      []Rate         `json:"busiest_seconds"` // the ten seconds with the most messages
}

// FeedInfo describes the feed of a recording.
type FeedInfo struct {
	feed.Properties
	Unit     uint32 `json:"unit"`
	LineCopy bool   `json:"line_copy"`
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
	Node      string       `json:"node"` // that sealed it
	SealedAt  *time.Time   `json:"sealed_time"`
	SHA256    string       `json:"sha256,omitempty"`
	Object    string       `json:"object,omitempty"` // its URL, if it was uploaded
	Moved     bool         `json:"moved,omitempty"`  // its local copy was removed
	Fault     string       `json:"fault,omitempty"`  // why its statistics are missing
}

// Ref names the recording.
func (i Info) Ref() Ref {
	session, _ := moldcast.ParseSession(i.Session) // It was printed from a Session.
	return Ref{Channel: i.Channel, Session: session, Take: i.Take}
}

// Properties describes the feed. Of an unknown feed it has only the name.
func (i Info) Properties() feed.Properties {
	framing, err := feed.ByName(i.Feed)
	if err != nil {
		return feed.Properties{Name: i.Feed}
	}
	return framing.Properties()
}

// BaseChannel returns the channel without the unit or the line that the feed has added.
func (i Info) BaseChannel() string {
	return strings.TrimSuffix(i.Channel, i.Properties().Channel("", i.Unit))
}

// In reports whether the recording is of a channel, or of one of its units or lines.
func (i Info) In(channel string) bool { return i.Channel == channel || i.BaseChannel() == channel }

func timeOrNil(s moldcast.Stamp) *time.Time {
	if s == 0 {
		return nil
	}
	return new(s.Time())
}

// lastOf is the inclusive end of a range, or 0 for the zero range.
func lastOf(r moldcast.Range) moldcast.Seq { return max(r.Next, 1) - 1 }

func holeInfos(holes []moldcast.Hole) []HoleInfo {
	infos := []HoleInfo{}
	for _, h := range holes {
		infos = append(infos, HoleInfo{h.Range.First, lastOf(h.Range), h.Reason, timeOrNil(h.Time)})
	}
	return infos
}

// String returns a text such as "5..9 (lost)".
func (h HoleInfo) String() string { return fmt.Sprintf("%d..%d (%s)", h.FirstSeq, h.LastSeq, h.Reason) }

// DescribeFills counts the messages that repairs took from each source.
func DescribeFills(fills []Fill) string {
	messages := map[string]uint64{}
	for _, f := range fills {
		messages[f.Source] += uint64(f.LastSeq-f.FirstSeq) + 1
	}
	var parts []string
	for _, source := range slices.Sorted(maps.Keys(messages)) {
		n := int64(messages[source])
		parts = append(parts, fmt.Sprintf("%s %s from %s", humanize.Comma(n), english.PluralWord(int(n), "message", ""), source))
	}
	return strings.Join(parts, ", ")
}

// Verdict returns Info with the holes. Damage shows only after it was read; see Archive.Verify.
func (v *View) Verdict() Verdict { return Verdict{v.Info(), holeInfos(v.Holes())} }

// Info describes the recording.
func (v *View) Info() Info {
	v.mu.Lock()
	defer v.mu.Unlock()
	l := &v.ledger
	i := Info{
		Channel: v.ref.Channel, Session: v.ref.Session.String(), Take: v.ref.Take, State: Opened,
		FirstSeq: l.first(), NextSeq: l.next(), DurableSeq: l.reach(&l.settled), HeadSeq: l.head(),
		Messages: l.held.Count(), PrunedMessages: l.pruned.Count(), Segments: len(v.segments),
		Hold: cmp.Or(v.hold, v.auditedHold()), SupersededBy: l.SupersededBy,
		Feed: cmp.Or(l.Feed.Name, moldcast.DefaultFeed), Unit: l.Feed.Unit, LineCopy: l.Feed.LineCopy,
	}
	switch {
	case l.ended() || l.SupersededBy != "":
		i.State = Ended
	case v.recording != nil || v.writtenElsewhere:
		i.State = Live
	}
	i.NeverRecorded = uint64(max(l.origin(), 1) - 1)
	if v.manifestErr != nil {
		i.Fault = v.manifestErr.Error()
	}
	if n := len(v.runs); n > 0 && v.writtenElsewhere && v.runs[n-1].journal.number > v.lastSegment.Load() {
		i.DurableSeq = max(i.FirstSeq, min(i.DurableSeq, v.runs[n-1].durable))
	}
	v.sumFiles(&i)
	for h := range v.eachHole {
		i.Holes++
		i.Missing += h.Range.Len()
	}
	return i
}

// sumFiles adds the totals of the runs and segments to i. The caller holds the mutex.
func (v *View) sumFiles(i *Info) {
	var bounds timedRange
	var marks markTotals
	if l := &v.ledger; v.recording != nil && l.pruned.Len() == 0 && l.damaged.Len() == 0 {
		bounds = l.bounds // This includes the messages that are not written yet.
	}
	add := func(t *totals, size int64, lost, damaged uint64) {
		bounds.include(t.Bounds)
		marks.include(t.Marks)
		i.BytesRaw += t.Raw
		i.BytesDisk += uint64(size)
		i.Unsequenced += t.Marks.Unsequenced - damaged
		i.UnsequencedLost += lost + damaged
	}
	for _, r := range v.runs {
		add(&r.totals, r.size, r.notes.LostMarks, r.damagedMarks)
		if err := r.journal.scanErr.Load(); err != nil {
			i.Fault = (*err).Error()
		}
	}
	for _, s := range v.segments {
		if s.spare {
			add(&totals{Bounds: s.Bounds}, s.Size, 0, 0)
		} else {
			add(&s.totals, s.Size, s.LostMarks, s.damagedMarks)
		}
	}
	if bounds.Next == 0 {
		bounds.From, bounds.To = marks.From, marks.To
	}
	i.FirstTime, i.LastTime = timeOrNil(bounds.From), timeOrNil(bounds.To)
}

// Sessions describes all recordings, by channel, session and take.
func (a *Archive) Sessions() ([]Info, error) {
	if err := a.refresh(true); err != nil {
		return nil, err
	}
	_ = a.readHolds() // Verify reports an unreadable audit log.
	infos := []Info{}
	for _, v := range a.Views() {
		infos = append(infos, v.Info())
	}
	return infos, nil
}

// Show describes one recording in detail. It reads the seals.
// Errors wrap ErrNotFound for an unknown recording.
func (a *Archive) Show(r Ref) (Detail, error) {
	v, err := a.View(r)
	if err != nil {
		return Detail{}, err
	}
	_ = a.readHolds() // Verify reports an unreadable audit log.
	d := Detail{Groups: v.Groups(), SnapshotList: v.snapshotInfos(), PrunedList: []HoleInfo{}, Lines: []LineInfo{}}
	stats, all := newStatistics(), notes{Fills: []Fill{}, Captures: []CaptureInfo{}}
	d.SegmentList = v.sumStatistics(&stats, &all)
	d.Info, d.HoleList = v.Info(), holeInfos(v.Holes())
	d.Feed = FeedInfo{d.Properties(), d.Unit, d.LineCopy}
	d.GapList, d.FillList, d.CaptureList = joinGaps(append([]Gap{}, stats.Gaps...)), all.Fills, all.Captures
	if end, ok := v.Ended(); ok {
		d.Ended, d.EndSeq = true, &end
	}
	for _, pruned := range v.Pruned() {
		d.PrunedList = append(d.PrunedList, HoleInfo{FirstSeq: pruned.First, LastSeq: lastOf(pruned), Reason: moldcast.Pruned})
	}
	for _, line := range slices.Sorted(maps.Keys(stats.Lines)) {
		d.Lines = append(d.Lines, *stats.Lines[line])
	}
	d.Rates, d.Busiest = stats.rates(time.Minute), stats.rates(time.Second)
	slices.SortStableFunc(d.Busiest, func(a, b Rate) int { return cmp.Compare(b.Messages, a.Messages) })
	d.Busiest = d.Busiest[:min(len(d.Busiest), 10)]
	return d, nil
}

// sumStatistics lists the segments and runs, and sums their statistics and notes.
func (v *View) sumStatistics(stats *statistics, all *notes) []SegmentInfo {
	stored, infos := v.describeFiles()
	setFault := func(i int, err error) {
		if err != nil {
			infos[i].Fault = err.Error()
		}
	}
	for i, s := range stored.segments {
		if all.merge(s.notes); !s.spare {
			sealed, err := readSeal(s.open)
			setFault(i, err)
			stats.merge(&sealed.statistics)
		}
	}
	for i, r := range stored.runs {
		setFault(len(stored.segments)+i, r.stats.read(stats.merge))
		v.mu.Lock()
		all.merge(r.notes)
		v.mu.Unlock()
	}
	return infos
}

// describeFiles returns the files, and a description of each segment and then of each run.
func (v *View) describeFiles() (files, []SegmentInfo) {
	infos, stored := []SegmentInfo{}, v.contents()
	for _, s := range stored.segments {
		info := s.describe(s.label(), s.Size)
		info.Sealed, info.SealedAt, info.Node, info.Blocks, info.SHA256 = true, new(s.Sealed), s.Node, s.Blocks, s.SHA256
		if r := s.remote.Load(); r != nil {
			info.Object, info.Moved = r.Bucket+"/"+r.Key, r.Moved && s.origin == nil
		}
		infos = append(infos, info)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, r := range stored.runs {
		infos = append(infos, r.describe(r.journal.name(), r.size))
	}
	return stored, infos
}

func (t totals) describe(name string, size int64) SegmentInfo {
	return SegmentInfo{
		Segment: name, FirstSeq: t.Bounds.First, LastSeq: lastOf(t.Bounds.seqs()),
		Messages: t.Messages, BytesRaw: t.Raw, BytesDisk: uint64(size),
		FirstTime: timeOrNil(t.Bounds.From), LastTime: timeOrNil(t.Bounds.To),
	}
}
