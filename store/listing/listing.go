// Package listing describes what an archive holds, so that another site can fetch what it lacks. A repair lists its own
// archive and its source, pairs the recordings of the two lists, and copies the difference. A recovery stream sends the same
// values as JSON (see package soup), so other versions of the program read them.
//
// Besides the stored messages, an entry has:
//
//   - doubts: ranges in which the sender may have restarted unseen, so that two takes (runs of its numbers) may be mixed;
//   - witnesses: when the capture of a site was running, and which packets it has received next to some instants. They let
//     the other site prove that it has missed nothing during its own outage. evidence.go collects them.
package listing

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// maxRanges limits Recording.Held and Witness.Timed, so that an entry stays small.
const maxRanges = 256

// A Query selects the recordings of numbered feeds that were the newest of their channel, or received packets, within some time.
type Query struct {
	Channel string `json:"channel"` // includes its units; "" means all channels
	store.Times

	// Borders are the instants whose neighbouring packets are wanted, such as an open and a close.
	Borders []moldcast.Stamp `json:"borders,omitempty"`

	// IsBrief leaves out all packets, so that no message is read.
	IsBrief bool `json:"brief,omitempty"`

	// Probe requests the time of one message, with which two sites compare their clocks.
	Probe Probe `json:"probe,omitzero"`
}

// A Recording is one entry of a list. Its Times are those of its first and its last packet.
type Recording struct {
	Channel string           `json:"channel"`
	Session moldcast.Session `json:"session"`
	Take    int              `json:"take"`
	Feed    moldcast.Feed    `json:"feed"`
	Quiet   time.Duration    `json:"quiet_ns,omitempty"` // the heartbeat interval of the feed, or 0
	Lines   []string         `json:"lines"`              // the multicast group of each line
	store.Times

	Period moldcast.Period `json:"period,omitzero"` // in which it has begun

	// Extent has the messages that should be stored. After a late start, it begins with the lowest number that a packet has shown.
	Extent moldcast.Range   `json:"extent"`
	Held   []moldcast.Range `json:"held"`          // the stored messages; beyond maxRanges, the smallest holes count as held
	End    moldcast.Seq     `json:"end,omitempty"` // the number in the End of Session, or 0

	CopyOf string `json:"copy_of,omitempty"` // the origin, if a repair has created this recording as a copy
	Bytes  uint64 `json:"bytes,omitempty"`   // of its files

	// IsAllNumbered says that it has no unsequenced packet, so that equal messages show an equal recording.
	IsAllNumbered bool `json:"all_numbered,omitempty"`

	// Outages counts how often its own capture was down between its packets, even if a later import has filled the hole.
	Outages int `json:"outages,omitempty"`

	// Doubts has the ranges whose boundaries may divide two takes. Accepted doubts and faults count too.
	Doubts []moldcast.Range `json:"doubts,omitempty"`

	// Inherited are the conflicts (two senders may be mixed) and the losses of unknown size. They concern more than the
	// boundaries of their ranges, so a site that copies the recording stores them as they are.
	Inherited []moldcast.Doubt `json:"inherited,omitempty"`

	// Failovers are the doubts at which a running capture has seen another address continue with the next number.
	Failovers []moldcast.Doubt `json:"failovers,omitempty"`

	// Bridgeable are the doubts that are caused only by missing packets, so the packets of another site may end them.
	Bridgeable []moldcast.Range `json:"bridgeable,omitempty"`

	Senders []netip.Addr `json:"senders,omitempty"` // the addresses from which its lines have delivered the take

	// Witness is what the listing site has seen itself. For a bucket, that is its first node.
	store.Witness

	// Relayed has one entry for each other site whose evidence the archive holds, and one for each offset.
	Relayed []store.Witness `json:"relayed,omitempty"`

	Probed store.Observation `json:"probed,omitzero"` // the answer to Query.Probe

	View *store.View `json:"-"` // nil in the list of another node
}

// Witnesses returns Witness and Relayed as one list.
func (r *Recording) Witnesses() []store.Witness {
	return append([]store.Witness{r.Witness}, r.Relayed...)
}

// Witnessed returns what any site has seen. Its times may be those of several clocks.
func (r *Recording) Witnessed() (all store.Witness) {
	for _, w := range r.Witnesses() {
		all.Include(w)
	}
	return all
}

// Ref names the recording in its archive.
func (r *Recording) Ref() store.Ref {
	return store.Ref{Channel: r.Channel, Session: r.Session, Take: r.Take}
}

// SharesPeriodWith reports whether the calendar expects one session for two recordings. The period of one of them suffices,
// because an older recording has none.
func (r *Recording) SharesPeriodWith(o *Recording) bool {
	reaches := func(r *Recording, p moldcast.Period) bool { return r.From < p.To && p.From <= r.To }
	return reaches(r, o.Period) || reaches(o, r.Period)
}

// PeriodBegan returns the beginning of the period of r, or 0. It is at most a week before r, because a name has no beginning.
func (r *Recording) PeriodBegan() moldcast.Stamp {
	if r.Period == (moldcast.Period{}) || r.From == 0 {
		return 0
	}
	return max(r.Period.From, r.From-moldcast.Stamp(7*24*time.Hour))
}

// BaseChannel returns the channel without its unit, such as "cboe" for "cboe.3".
func (r *Recording) BaseChannel() string {
	return store.Info{Channel: r.Channel, Feed: r.Feed.Name, Spec: r.Feed.Spec, Unit: r.Feed.Unit}.BaseChannel()
}

// PartMark marks a CopyOf of the form "ORIGIN from SEQ"; see IsPart.
const PartMark = " from "

// IsPart reports whether a site has split these messages off a mixed recording, and has found no take for them.
func (r *Recording) IsPart() bool { return strings.Contains(r.CopyOf, PartMark) }

// Missing counts the messages of the extent that are not held.
func (r *Recording) Missing() uint64 { return r.Extent.Len() - moldcast.CountIn(r.Held, r.Extent) }

// Declared returns the smallest range that includes each doubt about a boundary between two messages of seqs. Without such a
// doubt, it returns the zero range.
func (r *Recording) Declared(seqs moldcast.Range) (bounds moldcast.Range) {
	for _, d := range r.Doubts {
		if d.Intersect(seqs).Len() > 1 {
			bounds = bounds.Span(d)
		}
	}
	return bounds
}

// Runs divides the stored messages wherever the take may change: at both ends of each doubt, and at each hole within one.
// For example, the messages 1..30 and 50..90 with the doubt 20..60 have the runs 1..20, 21..30, 50..59 and 60..90.
// A run outside the doubts is of one take, and may have holes.
func (r *Recording) Runs() (runs []moldcast.Range) {
	var cuts moldcast.Set // the first message after each cut
	for _, d := range r.Doubts {
		cuts.Add(moldcast.Only(d.First + 1))
		cuts.Add(moldcast.Only(d.Next - 1))
	}
	for _, held := range r.Held {
		for !held.Empty() {
			run := moldcast.Only(held.First)
			// Extend the run up to the next cut.
			if rest, isCut := cuts.Cut(moldcast.Range{First: run.Next, Next: held.Next}); !isCut {
				run.Next = rest.Next
			}
			held.First = run.Next
			last := len(runs) - 1
			// Without a doubt between the two, it continues the previous run, even across a hole.
			if last >= 0 && r.Declared(moldcast.Range{First: runs[last].Next - 1, Next: run.First + 1}).Empty() {
				runs[last].Next = run.Next
			} else {
				runs = append(runs, run)
			}
		}
	}
	return runs
}

// Offered is All for another site. It leaves out the recordings that are pruned, and the void ones: those that are deleted,
// redundant, or from an unknown sender.
func Offered(ctx context.Context, a *store.Archive, q Query) ([]*Recording, error) {
	all, err := All(ctx, a, q)
	return slices.DeleteFunc(all, func(r *Recording) bool { return r.View.Activity().IsVoid() || r.View.Info().IsPruned() }), err
}

// All answers a query, in the order of the first packets.
func All(ctx context.Context, a *store.Archive, q Query) (list []*Recording, _ error) {
	// This loads the recordings of the period and those next to it. OwnLines reads only their lines of the audit log, and not
	// the whole log. To is at least 1, because for Load, 0 would mean no limit.
	near, err := a.Load(store.Query{Channel: q.Channel, From: q.From, To: max(q.To, 1), WithNeighbours: true, Check: store.OwnLines})
	if err != nil {
		return nil, err
	}
	var all []*Recording
	views := map[string][]*store.View{}
	for _, v := range near.Views {
		// A raw recording has no sequence numbers of the sender, so two sites cannot match its messages.
		if info := v.Info(); info.In(cmp.Or(q.Channel, info.Channel)) && !info.IsRaw() {
			views[info.Channel] = append(views[info.Channel], v)
			all = append(all, Describe(v))
		}
	}
	site := SiteOf(a)
	uptimes := map[string]uptimes{}
	for channel := range views {
		uptimes[channel] = uptimesOf(site, views[channel])
	}
	// The newest come first, because each recording is the current one of its channel until the following one begins.
	// Two may begin with the same packet, which the capture has assigned to a new take later. The longer one is then the newer.
	slices.SortStableFunc(all, func(a, b *Recording) int { return cmp.Or(cmp.Compare(b.From, a.From), cmp.Compare(b.To, a.To)) })
	next := map[string]moldcast.Stamp{} // when the following recording of each channel begins
	for _, r := range all {
		until := cmp.Or(next[r.Channel], q.To)
		if !r.View.Activity().IsVoid() {
			next[r.Channel] = r.From
		}
		if r.From == 0 || r.From > q.To || max(r.To, until) < q.From {
			continue
		}
		// The collector sets the witnesses of r: its packets next to the borders and to until, and when its capture was
		// running.
		c := newCollector(r, site, slices.Concat(q.Borders, []moldcast.Stamp{until}))
		if !q.IsBrief {
			if err := c.addPackets(ctx); err != nil {
				return nil, err
			}
		}
		c.addUptimes(uptimes[r.Channel], store.Times{From: r.From, To: min(until, q.To)})
		c.finish()
		if q.Probe.Recording == r.Ref().String() {
			r.Probed, err = LastReceived(ctx, c.parts[0].View, q.Probe.Below)
			if err != nil {
				return nil, err
			}
		}
		list = append(list, r)
	}
	slices.Reverse(list)
	return list, nil
}

// Describe returns an entry without a Witness.
func Describe(v *store.View) *Recording {
	ref := v.Ref()
	r := &Recording{Channel: ref.Channel, Session: ref.Session, Take: ref.Take, Feed: v.Feed(), Lines: v.Groups(), Extent: v.Extent(), View: v}
	r.Outages = len(store.OutagesOf(v))
	r.Quiet = v.Quiet()
	r.Period = v.Period()
	r.End, _ = v.Ended()
	r.Times = timesOf(v)
	var last moldcast.Stamp
	for f := range v.Files() {
		// An import with earlier times than the files before it has filled a hole. That counts as an outage, because the doubt
		// about that hole may have ended with it.
		if len(f.Imports) > 0 && f.Bounds.From < last-moldcast.Stamp(moldcast.ClockSkew) {
			r.Outages++
		}
		last = max(last, f.Bounds.To)
		if f.Facts != nil {
			r.CopyOf = cmp.Or(r.CopyOf, f.Facts.CopyOf)
		}
	}
	var held moldcast.Set
	for _, seqs := range v.Coverage() {
		held.AddBounded(seqs, maxRanges)
	}
	r.Held = held.Ranges()
	info := v.Info()
	r.Bytes = info.BytesDisk
	r.IsAllNumbered = info.Unsequenced == 0
	r.Senders = v.Senders().Addrs
	r.addDoubts(info)
	r.Bridgeable = bridgeableOf(v, info)
	return r
}

// timesOf returns the times of the first and the last packet. It includes the packets that a full disk has refused, because
// a repair could otherwise not match their take with that of any source.
func timesOf(v *store.View) store.Times {
	times := v.PacketTimes()
	if refused := RefusedTime(v); refused != 0 || times.From == 0 {
		times.Add(refused)
		times.Add(moldcast.MinNonZero(v.CaptureBegan(), times.From)) // After a prune, only a capture of a later day may be left.
	}
	return times
}

// RefusedTime returns when a full disk has last refused a packet of a recording, or 0.
func RefusedTime(v *store.View) (last moldcast.Stamp) {
	for f := range v.Files() {
		if f.Facts != nil {
			last = max(last, f.Facts.RefusedTime)
		}
	}
	return last
}

// addDoubts sets Doubts, Inherited and Failovers from the doubts and faults of the recording.
func (r *Recording) addDoubts(info store.Info) {
	for _, d := range info.Doubts {
		switch {
		case d.ConcernsStrays(): // They are not among the messages, so a copy lacks them, and no boundary is in doubt.
			d.Reason = moldcast.StraysLost
			r.Inherited = append(r.Inherited, d)
			continue
		case d.Reason == moldcast.Unexplained: // Files differ from the audit log, so any message may have been changed.
			d.Range = r.Extent
		case d.MayBeConflict(), !d.IsDiscontinuity(): // A doubt that is no possible restart is a loss.
			r.Inherited = append(r.Inherited, d)
		}
		if d.Reason != moldcast.Skipped {
			r.Doubts = append(r.Doubts, d.Range.Widen()) // The boundaries at both ends are in doubt too.
			continue
		}
		// The numbers have skipped after a pause. The lines have delivered both ends of this range, so it is not widened.
		r.Doubts = append(r.Doubts, d.Range)
		if isFailover(r.View, d) {
			r.Failovers = append(r.Failovers, d)
		}
	}
	for _, f := range info.Faults {
		if !f.Unreadable { // Unreadable messages are never served, so they cannot mislead the other site.
			r.Doubts = append(r.Doubts, cmp.Or(f.Seqs(), r.Extent).Widen())
		}
	}
}

// bridgeableOf returns the ranges for Recording.Bridgeable. A fault or a sequence regression may concern any of them.
func bridgeableOf(v *store.View, info store.Info) (ranges []moldcast.Range) {
	if len(info.Faults) > 0 || len(v.Senders().SeqRegressions) > 0 {
		return nil
	}
	var contradicted moldcast.Set
	for _, d := range info.Doubts {
		switch d.Reason {
		case moldcast.Unexplained: // Files differ from the audit log, which may concern any message.
			return nil
		case moldcast.Skipped, moldcast.Source:
			ranges = append(ranges, d.Range)
		case moldcast.Strays, moldcast.StraysLost: // That doubt stays, whatever becomes of the others.
		default:
			contradicted.Add(d.Range.Widen())
		}
	}
	return slices.DeleteFunc(ranges, contradicted.Overlaps)
}

// isFailover reports whether a doubt only marks that another address has continued with the next number. The capture must
// have been running at that time, and no sender may have returned to a lower number since.
func isFailover(v *store.View, d moldcast.Doubt) bool {
	senders := v.Senders()
	hasGoneBack := slices.ContainsFunc(senders.SeqRegressions, func(s moldcast.SeqRegression) bool { return s.Head >= d.Range.Next-1 })
	lacksNoNumber := d.Range.Len() == 2 // The range has only the messages on both sides of the boundary.
	if !lacksNoNumber || len(senders.Addrs) < 2 || hasGoneBack {
		return false
	}
	before, _ := span.TimeOf(v, d.Range.First) // After an error, the time is 0, at which nothing was running.
	return len(store.DowntimeOf(v).Between(before, d.Time-moldcast.Stamp(moldcast.ClockSkew))) == 0
}

// WasSilentBefore reports whether even the heartbeat of a recording was overdue at some time. It is false after a read error,
// and within 10 s of the first message, because not all heartbeats of a new take are stored.
func WasSilentBefore(ctx context.Context, v *store.View, at moldcast.Stamp) bool {
	if began := cmp.Or(v.Activity().FirstTime, at); time.Duration(at-began) < 10*time.Second {
		return false
	}
	r := Describe(v)
	// The silence must have lasted for a heartbeat interval, plus the time by which the clocks of two sites may differ.
	since := at - moldcast.Stamp(max(r.Quiet, time.Second)+moldcast.ClockSkew)
	if hasReceivedWithin(v, since, at) {
		return false
	}
	c := newCollector(r, store.ThisSite, []moldcast.Stamp{at})
	err := c.addPackets(ctx)
	c.finish()
	return err == nil && !slices.ContainsFunc(r.Witnessed().Packets, func(s store.Observation) bool { return since <= s.Time && s.Time < at })
}

// hasReceivedWithin reports whether a line has delivered a message in a period. It also finds one after the clock was set
// back, which a seek by time may miss.
func hasReceivedWithin(v *store.View, since, before moldcast.Stamp) bool {
	q, _ := span.FirstWithin(v, v.Extent(), since, before) // It is 0 after an error.
	p, err := v.Cursor(q).Next()
	return q != 0 && err == nil && p.Flags&moldcast.Repaired == 0
}
