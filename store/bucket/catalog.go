package bucket

import (
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/s3"
	"github.com/moldtape/moldtape/store/internal/segment"
)

const (
	// The bucket is listed at most this often, and for at most a tenth of the time.
	listEvery = 2 * time.Second

	parallelReads = 32

	maxSmallObject = 256 << 20 // of a seal or a piece of an audit log, which are read into memory
)

// A catalog is the store.Backend of a bucket. The seals take the place of manifests.
type catalog struct {
	archive *store.Archive
	loader  store.Loader
	client  *client
	bucket  *s3.Bucket
	only    string // the one node that is shown, or ""
	own     ownLog

	// shown maps a weak.Pointer to a store.View to its []*part, by rank. A replaced View
	// keeps its parts and gets new holds while a job still uses it.
	shown sync.Map

	mu       sync.Mutex // held during a refresh; it guards the rest
	next     time.Time  // of the next listing
	err      error      // of the last one
	round    int
	seals    map[s3.Object]*sealObject // nil: it is damaged
	sessions map[store.Ref][]*part     // as they are shown; the take is 0
	logs     auditLogs
	held     map[store.Ref][]string // the directories on hold; the take is 0
	faults   []store.Fault          // of the last listing
	notes    []store.Fault
}

// openCatalog opens s3://BUCKET/PREFIX, which may end with the ID of a node.
func openCatalog(url string, o Options) (_ *catalog, err error) {
	if err := CheckURL(url); err != nil {
		return nil, err
	}
	o.URL = ""
	c := &catalog{client: newClient(o)}
	defer func() {
		if err != nil {
			c.client.Close()
		}
	}()
	url = strings.TrimSuffix(url, "/")
	if parent, last := path.Split(url); nodePattern.MatchString(last) && CheckURL(parent) == nil {
		url = parent
		c.only = last
	}
	c.bucket, err = c.client.bucket(url)
	if err != nil {
		return nil, err
	}
	c.archive, err = store.OpenBackend(c, c.client.opts.Options)
	if err != nil {
		return nil, err
	}
	c.loader = store.Loader{Archive: c.archive}
	c.own.copy = auditCopy{bucket: c.bucket, node: hex.EncodeToString(identity.New().ID)}
	return c, c.refreshNow()
}

func (c *catalog) Name() string { return c.bucket.URL(c.only) }

func (c *catalog) Has(r store.Ref) bool {
	return slices.ContainsFunc(c.archive.Named(r.Session), func(v *store.View) bool { return v.Ref() == r })
}

func (c *catalog) Refs(s disk.Selection) (refs []store.Ref, err error) {
	if err := c.refresh(); err != nil {
		return nil, err
	}
	for _, v := range c.archive.Views() {
		if s.Has(v.Ref()) {
			refs = append(refs, v.Ref())
		}
	}
	return refs, nil
}

func (c *catalog) Load(*store.View) error { return c.refresh() }

func (c *catalog) Refresh(bool) error { return c.refresh() }

// refresh reads what has changed in the bucket from time to time. In between it repeats
// its last result.
func (c *catalog) refresh() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	began := time.Now()
	if !began.After(c.next) {
		return c.err
	}
	c.err = c.read()
	c.next = time.Now().Add(listEvery)
	if c.err == nil && c.round > 1 { // The first round reads all seals.
		c.next = c.next.Add(10 * time.Since(began))
	}
	return c.err
}

func (c *catalog) refreshNow() error {
	c.mu.Lock()
	c.next = time.Time{}
	c.mu.Unlock()
	return c.refresh()
}

func (c *catalog) read() error {
	l, err := c.bucket.List(c.client.ctx, "")
	if err != nil {
		return err
	}
	c.faults, c.notes = nil, nil
	seals, found := c.findSeals(l)
	if !found {
		return fmt.Errorf("%w: nothing was uploaded to %s; check the prefix", store.ErrNotArchive, c.Name())
	}
	if err := c.readAudit(spansOf(l)); err != nil { // The holds of other nodes apply too.
		return err
	}
	c.notes = append(c.notes, c.logs.notes...)
	if err := c.readSeals(seals, l); err != nil {
		return err
	}
	c.round++
	err = c.show(c.parts(seals, l))
	c.showHolds()
	return err
}

// findSeals returns the seals in a listing, by key. It takes their oldest versions,
// because a later one could be forged. It notes what is not used.
func (c *catalog) findSeals(l listing) (seals []s3.Object, found bool) {
	for _, key := range slices.Sorted(maps.Keys(l)) {
		oldest := l[key][0]
		switch k, ok := parseKey(key); {
		case !ok:
		case k.suffix != disk.SegmentSuffix && oldest.Size > maxSmallObject:
			c.addFault(key, "it is too large and is not used; restore it, or delete it")
		case c.only != "" && k.node != c.only:
		case k.suffix == disk.SegmentSuffix && l[sibling(key, sealSuffix)] == nil:
			c.notes = append(c.notes, store.Fault{File: key, Problem: "it has no seal and is not used; its upload is not finished, or the seal was deleted"})
		case k.suffix == sealSuffix:
			seals = append(seals, oldest)
			found = true
		default:
			found = true
		}
	}
	return seals, found
}

func (c *catalog) addFault(key, problem string) {
	c.faults = append(c.faults, store.Fault{File: key, Problem: problem})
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

// readSeals reads the seals that are new.
func (c *catalog) readSeals(objects []s3.Object, l listing) error {
	seals := make([]*sealObject, len(objects))
	err := inParallel(len(objects), func(i int) (err error) {
		seal, known := c.seals[objects[i]]
		if !known {
			seal, err = c.readSeal(objects[i], l)
		}
		seals[i] = seal
		return err
	})
	if err != nil {
		return err
	}
	c.seals = map[s3.Object]*sealObject{}
	for i, o := range objects {
		c.seals[o] = seals[i]
	}
	return nil
}

// readSeal returns nil if the object is damaged, and the second copy in the table is too.
func (c *catalog) readSeal(o s3.Object, l listing) (*sealObject, error) {
	content, err := c.bucket.ReadAll(c.client.ctx, o)
	if err != nil {
		return nil, err
	}
	if seal := parseSeal(content); seal != nil {
		return seal, nil
	}
	for _, table := range slices.Backward(l[sibling(o.Key, disk.SegmentSuffix)]) {
		upload := withObject(history.Upload{URL: c.bucket.URL("")}, table)
		second, err := segment.ReadSeal(func() (vfs.File, error) { return c.client.Open(upload) })
		if errors.Is(err, store.ErrUnavailable) {
			return nil, err
		}
		if err == nil {
			return &sealObject{Info: segment.Info{Summary: second.Summary, Size: table.Size}}, nil
		}
	}
	return nil, nil
}

// parts groups the segments by node and recording, and those by channel and session name.
func (c *catalog) parts(seals []s3.Object, l listing) map[store.Ref][]*part {
	sessions := map[store.Ref][]*part{}
	var last *part
	for _, o := range seals {
		k, _ := parseKey(o.Key)
		seal, dir := c.seals[o], path.Dir(o.Key)
		ref, ok := store.ParseRef(k.recording)
		if !ok || seal == nil || seal.Recording != ref.String() {
			c.addFault(o.Key, "the seal is damaged or belongs to another recording, so its segment is not used; restore it, or delete it")
			continue
		}
		if last == nil || last.dir != dir {
			last = &part{node: k.node, dir: dir, ref: ref, round: c.round}
			sessions[nameOf(ref)] = append(sessions[nameOf(ref)], last)
		} else if last.segments[len(last.segments)-1].seal.Number == seal.Number {
			c.addFault(o.Key, "another segment has its number, so it is not used; two archives have the same ID")
			continue
		}
		key := sibling(o.Key, disk.SegmentSuffix)
		last.segments = append(last.segments, &listedSegment{seal: seal, key: key, versions: l[key], pruned: isPruned(l, key)})
	}
	return sessions
}
