package verify

import (
	"bytes"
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
	"github.com/moldtape/moldtape/store/internal/uptime"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/span"
)

// Package judge decides whether a day is complete. It is pure, so that its rules can be tested with timelines, and gets all
// that it needs as judge.Facts. This file collects these facts from the archive: the holes and doubts of each take, the packets
// near the open and the close, the times at which captures ran, and the lines.
//
// A subject is what one verdict is about: one channel on one date, or in one period. A take is one recording, which is one run
// of a sender's sequence numbers. A hole is a range of missing messages, and a doubt is a possible restart or a loss of unknown
// size. Some feeds are divided into units, which are judged like channels. Nothing here decides a verdict.
//
// A subject arrives with the facts of the calendar in s.facts, and with lists of recordings. s.takes may have a packet on the date,
// s.onDate and s.inHours are those of them that reach the date and its trading hours, and s.allUnits are those of all units of the
// channel. The result goes to s.day.
//
// The clocks of two sites differ, so each time comes with its judge.Clock. The owner of a clock is our capture (judge.Us), another
// site (judge.Peer) or the venue. An offset is the measured difference between two clocks.

// load loads the recordings of some subjects. Their takes include the recordings before and after the date, whose heartbeats
// may lie on it. Only a loaded recording shows the times of those, so load then drops the neighbours that have no packet near
// the date.
func load(a *store.Archive, all *store.Recordings, subjects ...*subject) error {
	var refs []store.Ref
	for _, s := range subjects {
		refs = append(append(refs, s.takes...), s.allUnits...)
	}
	refs = slices.DeleteFunc(refs, func(ref store.Ref) bool { return all.View(ref) != nil })
	if len(refs) > 0 {
		added, err := a.Load(store.Query{Refs: refs})
		if err != nil {
			return err
		}
		all.Add(added.Views...)
	}
	const margin = judge.LongestPause // A change of take may lie across midnight.
	for _, s := range subjects {
		s.takes = slices.DeleteFunc(s.takes, func(ref store.Ref) bool {
			packets, date := all.View(ref).PacketTimes(), s.facts.Date
			isNear := packets.From-margin < date.To && date.From-margin <= packets.To
			return !isNear && !slices.Contains(s.onDate, ref)
		})
	}
	return nil
}

// A factReader judges subjects whose recordings are loaded.
type factReader struct {
	archive  *store.Archive
	all      store.Recordings
	channels map[string][]*store.View    // all loaded recordings, by the channel with its unit
	verified map[store.Ref]store.Summary // the results of this verification, whose faults also say how a repair can end them
}

func newFactReader(a *store.Archive, all store.Recordings, verified []Recording) *factReader {
	r := &factReader{archive: a, all: all, channels: map[string][]*store.View{}, verified: map[store.Ref]store.Summary{}}
	for _, v := range all.Views {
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
		views = append(views, r.all.View(ref))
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
	// The report names the clocks on which the verdict relies. ownersOf returns the names that a user knows them by.
	for _, clock := range result.Trusted {
		s.day.TrustedClocks = append(s.day.TrustedClocks, ownersOf(clock, r.views(s.takes))...)
	}
	s.day.TrustedClocks = slices.Compact(slices.Sorted(slices.Values(s.day.TrustedClocks)))
	facts.Hours = result.Hours
	r.setResult(s, facts, result)
	return nil
}

// read completes the facts of a subject, which so far has only those of the calendar.
func (r *factReader) read(ctx context.Context, s *subject) (judge.Facts, error) {
	f := s.facts
	takes := r.views(s.takes)
	f.Lines = r.linesOf(s)
	f.HasUncomparedPeer = len(uncomparedPeers(takes)) > 0
	f.IsImported = !slices.ContainsFunc(takes, listing.IsCaptured)
	if f.IsImported {
		// Without a capture, the clock of the first imported file counts as ours, and that of any other file as a peer's.
		f.Watched = watchedElsewhere(slices.Concat(takes, r.views(s.allUnits)), judge.Us, judge.Peer)
		f.BetweenFiles = pausesBetweenFiles(takes)
	} else {
		channel := r.channels[s.day.Channel]
		f.Watched = watchedElsewhere(channel, judge.Peer)
		f.Restarts = restartsElsewhere(channel)
		f.Processes = store.ProcessesOf(channel...)
		f.IsRunning = slices.ContainsFunc(channel, func(v *store.View) bool { return v.Activity().Writing })
	}
	for _, v := range takes {
		summary := r.summaryOf(v)
		t := judge.Take{
			Contents: contentsOf(v, summary), OnDate: slices.Contains(s.onDate, v.Ref()), InHours: slices.Contains(s.inHours, v.Ref()),
			Seqs:     moldcast.Range{First: moldcast.Seq(summary.NeverRecorded + 1), Next: v.Extent().Next},
			HasEnded: summary.HasEnd, Heartbeat: v.Quiet(), Refused: refusalsOf(v),
		}
		// A recording that is judged whole cannot be complete while messages are not yet durable, or not yet uploaded.
		t.IsUnsynced = !s.hasHours() && (summary.Unsynced || v.Sealed().IsPending)
		if f.Kind == judge.DateWithHours {
			t.Estimated = estimatedSides(v, f.Date)
			t.IsStoredTwice = t.OnDate && slices.ContainsFunc(r.views(s.onDate), func(o *store.View) bool { return repeats(v, o) })
			s.day.IsStoredTwice = s.day.IsStoredTwice || t.IsStoredTwice
		}
		if err := addTake(ctx, &f, t, v); err != nil {
			return f, err
		}
	}
	return f, nil
}

// addTake adds a take with its packets and offsets. In a bucket, it reads the copy of each node alone, because each has its own clock.
func addTake(ctx context.Context, f *judge.Facts, t judge.Take, v *store.View) error {
	parts := listing.PartsOf(v)
	for _, part := range parts {
		s := &sample{whole: v, view: part.View, node: part.Node, next: t.Seqs.Next}
		if err := s.read(ctx, bordersOf(*f, part.Node)); err != nil {
			return err
		}
		t.Packets = append(t.Packets, s.list()...)
		t.Repeated = append(t.Repeated, s.repeated...)
		t.Awaited = append(t.Awaited, s.awaited...)
		for _, ahead := range s.venue.offsets {
			f.Offsets = append(f.Offsets, judge.Offset{Clock: s.clockOf(judge.Venue), Base: s.node, Ahead: ahead})
		}
	}
	between, err := listing.OffsetsBetween(ctx, parts)
	for _, w := range between {
		f.Offsets = append(f.Offsets, offsetOf("", w))
	}
	f.Offsets = append(f.Offsets, storedOffsets(v)...)
	f.Takes = append(f.Takes, t)
	return err
}

// bordersOf returns the times that matter for a verdict: the ends of the date and of the hours, and each stop of the node's
// capture. The verdict needs the packets just before and after each of them.
func bordersOf(f judge.Facts, node string) []moldcast.Stamp {
	borders := []moldcast.Stamp{f.Date.From, f.Usual.From, f.Hours.From, f.OtherHours.From, f.OtherHours.To, f.Hours.To, f.Usual.To, f.Date.To}
	f.Processes = slices.DeleteFunc(slices.Clone(f.Processes), func(p uptime.Process) bool { return p.Node != node })
	for _, stop := range f.Stops() {
		borders = append(borders, stop.From+1) // A packet at stop.From itself still precedes the stop.
	}
	return borders
}

func contentsOf(v *store.View, s store.Summary) judge.Contents {
	return judge.Contents{
		Holes: v.Holes(), Doubts: s.Doubts, Faults: s.Faults, Pruned: v.Pruned(),
		IsUnreadable: s.Fault != "" && len(s.Faults) == 0, LostPackets: s.UnsequencedLost, IsRaw: s.IsRaw() || s.IsFixture,
	}
}

// repeats reports whether two recordings hold the same messages, so that a replay of their date would send them twice. That is
// the case while a repair replaces a recording. It compares the first and the last number that both hold.
//
// Two different takes may begin with equal messages, so near the beginning the times must agree too. Beyond
// moldcast.LongestAlike the bytes decide alone, because a time may be an estimate, or come from a wrong clock.
// They also decide if the last common message was fetched: no message then differs, and an estimate cannot show two takes.
func repeats(v, other *store.View) bool {
	if v == other || v.Activity().IsVoid() || other.Activity().IsVoid() {
		return false
	}
	common, inOther := moldcast.SetOf(v.Coverage()), moldcast.SetOf(other.Coverage())
	for _, r := range inOther.Missing(v.Coverage()...) {
		common.Remove(r)
	}
	last := common.Bounds().Next - 1
	isEqual := func(q moldcast.Seq) bool {
		a, errA := v.Cursor(q).Next()
		b, errB := other.Cursor(q).Next()
		isSimultaneous := time.Duration(a.Time-b.Time).Abs() <= moldcast.ClockSkew
		isFetched := (a.Flags|b.Flags)&moldcast.Repaired != 0
		needsNoTime := q > moldcast.LongestAlike || q == last && isFetched
		return errA == nil && errB == nil && (isSimultaneous || needsNoTime) && bytes.Equal(a.Msgs.Next(), b.Msgs.Next())
	}
	return common.Len() > 0 && (isEqual(common.Bounds().First) || isEqual(last))
}

// estimatedSides returns the messages before or after a date that may belong to it, for judge.Take.Estimated. A fetched message
// may have only an estimated time. So if the message just outside the date was fetched, that border is uncertain.
func estimatedSides(v *store.View, date store.Times) (sides []moldcast.Range) {
	isFetched := func(q moldcast.Seq) bool {
		p, err := v.Cursor(q).Next()
		return err == nil && p.First == q && p.Flags&moldcast.Repaired != 0
	}
	selected, _ := span.SeqsBetween(v, date) // Reading the packets of the take reports an error.

	// Without a selected message, the date has no border to check, and its replay leaves out every message.
	if selected.Empty() {
		return []moldcast.Range{v.Extent()}
	}
	if isFetched(selected.First - 1) {
		sides = append(sides, moldcast.Range{First: v.Extent().First, Next: selected.First})
	}
	if isFetched(selected.Next) {
		sides = append(sides, moldcast.Range{First: selected.Next, Next: v.Extent().Next})
	}
	return sides
}

// refusalsOf returns the last message that each file of a recording has noted as refused, because the disk could not take it.
func refusalsOf(v *store.View) (refused []store.Observation) {
	for f := range v.Files() {
		if f.Facts != nil && f.Facts.Refused > 0 { // Refused is the number after that message.
			refused = append(refused, store.Observation{First: f.Facts.Refused - 1, Next: f.Facts.Refused, Time: f.Facts.RefusedTime})
		}
	}
	return refused
}

// watchedElsewhere returns the periods in which another site or the writer of an imported file was listening, for
// judge.Facts.Watched. The times of imported files count once for each owner whose clock they may have.
func watchedElsewhere(views []*store.View, ownersOfFiles ...judge.Owner) (watched []judge.Period) {
	for node, w := range store.Witnesses(views...) {
		watched = append(watched, periodsOf(w.Watched, clockOf(node, w))...)
	}
	for node, files := range store.FilesByNode(views...) {
		for _, owner := range ownersOfFiles {
			watched = append(watched, periodsOf(store.ImportedTimes(files), judge.Clock{Node: node, Owner: owner})...)
		}
	}
	return watched
}

func periodsOf(times []store.Times, clock judge.Clock) (periods []judge.Period) {
	for _, t := range times {
		periods = append(periods, judge.Period{Times: t, Clock: clock})
	}
	return periods
}

// pausesBetweenFiles returns the pauses in which messages are missing between two imported files, for judge.Facts.BetweenFiles.
// A long pause counts as an orderly stop of whoever wrote the files. A short one is only the rotation of a file, which excuses
// no loss.
func pausesBetweenFiles(takes []*store.View) (stops []uptime.Outage) {
	for _, v := range takes {
		var imported moldcast.Set
		for file := range v.Files() {
			for _, fill := range file.Imports {
				imported.Add(fill.Seqs())
			}
		}
		for _, between := range imported.Missing(imported.Bounds()) {
			pause := longestPause(v, between)
			isRotation := pause.To-pause.From <= judge.Silence(v.Quiet())
			stops = append(stops, uptime.Outage{Times: pause, IsOrderly: !isRotation})
		}
	}
	return stops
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
		if err != nil { // No heartbeat is left, so the last pause ends with the message after the range.
			m.Stamp = after.Time
		}
		if at := min(m.Stamp, after.Time); at-last > longest.To-longest.From {
			longest = store.Times{From: last, To: at}
		}
		last = max(last, m.Stamp)
	}
	return longest
}

// A storedLine is what a capture stores about one line in store.CaptureInfo.Stats.
type storedLine struct {
	Line    string `json:"line"`
	Addr    string `json:"addr"`
	Standby bool   `json:"standby"`
	Packets uint64 `json:"packets"`
}

func (l storedLine) String() string { return fmt.Sprintf("%s (%s)", l.Line, l.Addr) }

// linesOf returns the lines of a feed with units, and whether each has delivered a packet, for judge.Facts.Lines. A line that
// never has may carry a unit of which we know nothing. The result is empty if the configuration lists the units. For a
// capture, the lines are those that were configured at the close.
func (r *factReader) linesOf(s *subject) (lines []judge.Line) {
	units := r.views(s.allUnits)
	if s.hasUnitsKey || len(units) == 0 || units[0].Info().Properties().Covers != feed.CoversUnit {
		return nil
	}
	isUsed := map[string]bool{}
	var newest time.Time           // the start of the last capture before the close
	var captured []storedLine      // the lines of that capture
	isStandby := map[string]bool{} // has an entry for each line of the result
	for _, f := range store.FilesOf(units) {
		for _, fill := range f.Imports {
			for line := range strings.FieldsSeq(fill.Lines) { // as in "239.1.1.1:26400 239.1.1.2:26400,standby"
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
