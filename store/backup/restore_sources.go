package backup

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
)

// A source is one state of the archive that is to be restored: a backup directory, or the folder of one node in a bucket.
//
// This file reads the sources, checks that they are of one archive, and orders them by age. A clock may have been wrong, so
// the audit logs decide: each line has the hash of all earlier ones, and the log that continues another is the newer one.
type source struct {
	name, id    string
	hasDiverged bool // it has lines that the restored audit log lacks

	log         []byte
	first, last store.AuditEntry // the first and the last intact line of log
	lastLine    history.Position // of last

	statements disk.Reader
	segments   []bucket.Segment
	copies     map[store.Ref]map[uint64][]segmentCopy // the same segments, by recording and number
	held       map[store.Ref][]moldcast.Range         // the messages of each of its recordings

	// Only a directory has these.
	archive    *store.Archive
	recordings store.Recordings
	dir        disk.Dir
	identity   []byte
}

// A segmentCopy is what one source has of a segment. In a directory, Upload repeats the manifest, or is zero.
type segmentCopy struct {
	bucket.Segment
	source *source
}

func (s *source) isBucket() bool { return s.archive == nil }

func newSource(name, id string, log []byte) *source {
	s := &source{name: name, id: id, copies: map[store.Ref]map[uint64][]segmentCopy{}, held: map[store.Ref][]moldcast.Range{}}
	chain := history.Chain{Shorten: history.WithoutRecordings}
	for line := range bytes.Lines(log) {
		for _, e := range history.Parse[store.AuditEntry](line, &chain) {
			if s.first.Event == "" {
				s.first = e
			}
			s.last = e
			s.lastLine = chain.Position()
		}
	}
	s.log = log[:chain.Offset] // This cuts off an unfinished last line.
	return s
}

func (s *source) add(c bucket.Segment) {
	s.segments = append(s.segments, c)
	if s.copies[c.Ref] == nil {
		s.copies[c.Ref] = map[uint64][]segmentCopy{}
	}
	s.copies[c.Ref][c.Info.Number] = append(s.copies[c.Ref][c.Info.Number], segmentCopy{c, s})
}

// isOfArchive reports whether s is of the archive with that ID and first log line. The line also identifies an archive that
// has changed its ID.
func (s *source) isOfArchive(id string, first store.AuditEntry) bool {
	hasSameID := id != "" && id == s.id
	return hasSameID || first.BeginsSameLog(s.first)
}

// precedes reports whether a log has the last line of s. That line has the hash of all earlier ones.
// A log that was deleted and has begun again contradicts no other.
func (s *source) precedes(log []byte) bool {
	// Such a log begins with an ordinary line, which has no hash of a previous one.
	if hasBegunAgain := !s.first.BeginsLog() && s.first.Prev == ""; hasBegunAgain {
		return true
	}
	start, end := s.lastLine.Start, s.lastLine.Offset-1 // without the newline
	return end <= int64(len(log)) && bytes.Equal(log[start:end], s.log[start:end])
}

// newestFirst orders sources by their audit logs. It trusts the clock only if those do not decide.
func newestFirst(a, b *source) int {
	switch isOlder, isNewer := a.precedes(b.log), b.precedes(a.log); {
	case isOlder == isNewer:
		return b.last.Time.Compare(a.last.Time)
	case isOlder:
		return 1
	}
	return -1
}

// readSources returns the states of one archive. The first is the newest of those whose ID the user has named, by a directory
// or in a URL. A node with another ID, whose audit log has the same first line, comes last. It only supplies files, because it
// may be a clone of the archive that still runs.
func readSources(from []*store.Archive) (sources []*source, err error) {
	var nodes []bucket.Node
	for _, a := range from {
		if bucket.IsURL(a.Dir()) {
			nodes = append(nodes, bucket.Nodes(a)...)
			continue
		}
		s, err := readDirectory(a)
		if err != nil {
			return nil, err
		}
		sources = append(sources, s)
	}
	isNamed := namedIDs(sources, nodes)
	named, err := readNodes(nodes, func(n bucket.Node) bool { return isNamed[n.ID] })
	if err != nil {
		return nil, err
	}
	sources = append(sources, named...)
	if len(sources) == 0 {
		return nil, whichNode(nodes)
	}
	slices.SortStableFunc(sources, newestFirst)
	newest := sources[0]
	for _, s := range sources[1:] {
		if !newest.isOfArchive(s.id, s.first) {
			return nil, fmt.Errorf("%s and %s are of different archives; restore from one, and then repair from the other", newest.name, s.name)
		}
	}
	related, err := readNodes(nodes, func(n bucket.Node) bool { return !isNamed[n.ID] && newest.isOfArchive(n.ID, n.First) })
	if err != nil {
		return nil, err
	}
	if len(nodes) > 0 && len(named)+len(related) == 0 {
		return nil, fmt.Errorf("the bucket has nothing of the archive in %s; check its prefix, or leave it out", newest.name)
	}
	return append(sources, related...), nil
}

// namedIDs returns the IDs of the directories and of the URLs. Without any, it returns that of the only node.
func namedIDs(directories []*source, nodes []bucket.Node) map[string]bool {
	named, all := map[string]bool{}, map[string]bool{}
	for _, s := range directories {
		named[s.id] = true
	}
	for _, n := range nodes {
		all[n.ID] = true
		if n.IsNamed {
			named[n.ID] = true
		}
	}
	if len(named) == 0 && len(all) == 1 {
		return all
	}
	return named
}

// whichNode returns the error that asks the user to choose one of the nodes of a bucket.
func whichNode(nodes []bucket.Node) error {
	choices := []string{fmt.Sprintf("the bucket has %d nodes, so name the lost one with --from", len(nodes))}
	for _, n := range nodes {
		choices = append(choices, fmt.Sprintf("%s is of host %q, up to %s", n.URL, n.Last.Node, n.Last.Time.Format(time.RFC3339)))
	}
	return errors.New(strings.Join(choices, "; "))
}

func readNodes(nodes []bucket.Node, isWanted func(bucket.Node) bool) (sources []*source, err error) {
	for _, n := range nodes {
		if !isWanted(n) {
			continue
		}
		s, err := readNode(n)
		if err != nil {
			return nil, err
		}
		sources = append(sources, s)
	}
	return sources, nil
}

func readNode(n bucket.Node) (*source, error) {
	log, err := n.AuditLog()
	if err != nil {
		return nil, err
	}
	s := newSource(n.URL, n.ID, log)
	s.statements = n.Statements()
	segments, err := n.Segments()
	for _, c := range segments {
		s.add(c)
		if hasFile := c.Open != nil; hasFile {
			s.held[c.Ref] = append(s.held[c.Ref], rangesOf(c.Info)...)
		}
	}
	return s, err
}

func readDirectory(a *store.Archive) (*source, error) {
	dir, err := a.Disk()
	if err != nil {
		return nil, err
	}
	log, err := dir.ReadFile(disk.AuditFile, math.MaxInt64)
	if err != nil && !disk.LostForGood(err) {
		return nil, err
	}
	all, err := a.Load(store.Query{})
	if err != nil {
		return nil, err
	}
	if len(log) == 0 && len(all.Views) == 0 {
		return nil, fmt.Errorf("%s has no audit log and no recording, as after a first backup that has failed; leave that copy out", a.Dir())
	}
	id, _ := a.ID() // Without one, another source gives the ID, or the archive gets a new one.
	s := newSource(a.Dir(), id, log)
	s.archive = a
	s.recordings = all
	s.dir = dir
	s.statements = dir
	s.identity, _ = dir.ReadFile(disk.IdentityFile, identity.MaxSize)
	for _, v := range all.Views {
		s.held[v.Ref()] = v.Coverage()
		for _, f := range v.Segments() {
			c := bucket.Segment{Ref: v.Ref(), Info: f.Info}
			if f.Upload != nil {
				c.Upload = *f.Upload
			}
			if !dir.Missing(f.Name) { // A backup also keeps the files that were moved or pruned later.
				c.Open = dir.Opener(f.Name)
			}
			s.add(c)
		}
	}
	return s, nil
}

// sealedOf returns what a directory has of a recording, which may be nothing.
func (s *source) sealedOf(ref store.Ref) *store.Sealed {
	if v := s.recordings.View(ref); v != nil {
		return v.Sealed()
	}
	return new(store.Sealed)
}
