// Package listing says what an archive holds, so that another one can fetch the difference.
// A recovery stream sends the same values as JSON; see package soup.
package listing

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

const maxRanges = 256 // of Recording.Held

// A Query selects the recordings of numbered feeds that were the newest of their channel, or received packets, within some time.
type Query struct {
	Channel string `json:"channel"` // includes its units; "" means all channels
	store.Times

	// Borders are the instants whose neighbouring packets are wanted, such as an open and a close.
	Borders []moldcast.Stamp `json:"borders,omitempty"`

	// IsBrief leaves out all packets, so that no message is read.
	IsBrief bool `json:"brief,omitempty"`

	Probe Probe `json:"probe,omitzero"` // Version 1.2 ignores it.
}

// A Recording is one entry of a list. Its Times are those of its first and its last packet.
type Recording struct {
	Channel string           `json:"channel"`
	Session moldcast.Session `json:"session"`
	Take    int              `json:"take"`
	Feed    moldcast.Feed    `json:"feed"`
	Quiet   time.Duration    `json:"quiet_ns,omitempty"` // see store.QuietOf
	Lines   []string         `json:"lines"`              // their groups
	store.Times

	// Extent has the messages that should be stored. After a late start, it begins with the lowest number that a packet has shown.
	Extent moldcast.Range   `json:"extent"`
	Held   []moldcast.Range `json:"held"`          // of very many holes, the smallest count as held
	End    moldcast.Seq     `json:"end,omitempty"` // of the End of Session

	Outages int `json:"outages,omitempty"` // of its own capture between its packets, and those that a later import has filled

	// Doubts has the ranges whose boundaries may divide two takes. Accepted doubts and faults count too.
	Doubts []moldcast.Range `json:"doubts,omitempty"`

	// Failovers are the doubts at which a running capture has seen another address continue with the next number.
	Failovers []moldcast.Doubt `json:"failovers,omitempty"`

	store.Witness

	// Relayed is set if a source of the channel has another clock; see Offered. Version 1.2 ignores it.
	Relayed *Relay `json:"relayed,omitempty"`

	Probed store.Sighting `json:"probed,omitzero"` // the answer to Query.Probe

	View *store.View `json:"-"` // nil in the list of another node

	wereLinesSilent bool // no stored packet of a line shows the last number; see addPackets
}

// A Relay has what the sources of a site have seen of a recording. Its times are those of their clocks.
type Relay struct {
	store.Witness

	// Samples are messages with these times, also those that the Witness leaves out. A site can tell by them whether the times are its own.
	Samples []store.Sighting `json:"samples,omitempty"`

	// Lowest and Highest enclose the offsets of these clocks from that of the site, in nanoseconds. They also enclose 0.
	Lowest  moldcast.Stamp `json:"lowest_offset_ns"`
	Highest moldcast.Stamp `json:"highest_offset_ns"`
}

// relayOf returns a Relay without a Witness. It is nil if all sources of some recordings have our clock.
func relayOf(views []*store.View) *Relay {
	var r Relay
	for _, v := range views {
		for _, o := range judge.Significant(store.SourceOffsets(v)) {
			r.Lowest = min(r.Lowest, moldcast.Stamp(o.Ahead))
			r.Highest = max(r.Highest, moldcast.Stamp(o.Ahead))
		}
	}
	if r.Lowest == r.Highest {
		return nil
	}
	return &r
}

// Ref names the recording in its archive.
func (r *Recording) Ref() store.Ref {
	return store.Ref{Channel: r.Channel, Session: r.Session, Take: r.Take}
}

// BaseChannel returns the channel without its unit.
func (r *Recording) BaseChannel() string {
	return store.Info{Channel: r.Channel, Feed: r.Feed.Name, Spec: r.Feed.Spec, Unit: r.Feed.Unit}.BaseChannel()
}

// Missing counts the messages of the extent that are not held.
func (r *Recording) Missing() uint64 { return r.Extent.Len() - moldcast.CountIn(r.Held, r.Extent) }

// Declared returns the bounds of the doubts that have a boundary of seqs, or the zero range.
func (r *Recording) Declared(seqs moldcast.Range) (bounds moldcast.Range) {
	for _, d := range r.Doubts {
		if d.Intersect(seqs).Len() > 1 {
			bounds = bounds.Span(d)
		}
	}
	return bounds
}

// Offered is All for another site. It leaves out the void and the pruned recordings.
//
// That site takes each time in a Witness for one of our clock. So if a source of a channel has another clock, all that
// we have learned from sources is listed apart. Otherwise a site could get its own times back, and use them to cover its outage.
func Offered(ctx context.Context, a *store.Archive, q Query) ([]*Recording, error) {
	all, err := describeAll(ctx, a, q, true)
	return slices.DeleteFunc(all, func(r *Recording) bool { return r.View.Activity().IsVoid() || r.View.Info().IsPruned() }), err
}

// All answers a query, in the order of the first packets.
func All(ctx context.Context, a *store.Archive, q Query) ([]*Recording, error) {
	return describeAll(ctx, a, q, false)
}

func describeAll(ctx context.Context, a *store.Archive, q Query, needsOneClock bool) (list []*Recording, err error) {
	infos, err := store.Around(a, q.Channel, q.From, q.To)
	if err != nil {
		return nil, err
	}
	var all []*Recording
	views := map[string][]*store.View{}
	for _, info := range infos {
		if info.In(cmp.Or(q.Channel, info.Channel)) && !info.IsRaw() {
			v := a.Loaded(info.Ref())
			views[info.Channel] = append(views[info.Channel], v)
			all = append(all, Describe(v))
		}
	}
	relays := map[string]*Relay{}
	for channel := range views {
		relays[channel] = relayOf(views[channel])
	}
	slices.SortStableFunc(all, func(a, b *Recording) int { return cmp.Compare(b.From, a.From) })
	next := map[string]moldcast.Stamp{} // when the following recording of each channel begins
	for _, r := range all {
		until := cmp.Or(next[r.Channel], q.To)
		if !r.View.Activity().IsVoid() {
			next[r.Channel] = r.From
		}
		if r.From == 0 || r.From > q.To || max(r.To, until) < q.From {
			continue
		}
		if relay := relays[r.Channel]; relay != nil && needsOneClock {
			r.Relayed = new(*relay)
		}
		if !q.IsBrief {
			if err := r.addPackets(ctx, slices.Concat(q.Borders, []moldcast.Stamp{until})); err != nil {
				return nil, err
			}
		}
		if !slices.ContainsFunc(r.View.Info().Doubts, moldcast.Doubt.IsOpenLoss) {
			r.addWatched(views[r.Channel], store.Times{From: r.From, To: min(until, q.To)})
		}
		if q.Probe.Recording == r.Ref().String() {
			r.Probed, err = LastReceived(ctx, r.View, q.Probe.Below)
			if err != nil {
				return nil, err
			}
		}
		list = append(list, r)
	}
	slices.Reverse(list)
	return list, nil
}

// addWatched follows addPackets. It takes all recordings of the channel, and the time in which r was the newest one.
func (r *Recording) addWatched(channel []*store.View, within store.Times) {
	watched := new(store.TimeSet)
	if !r.wereLinesSilent { // Otherwise they would not have shown another session.
		watched = store.WatchedHere(channel...)
	}
	if r.Relayed == nil {
		watched.Add(store.WatchedElsewhere(channel...)...)
	} else {
		r.Relayed.keepCertain(channel, within)
	}
	r.Watched = watched.Within(within)
}

// keepCertain sets the running times that hold on each clock, and drops each packet that an offset could move across an outage.
// The other site cannot tell our clock from those of our sources, so the times of one could cover an outage that the other shows.
func (r *Relay) keepCertain(channel []*store.View, within store.Times) {
	var certain store.TimeSet
	for _, t := range store.WatchedElsewhere(channel...) {
		certain.Add(store.Times{From: t.From - r.Lowest, To: t.To - r.Highest})
	}
	r.Watched = certain.Within(within)

	certain.Add(store.WatchedHere(channel...).Within(store.Times{To: store.Forever})...)
	mayCrossOutage := func(s store.Sighting) bool {
		return certain.Lacks(store.Times{From: s.Time - r.Highest, To: s.Time - r.Lowest})
	}
	r.Packets = slices.DeleteFunc(r.Packets, mayCrossOutage)
}

// Describe returns an entry without a Witness.
func Describe(v *store.View) *Recording {
	ref := v.Ref()
	r := &Recording{Channel: ref.Channel, Session: ref.Session, Take: ref.Take, Feed: v.Feed(), Lines: v.Groups(), Extent: v.Extent(), View: v}
	r.Outages = len(store.OutagesOf(v))
	r.Quiet = store.QuietOf(v)
	r.End, _ = v.Ended()
	r.Times = store.PacketTimes(v)
	var last moldcast.Stamp
	for f := range v.Files() {
		if len(f.Imports) > 0 && f.Bounds.From < last-moldcast.Stamp(moldcast.ClockSkew) { // Filling a hole may have ended its doubt.
			r.Outages++
		}
		last = max(last, f.Bounds.To)
	}
	var held moldcast.Set
	for _, seqs := range v.Coverage() {
		held.AddBounded(seqs, maxRanges)
	}
	r.Held = held.Ranges()
	r.addDoubts(v.Info())
	return r
}

func (r *Recording) addDoubts(info store.Info) {
	for _, d := range info.Doubts {
		if d.Reason != moldcast.Skipped {
			r.Doubts = append(r.Doubts, d.Range.Widen())
			continue
		}
		r.Doubts = append(r.Doubts, d.Range) // The lines have delivered both sides.
		if isFailover(r.View, d) {
			r.Failovers = append(r.Failovers, d)
		}
	}
	for _, f := range info.Faults {
		if !f.Unreadable { // Such messages are not delivered.
			r.Doubts = append(r.Doubts, cmp.Or(f.Seqs(), r.Extent).Widen())
		}
	}
}

func isFailover(v *store.View, d moldcast.Doubt) bool {
	senders := v.Senders()
	hasGoneBack := slices.ContainsFunc(senders.SeqRegressions, func(s moldcast.SeqRegression) bool { return s.Head >= d.Range.Next-1 })
	if d.Range.Len() != 2 || len(senders.Addrs) < 2 || hasGoneBack {
		return false
	}
	before, _ := store.TimeOf(v, d.Range.First) // After an error, the time is 0, at which nothing was running.
	return len(store.DowntimeOf(v).Between(before, d.Time-moldcast.Stamp(moldcast.ClockSkew))) == 0
}

// WasSilentBefore reports whether even the heartbeat of a recording was overdue at some time. It is false after a read error,
// and within 10 s of the first message, because not all heartbeats of a new take are stored.
func WasSilentBefore(ctx context.Context, v *store.View, at moldcast.Stamp) bool {
	if began := cmp.Or(v.Activity().FirstTime, at); time.Duration(at-began) < 10*time.Second {
		return false
	}
	r := Describe(v)
	err := r.addPackets(ctx, []moldcast.Stamp{at})
	since := at - moldcast.Stamp(max(r.Quiet, time.Second)+moldcast.ClockSkew)
	return err == nil && !slices.ContainsFunc(r.Packets, func(s store.Sighting) bool { return since <= s.Time && s.Time < at })
}

// addPackets finds the packets of the lines next to some instants.
func (r *Recording) addPackets(ctx context.Context, instants []moldcast.Stamp) error {
	v := r.View
	ours := newEvidence(instants)
	others := ours
	if r.Relayed != nil {
		others = newEvidence(instants)
	}
	held, own := moldcast.SetOf(r.Held), OwnTimes(v)
	seqs := []moldcast.Seq{held.Bounds().First, held.Bounds().Next - 1, own.Bounds().First, own.Bounds().Next - 1}
	for _, at := range instants {
		q, _ := store.SeqAt(v, 0, at) // Any other message is true evidence too.
		seqs = append(seqs, q-1, q)
	}
	for _, q := range seqs {
		p, err := v.Cursor(q).Next()
		seen := store.Sighting{First: p.First, Next: p.Range().Next, Time: p.Time}
		switch {
		case err != nil, p.Flags&moldcast.Repaired != 0:
		case own.Contains(p.First):
			ours.add(seen)
		default:
			others.add(seen)
		}
	}
	var err error
	ours.repeated, err = store.ReadSightings(ctx, v, r.End, func(s store.Sighting, _ uint64) { ours.add(s) })
	r.wereLinesSilent = max(ours.highest, others.highest) < r.Extent.Next
	witnessed := store.Witnessed(v)
	for _, s := range witnessed.Packets {
		others.add(s)
	}
	others.repeated.Add(witnessed.Repeated...)

	before := store.Times{From: r.From - moldcast.Stamp(3*max(r.Quiet, time.Second)), To: r.From}
	if hasStartedLate := store.Watched(v).Lacks(before); hasStartedLate {
		lowest := min(cmp.Or(held.Bounds().First, r.Extent.Next), ours.lowest.First, others.lowest.First)
		r.Extent.First = max(r.Extent.First, lowest)
	}
	r.Witness = ours.witness(r.Times)
	if r.Relayed != nil {
		r.Relayed.Witness = others.witness(r.Times)
		r.Relayed.Samples = others.messages.Packets()
	}
	return err
}

// An evidence collects what some lines have delivered of one recording. It keeps heartbeats and ends apart
// from the messages and from each other, because they show less: another session may run beside them.
type evidence struct {
	messages, heartbeats, ends *ledger.Nearest

	lowest   store.Sighting // A verdict needs message 1, which is not the earliest packet if a clock was wrong.
	highest  moldcast.Seq
	repeated store.TimeSet
}

func newEvidence(instants []moldcast.Stamp) *evidence {
	return &evidence{
		messages: ledger.NewNearest(instants...), heartbeats: ledger.NewNearest(instants...), ends: ledger.NewNearest(instants...),
		lowest: store.Sighting{First: ledger.MaxSeq},
	}
}

func (e *evidence) add(s store.Sighting) {
	switch {
	case s.IsEnd:
		e.ends.Add(s)
	case s.Seqs().Empty():
		e.heartbeats.Add(s)
	default:
		e.messages.Add(s)
	}
	if s.First < e.lowest.First {
		e.lowest = s
	}
	e.highest = max(e.highest, s.Next)
}

// witness takes the times of the recording.
func (e *evidence) witness(within store.Times) store.Witness {
	packets := slices.Concat(e.messages.Packets(), e.heartbeats.Packets(), e.ends.Packets())
	if e.lowest.Time != 0 && !slices.Contains(packets, e.lowest) {
		packets = append(packets, e.lowest)
	}
	return store.Witness{Packets: packets, Repeated: e.repeated.Within(within)}
}
