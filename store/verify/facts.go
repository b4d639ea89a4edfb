package verify

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
)

// This file reads the facts of a subject from the archive.

// load loads the recordings of some subjects, and then drops the neighbours that have no packet on the date.
func load(a *store.Archive, subjects ...*subject) error {
	var refs []store.Ref
	for _, s := range subjects {
		refs = append(append(refs, s.takes...), s.allUnits...)
	}
	refs = slices.DeleteFunc(refs, func(ref store.Ref) bool { return !a.Loaded(ref).Activity().Blank })
	if len(refs) > 0 {
		if err := a.TakeInventory(refs...); err != nil {
			return err
		}
	}
	const margin = judge.LongestPause // A change of take may lie across midnight.
	for _, s := range subjects {
		s.takes = slices.DeleteFunc(s.takes, func(ref store.Ref) bool {
			packets, date := store.PacketTimes(a.Loaded(ref)), s.facts.Date
			isNear := packets.From-margin < date.To && date.From-margin <= packets.To
			return !isNear && !slices.Contains(s.onDate, ref)
		})
	}
	return nil
}

// A factReader judges subjects whose recordings are loaded.
type factReader struct {
	archive  *store.Archive
	channels map[string][]*store.View    // all loaded recordings, by the channel with its unit
	verified map[store.Ref]store.Summary // Unlike those of a View, their faults have remedies.
}

func newFactReader(a *store.Archive, verified []Recording) *factReader {
	r := &factReader{archive: a, channels: map[string][]*store.View{}, verified: map[store.Ref]store.Summary{}}
	for _, v := range a.Views() {
		r.channels[v.Ref().Channel] = append(r.channels[v.Ref().Channel], v)
	}
	for _, recording := range verified {
		r.verified[recording.Ref()] = recording.Summary
	}
	return r
}

func (r *factReader) summaryOf(v *store.View) store.Summary {
	if summary, isVerified := r.verified[v.Ref()]; isVerified {
		return summary
	}
	return v.Summary()
}

func (r *factReader) views(refs []store.Ref) (views []*store.View) {
	for _, ref := range refs {
		views = append(views, r.archive.Loaded(ref))
	}
	return views
}

// judge reads the facts of a subject, and sets its result.
func (r *factReader) judge(ctx context.Context, s *subject) error {
	facts, err := r.read(ctx, s)
	if err != nil {
		return err
	}
	result := judge.Day(facts)
	for _, clock := range result.Trusted {
		s.day.TrustedClocks = append(s.day.TrustedClocks, ownersOf(clock, r.views(s.takes))...)
	}
	facts.Hours = result.Hours
	r.setResult(s, facts, result)
	return nil
}

func (r *factReader) read(ctx context.Context, s *subject) (judge.Facts, error) {
	f := s.facts
	takes := r.views(s.takes)
	f.Lines = r.linesOf(s)
	f.HasUncomparedPeer = len(uncomparedPeers(takes)) > 0
	f.IsImported = !slices.ContainsFunc(takes, isCaptured)
	if f.IsImported {
		addFileTimes(&f, takes, r.views(s.allUnits))
	} else {
		addRunningTimes(&f, r.channels[s.day.Channel])
	}
	borders := []moldcast.Stamp{f.Date.From, f.Usual.From, f.Hours.From, f.OtherHours.From, f.OtherHours.To, f.Hours.To, f.Usual.To, f.Date.To}
	for _, stop := range f.Stops {
		borders = append(borders, stop.From+1)
	}
	for _, v := range takes {
		packets, err := readPackets(ctx, v, borders)
		if err != nil {
			return f, err
		}
		summary := r.summaryOf(v)
		t := judge.Take{
			Contents: contentsOf(v, summary), OnDate: slices.Contains(s.onDate, v.Ref()), InHours: slices.Contains(s.inHours, v.Ref()),
			Seqs:     moldcast.Range{First: moldcast.Seq(summary.NeverRecorded + 1), Next: packets.next},
			HasEnded: summary.HasEnd, Heartbeat: store.QuietOf(v), Refused: refusalsOf(v),
			Packets: packets.list(), Repeated: packets.repeated.Within(store.Times{To: store.Forever}),
		}
		t.IsUnsynced = !s.hasHours() && (summary.Unsynced || v.Sealed().IsPending)
		f.Takes = append(f.Takes, t)
		f.Offsets = slices.Concat(f.Offsets, packets.venue.offsets, sourceOffsets(v), nodeOffsets(v))
	}
	return f, nil
}

func contentsOf(v *store.View, s store.Summary) judge.Contents {
	return judge.Contents{
		Holes: v.Holes(), Doubts: s.Doubts, Faults: s.Faults, Pruned: v.Pruned(),
		IsUnreadable: s.Fault != "" && len(s.Faults) == 0, LostPackets: s.UnsequencedLost, IsRaw: s.IsRaw(),
	}
}

// refusalsOf returns the last message that each journal has refused.
func refusalsOf(v *store.View) (refused []store.Sighting) {
	for f := range v.Files() {
		if f.Facts != nil && f.Facts.Refused > 0 {
			refused = append(refused, store.Sighting{First: f.Facts.Refused - 1, Next: f.Facts.Refused, Time: f.Facts.RefusedTime})
		}
	}
	return refused
}

// isCaptured reports whether a recording is from a capture, ours or that of a source.
func isCaptured(v *store.View) bool {
	files := slices.Collect(v.Files())
	isImported := slices.ContainsFunc(files, func(f store.File) bool { return len(f.Imports) > 0 })
	return slices.ContainsFunc(files, store.File.IsCaptured) || !isImported && len(store.Witnessed(v).Packets) > 0
}

// addRunningTimes adds when the captures of a channel were running, and how ours have stopped.
func addRunningTimes(f *judge.Facts, channel []*store.View) {
	f.Watched = store.Watched(channel...).Within(store.Times{To: store.Forever})
	f.IsRunning = slices.ContainsFunc(channel, func(v *store.View) bool { return v.Activity().Writing })
	for _, o := range store.DowntimeOf(channel...) {
		times := store.Times{From: moldcast.StampOf(o.From), To: moldcast.StampOf(o.To)}
		switch {
		case !o.IsOpen:
			addStop(f, judge.Stop{Times: times, IsOrderly: o.IsOrderly})
		case f.IsRunning && times.From > 0: // A capture stores a sign of life only once a minute.
			f.Watched = append(f.Watched, times)
		}
	}
}

func addStop(f *judge.Facts, stop judge.Stop) {
	const margin = moldcast.Stamp(time.Hour) // The packets next to a stop may be of another date.
	if f.Kind == judge.DateWithHours && stop.From-margin < f.Date.To && f.Date.From-margin < stop.To {
		f.Stops = append(f.Stops, stop)
	}
}

// addFileTimes adds the times within imported files. Whoever has written them has stopped between two files.
func addFileTimes(f *judge.Facts, takes, allUnits []*store.View) {
	f.Watched = store.Watched(slices.Concat(takes, allUnits)...).Within(store.Times{To: store.Forever})
	for _, v := range takes {
		var imported moldcast.Set
		for file := range v.Files() {
			for _, fill := range file.Imports {
				imported.Add(fill.Seqs())
			}
		}
		for _, between := range imported.Missing(imported.Bounds()) {
			pause := longestPause(v, between)
			isRotation := pause.To-pause.From <= judge.Silence(store.QuietOf(v))
			addStop(f, judge.Stop{Times: pause, IsOrderly: !isRotation})
		}
	}
}

// longestPause returns the longest time without a packet between the two neighbours of a range. It is zero after an error.
func longestPause(v *store.View, r moldcast.Range) (longest store.Times) {
	before, errBefore := v.Cursor(r.First - 1).Next()
	after, errAfter := v.Cursor(r.Next).Next()
	if errBefore != nil || errAfter != nil {
		return longest
	}
	for c, last := v.Controls(r.First), before.Time; last < after.Time; {
		m, err := c.Next()
		if err != nil {
			m.Stamp = after.Time
		}
		if at := min(m.Stamp, after.Time); at-last > longest.To-longest.From {
			longest = store.Times{From: last, To: at}
		}
		last = max(last, m.Stamp)
	}
	return longest
}

// sourceOffsets returns what repairs and imports have measured.
func sourceOffsets(v *store.View) (offsets []judge.Offset) {
	for f := range v.Files() {
		for _, w := range f.Witnesses {
			if w.Offset != nil {
				offsets = append(offsets, judge.Offset{Clock: judge.PeerClock, Ahead: time.Duration(*w.Offset)})
			}
		}
	}
	return offsets
}

// nodeOffsets compares the clocks of the nodes that have uploaded one recording. Any packet may have the time of either.
func nodeOffsets(v *store.View) (offsets []judge.Offset) {
	parts := v.Parts()
	for i := 1; i < len(parts); i++ {
		first, other := parts[0].View, parts[i].View
		common := first.Extent().Intersect(other.Extent())
		for _, q := range []moldcast.Seq{common.First, common.Next - 1} {
			x, errFirst := first.Cursor(q).Next()
			y, errOther := other.Cursor(q).Next()
			if errFirst == nil && errOther == nil && (x.Flags|y.Flags)&moldcast.Repaired == 0 && common.Contains(q) {
				ahead := time.Duration(y.Time - x.Time)
				offsets = append(offsets, judge.Offset{Ahead: ahead}, judge.Offset{Ahead: -ahead})
			}
		}
	}
	return offsets
}

// uncomparedPeers names the sources that have listed packets, and whose clocks were never measured.
func uncomparedPeers(takes []*store.View) []string {
	var names []string
	isCompared := map[string]bool{}
	for _, f := range store.FilesOf(takes) {
		for _, w := range f.Witnesses {
			names = append(names, w.Source)
			isCompared[w.Source] = isCompared[w.Source] || w.Offset != nil
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return isCompared[name] })
}

// ownersOf names whose clock has given times to some recordings.
func ownersOf(clock judge.Clock, takes []*store.View) (names []string) {
	if clock == judge.VenueClock {
		return []string{"the venue"}
	}
	if peers := uncomparedPeers(takes); len(peers) > 0 {
		return peers
	}
	for _, f := range store.FilesOf(takes) {
		for _, fill := range slices.Concat(f.Fills, f.Imports) {
			names = append(names, fill.Source)
		}
	}
	if len(names) == 0 {
		return []string{"a recovery stream"}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// A storedLine is what a capture stores about one line in store.CaptureInfo.Stats.
type storedLine struct {
	Line    string `json:"line"`
	Addr    string `json:"addr"`
	Standby bool   `json:"standby"`
	Packets uint64 `json:"packets"`
}

func (l storedLine) String() string { return fmt.Sprintf("%s (%s)", l.Line, l.Addr) }

// linesOf returns judge.Facts.Lines. For a capture, they are those that were configured at the close.
func (r *factReader) linesOf(s *subject) (lines []judge.Line) {
	units := r.views(s.allUnits)
	if s.hasUnitsKey || len(units) == 0 || units[0].Info().Properties().Covers != feed.CoversUnit {
		return nil
	}
	isUsed := map[string]bool{}
	var newest time.Time
	var captured []storedLine
	isStandby := map[string]bool{} // has each line
	for _, f := range store.FilesOf(units) {
		for _, fill := range f.Imports {
			for line := range strings.FieldsSeq(fill.Lines) {
				group, hasOption := strings.CutSuffix(line, ",standby")
				isStandby[group] = hasOption
			}
			for _, group := range f.View.Groups() { // An import lists only the groups that have delivered.
				isUsed[group] = true
			}
		}
		for _, c := range f.Captures {
			var stats struct{ Lines []storedLine }
			_ = json.Unmarshal(c.Stats, &stats) // The archive stores only valid JSON.
			for _, l := range stats.Lines {
				isUsed[l.String()] = isUsed[l.String()] || l.Packets > 0
			}
			if c.Began.After(newest) && stampOf(c.Began) < cmp.Or(s.facts.Hours.To, s.facts.Date.To) {
				newest, captured = c.Began, stats.Lines
			}
		}
	}
	if len(captured) > 0 {
		clear(isStandby) // An import has only filled the holes of these lines.
	}
	for _, l := range captured {
		isStandby[l.String()] = l.Standby
	}
	for _, name := range slices.Sorted(maps.Keys(isStandby)) {
		lines = append(lines, judge.Line{Name: name, IsStandby: isStandby[name], HasDelivered: isUsed[name]})
	}
	return lines
}
