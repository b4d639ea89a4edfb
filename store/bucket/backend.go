package bucket

import (
	"bytes"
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

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/identity"
	"github.com/moldtape/moldtape/store/internal/s3"
	"github.com/moldtape/moldtape/store/internal/segment"
)

const (
	// The pause between two listings is listEvery, plus pauseFactor times the duration of the last one.
	listEvery   = 2 * time.Second
	pauseFactor = 10
)

// A backend lets a store.Archive read a bucket as if it were a directory. It implements store.Distant.
//
// A bucket has no manifests and no locks, and several nodes (archives) upload to it at any time. So a refresh derives
// everything from one listing of all objects:
//
//  1. read the new pieces of each node's audit log      auditlogs.go
//  2. read the new seal objects, which describe segments
//  3. check the listing against the logs                check.go
//  4. join the copies of the nodes into recordings      join.go
//
// Listing a large bucket takes long, so callers between two refreshes get the last result.
type backend struct {
	archive  *store.Archive
	views    *store.Registry // of archive
	client   *client
	bucket   *s3.Bucket
	onlyNode string    // the ID of the one node that is shown, or "" for all
	own      ownLog    // the audit log of what this process does to the bucket
	demand   *demand   // it hides nothing without Options.OnDemand
	cleanUp  sync.Once // the first deletion of a prune also aborts abandoned uploads

	mu        sync.Mutex                // held during a refresh; it guards the rest
	next      time.Time                 // the earliest time of the next listing
	err       error                     // the result of the last listing
	seals     map[s3.Object]*sealObject // the seals that were read; nil for a damaged one
	groupings map[store.Ref]grouping    // how the nodes' copies form recordings; by channel and session (Take is 0)
	shown     map[*store.View]take      // the copies that each View consists of
	logs      auditLogs
	checked   *checkedListing // the last listing
	scope     scope           // the sessions that are hidden, because Options.Names or the demand do not select them
}

// openBackend opens s3://BUCKET/PREFIX, which may end with the ID of a node.
func openBackend(url string, o Options) (_ *backend, err error) {
	o.URL = ""
	c := &backend{client: newClient(o), checked: &checkedListing{}, groupings: map[store.Ref]grouping{}, shown: map[*store.View]take{}}
	c.demand = newDemand()
	defer func() {
		if err != nil {
			c.client.Close()
		}
	}()
	url = strings.TrimSuffix(url, "/")
	if parent, last := path.Split(url); nodePattern.MatchString(last) && CheckURL(parent) == nil {
		url = parent
		c.onlyNode = last
	}
	c.bucket, err = c.client.bucket(url)
	if err != nil {
		return nil, err
	}
	c.archive, c.views = store.OpenBackend(c, c.client.opts.Options)
	c.own.copy = auditCopy{bucket: c.bucket, node: hex.EncodeToString(identity.New().ID)}
	return c, c.refreshNow()
}

func (c *backend) Name() string { return c.bucket.URL(c.onlyNode) }

func (c *backend) List(s disk.Selection) ([]store.Ref, error) {
	anyTake := disk.Selection{Channel: s.Channel, Session: s.Session} // The bucket may number a take differently than its node.
	if err := c.LoadWhere(func(r store.Ref, _ store.Times) bool { return anyTake.Has(r) }); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(store.RefsOf(c.views.Views()), func(r store.Ref) bool { return !s.Has(r) }), nil
}

// Load refreshes all recordings that are shown, whichever Views the caller names, because each listing is compared with the audit
// logs as a whole. Without Views, or with the check store.WholeLog, it first shows the sessions that a demand hides. With
// store.WholeLog, it also returns the faults and notes that belong to no recording.
func (c *backend) Load(views []*store.View, check store.Check) (store.Shared, error) {
	if needsOnlyShown := len(views) > 0 && check != store.WholeLog; needsOnlyShown {
		return store.Shared{}, c.refresh()
	}
	if err := c.LoadWhere(func(store.Ref, store.Times) bool { return true }); err != nil {
		return store.Shared{}, err
	}
	if check != store.WholeLog {
		return store.Shared{}, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	shared := c.checked.shared
	shared.Hidden = c.scope
	// Only those recordings are reported as awaited that have no View yet. A View says itself that it is pending.
	isShown := func(a store.Awaited) bool { return c.groupings[nameOf(a.Ref)].takes != nil }
	shared.Awaited = slices.DeleteFunc(slices.Clone(shared.Awaited), isShown)
	absent := c.absentStatements()
	shared.Notes = slices.Concat(shared.Notes, c.logs.notes, absent)
	shared.IsPending = len(c.checked.pending)+len(absent) > 0
	return shared, nil
}

// refresh reads what has changed in the bucket from time to time. In between it repeats
// its last result.
func (c *backend) refresh() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	began := time.Now()
	if !began.After(c.next) {
		return c.err
	}
	isFirst := c.checked.listing == nil
	c.err = c.read()
	c.next = time.Now().Add(listEvery)
	// The first listing of a server, or one that hides nothing, reads many seals. That takes long, but says nothing about
	// the cost of later ones.
	hasReadManySeals := isFirst && (len(c.scope) == 0 || c.client.opts.OnDemand)
	if c.err == nil && !hasReadManySeals {
		c.next = c.next.Add(pauseFactor * time.Since(began))
	}
	return c.err
}

func (c *backend) refreshNow() error {
	c.mu.Lock()
	c.next = time.Time{}
	c.mu.Unlock()
	return c.refresh()
}

// read lists the bucket and updates the Views. A difference counts as a fault only if a second listing shows it too, because a
// listing may catch an upload or a prune halfway.
func (c *backend) read() error {
	s, err := c.list(c.checked)
	if err == nil && s.isUnsure { // It has a difference that the previous listing did not have.
		s, err = c.list(s)
	}
	if err != nil {
		return err
	}
	return c.show(s)
}

// list lists the bucket, reads its new logs and seals, and compares them.
func (c *backend) list(previous *checkedListing) (*checkedListing, error) {
	l, err := c.bucket.List(c.client.ctx, "")
	if err != nil {
		return nil, err
	}
	nodes := nodesIn(l)
	if !slices.ContainsFunc(nodes, c.shows) {
		return nil, fmt.Errorf("%w: nothing was uploaded to %s; check the prefix", store.ErrNotArchive, c.Name())
	}
	if err := c.checkFormats(l, nodes); err != nil {
		return nil, err
	}
	if err := c.readAudit(l); err != nil { // It reads the logs of hidden nodes too, because their holds apply.
		return nil, err
	}
	return c.compareInScope(l, previous, map[string]bool{})
}

// compareInScope reads the seals of the sessions that Options.Names or a demand select, and checks their objects.
//
// A date also selects its neighbours: the recordings before and after it. A void recording, such as one that a user has
// deleted, is no neighbour, but only its seals show that it is void. So whenever the seals reveal one, its directory is added
// to passedOver, and the selection is made again. In the same way, a server passes over recordings that cannot be current.
func (c *backend) compareInScope(l listing, previous *checkedListing, passedOver map[string]bool) (*checkedListing, error) {
	segments := c.segmentsIn(l)
	keys := slices.Sorted(maps.Keys(segments))
	parts := c.partsIn(keys) // A part is one node's copy of one recording.
	var hidden partsByName
	if c.client.opts.OnDemand {
		c.scope, hidden = c.demand.scopeOf(l, parts, passedOver)
	} else {
		c.scope = c.scopeOf(parts, passedOver)
	}
	maps.DeleteFunc(parts, func(_ string, p *part) bool { return !c.scope.shows(p.ref) })
	keys = slices.DeleteFunc(keys, func(key string) bool { return !c.scope.shows(segments[key].ref) })
	if err := c.readSeals(keys, l); err != nil {
		return nil, err
	}
	s := c.compare(l, parts, previous)
	s.hidden = hidden
	before := len(passedOver)
	for _, p := range s.parts {
		mayHideCurrent := len(hidden) > 0 && !p.mayBeCurrent()
		if p.facts().Provenance.IsVoid() || mayHideCurrent {
			passedOver[p.dir] = true
		}
	}
	if len(passedOver) > before {
		return c.compareInScope(l, previous, passedOver)
	}
	return s, nil
}

// checkFormats refuses the whole bucket if one node has a newer format, because the holds
// and doubts of that node concern the others too.
func (c *backend) checkFormats(l listing, nodes []string) error {
	return store.InParallel(len(nodes), func(i int) error {
		versions := l[nodes[i]+"/"+disk.IdentityFile]
		if versions == nil {
			return nil
		}
		_, err := c.readLine(versions[0])
		return err
	})
}

// uncachedForCheck returns o. With Options.ChecksLogs, its next read comes from the bucket.
func (c *backend) uncachedForCheck(o s3.Object) s3.Object {
	if c.client.opts.ChecksLogs {
		c.bucket.Forget(o)
	}
	return o
}

// readLine returns an object with one line. It fails if that declares a newer format.
func (c *backend) readLine(o s3.Object) ([]byte, error) {
	content, err := readLines(c.client.ctx, c.bucket, c.uncachedForCheck(o))
	if err != nil {
		return nil, err
	}
	if err := history.CheckLine(bytes.TrimSpace(content)); err != nil {
		return nil, fmt.Errorf("%s: %w", c.bucket.URL(o.Key), err)
	}
	return content, nil
}

// segmentsIn returns each segment of a shown node that has any object, by the key of its file.
func (c *backend) segmentsIn(l listing) map[string]parsedKey {
	segments := map[string]parsedKey{}
	for key := range l {
		if k, ok := parseKey(key); ok && c.shows(k.node) {
			segments[sibling(key, disk.SegmentSuffix)] = k
		}
	}
	return segments
}

func (c *backend) shows(node string) bool { return c.onlyNode == "" || node == c.onlyNode }

// readSeals replaces c.seals by the seals of the segments with these keys, and requests only those that are new. It reads the
// oldest version of each, which object lock protects.
func (c *backend) readSeals(keys []string, l listing) error {
	var objects []s3.Object
	for _, key := range keys {
		if versions := l[sibling(key, sealSuffix)]; versions != nil {
			objects = append(objects, versions[0])
		}
	}
	seals := make([]*sealObject, len(objects))
	err := store.InParallel(len(objects), func(i int) (err error) {
		seal, known := c.seals[objects[i]]
		if !known {
			seal, err = c.client.sealOf(c.bucket, l, objects[i].Key, c.readLine)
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

// sealOf returns the seal object of the segment to which a key belongs. If that object is missing or damaged, it returns the
// seal inside the segment, or else nil.
func (c *client) sealOf(b *s3.Bucket, l listing, key string, read func(s3.Object) ([]byte, error)) (*sealObject, error) {
	if versions := l[sibling(key, sealSuffix)]; versions != nil {
		content, err := read(versions[0])
		if err != nil {
			return nil, err
		}
		if seal := parseSeal(content); seal != nil {
			return seal, nil
		}
	}
	return c.sealWithin(b, l[sibling(key, disk.SegmentSuffix)])
}

// sealWithin reads the seal inside a segment. It returns nil if each version of that object is damaged.
func (c *client) sealWithin(b *s3.Bucket, versions []s3.Object) (*sealObject, error) {
	for _, table := range slices.Backward(versions) {
		upload := withObject(history.Upload{URL: b.URL("")}, table)
		seal, err := segment.ReadSeal(func() (vfs.File, error) { return c.Open(upload) })
		if errors.Is(err, store.ErrUnavailable) {
			return nil, err // The bucket cannot be reached, which says nothing about this version.
		}
		if err == nil {
			return &sealObject{Summary: seal.Summary, Size: table.Size}, nil
		}
	}
	return nil, nil
}
