package bucket

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// This file shows a bucket to `moldtape restore`, which rebuilds the directory of one node. Other readers see recordings that
// are joined from all nodes. A restore needs the opposite: the audit log, the statements and the segments of one node, exactly
// as that node has uploaded them.
//
// Nothing here lists the bucket again. The backend keeps its last listing, which has the versions of each key, oldest first,
// and the audit logs that it has read from there (c.logs). A Node is a view of those two.

// A Node is what one archive has uploaded. Its recordings have the take numbers of that archive, and not those of the bucket.
type Node struct {
	ID, URL     string
	IsNamed     bool             // the bucket was opened with this URL
	First, Last store.AuditEntry // of its audit log, or zero

	backend *backend
	listing listing
	pruned  map[string]bool // the keys of the segments that a prune of the bucket has deleted
}

// Nodes lists the archives that have uploaded to a bucket. It leaves out the IDs under which a repair, a hold or a prune has
// changed the bucket itself. If a is a directory, the result is empty.
func Nodes(a *store.Archive) (nodes []Node) {
	c, isBucket := a.Backend().(*backend)
	if !isBucket {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.checked.listing
	for _, id := range nodesIn(l) {
		log := c.logs.of(id)
		hasRecorded := log.LastJournal() > 0 || l[id+"/"+disk.IdentityFile] != nil
		if isRepair := log.IsPatch; isRepair || !hasRecorded {
			continue
		}
		n := Node{ID: id, URL: c.bucket.URL(id), IsNamed: id == c.onlyNode, backend: c, listing: l, pruned: c.logs.pruned}
		if len(log.entries) > 0 {
			n.First = log.entries[0]
			n.Last = log.entries[len(log.entries)-1]
		}
		nodes = append(nodes, n)
	}
	return nodes
}

// AuditLog puts the log together from its pieces, the objects in which it was uploaded. A lost piece becomes one damaged line
// of the same length, so that all later lines keep their offsets. A piece with a hold has a second copy, which is uploaded
// first and may be all that exists, so those copies are used too.
func (n Node) AuditLog() (log []byte, err error) {
	objects := slices.DeleteFunc(logObjectsIn(n.listing), func(s logObject) bool { return s.node != n.ID })
	slices.SortStableFunc(objects, func(a, b logObject) int { return cmp.Compare(a.offset, b.offset) })
	contents, err := n.backend.readLogObjects(objects, nil)
	if err != nil {
		return nil, err
	}
	for i, s := range objects {
		lost := s.offset - int64(len(log))
		if lost >= history.MaxLine {
			return nil, fmt.Errorf("%s lacks %d bytes of its audit log; restore from a backup", n.URL, lost)
		}
		if lost > 0 {
			log = append(log, make([]byte, lost-1)...)
			log = append(log, '\n')
		}
		known := min(len(log)-int(s.offset), len(contents[i])) // A piece and its copy overlap.
		log = append(log, contents[i][known:]...)
	}
	return log, nil
}

// Statements returns the folder of the node's statements.
func (n Node) Statements() disk.Reader {
	files := statementFolder{backend: n.backend, objects: map[string]s3.Object{}}
	for key, versions := range n.listing {
		if name, found := strings.CutPrefix(key, path.Join(n.ID, disk.EvidenceDir)+"/"); found {
			files.objects[name] = versions[0]
		}
	}
	return files
}

// A Segment is one that a Node has uploaded, at least in part.
type Segment struct {
	Ref      store.Ref
	Info     *segment.Info // without a hash if it has no intact seal object
	Upload   history.Upload
	Open     disk.Opener // nil if the bucket lacks the file
	IsPruned bool        // by a prune of the bucket
}

// Segments lists the segments of the node that have a readable seal (their description), either as an object of its own or
// inside the segment's file.
func (n Node) Segments() ([]Segment, error) {
	var keys []string
	for key := range n.listing {
		if k, _ := parseKey(key); k.node == n.ID {
			keys = append(keys, sibling(key, disk.SegmentSuffix))
		}
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	segments := make([]Segment, len(keys))
	err := store.InParallel(len(keys), func(i int) (err error) {
		segments[i], err = n.segment(keys[i])
		return err
	})
	return slices.DeleteFunc(segments, func(s Segment) bool { return s.Info == nil }), err
}

func (n Node) segment(key string) (Segment, error) {
	c := n.backend
	k, _ := parseKey(key)
	s := Segment{Ref: k.ref, IsPruned: n.pruned[key]}
	seal, err := c.client.sealOf(c.bucket, n.listing, key, c.readLine)
	if seal == nil {
		return s, err
	}
	s.Info = &seal.Info
	s.Upload = history.Upload{Number: k.number, URL: c.bucket.URL(""), Key: key, Size: seal.Size}
	if versions := n.listing[key]; versions != nil {
		s.Upload = withObject(s.Upload, readersVersion(versions, seal.Size))
		s.Open = func() (vfs.File, error) { return c.client.Open(s.Upload) }
	}
	return s, nil
}
