package bucket

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/ledger"
	"github.com/moldtape/moldtape/store/internal/s3"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// This file builds and parses the keys of a bucket, and decodes its seal objects. cmd/manual/15-format.md defines both, so they
// must not change. NODE is the ID of an archive that uploads:
//
//	NODE/CHANNEL/SESSION@TAKE/NUMBER-FIRST-NEXT.sst       a segment
//	NODE/CHANNEL/SESSION@TAKE/NUMBER-FIRST-NEXT.seal      its description, which is uploaded after it
//	NODE/CHANNEL/SESSION@TAKE/NUMBER-FIRST-NEXT.removed   the note that a prune has deleted it
//	NODE/audit-OFFSET.log                                 a piece of the node's audit log
//	holds/NODE-OFFSET-SIZE.copy                           a second copy of a piece that has a hold

// Parts of keys.
const (
	sealSuffix    = ".seal"
	removedSuffix = ".removed"
	auditPrefix   = "audit-"
	holdsFolder   = "holds"
)

var (
	nodePattern = regexp.MustCompile(`^[0-9a-f]{32}$`)

	// keyPattern matches the objects of a segment. Its groups are the node, the recording and the number.
	keyPattern = regexp.MustCompile(`^([0-9a-f]{32})/([^/]+/[^/]+)/(\d{1,18})-\d+-\d+\.(?:seal|sst|removed)$`)

	statementPattern = regexp.MustCompile(`^([0-9a-f]{32})/` + disk.EvidenceDir + `/([^/]+)$`)

	// logObjectPattern matches the keys of pieces of an audit log, and of their copies.
	logObjectPattern = regexp.MustCompile(`^(?:([0-9a-f]{32})/audit-(\d{1,18})\.log|holds/([0-9a-f]{32})-(\d{1,18})-\d+\.copy)$`)
)

// parsedKey describes an object of a segment: its file, its seal, or the note of its prune.
type parsedKey struct {
	node   string
	ref    store.Ref
	number uint64
}

func parseKey(key string) (k parsedKey, ok bool) {
	m := keyPattern.FindStringSubmatch(key)
	if m == nil {
		return k, false
	}
	k.node = m[1]
	k.number, _ = strconv.ParseUint(m[3], 10, 64) // The pattern limits the digits.
	k.ref, ok = store.ParseRef(m[2])
	return k, ok
}

// nodesIn returns the IDs of the nodes that have any object, in order.
func nodesIn(l listing) []string {
	folders := map[string]bool{}
	for key := range l {
		folder, _, _ := strings.Cut(key, "/")
		folders[folder] = true
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(folders)), func(folder string) bool { return !nodePattern.MatchString(folder) })
}

// partDir is the directory below which a node uploads a recording.
func partDir(node string, r store.Ref) string {
	return node + strings.TrimPrefix(r.Dir(), disk.RecordingsDir)
}

func segmentKey(dir string, number uint64, bounds ledger.TimedRange) string {
	return fmt.Sprintf("%s/%06d-%d-%d%s", dir, number, bounds.First, bounds.Next, disk.SegmentSuffix)
}

// sibling returns the key of another object of the same segment.
func sibling(key, suffix string) string { return strings.TrimSuffix(key, path.Ext(key)) + suffix }

func auditKey(node string, offset int64) string {
	return fmt.Sprintf("%s/%s%012d.log", node, auditPrefix, offset)
}

// holdCopyKey names the copy of a piece with a hold. It has the size, because a later
// attempt to upload that piece may be longer.
func holdCopyKey(node string, offset int64, size int) string {
	return fmt.Sprintf("%s/%s-%012d-%012d.copy", holdsFolder, node, offset, size)
}

// A logObject is an object with bytes of the audit log of a node: a piece, or the copy of one.
type logObject struct {
	object s3.Object
	node   string
	offset int64
	isCopy bool
}

func (s logObject) end() int64 { return s.offset + s.object.Size }

// logObjectsIn returns the pieces and copies in a listing, sorted by key. So those of one kind and node are in the order of
// their offsets. It takes their oldest versions, which object lock protects.
func logObjectsIn(l listing) (objects []logObject) {
	for key, versions := range l {
		if m := logObjectPattern.FindStringSubmatch(key); m != nil {
			// The groups 1 and 2 are those of a piece, and 3 and 4 those of a copy. The other two are empty.
			node, digits := m[1]+m[3], m[2]+m[4]
			isCopy := m[3] != ""
			offset, _ := strconv.ParseInt(digits, 10, 64) // The pattern limits the digits.
			objects = append(objects, logObject{object: versions[0], node: node, offset: offset, isCopy: isCopy})
		}
	}
	slices.SortFunc(objects, func(a, b logObject) int { return strings.Compare(a.object.Key, b.object.Key) })
	return objects
}

// A listing has the versions of each key, oldest first.
type listing = map[string][]s3.Object

// isPruned reports whether a segment was deleted on purpose: its file is missing, and it has the note ".removed". That note
// alone proves nothing, because it is written before the deletion.
func isPruned(l listing, key string) bool {
	return l[key] == nil && l[sibling(key, removedSuffix)] != nil
}

// readersVersion returns the version of a segment that readers of the bucket use: the
// oldest one of the right size, or else the newest one. There must be at least one.
func readersVersion(versions []s3.Object, size int64) s3.Object {
	return s3.Closest(versions, s3.Object{Size: size})
}

// hasIntactLines checks a seal, a piece of an audit log, or a list of findings.
func hasIntactLines(content []byte) bool {
	for line := range bytes.Lines(content) {
		if !history.Intact(bytes.TrimSuffix(line, []byte{'\n'})) {
			return false
		}
	}
	return true
}

// sealObject is the content of the object that makes a segment visible.
type sealObject struct {
	segment.Info
	Tail    string   `json:"tail,omitempty"`    // a hash of the last messages; see tailHash
	Patches []string `json:"patches,omitempty"` // for a repair: the directories whose holes it fills; see OpenPatch
}

// describing returns the description in a seal, if the seal belongs to the segment with this key in the part p (one node's
// copy of a recording). It returns nil for a seal that was moved or copied there, and for a nil seal.
func (s *sealObject) describing(p *part, key string) *segment.Info {
	if s == nil || s.IsLost() { // The node itself had no description of a lost segment to upload.
		return nil
	}
	if s.Recording != p.ref.String() || segmentKey(p.dir, s.Number, s.Bounds) != key {
		return nil
	}
	return &s.Info
}

func objectOf(u history.Upload) s3.Object {
	return s3.Object{Key: u.Key, Size: u.Size, ETag: u.ETag, Version: u.Version}
}

// withObject returns u for another version of its object.
func withObject(u history.Upload, o s3.Object) history.Upload {
	u.Key = o.Key
	u.Size = o.Size
	u.ETag = o.ETag
	u.Version = o.Version
	return u
}

// heldObjects are the objects of a segment that get a legal hold.
func heldObjects(u history.Upload) []s3.Object {
	return []s3.Object{objectOf(u), {Key: sibling(u.Key, sealSuffix)}}
}

// parseSeal returns nil if the object is damaged.
func parseSeal(content []byte) *sealObject {
	seal := new(sealObject)
	if !history.Intact(bytes.TrimSpace(content)) || json.Unmarshal(content, seal) != nil {
		return nil
	}
	return seal
}
