package bucket

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/verdict"
)

// The problems of an object.
const (
	missingObject = "the object is missing"
	missingSeal   = "the audit log has this segment, but its seal is missing or cannot be used"
	damagedSeal   = "the seal is damaged; its copy in the segment is used"
	unusableSeal  = "the seal is damaged or belongs to another segment, so it is not used; restore it, or delete it"
	otherHash     = "the seal and the audit log have different hashes of this segment, so it is not used"
	unloggedPrune = "the note says that the segment was pruned, but no audit log has such a prune"
	lostLog       = "the audit log of this node is missing, or it has lost its beginning"
)

// A survey is the comparison of one listing with the audit logs.
//
// A listing takes time, so it may show a later step of an upload or a prune without an
// earlier one. A difference therefore counts only if the listing before had it too.
type survey struct {
	listing listing
	parts   map[string]*part   // by directory
	shared  []store.Fault      // these may hide a loss of any recording
	notes   []store.Fault      // these are no faults
	pending map[store.Ref]bool // the names with segments that are neither here nor lost; the take is 0

	suspects map[string]bool // the IDs of all differences
	isUnsure bool            // one of them is new
}

// A surveyor makes one survey.
type surveyor struct {
	*survey
	catalog  *catalog
	previous map[string]bool // its suspects
	hashes   map[string]bool // of the segments that have a seal
}

// compare compares the audit logs, the seals and the objects. The keys are those of segments.
func (c *catalog) compare(l listing, keys []string, previous *survey) *survey {
	s := surveyor{
		survey:  &survey{listing: l, parts: map[string]*part{}, pending: map[store.Ref]bool{}, suspects: map[string]bool{}},
		catalog: c, previous: previous.suspects, hashes: map[string]bool{},
	}
	nodes := map[string]*nodeLog{}
	maps.Copy(nodes, c.logs.nodes)
	for _, key := range keys {
		k, _ := parseKey(key)
		nodes[k.node] = c.logs.of(k.node)
		s.addObjects(nodes[k.node], key, k)
	}
	for _, node := range slices.Sorted(maps.Keys(nodes)) {
		if !c.shows(node) {
			continue
		}
		s.checkLog(nodes[node])
		for _, name := range slices.Sorted(maps.Keys(nodes[node].inventory.Recordings)) {
			s.addAbsent(nodes[node], name)
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(s.parts)) {
		s.finish(s.parts[dir])
	}
	return s.survey
}

// sessions groups the parts by channel and session name.
func (s *survey) sessions(round int, within scope) map[store.Ref][]*part {
	sessions := map[store.Ref][]*part{}
	for _, dir := range slices.Sorted(maps.Keys(s.parts)) {
		p := s.parts[dir]
		if !within.shows(p.ref) {
			continue
		}
		p.round = round
		sessions[nameOf(p.ref)] = append(sessions[nameOf(p.ref)], p)
	}
	return sessions
}

func (s surveyor) partAt(log *nodeLog, dir string, ref store.Ref) *part {
	if s.parts[dir] == nil {
		s.parts[dir] = &part{node: log.node, dir: dir, ref: ref, stored: cmp.Or(log.stored[ref.String()], math.MaxInt64)}
	}
	return s.parts[dir]
}

// newFault describes a problem of an object. Its ID changes with the seal of the segment,
// which outlasts a prune.
func (s surveyor) newFault(key, problem string, remedy verdict.Remedy) store.Fault {
	f := store.Fault{File: key, Problem: problem, Remedy: remedy}
	identity := f.String()
	if versions := s.listing[sibling(key, sealSuffix)]; versions != nil {
		identity += versions[0].ETag
	}
	f.ID = history.HashOf([]byte(identity))
	return f
}

// report adds a fault to a part, or to all recordings if p is nil. The result is false if
// the next listing must show the fault again before it counts.
func (s surveyor) report(p *part, f store.Fault) (counts bool) {
	s.suspects[f.ID] = true
	switch {
	case s.catalog.logs.settled[f.ID]:
		s.notes = append(s.notes, f)
	case !s.previous[f.ID]:
		s.isUnsure = true
		if p != nil {
			s.pending[nameOf(p.ref)] = true
		}
		return false
	case p == nil:
		s.shared = append(s.shared, f)
	default:
		p.faults = append(p.faults, f)
	}
	return true
}

func (s surveyor) checkLog(log *nodeLog) {
	if lost, isLost := log.inventory.LostBeginning(); isLost && !log.inventory.Settled[lost.ID] {
		s.report(nil, s.newFault(auditKey(log.node, 0), lostLog, lost.Remedy))
	}
	for _, b := range s.catalog.logs.breaksOf(log) {
		if b.Acknowledged {
			s.notes = append(s.notes, history.BreakFault(b))
		} else {
			s.report(nil, history.BreakFault(b))
		}
	}
}

// addObjects checks the objects of one segment, and adds it to its part if it has a usable seal.
func (s surveyor) addObjects(log *nodeLog, key string, k parsedKey) {
	ref, isValid := store.ParseRef(k.recording)
	if !isValid {
		s.report(nil, s.newFault(key, history.NotInLog, verdict.AcceptOnly))
		return
	}
	p := s.partAt(log, path.Dir(key), ref)
	segment := &listedSegment{key: key, versions: s.listing[key], logged: log.inventory.HashOf(ref.String(), k.number)}
	if note := sibling(key, removedSuffix); s.listing[note] != nil && !s.catalog.logs.pruned[key] {
		s.report(p, s.newFault(note, unloggedPrune, verdict.AcceptOnly))
	}
	seals := s.listing[sibling(key, sealSuffix)]
	if seals == nil {
		if segment.versions != nil && segment.logged == "" {
			s.report(p, s.newFault(key, history.NotInLog, verdict.AcceptOnly))
		}
		return
	}
	segment.seal = s.catalog.seals[seals[0]]
	if !s.checkSeal(p, segment, k.number) {
		return
	}
	if segment.versions == nil {
		isPruned := s.catalog.logs.pruned[key]
		segment.pruned = isPruned || !s.report(p, s.lossOf(segment, missingObject))
	}
	s.hashes[segment.logged] = true
	p.segments = append(p.segments, segment)
	p.stored = min(p.stored, seals[0].Stored)
}

// checkSeal reports whether a seal is used.
func (s surveyor) checkSeal(p *part, segment *listedSegment, number uint64) bool {
	seal, key := segment.seal, sibling(segment.key, sealSuffix)
	isOwn := seal != nil && !seal.IsLost() && seal.Recording == p.ref.String() && segmentKey(p.dir, seal.Info) == segment.key
	switch {
	case seal == nil && segment.versions == nil && s.catalog.logs.pruned[segment.key]:
		return false // The prune has deleted the copy of a damaged seal.
	case isOwn && segment.logged != "" && seal.SHA256 != "" && seal.SHA256 != segment.logged:
		s.report(p, s.newFault(key, otherHash, verdict.AcceptOnly))
		return false
	case !isOwn || p.has(number):
		s.report(p, s.newFault(key, unusableSeal, verdict.AcceptOnly))
		return false
	case segment.logged == "":
		return s.report(p, s.newFault(segment.key, history.NotInLog, verdict.CompareAll))
	case seal.SHA256 == "": // Verify compares the segment with the hash in the log.
		s.report(p, s.newFault(key, damagedSeal, verdict.Harmless))
	}
	return true
}

// lossOf describes a lost copy. That is a fault even if another node has its messages,
// because nothing shows yet that they are the same.
func (s surveyor) lossOf(segment *listedSegment, problem string) store.Fault {
	switch {
	case segment.seal.Marks.Unsequenced > 0: // No source has these packets under a number.
		return s.newFault(segment.key, problem, verdict.AcceptOnly)
	case segment.seal.IsLost(): // The seal may have held a doubt about any message.
		return s.newFault(segment.key, problem, verdict.CompareAll)
	}
	return s.newFault(segment.key, problem, verdict.CompareRange).At(segment.seal.Bounds.Seqs())
}

// addAbsent explains each segment of a recording that the audit log has, and its part lacks.
func (s surveyor) addAbsent(log *nodeLog, name string) {
	ref, isValid := store.ParseRef(name)
	if !isValid || s.catalog.scope.skipped[partDir(log.node, ref)] {
		return
	}
	recorded := log.inventory.Recordings[name]
	p := s.partAt(log, partDir(log.node, ref), ref)
	url := s.catalog.bucket.URL(log.node)
	var absent []*listedSegment
	awaited := 0
	for _, number := range slices.Sorted(maps.Keys(recorded.Segments)) {
		if p.has(number) {
			continue
		}
		segment := s.lostSegment(p, number, recorded.Segments[number])
		here, anywhere := recorded.Uploads(number, url)
		isLeading := len(p.segments) > 0 && number < p.segments[0].seal.Number
		switch {
		case s.catalog.logs.pruned[segment.key]:
			segment.pruned = segment.versions == nil
			absent = append(absent, segment)
		case here:
			if s.report(p, s.lossOf(segment, missingSeal)) {
				absent = append(absent, segment)
			}
		case s.hashes[segment.logged], log.inventory.IsPatch: // An earlier ID has it, or a repair was killed.
		case recorded.Pruned[number], anywhere && isLeading && log.inventory.Targets[url]:
			// The node had deleted its file before it began to use this bucket.
			segment.pruned = true
			if len(p.segments) > 0 {
				absent = append(absent, segment)
			}
		default:
			awaited++
		}
	}
	p.segments = append(p.segments, absent...)
	if awaited > 0 {
		s.pending[nameOf(ref)] = true
		problem := fmt.Sprintf("its node has not uploaded %d of its sealed segments to this bucket", awaited)
		s.notes = append(s.notes, store.Fault{File: p.dir, Problem: problem})
	}
}

// lostSegment returns a segment as the audit log describes it.
func (s surveyor) lostSegment(p *part, number uint64, logged history.Sealed) *listedSegment {
	info := logged.Lost(number, logged.Time)
	key := segmentKey(p.dir, info)
	return &listedSegment{seal: &sealObject{Info: info}, key: key, versions: s.listing[key], logged: logged.SHA256}
}

// finish removes a part without segments. No recording would show its faults, so all do.
func (s surveyor) finish(p *part) {
	slices.SortFunc(p.segments, func(a, b *listedSegment) int { return cmp.Compare(a.seal.Number, b.seal.Number) })
	if len(p.segments) == 0 {
		s.shared = append(s.shared, p.faults...)
		delete(s.parts, p.dir)
	}
}

func (p *part) has(number uint64) bool {
	return slices.ContainsFunc(p.segments, func(s *listedSegment) bool { return s.seal.Number == number })
}
