package bucket

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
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
	client  *client
	bucket  *s3.Bucket
	only    string // the one node that is shown, or ""
	own     ownLog
	cleanUp sync.Once // see Keeps

	mu        sync.Mutex                // held during a refresh; it guards the rest
	next      time.Time                 // of the next listing
	err       error                     // of the last one
	readable  map[s3.Object]bool        // the archive.json of each node that checkFormats has accepted
	seals     map[s3.Object]*sealObject // nil: it is damaged
	groupings map[store.Ref]grouping    // the take is 0
	shown     map[*store.View]take
	logs      auditLogs
	survey    *survey // of the last listing
	scope     scope   // likewise
}

// openCatalog opens s3://BUCKET/PREFIX, which may end with the ID of a node.
func openCatalog(url string, o Options) (_ *catalog, err error) {
	if err := CheckURL(url); err != nil {
		return nil, err
	}
	o.URL = ""
	c := &catalog{client: newClient(o), survey: &survey{}, readable: map[s3.Object]bool{}, groupings: map[store.Ref]grouping{}, shown: map[*store.View]take{}}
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
	c.own.copy = auditCopy{bucket: c.bucket, node: hex.EncodeToString(identity.New().ID)}
	return c, c.refreshNow()
}

func (c *catalog) Name() string { return c.bucket.URL(c.only) }

func (c *catalog) List(s disk.Selection) (refs []store.Ref, err error) {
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

// Load always reads everything, because each listing is compared with the audit logs.
func (c *catalog) Load(_ []*store.View, depth store.Depth) (store.Shared, error) {
	if err := c.refresh(); err != nil || depth < store.Audited {
		return store.Shared{}, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	shared := c.survey.shared
	absent := c.absentStatements()
	shared.Notes = slices.Concat(shared.Notes, c.logs.notes, absent)
	shared.IsPending = len(c.survey.pending)+len(absent) > 0
	return shared, nil
}

// refresh reads what has changed in the bucket from time to time. In between it repeats
// its last result.
func (c *catalog) refresh() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	began := time.Now()
	if !began.After(c.next) {
		return c.err
	}
	isFirst := c.survey.listing == nil
	c.err = c.read()
	c.next = time.Now().Add(listEvery)
	hasReadAllSeals := isFirst && c.scope.names == nil // Later rounds are much faster then.
	if c.err == nil && !hasReadAllSeals {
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
	s, err := c.list(c.survey)
	if err == nil && s.isUnsure {
		s, err = c.list(s)
	}
	if err != nil {
		return err
	}
	c.survey = s
	return c.show()
}

// list lists the bucket, reads its new logs and seals, and compares them.
func (c *catalog) list(previous *survey) (*survey, error) {
	l, err := c.bucket.List(c.client.ctx, "")
	if err != nil {
		return nil, err
	}
	if err := c.checkFormats(l); err != nil {
		return nil, err
	}
	keys, hasNode := c.segmentKeys(l)
	if err := c.readAudit(l); err != nil { // The holds of other nodes apply too.
		return nil, err
	}
	hasLog := c.logs.nodes[c.only] != nil || c.only == "" && len(c.logs.nodes) > 0
	if !hasNode && !hasLog {
		return nil, fmt.Errorf("%w: nothing was uploaded to %s; check the prefix", store.ErrNotArchive, c.Name())
	}
	c.scope = c.scopeOf(keys)
	keys = slices.DeleteFunc(keys, func(key string) bool { return c.scope.skipped[path.Dir(key)] })
	if err := c.readSeals(keys, l); err != nil {
		return nil, err
	}
	return c.compare(l, keys, previous), nil
}

// checkFormats refuses the whole bucket if one node has a newer format, because the holds
// and doubts of that node concern the others too.
func (c *catalog) checkFormats(l listing) error {
	var unread []s3.Object
	for key, versions := range l {
		node, isIdentity := strings.CutSuffix(key, "/"+disk.IdentityFile)
		o := versions[0]
		if isIdentity && nodePattern.MatchString(node) && !c.readable[o] {
			unread = append(unread, o)
		}
	}
	err := inParallel(len(unread), func(i int) error {
		content, err := readLines(c.client.ctx, c.bucket, unread[i])
		if err != nil {
			return err
		}
		return c.checkFormat(unread[i], content)
	})
	for _, o := range unread {
		c.readable[o] = err == nil
	}
	return err
}

// checkFormat fails if an object with one line declares a newer format.
func (c *catalog) checkFormat(o s3.Object, content []byte) error {
	if err := history.CheckLine(bytes.TrimSpace(content)); err != nil {
		return fmt.Errorf("%s: %w", c.bucket.URL(o.Key), err)
	}
	return nil
}

// segmentKeys returns the key of each segment that has any object, in order.
func (c *catalog) segmentKeys(l listing) (keys []string, hasNode bool) {
	for key := range l {
		k, ok := parseKey(key)
		if !ok || !c.shows(k.node) {
			continue
		}
		hasNode = true
		if k.ref.Valid() {
			keys = append(keys, sibling(key, disk.SegmentSuffix))
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys), hasNode
}

func (c *catalog) shows(node string) bool { return c.only == "" || node == c.only }

// inParallel hides the latency of requests.
func inParallel(n int, do func(i int) error) error {
	var g errgroup.Group
	g.SetLimit(parallelReads)
	for i := range n {
		g.Go(func() error { return do(i) })
	}
	return g.Wait()
}

// readSeals reads the seals of some segments, if they are new. It takes their oldest
// versions, because a later one could be forged.
func (c *catalog) readSeals(keys []string, l listing) error {
	var objects []s3.Object
	for _, key := range keys {
		if versions := l[sibling(key, sealSuffix)]; versions != nil {
			objects = append(objects, versions[0])
		}
	}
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
	content, err := readLines(c.client.ctx, c.bucket, o)
	if err != nil {
		return nil, err
	}
	if err := c.checkFormat(o, content); err != nil {
		return nil, err
	}
	if seal := parseSeal(content); seal != nil {
		return seal, nil
	}
	for _, table := range slices.Backward(l[sibling(o.Key, disk.SegmentSuffix)]) {
		second, err := c.readTableSeal(table)
		if errors.Is(err, store.ErrUnavailable) {
			return nil, err
		}
		if err == nil {
			return &sealObject{Info: segment.Info{Summary: second.Summary, Size: table.Size}}, nil
		}
	}
	return nil, nil
}

// readTableSeal reads the seal within a segment.
func (c *catalog) readTableSeal(table s3.Object) (segment.Seal, error) {
	upload := withObject(history.Upload{URL: c.bucket.URL("")}, table)
	return segment.ReadSeal(func() (vfs.File, error) { return c.client.Open(upload) })
}
