package store

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// An Outage is a time in which no capture was running. It lasts from the last thing that one
// process has stored until the start of the next one. With a Cause, it is any time that a verdict cannot prove.
type Outage struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
	Node string    `json:"node"` // of the next process

	// IsOpen says that no next process is known. One that has received nothing leaves no trace.
	IsOpen bool `json:"-"`

	// IsOrderly says that the process has closed its recordings, so it was not killed.
	IsOrderly bool `json:"-"`

	Cause judge.Cause `json:"cause,omitempty"`
}

// Down is the Cause of a time in which no capture is known to have run. Package judge lists the others.
const Down = judge.Down

// IsBrief reports whether the outage is too short to hide a session.
func (o Outage) IsBrief() bool { return o.To.Sub(o.From) < judge.BriefOutage }

const outageLayout = time.DateTime + " MST"

// Describe returns a sentence with the times in a zone.
func (o Outage) Describe(zone *time.Location) string {
	switch {
	case o.Cause == judge.Silent && o.IsOpen:
		return "the lines were silent since " + o.From.In(zone).Format(outageLayout)
	case o.Cause == judge.Silent:
		return "the lines were silent " + o.When(zone)
	case o.Cause == judge.DiskFull:
		return "the disk was full " + o.When(zone)
	case o.Cause == judge.NoFile:
		return "no imported file has a packet " + o.When(zone)
	case o.Cause == judge.ClockOffset:
		return "only a clock that differs from ours shows packets " + o.When(zone)
	case o.IsOpen:
		return "the capture was down or received nothing " + o.When(zone)
	}
	return "the capture was down " + o.When(zone)
}

// When returns the end of that sentence.
func (o Outage) When(zone *time.Location) string {
	if o.IsBrief() {
		return "for less than a second at " + o.From.In(zone).Format(outageLayout)
	}
	return fmt.Sprintf("from %s to %s", o.From.In(zone).Format(outageLayout), o.To.In(zone).Format(outageLayout))
}

// Outages are in the order of time.
type Outages []Outage

// OutagesOf returns the outages between the captures that some recordings of one channel show. It does no I/O.
func OutagesOf(views ...*View) Outages {
	all := DowntimeOf(views...)
	return all[1:max(1, len(all)-1)]
}

// DowntimeOf is OutagesOf with the time from 1970 to the first capture, and that from the last sign of a capture to Forever.
// In a bucket of several nodes, it is the time in which all of them were down.
func DowntimeOf(views ...*View) (outages Outages) {
	byNode := map[string][]File{}
	for _, f := range FilesOf(views) {
		byNode[f.uploader()] = append(byNode[f.uploader()], f)
	}
	var all []*uptime
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		all = append(all, uptimesOf(byNode[node])...)
	}
	slices.SortStableFunc(all, func(a, b *uptime) int { return cmp.Compare(a.From, b.From) })
	last := new(uptime)
	for _, u := range all {
		if u.From > last.To {
			outages = append(outages, Outage{From: last.To.Time(), To: u.From.Time(), Node: u.node, IsOrderly: last.hasStoppedOrderly()})
		}
		if u.To >= last.To {
			last = u
		}
	}
	return append(outages, Outage{From: last.To.Time(), To: Forever.Time(), IsOpen: true})
}

// An uptime lasts from the start of one capture process to the last thing that it has stored.
type uptime struct {
	Times
	node     string
	closed   moldcast.Stamp // when it has last stored the final counters of a recording
	hasStart bool           // Version 1.0 has stored only when it opened each recording.
}

// hasStoppedOrderly reports whether nothing follows the final counters. Before version 1.3,
// all counters look final, so only a later packet shows a kill.
func (u *uptime) hasStoppedOrderly() bool {
	return time.Duration(u.To-u.closed) < 100*time.Millisecond
}

// uptimesOf takes the files of one node, and sorts them. Their numbers give the order of its processes, whatever its clock has shown.
func uptimesOf(files []File) []*uptime {
	slices.SortStableFunc(files, func(a, b File) int { return cmp.Compare(a.Number, b.Number) })
	current := new(uptime) // It gets the packets that precede all counters.
	all := []*uptime{current}
	byStart := map[moldcast.Stamp]*uptime{}
	var previous *View
	for _, f := range files {
		var skew moldcast.Stamp // The dates of a capture are the host's.
		if f.Facts != nil {
			skew = f.Facts.Skew
		}
		for _, c := range f.Captures {
			started, until := moldcast.StampOf(cmp.Or(c.Started, c.Began)), moldcast.StampOf(c.Until)+skew
			isOnlyNewRecording := c.Started.IsZero() && previous != nil && f.View != previous
			if byStart[started] == nil && !isOnlyNewRecording {
				byStart[started] = &uptime{Times: Times{From: started + skew, To: started + skew}, node: c.Node, hasStart: !c.Started.IsZero()}
				all = append(all, byStart[started])
			}
			current = cmp.Or(byStart[started], current)
			current.To = max(current.To, until)
			if !c.IsRunning {
				current.closed = max(current.closed, until)
			}
			previous = f.View
		}
		// A killed process has stored packets after its last counters. Fetched ones may be from the outage itself.
		isOfLines := len(f.Captures) > 0 || f.IsCaptured() && len(f.Fills) == 0
		if isOfLines {
			current.To = max(current.To, f.Bounds.To, f.Controls.To, f.Controls.Last)
			first := moldcast.MinNonZero(f.Bounds.From, f.Controls.Announced.Since)
			current.From = cmp.Or(current.From, first, current.To)
		}
	}
	for i := 1; i < len(all); i++ {
		all[i].follow(all[i-1])
	}
	return all
}

// follow removes an overlap with the previous process. Only one process captures a channel at a time, so the clock
// was set back. Otherwise a single wrong time, such as one in 2040, would hide the outages of many other days.
func (u *uptime) follow(previous *uptime) {
	switch {
	case !u.hasStart:
	case previous.From < u.From:
		previous.To = min(previous.To, u.From)
	case previous.To < u.To:
		u.From = previous.To
	}
}

// Watched returns when a capture of a channel was running: ours, that of a source of repairs, or the one that
// has written an imported file. It does no I/O.
func Watched(views ...*View) *TimeSet {
	var down, watched TimeSet
	for _, o := range DowntimeOf(views...) {
		down.Add(Times{From: moldcast.StampOf(o.From), To: moldcast.StampOf(o.To)})
	}
	watched.Add(down.Missing(Times{To: Forever})...)
	imported := map[[2]string]Times{} // A vendor may use one file name on each day.
	for _, f := range FilesOf(views) {
		for _, w := range f.Witnesses {
			watched.Add(w.Watched...)
		}
		for _, fill := range f.Imports {
			if fill.Untimed {
				continue
			}
			key := [2]string{fill.Source, fill.Time.Format(time.DateOnly)}
			times := imported[key]
			times.Add(f.Bounds.From, f.Bounds.To, f.Controls.Announced.Since, f.Controls.Last)
			imported[key] = times
			watched.Add(times)
		}
	}
	return &watched
}

// FilesOf lists the files of some recordings; see View.Files.
func FilesOf(views []*View) (files []File) {
	for _, v := range views {
		files = slices.AppendSeq(files, v.Files())
	}
	return files
}

// Witnessed returns all that other sites have seen of a recording.
func Witnessed(v *View) (all Witness) {
	for f := range v.Files() {
		for _, w := range f.Witnesses {
			all.Packets = append(all.Packets, w.Packets...)
			all.Watched = append(all.Watched, w.Watched...)
			all.Repeated = append(all.Repeated, w.Repeated...)
		}
	}
	return all
}

// PacketTimes returns the times of the first and the last packet of a recording, at any site. It does no I/O.
func PacketTimes(v *View) (t Times) {
	activity := v.Activity()
	t.Add(activity.FirstTime, activity.LastTime)
	for f := range v.Files() {
		t.Add(f.Controls.Announced.Since, f.Controls.Last)
	}
	for _, s := range Witnessed(v).Packets {
		t.Add(s.Time)
	}
	return t
}

// QuietOf returns the longest time between two packets of a recording's idle feed. 0 is unknown.
func QuietOf(v *View) time.Duration {
	var stored time.Duration
	v.locked(func(h *holdings) { stored = h.ledger.Quiet })
	return cmp.Or(stored, v.Info().Properties().Quiet)
}

// ReadSightings passes on the numbered heartbeats and ends of the lines. It returns the times
// in which any site has received those with the number end; see Witness.
func ReadSightings(ctx context.Context, v *View, end moldcast.Seq, use func(Sighting)) (repeated TimeSet, _ error) {
	const intervals = 5 // The first repetitions wait for the confirmation of the end, and are not stored.
	pause := moldcast.Stamp(intervals * max(QuietOf(v), time.Second))
	repeated.Add(Witnessed(v).Repeated...)
	for c := v.Controls(0); ctx.Err() == nil; {
		m, err := c.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return repeated, err
		}
		if m.Unnumbered || m.Kind == moldcast.Unsequenced || m.Line == moldcast.AnswerLine { // The time of a fetched end may be an estimate.
			continue
		}
		use(Sighting{First: m.Next, Next: m.Next, Time: m.Stamp, IsEnd: m.Kind == moldcast.End})
		if m.Next == end {
			repeated.Add(Times{From: m.Stamp - pause, To: m.Stamp})
		}
	}
	return repeated, ctx.Err()
}

// IsCaptured reports whether a capture has written the file.
func (f File) IsCaptured() bool { return len(f.Captures) > 0 || f.Clock != ledger.Clock{} }

// Between returns the outages that have a part between two times. A time of 0 is no limit.
func (all Outages) Between(from, to moldcast.Stamp) Outages {
	return slices.DeleteFunc(slices.Clone(all), func(o Outage) bool { return !o.overlaps(from, to) })
}

func (o Outage) overlaps(from, to moldcast.Stamp) bool {
	beginsInTime := to == 0 || moldcast.StampOf(o.From) < to
	return beginsInTime && moldcast.StampOf(o.To) > from
}

// Explain gives some holes the times of their neighbours. It returns the outages across which
// one of these holes or doubts lies.
func (v *View) Explain(holes []moldcast.Hole, doubts []moldcast.Doubt) Outages {
	ledger.AddTimes(&moldcast.Held{Holes: holes}, v.Coverage(), v.timeOf)
	return slices.DeleteFunc(OutagesOf(v), func(o Outage) bool {
		hasHole := slices.ContainsFunc(holes, func(h moldcast.Hole) bool {
			return h.Reason != moldcast.Damaged && o.overlaps(h.Before, h.After)
		})
		hasDiscontinuity := slices.ContainsFunc(doubts, func(d moldcast.Doubt) bool {
			return d.Reason == moldcast.Skipped && o.overlaps(v.timeOf(d.Range.First), v.timeOf(d.Range.Next-1))
		})
		return !hasHole && !hasDiscontinuity
	})
}
