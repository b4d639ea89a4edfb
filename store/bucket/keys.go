package bucket

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path"
	"regexp"
	"strings"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
	"github.com/moldtape/moldtape/store/internal/segment"
)

// Parts of keys; see the package comment.
const (
	sealSuffix    = ".seal"
	removedSuffix = ".removed"
	auditPrefix   = "audit-"
)

var (
	nodePattern = regexp.MustCompile(`^[0-9a-f]{32}$`)
	keyPattern  = regexp.MustCompile(`^([0-9a-f]{32})/(?:(archive\.json)|(audit-\d+\.log)|([^/]+/[^/]+)/\d+-\d+-\d+(\.seal|\.sst))$`)
)

// parsedKey describes an object that a node has written.
type parsedKey struct {
	node      string
	isAudit   bool
	recording string // CHANNEL/SESSION@TAKE, for a segment or a seal
	suffix    string // of a segment or a seal
}

func parseKey(key string) (k parsedKey, ok bool) {
	m := keyPattern.FindStringSubmatch(key)
	if m == nil {
		return k, false
	}
	return parsedKey{node: m[1], isAudit: m[3] != "", recording: m[4], suffix: m[5]}, true
}

// partDir is the directory below which a node uploads a recording.
func partDir(node string, r store.Ref) string {
	return node + strings.TrimPrefix(r.Dir(), disk.RecordingsDir)
}

func segmentKey(node string, f store.File) string {
	return fmt.Sprintf("%s/%06d-%d-%d%s", partDir(node, f.View.Ref()), f.Number, f.Bounds.First, f.Bounds.Next, disk.SegmentSuffix)
}

// sibling returns the key of another object of the same segment.
func sibling(key, suffix string) string { return strings.TrimSuffix(key, path.Ext(key)) + suffix }

func auditKey(node string, offset int64) string {
	return fmt.Sprintf("%s/%s%012d.log", node, auditPrefix, offset)
}

// A listing has the versions of each key, oldest first.
type listing = map[string][]s3.Object

// isPruned reports whether a segment was deleted on purpose. The note alone proves
// nothing, because it is written before the deletion.
func isPruned(l listing, key string) bool {
	return l[key] == nil && l[sibling(key, removedSuffix)] != nil
}

// readersVersion returns the version of a segment that readers of the bucket use: the
// oldest one of the right size, or else the newest one. There must be at least one.
func readersVersion(versions []s3.Object, size int64) s3.Object {
	for _, o := range versions {
		if o.Size == size {
			return o
		}
	}
	return versions[len(versions)-1]
}

// sealObject is the content of the object that makes a segment visible.
type sealObject struct {
	segment.Info
	Tail    string   `json:"tail,omitempty"`    // see tailHash
	Patches []string `json:"patches,omitempty"` // directories; see OpenPatch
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
