package bucket

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/inventory"
)

// A checkedListing is one listing of a bucket, together with its differences from the audit logs.
//
// A listing alone cannot show that an object was deleted or added. But each node (an archive that uploads) logs a segment
// before its upload, and confirms it afterwards. So a logged segment without objects is awaited until it is confirmed, and lost
// after that, unless a prune is logged too.
//
// This file only collects the evidence for each part, which is one node's copy of a recording. inventory.Compare has the rules,
// and a directory uses the same ones. Each segment has two objects: its file, and its seal, which describes it and is
// uploaded last. A fault is settled when a repair has ended it, or a person has accepted it.
//
// The backend is the reader of one bucket. Before it compares, its refresh has read the audit logs of all nodes into c.logs, and
// the seals into c.seals, where a damaged one is nil. It keeps the result in c.checked. A gap is a place at which lines of an
// audit log are damaged or missing. In the evidence, IsUnderway means that the upload is not finished, and IsRemoved that the
// segment was pruned.
type checkedListing struct {
	listing listing
	parts   map[string]*part   // by directory; one without segments is not shown
	gaps    []logGap           // in the audit logs of the nodes that are shown
	shared  store.Shared       // the faults and notes that belong to no recording
	pending map[store.Ref]bool // the sessions with segments that may still arrive, by channel and session (Take is 0)
	hidden  partsByName        // the parts that are read only on demand

	// A listing takes time, so it may show a later step of an upload or a prune without an
	// earlier one. Then the bucket is listed again; see inventory.Input.
	isUnsure bool
}

// compare compares the audit logs, the seals and the objects. A difference becomes a fault only if the previous listing had it
// too.
func (c *backend) compare(l listing, parts map[string]*part, previous *checkedListing) *checkedListing {
	s := &checkedListing{listing: l, parts: parts, pending: map[store.Ref]bool{}}
	hashes := map[string]bool{} // of the segments that have a seal
	for _, seal := range c.seals {
		if seal != nil {
			hashes[seal.SHA256] = true
		}
	}
	logs := map[string]*nodeLog{} // also the empty ones of the nodes that have only segments
	maps.Copy(logs, c.logs.nodes)
	for _, dir := range slices.Sorted(maps.Keys(s.parts)) {
		p := s.parts[dir]
		log := c.logs.of(p.node)
		logs[p.node] = log
		p.recorded = log.Of(p.ref.String())
		evidence := c.evidenceOfObjects(p, l)
		evidence = append(evidence, c.evidenceOfAbsent(p, evidence, hashes)...)
		slices.SortFunc(evidence, func(a, b inventory.Evidence) int { return cmp.Compare(a.Number, b.Number) })
		in := inventory.Input{Ref: p.ref, Terms: inventory.Objects, Recorded: p.recorded, Settled: c.logs.settled, Evidence: evidence}
		if before := previous.parts[dir]; before != nil {
			in.Suspects = before.Suspects // the differences of the previous listing
		}
		p.Comparison = inventory.Compare(in)
		confirmedAt := log.confirmed[destination{p.ref.String(), c.bucket.URL(p.node)}]
		p.findObjects(l, c.seals, confirmedAt)
		s.add(p)
	}
	for _, node := range slices.Sorted(maps.Keys(logs)) {
		if c.shows(node) {
			s.gaps = append(s.gaps, logs[node].gaps()...)
		}
	}
	for _, g := range s.gaps {
		isSettled := g.log.Settled.Has(g.idOnNode) || c.logs.settled.Has(g.ID) // by the node itself, or on the bucket
		s.shared.AddUnassigned(g.Fault, isSettled)
	}
	return s
}

// partsIn returns the parts that have an object, or that a log names.
func (c *backend) partsIn(keys []string) map[string]*part {
	parts := map[string]*part{}
	for node, log := range c.logs.nodes {
		for ref, recorded := range log.Refs {
			if dir := partDir(node, ref); c.shows(node) {
				parts[dir] = &part{node: node, dir: dir, ref: ref, times: recorded.Times, logged: len(recorded.Segments)}
			}
		}
	}
	for _, key := range keys {
		k, _ := parseKey(key)
		dir := path.Dir(key)
		if parts[dir] == nil {
			parts[dir] = &part{node: k.node, dir: dir, ref: k.ref}
		}
		parts[dir].keys = append(parts[dir].keys, key)
	}
	return parts
}

// evidenceOfObjects describes the segments of a part that have any object.
func (c *backend) evidenceOfObjects(p *part, l listing) (list []inventory.Evidence) {
	for _, key := range p.keys {
		k, _ := parseKey(key)
		e := c.evidenceOf(p, k.number, key)
		e.HasFile = l[key] != nil
		e.IsRemoved = e.IsRemoved && !e.HasFile // A prune is logged before it deletes the file.
		if seals := l[e.SealFile]; seals != nil {
			e.Tag = seals[0].ETag // The seal outlasts a prune.
			e.IsUnderway = false  // With the seal, the upload is finished.
			e.Description = c.seals[seals[0]].describing(p, key)
		}
		e.IsUnderway = e.IsUnderway && !c.client.opts.UploadsHaveEnded
		// Of two segments with one number, the one in the audit log counts, or else the first. The other is an unknown file.
		if p.hasOtherLoggedKey(k.number, key) || hasNumber(list, e.Number) {
			e = inventory.Evidence{File: key, Tag: e.Tag}
		}
		list = append(list, e)
	}
	return list
}

// hasOtherLoggedKey reports whether the segment that the audit log has under a number is in the bucket with another key.
func (p *part) hasOtherLoggedKey(number uint64, key string) bool {
	logged, isLogged := p.recorded.Segments[number]
	loggedKey := segmentKey(p.dir, number, logged.Bounds)
	return isLogged && loggedKey != key && slices.Contains(p.keys, loggedKey)
}

func hasNumber(list []inventory.Evidence, number uint64) bool {
	return slices.ContainsFunc(list, func(e inventory.Evidence) bool { return e.Number == number })
}

// evidenceOf returns what the audit logs say about a segment, as if it had no object.
func (c *backend) evidenceOf(p *part, number uint64, key string) inventory.Evidence {
	return inventory.Evidence{
		Number: number, File: key, SealFile: sibling(key, sealSuffix),
		IsRemoved: c.logs.pruned[key], IsPruneLogged: true,
		IsUnderway: !p.recorded.IsUploaded(number, c.bucket.URL(p.node)),
	}
}

// evidenceOfAbsent describes the segments that the audit log has, but that have no object. It skips those that will never
// arrive and are no loss of this bucket. hashes has the SHA-256 of each segment with a seal, of any node.
func (c *backend) evidenceOfAbsent(p *part, present []inventory.Evidence, hashes map[string]bool) (list []inventory.Evidence) {
	log := c.logs.of(p.node)
	for number, logged := range p.recorded.Segments {
		e := c.evidenceOf(p, number, segmentKey(p.dir, number, logged.Bounds))
		// A segment before the first one here may lie in a bucket that the node has used earlier. The node may have deleted
		// its local file before it began to use this one.
		isLeading := len(present) > 0 && number < present[0].Number
		const anyBucket = ""
		isInEarlierBucket := isLeading && p.recorded.IsUploaded(number, anyBucket) && log.Targets[c.bucket.URL(p.node)]
		switch {
		case hasNumber(present, number):
			continue
		case e.IsRemoved || !e.IsUnderway:
			// It was pruned here, or its upload was confirmed. The evidence is right as it is.
		case hashes[logged.SHA256] || log.IsPatch: // The node has uploaded it under an earlier ID, or a repair was killed.
			continue
		// A change to the hash "" is the ID of the fault that the file is lost.
		case log.Settled.Has(inventory.ChangeID(logged.SHA256, "")): // The node has lost it before its upload, and a repair has dealt with that.
			continue
		case p.recorded.Pruned[number] && len(present) == 0: // The node has pruned it, and has uploaded nothing of the recording.
			continue
		default: // It was never uploaded here. It is awaited, unless the node no longer has it.
			e.IsRemoved = p.recorded.Pruned[number] || isInEarlierBucket
			e.IsUnderway = !c.client.opts.UploadsHaveEnded
		}
		list = append(list, e)
	}
	return list
}

// add enters the results of a part.
func (s *checkedListing) add(p *part) {
	s.isUnsure = s.isUnsure || p.IsUnsure
	s.shared.Notes = append(s.shared.Notes, p.Notes...)
	if p.IsUnsure || len(p.Awaited) > 0 {
		s.pending[nameOf(p.ref)] = true
	}
	if len(p.Awaited) > 0 {
		problem := fmt.Sprintf("its node has not uploaded %d of its sealed segments to this bucket", len(p.Awaited))
		s.shared.Notes = append(s.shared.Notes, store.Fault{File: p.dir, Problem: problem})
		s.shared.Awaited = append(s.shared.Awaited, store.Awaited{Ref: p.ref, Times: p.times})
	}
	if len(p.segments) == 0 { // No recording would show its faults, so the archive does.
		s.shared.Unassigned = append(s.shared.Unassigned, withSession(p.Faults, "")...)
	}
}

// withSession returns a copy of some faults that names another recording. In the bucket, a take may have another number than on
// its node.
func withSession(faults []store.Fault, name string) []store.Fault {
	faults = slices.Clone(faults)
	for i := range faults {
		faults[i].Session = name
	}
	return faults
}

// sessions groups the parts that may be copies of one recording. Each group is listed under one of its session names.
func (s *checkedListing) sessions() map[store.Ref][]*part {
	var shown []*part
	for _, dir := range slices.Sorted(maps.Keys(s.parts)) {
		if p := s.parts[dir]; len(p.segments) > 0 {
			shown = append(shown, p)
		}
	}
	// Only a dated feed, which sends no session names, can have several names for one session.
	aliases := aliasesOf(slices.DeleteFunc(slices.Clone(shown), func(p *part) bool { return !feed.IsDated(p.facts().Feed) }))
	sessions := map[store.Ref][]*part{}
	for _, p := range shown {
		name := nameOf(p.ref)
		name = cmp.Or(aliases[name], name)
		sessions[name] = append(sessions[name], p)
	}
	return sessions
}

// longestSession is how long a feed without session names may keep its numbers.
const longestSession = moldcast.Stamp(7 * 24 * time.Hour)

// aliasesOf finds the names that may mean one session, and maps each to one of them. Only the messages decide whether they do.
//
// If a feed has no session names, each node names a session by the date on which it has joined. So a session of a week has two
// names if one node has started on Wednesday. Two names of a channel are aliases if they have messages of the same time. They
// also are if a node has missed the session before its own. A request server may then have supplied that session again, with
// the time of the late join.
func aliasesOf(parts []*part) map[store.Ref]store.Ref {
	parts = slices.SortedFunc(slices.Values(parts), func(a, b *part) int {
		return cmp.Or(cmp.Compare(a.times.From, b.times.From), cmp.Compare(a.dir, b.dir))
	})
	aliases := map[store.Ref]store.Ref{}
	longest := map[string]*part{}       // of each channel, the part so far that ends last
	sessions := map[store.Ref][]*part{} // the parts so far, by alias
	for _, p := range parts {
		name, earlier := nameOf(p.ref), longest[p.ref.Channel]
		alias := name
		if earlier != nil {
			previous := aliases[nameOf(earlier.ref)]
			if p.runsBeside(earlier) || p.mayHaveJoinedLate(sessions[previous]) {
				alias = previous
			}
		}
		alias = cmp.Or(aliases[name], alias)
		aliases[name] = alias
		sessions[alias] = append(sessions[alias], p)
		if earlier == nil || p.times.To > earlier.times.To {
			longest[p.ref.Channel] = p
		}
	}
	return aliases
}

// mayHaveJoinedLate reports whether p may continue a session of which its node has nothing. A node that has a part of that session
// has itself decided that p is another take. The limit of a week keeps the aliases few if a new node uploads each day.
func (p *part) mayHaveJoinedLate(session []*part) bool {
	mayBeDated := feed.MayBeDateName(p.ref.Session) // A reader chooses its sessions before it has read their feeds.
	return mayBeDated && p.times.From != 0 && !slices.ContainsFunc(session, func(o *part) bool {
		isTooOld := o.times.From != 0 && p.times.From-o.times.From >= longestSession
		return o.node == p.node || isTooOld
	})
}

// differencesOf returns the faults of the parts of a recording. It adds the open gaps in the audit logs that may hide a loss of
// that recording.
func (c *backend) differencesOf(ref store.Ref, parts []*part) (faults []store.Fault) {
	for _, g := range c.checked.gaps {
		isOpen := func(p *part) bool {
			return g.Concerns(&p.recorded, p.Segments) && !g.log.Settled.HasFor(g.idOnNode, p.ref.String())
		}
		if slices.ContainsFunc(parts, isOpen) && !c.logs.settled.HasFor(g.ID, ref.String()) {
			faults = append(faults, g.Fault)
		}
	}
	for _, p := range parts {
		faults = append(faults, withSession(p.Faults, ref.String())...)
	}
	return faults
}
