package listing

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/uptime"
	"github.com/moldtape/moldtape/store/span"
)

// A collector finds the witnesses of one entry of a list: Recording.Witness and Recording.Relayed. The function All calls
// addPackets, addUptimes and finish in this order.
//
// A witness says when the capture of a site was running, and which packets it has received next to some instants. Suppose
// that site A was down from 09:25 to 09:35, across the open. If B was running, and its last packet before 09:30 announces
// message 500, then A knows where the trading hours begin, although it has no packet of that time itself.
//
// One archive may hold the times of several sites, because repairs and imports copy them. Their clocks differ, so the
// collector keeps one siteEvidence for each site, and never mixes the times of two.
//
// The entry is a Recording, which describes one of our recordings to another site. finish puts what this site has seen into
// its field Witness, and what it knows of other sites into Relayed. A store.Observation is one received packet: its numbers,
// its time, and the number of the file that stores it.
type collector struct {
	recording *Recording
	parts     []store.Part     // one for each node that has a copy, with the name of its site; see PartsOf
	instants  []moldcast.Stamp // the packets just before and after these times are wanted

	sites   map[string]*siteEvidence // by the name of the site
	offsets []store.Witness          // the measured differences between the clocks of two sites

	// missesHead is true for a node if no packet that it has received live, from a multicast line, shows the last number of the
	// recording.
	missesHead map[string]bool
}

func newCollector(r *Recording, site string, instants []moldcast.Stamp) *collector {
	c := &collector{recording: r, parts: PartsOf(r.View), instants: instants, sites: map[string]*siteEvidence{}, missesHead: map[string]bool{}}
	c.parts[0].Node = cmp.Or(c.parts[0].Node, site) // Only the parts of a bucket have a name already.
	for node, w := range store.Witnesses(r.View) {
		if w.Offset != nil {
			c.offsets = append(c.offsets, listedAs(cmp.Or(node, site), w))
		}
	}
	return c
}

func (c *collector) evidenceOf(site string) *siteEvidence {
	if c.sites[site] == nil {
		c.sites[site] = newSiteEvidence(c.instants)
	}
	return c.sites[site]
}

// addPackets finds the packets of the lines next to the instants, and which site has timed each message.
func (c *collector) addPackets(ctx context.Context) error {
	var preferred moldcast.Set // the messages of the earlier parts, whose copies a reader of a bucket prefers
	for _, part := range c.parts {
		other := OtherTimesOf(part.View)                     // the messages that this node's own clock has not timed
		own := other.Copied.Missing(part.View.Coverage()...) // the stored messages that are not in Copied
		c.evidenceOf(part.Node).include(store.Witness{Timed: own}, &preferred)
		// The clock of an imported file counts as an unnamed site. Times that an import has invented belong to no site.
		timedByFiles := other.Invented.Missing(other.Imported.Ranges()...)
		c.evidenceOf(part.Node+unnamedSuffix).include(store.Witness{Timed: timedByFiles}, &preferred)
		for _, w := range store.Witnesses(part.View) {
			c.evidenceOf(listedAs(part.Node, w).Site).include(w, &preferred)
		}
		if err := c.addReceived(ctx, part, &other); err != nil {
			return err
		}
		for _, r := range part.View.Coverage() {
			preferred.Add(r)
		}
	}
	c.cutUnseenBeginning()
	between, err := OffsetsBetween(ctx, c.parts)
	c.offsets = append(c.offsets, between...)
	return err
}

// addReceived adds the packets of one node's own lines, and those of the files that it has imported.
func (c *collector) addReceived(ctx context.Context, part store.Part, other *OtherTimes) error {
	v := part.View
	e, ofFiles := c.evidenceOf(part.Node), c.evidenceOf(part.Node+unnamedSuffix)
	files := slices.Collect(v.Files())
	var highest moldcast.Seq
	add := func(s store.Observation) {
		highest = max(highest, s.Next)
		switch {
		case other.Invented.Contains(s.Next - 1): // An invented time proves nothing.
		case other.IsImported(s):
			s.File = 0 // The number of our file says nothing about the capture that has received the packet.
			ofFiles.add(s)
		case !other.Copied.Overlaps(s.Seqs()): // A witness has the packets of any other source.
			s.File = FileOf(s, files)
			e.add(s)
		}
	}
	held, own := moldcast.SetOf(v.Coverage()), moldcast.SetOf(other.Copied.Missing(v.Coverage()...))

	// Only a few messages are read: those at both ends, those next to each instant, and one with a lower time than
	// the first, which shows that the clock was set back. After an error, these results are 0.
	began, _ := span.TimeOf(v, own.Bounds().First)
	setBack, _ := span.FirstWithin(v, own.Bounds(), 0, began-moldcast.Stamp(moldcast.ClockSkew))
	seqs := []moldcast.Seq{own.Bounds().First, setBack, own.Bounds().Next - 1, held.Bounds().First, held.Bounds().Next - 1}
	for _, at := range c.instants {
		q, _ := span.SeqAt(v, 0, at) // An error is harmless, because any other message is true evidence too.
		seqs = append(seqs, q-1, q)
	}
	for _, q := range seqs {
		if p, err := v.Cursor(q).Next(); err == nil && p.Flags&moldcast.Repaired == 0 {
			add(store.Observation{First: p.First, Next: p.Range().Next, Time: p.Time})
		}
	}
	idle, err := v.ReadObservations(ctx, c.recording.End, add)
	ofLines := store.Witness{Repeated: idle.Repeated.Within(c.recording.Times), Awaited: idle.Awaited.Within(c.recording.Times)}
	e.addIdle(ofLines)
	if other.HasImported() { // Some of these packets may be from a file.
		ofFiles.addIdle(ofLines)
	}
	c.missesHead[part.Node] = max(highest, e.highest) < c.recording.Extent.Next
	return err
}

// HasStartedLate reports whether the capture was down just before the first packet, so that earlier messages are no loss. It
// needs a View.
func (r *Recording) HasStartedLate() bool {
	before := store.Times{From: r.From - judge.Silence(max(r.Quiet, time.Second)), To: r.From}
	return store.Watched(r.View).Lacks(before) && !r.IsPart() // If it was split off a mixed recording, the hole before it is a loss.
}

// GivesWayTo reports whether the listing site has seen the take of r end at a reset or a change of session. A heartbeat has
// then confirmed its last number, and message 1 of next has followed promptly. That stands for the End of Session that some
// feeds lack. Only the site's own lines count, because it may have copied the other evidence from the reader of the list.
func (r *Recording) GivesWayTo(next *Recording) bool {
	isOfSameLines := r.Site == next.Site && r.Channel == next.Channel
	hasMessages := len(next.Held) > 0 // A take with only heartbeats may be that of a standby.
	if !isOfSameLines || !hasMessages {
		return false
	}
	change, isConfirmed := judge.GivesWay(r.asReceived(), next.asReceived())
	watched := store.TimeSetOf(slices.Concat(r.Watched, next.Watched))
	return isConfirmed && !watched.Lacks(change)
}

// asReceived returns the take as the lines of the listing site have delivered it.
func (r *Recording) asReceived() judge.Take {
	t := judge.Take{Seqs: r.Extent, Heartbeat: r.Quiet}
	for _, seen := range r.Packets {
		t.Packets = append(t.Packets, judge.Packet{Observation: seen})
	}
	return t
}

// cutUnseenBeginning lets the Extent begin with the lowest number that any site has seen, if the capture has started late.
// It changes nothing if a full disk may have refused the first packets: the stored ones then do not show where the capture has
// started, and a site that copies the recording must know of all that may be lost.
func (c *collector) cutUnseenBeginning() {
	r := c.recording
	if !r.HasStartedLate() || r.mayHaveRefusedFirst() {
		return
	}
	held := moldcast.SetOf(r.Held)
	lowest := cmp.Or(held.Bounds().First, r.Extent.Next)
	for _, e := range c.sites {
		lowest = min(lowest, e.lowest.First)
	}
	r.Extent.First = max(r.Extent.First, lowest)
}

// mayHaveRefusedFirst reports whether a full disk has refused packets before the stored ones.
func (r *Recording) mayHaveRefusedFirst() bool {
	const skew = moldcast.Stamp(moldcast.ClockSkew)
	refused := RefusedTime(r.View)
	if refused == 0 {
		return false
	}
	beginsBeforePackets := r.From+skew < r.View.PacketTimes().From // timesOf has moved From back to the start of the capture.

	// If a clock is set back, a later packet has the earliest time. After an error, this time is 0.
	held := moldcast.SetOf(r.Held)
	first, _ := span.TimeOf(r.View, held.Bounds().First)
	return beginsBeforePackets || refused <= first+skew
}

// uptimes says when the captures of a channel were running, and when they have restarted. All recordings of the channel
// contribute. own is from the nodes of this archive, and copied is from repairs and imports.
type uptimes struct{ own, copied []store.Witness }

func uptimesOf(site string, channel []*store.View) (u uptimes) {
	all := store.ProcessesOf(channel...)
	for node, files := range store.FilesByNode(channel...) {
		processes := slices.DeleteFunc(slices.Clone(all), func(p uptime.Process) bool { return p.Node != node })
		watched := uptime.Reported(processes)
		// Beside a capture, imported files have a foreign clock. Without one, their clock is the only one, and counts as ours.
		if imported := store.ImportedTimes(files); slices.ContainsFunc(files, store.File.IsCaptured) {
			u.copied = append(u.copied, listedAs(cmp.Or(node, site), store.Witness{Watched: imported}))
		} else {
			watched.Add(imported...)
		}
		w := store.Witness{Site: cmp.Or(node, site), Watched: watched.Within(store.Times{To: store.Forever})}
		for _, r := range uptime.Restarts(processes) {
			w.Restarts = append(w.Restarts, r)
		}
		u.own = append(u.own, w)
	}
	for node, w := range store.Witnesses(channel...) {
		u.copied = append(u.copied, listedAs(cmp.Or(node, site), w))
	}
	return u
}

// addUptimes adds the running times and the restarts of each site. current is the period in which the recording was the
// newest one of its channel, and only running times within it count.
func (c *collector) addUptimes(u uptimes, current store.Times) {
	hasOpenLoss := slices.ContainsFunc(c.recording.View.Info().Doubts, moldcast.Doubt.IsOpenLoss)
	for i, w := range slices.Concat(u.own, u.copied) {
		e := c.evidenceOf(w.Site)
		valid := current
		if isOwn := i < len(u.own); isOwn && c.missesHead[w.Site] {
			// The lines of this node have fallen silent early, so after their last packet they would not have shown another session.
			valid.To = min(valid.To, e.newest.Time)
		}
		if !hasOpenLoss { // After a loss of unknown size, a running capture does not prove that nothing was missed.
			e.watched.Add(ledger.TimeSetOf(w.Watched).Within(valid)...)
		}
		for _, r := range w.Restarts {
			isNear := r.Touches(current) || r.Touches(c.recording.Times)
			if isNear && !slices.Contains(e.restarts, r) {
				e.restarts = append(e.restarts, r)
			}
		}
	}
}

// finish stores the result in the Recording.
func (c *collector) finish() {
	r, own := c.recording, c.parts[0].Node
	r.Witness = c.evidenceOf(own).witness(own)
	r.Relayed = c.offsets
	for _, site := range slices.Sorted(maps.Keys(c.sites)) {
		if w := c.sites[site].witness(site); site != own && !w.IsEmpty() {
			r.Relayed = append(r.Relayed, w)
		}
	}
}

// A siteEvidence collects what one site has seen of one recording. It keeps heartbeats and ends apart from the messages and
// from each other, because they prove less: another session may run beside them.
type siteEvidence struct {
	messages, heartbeats, ends *ledger.Nearest

	// lowest has the lowest number, and newest was stored last. A verdict needs them to find message 1, and a packet after the
	// last restart. They are chosen without their times, because a clock may have been wrong.
	lowest, newest store.Observation

	highest  moldcast.Seq  // the highest number that any packet has announced
	timed    moldcast.Set  // the stored messages whose times are from this site's clock
	watched  store.TimeSet // when its capture was running
	idle     store.Idle
	restarts []store.Restart
}

func newSiteEvidence(instants []moldcast.Stamp) *siteEvidence {
	return &siteEvidence{
		messages: ledger.NewNearest(instants...), heartbeats: ledger.NewNearest(instants...), ends: ledger.NewNearest(instants...),
		lowest: store.Observation{First: ledger.MaxSeq},
	}
}

func (e *siteEvidence) add(s store.Observation) {
	switch {
	case s.IsEnd:
		e.ends.Add(s)
	case s.Seqs().Empty():
		e.heartbeats.Add(s)
	default:
		e.messages.Add(s)
	}
	e.highest = max(e.highest, s.Next)
	if s.First < e.lowest.First {
		e.lowest = s
	}
	if !s.IsEnd && isStoredAfter(s, e.newest) {
		e.newest = s
	}
}

// isStoredAfter orders packets without their times: by the number of their file, and then by their sequence.
func isStoredAfter(a, b store.Observation) bool {
	return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Next, b.Next)) > 0
}

// include adds what a witness has seen. replaced has the messages that a reader gets from another node, with that node's
// times, so they do not count as timed by this site.
func (e *siteEvidence) include(w store.Witness, replaced *moldcast.Set) {
	for _, s := range w.Packets {
		e.add(s)
	}
	for _, r := range replaced.Missing(w.Timed...) {
		e.timed.Add(r)
	}
	e.addIdle(w)
}

func (e *siteEvidence) addIdle(w store.Witness) {
	e.idle.Repeated.Add(w.Repeated...)
	e.idle.Awaited.Add(w.Awaited...)
}

func (e *siteEvidence) witness(site string) store.Witness {
	always := store.Times{To: store.Forever}
	w := store.Witness{
		Site: site, Timed: e.timed.Ranges(), Restarts: e.restarts,
		Watched: e.watched.Within(always), Repeated: e.idle.Repeated.Within(always), Awaited: e.idle.Awaited.Within(always),
	}
	// To keep the entry small, the ranges in the middle are dropped. Their clock is then unknown to the other site, whose
	// verdict must hold with each measured offset.
	if len(w.Timed) > maxRanges {
		w.Timed = slices.Concat(w.Timed[:maxRanges/2], w.Timed[len(w.Timed)-maxRanges/2:])
	}
	w.Packets = slices.Concat(e.messages.Packets(), e.heartbeats.Packets(), e.ends.Packets())
	for _, s := range []store.Observation{e.lowest, e.newest} {
		if s.Time != 0 && !slices.Contains(w.Packets, s) {
			w.Packets = append(w.Packets, s)
		}
	}
	return w
}
