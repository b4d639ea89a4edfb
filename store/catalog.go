package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/store/bucket"
)

const (
	// The bucket is listed at most this often, and for at most a tenth of the time.
	listEvery = 2 * time.Second

	parallelReads = 32

	maxSmallObject = 256 << 20 // of a seal or a piece of an audit log, which are read into memory
)

var (
	nodePattern = regexp.MustCompile(`^[0-9a-f]{32}$`)
	keyPattern  = regexp.MustCompile(`^([0-9a-f]{32})/(?:(archive\.json)|(audit-\d+\.log)|([^/]+/[^/]+)/\d+-\d+-\d+\.(seal|sst))$`)
)

// A catalog presents a bucket as an archive. The seals take the place of manifests.
// The directory of that archive lies in memory. It has an empty directory for each
// recording, and the audit log of what this process does.
type catalog struct {
	archive *Archive
	bucket  *bucket.Bucket
	only    string // the one node that is shown, or ""
	node    string // under which this process writes its audit log
	audited int64  // bytes of that log in the bucket; Archive.uploadMu guards it

	mu       sync.Mutex // held during a refresh; it guards the rest
	next     time.Time  // of the next listing
	err      error      // of the last one
	round    int
	seals    map[bucket.Object]*sealObject // nil: it is damaged
	sessions map[Ref][]*source             // as they are shown; the take is 0
	pieces   []bucket.Object               // of the audit logs
	found    findings
}

// findings are what the last listing has shown besides the recordings.
type findings struct {
	audit         []AuditEntry // of all nodes, in order of time
	breaks        []Break
	faults, notes []Fault
}

func (c *catalog) findings() (findings, error) {
	err := c.refresh(false)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.found, err
}

// openBucket is Open for s3://BUCKET/PREFIX, which may end with the ID of a node.
func openBucket(url string, o Options) (*Archive, error) {
	if err := bucket.CheckURL(url); err != nil {
		return nil, err
	}
	url, o.FS, o.Bucket = strings.TrimSuffix(url, "/"), vfs.NewMem(), ""
	a, err := newArchive("/", o)
	if err != nil {
		return nil, err
	}
	var id [16]byte
	rand.Read(id[:])
	c := &catalog{archive: a, node: fmt.Sprintf("%x", id), sessions: map[Ref][]*source{}}
	if parent, last := path.Split(url); nodePattern.MatchString(last) && bucket.CheckURL(parent) == nil {
		url, c.only = parent, last
	}
	a.catalog = c
	if c.bucket, err = a.bucket(url); err == nil {
		err = cmp.Or(a.dir.fs.MkdirAll(a.dir.path(recordingsDir), 0o755), c.refresh(true))
	}
	if err != nil {
		a.Close()
		return nil, err
	}
	return a, nil
}

// refresh reads what has changed in the bucket. Unless now is set, it does so only
// from time to time, and otherwise repeats its last result.
func (c *catalog) refresh(now bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if began := time.Now(); now || began.After(c.next) {
		c.err = c.read()
		if c.next = time.Now().Add(listEvery); c.err == nil && c.round > 1 { // The first round reads all seals.
			c.next = c.next.Add(10 * time.Since(began))
		}
	}
	return c.err
}

func (c *catalog) read() error {
	listing, err := c.bucket.List(c.archive.buckets.ctx, "")
	if err != nil {
		return err
	}
	var seals, pieces []bucket.Object
	uploaded := false
	c.found.faults, c.found.notes = nil, nil
	for _, key := range slices.Sorted(maps.Keys(listing)) {
		switch m := keyPattern.FindStringSubmatch(key); {
		case m == nil:
		case m[5] != "sst" && listing[key][0].Size > maxSmallObject:
			c.found.faults = append(c.found.faults, Fault{File: key, Problem: "it is too large and is not used; restore it, or delete it"})
		case m[3] != "": // The holds of other nodes apply too.
			pieces = append(pieces, listing[key][0])
		case c.only != "" && m[1] != c.only:
		case m[5] == "sst" && listing[strings.TrimSuffix(key, segmentSuffix)+sealSuffix] == nil:
			c.found.notes = append(c.found.notes, Fault{File: key, Problem: "it has no seal and is not used; its upload is not finished, or the seal was deleted"})
		case m[5] == "seal":
			seals, uploaded = append(seals, listing[key][0]), true // A later version could be forged.
		default:
			uploaded = true
		}
	}
	if !uploaded {
		return fmt.Errorf("%w: nothing was uploaded to %s; check the prefix", ErrNotArchive, c.archive.Dir())
	}
	if err := cmp.Or(c.readAudit(pieces), c.readSeals(seals, listing)); err != nil {
		return err
	}
	c.round++
	return c.show(c.sources(seals, listing))
}

// inParallel hides the latency of requests.
func inParallel(n int, do func(i int) error) error {
	var g errgroup.Group
	g.SetLimit(parallelReads)
	for i := range n {
		g.Go(func() error { return do(i) })
	}
	return g.Wait()
}

// readSeals reads the seals that are new. The table has a second copy of a damaged one.
func (c *catalog) readSeals(objects []bucket.Object, listing map[string][]bucket.Object) error {
	a, seals := c.archive, make([]*sealObject, len(objects))
	err := inParallel(len(objects), func(i int) error {
		known := false
		if seals[i], known = c.seals[objects[i]]; known {
			return nil
		}
		content, err := c.bucket.ReadAll(a.buckets.ctx, objects[i])
		if s := new(sealObject); err != nil || intact(bytes.TrimSpace(content)) && json.Unmarshal(content, s) == nil {
			seals[i] = s
			return err
		}
		for _, o := range listing[strings.TrimSuffix(objects[i].Key, sealSuffix)+segmentSuffix] {
			s, err := readSeal(func() (vfs.File, error) { return a.openObject(&remote{Bucket: c.bucket.URL(""), Object: o}) })
			if failedRequest(err) {
				return err
			} else if err == nil {
				seals[i] = &sealObject{sealedFile: sealedFile{summary: s.summary, Size: o.Size}}
			}
		}
		return nil
	})
	if err == nil {
		c.seals = map[bucket.Object]*sealObject{}
		for i, o := range objects {
			c.seals[o] = seals[i]
		}
	}
	return err
}

// sources groups the segments by recording, and those by channel and session name.
func (c *catalog) sources(seals []bucket.Object, listing map[string][]bucket.Object) map[Ref][]*source {
	sessions := map[Ref][]*source{}
	var last *source
	for _, o := range seals {
		m, seal, stem := keyPattern.FindStringSubmatch(o.Key), c.seals[o], strings.TrimSuffix(o.Key, sealSuffix)
		ref, ok := ParseRef(m[4])
		if !ok || seal == nil || seal.Recording != ref.String() || seal.Number >= 1<<rankShift {
			c.found.faults = append(c.found.faults, Fault{File: o.Key, Problem: "the seal is damaged or belongs to another recording, so its segment is not used; restore it, or delete it"})
			continue
		}
		if last != nil && last.dir == path.Dir(o.Key) && last.segments[len(last.segments)-1].seal.Number == seal.Number {
			c.found.faults = append(c.found.faults, Fault{File: o.Key, Problem: "another segment has its number, so it is not used; two archives have the same ID"})
			continue
		}
		if last == nil || last.dir != path.Dir(o.Key) {
			last = &source{node: m[1], dir: path.Dir(o.Key), ref: ref, round: c.round}
			ref.Take = 0
			sessions[ref] = append(sessions[ref], last)
		}
		s := &origin{seal: seal, bucket: c.bucket.URL(""), key: stem + segmentSuffix, versions: listing[stem+segmentSuffix]}
		s.removed = s.versions == nil && listing[stem+removedSuffix] != nil
		last.segments = append(last.segments, s)
	}
	return sessions
}

// readAudit checks the audit log of each node, and applies the holds of all.
func (c *catalog) readAudit(pieces []bucket.Object) error {
	if slices.Equal(pieces, c.pieces) {
		return nil
	}
	contents := make([][]byte, len(pieces))
	err := inParallel(len(pieces), func(i int) (err error) {
		contents[i], err = c.bucket.ReadAll(c.archive.buckets.ctx, pieces[i])
		return err
	})
	if err != nil {
		return err
	}
	logs := map[string][]byte{}
	for i, o := range pieces {
		logs[path.Dir(o.Key)] = append(logs[path.Dir(o.Key)], contents[i]...)
	}
	c.pieces, c.found.audit, c.found.breaks = pieces, nil, nil
	latest, inBucket := lastHolds{}, lastHolds{}
	for _, node := range slices.Sorted(maps.Keys(logs)) {
		var position chain
		entries := parseChain[AuditEntry](logs[node], &position)
		for _, b := range position.breaksOf(entries) {
			b.Problem = fmt.Sprintf("of node %s %s", node, b.Problem)
			c.found.breaks = append(c.found.breaks, b)
		}
		for _, e := range entries {
			ref, _ := ParseRef(e.Session)
			latest.add(cmp.Or(e.File, sourceDir(node, ref)), node, e)
			inBucket.add(e.File, node, e)
		}
		c.found.audit = append(c.found.audit, entries...)
	}
	slices.SortStableFunc(c.found.audit, func(a, b AuditEntry) int { return a.Time.Compare(b.Time) })
	for dir, e := range latest {
		if inBucket[dir].Event == AuditHold { // A node does not know this hold, so its release cannot end it.
			e = inBucket[dir]
		}
		c.archive.audited.note(dir, e)
	}
	return nil
}

// lastHolds has the last hold or release for the directory of each source.
type lastHolds map[string]AuditEntry

func (l lastHolds) add(dir, node string, e AuditEntry) {
	if (e.Event == AuditHold || e.Event == AuditRelease) && (l[dir].Prev == node || !e.Time.Before(l[dir].Time)) {
		e.Prev = node // Within one log, the order counts and not the clock.
		l[dir] = e
	}
}

// changeHold places or releases a hold on each node's part of a recording.
func (c *catalog) changeHold(v *View, e AuditEntry) error {
	var objects []bucket.Object
	for _, s := range v.contents().segments {
		r := s.remote.Load()
		objects = append(objects, r.Object, r.sibling(sealSuffix))
	}
	// The objects come first, so that the command can be repeated after an error.
	if err := c.bucket.SetLegalHold(c.archive.buckets.ctx, e.Event == AuditHold, objects...); err != nil {
		return err
	}
	for _, src := range v.contents().sources {
		e.File = src.dir
		if err := c.archive.Audit(e); err != nil {
			return err
		}
	}
	err := c.refresh(true)
	if hold, _ := v.protection(); err == nil && (hold != nil) != (e.Event == AuditHold) {
		return fmt.Errorf("%v: the %s has no effect, because the audit log has an entry with a later time; check the clocks", v.ref, e.Event)
	}
	return err
}

// uploadAudit uploads what this process has logged, even after an interruption.
func (c *catalog) uploadAudit() (err error) {
	a := c.archive
	a.uploadMu.Lock()
	defer a.uploadMu.Unlock()
	c.audited, err = a.uploadAudit(context.Background(), c.bucket, c.node, c.audited)
	return err
}

// checkHolds fails if Prune might not see a hold. It may be on another node's copy,
// or in a damaged line of an audit log.
func (c *catalog) checkHolds() error {
	if c.only != "" {
		return fmt.Errorf("one node cannot be pruned, because another may hold its recordings; use %s", c.bucket.URL(""))
	}
	found, err := c.findings()
	if i := slices.IndexFunc(found.breaks, func(b Break) bool { return !b.Acknowledged }); i >= 0 {
		return fmt.Errorf("nothing is deleted, because a hold may be lost: in the audit log, %v; restore that object", found.breaks[i])
	}
	return err
}
