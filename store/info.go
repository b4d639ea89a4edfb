package store

import (
	"cmp"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/record"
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

	Doubts []moldcast.Doubt `json:"doubts"` // the open and the accepted ones

	Feed     string `json:"feed"`           // the name of the framing
	Unit     uint32 `json:"unit,omitempty"` // see moldcast.Feed
	LineCopy bool   `json:"line_copy,omitempty"`

	// Unsequenced counts the stored packets whose messages have no numbers, once for
	// each line. UnsequencedLost counts those that were refused or found damaged.
	Unsequenced     uint64 `json:"unsequenced,omitempty"`
	UnsequencedLost uint64 `json:"unsequenced_lost,omitempty"`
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

// Verdict returns Info with the holes. Damage shows only after it was read; see package verify.
func (v *View) Verdict() Verdict { return Verdict{v.Info(), v.Holes()} }

// Info describes the recording.
func (v *View) Info() Info {
	hold := v.Protection().Hold
	v.mu.Lock()
	defer v.mu.Unlock()
	h := &v.holdings
	l := &h.ledger
	i := Info{
		Channel: v.ref.Channel, Session: v.ref.Session.String(), Take: v.ref.Take, State: h.state(),
		FirstSeq: l.First(), NextSeq: l.Next(), DurableSeq: l.Reach(&l.Settled), HeadSeq: l.Head(),
		Messages: l.Held.Count(), PrunedMessages: l.Pruned.Count(), Segments: len(h.segments),
		NeverRecorded: uint64(max(l.Origin(), 1) - 1), Hold: hold, SupersededBy: l.SupersededBy, Doubts: l.Remaining(),
		Feed: cmp.Or(l.Feed.Name, moldcast.DefaultFeed), Unit: l.Feed.Unit, LineCopy: l.Feed.LineCopy,
	}
	if h.manifestErr != nil {
		i.Fault = h.manifestErr.Error()
	}
	if h.writtenElsewhere && len(h.runs) > 0 {
		if newest := h.runs[len(h.runs)-1]; newest.journal.Number > v.lastSegment.Load() {
			i.DurableSeq = max(i.FirstSeq, min(i.DurableSeq, newest.durable))
		}
	}
	h.sumFiles(&i)
	for hole := range v.eachHole {
		i.Holes++
		i.Missing += hole.Range.Len()
	}
	return i
}

// Verdict says what one recording holds. Messages below FirstSeq were pruned,
// or they were never recorded because the capture joined late.
type Verdict struct {
	Info
	HoleList []moldcast.Hole `json:"hole_list"`
}

func (h *holdings) state() State {
	switch {
	case h.ledger.Ended() || h.ledger.SupersededBy != "":
		return Ended
	case h.recording != nil || h.writtenElsewhere:
		return Live
	}
	return Opened
}

// sumFiles adds the totals of the runs and segments to i.
func (h *holdings) sumFiles(i *Info) {
	var bounds ledger.TimedRange
	var marks record.MarkTotals
	if l := &h.ledger; h.recording != nil && l.Pruned.Len() == 0 && l.Damaged.Len() == 0 {
		bounds = l.Bounds // This includes the messages that are not written yet.
	}
	add := func(t *record.Totals, size int64, lost, damaged uint64) {
		bounds.Include(t.Bounds)
		marks.Include(t.Marks)
		i.BytesRaw += t.Raw
		i.BytesDisk += uint64(size)
		i.Unsequenced += t.Marks.Unsequenced - damaged
		i.UnsequencedLost += lost + damaged
	}
	for _, r := range h.runs {
		add(&r.totals, r.size, r.notes.LostMarks, r.damagedMarks)
		if err := r.journal.scanErr.Load(); err != nil {
			i.Fault = (*err).Error()
		}
	}
	for _, s := range h.segments {
		if s.spare {
			add(&record.Totals{Bounds: s.Bounds}, s.Size, 0, 0)
		} else {
			add(&s.Totals, s.Size, s.LostMarks, s.damagedMarks)
		}
	}
	if bounds.Next == 0 {
		bounds.From, bounds.To = marks.From, marks.To
	}
	i.FirstTime, i.LastTime = bounds.From.TimeOrNil(), bounds.To.TimeOrNil()
}
