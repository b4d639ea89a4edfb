package bucket

import (
	"context"
	"encoding/json"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/compat"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// This file has the first contact of an uploader with its bucket, after a start or with a new node ID. The uploader announces
// the node by creating NODE/archive.json, which also proves that it may write. Then it lists the node's objects once, and finds
// the segments that the manifests call uploaded but the bucket lacks. Those are uploaded again.
//
// The uploader copies the segments of a local archive (a node) to the bucket, below the node's ID. A manifest is the local list of
// a recording's segments. connect leaves the bucket and the ID in the uploader for the uploads that follow, and the lost segments
// in lostByBucket.

// Probe proves that Options.URL can be written and listed. It does nothing without that URL.
func Probe(ctx context.Context, a *store.Archive) error {
	u := uploaderOf(a)
	if u == nil {
		return nil
	}
	node, err := a.ID()
	if err != nil {
		return err
	}
	return u.inTurn(ctx, func() error {
		// The uploader in the background may have announced the node already, and failed. The object store may have kept that
		// object all the same, and a second attempt would then succeed without writing. So the earlier error counts.
		if u.announceErr != nil {
			return u.announceErr
		}
		_, _, err := u.announce(ctx, a, node)
		return err
	})
}

// announce creates the directory of a node, and lists it.
func (u *uploader) announce(ctx context.Context, a *store.Archive, node string) (*s3.Bucket, listing, error) {
	b, err := u.client.bucket(u.client.opts.URL)
	if err != nil {
		return nil, nil, err
	}
	content, _ := json.Marshal(map[string]any{"format": compat.Format, "needs": compat.Needs, "host": a.Options().Node}) // These values can be encoded.
	if err := b.Create(ctx, node+"/"+disk.IdentityFile, append(history.WithChecksum(content), '\n')); err != nil {
		return nil, nil, err
	}
	l, err := b.List(ctx, node+"/")
	return b, l, err
}

// connect announces the node and looks for lost segments. It does nothing if that was done for the current ID.
func (u *uploader) connect(ctx context.Context, a *store.Archive) error {
	node, err := a.ID()
	if err != nil || node == u.node {
		return err
	}
	var b *s3.Bucket
	var l listing
	err = u.inTurn(ctx, func() (err error) {
		b, l, err = u.announce(ctx, a, node)
		return err
	})
	if err != nil {
		return err
	}
	if err := loadIncomplete(a, l); err != nil {
		return err
	}
	u.bucket = b
	u.node = node
	u.audit = auditCopy{bucket: b, node: node}
	u.statements = statementCopy{bucket: b, node: node, done: map[string]bool{}}
	if len(logObjectsIn(l)) == 0 {
		// The bucket is new to this node. An entry without segments records that the node now uploads there.
		_ = u.logUploads(a, nil) // A failure does no harm: the entry for the first segments names the bucket too.
	}
	u.findLost(a, l)
	u.client.abortUploads(ctx, b, node+"/", anyAge) // An earlier process may have left some unfinished.
	return nil
}

// loadIncomplete loads only the recordings that may have lost an object, because a large archive has very many. Each segment
// should have two objects: its seal, and either its file or the note of its prune.
func loadIncomplete(a *store.Archive, l listing) error {
	objects := map[store.Ref]int{}
	for key := range l {
		k, _ := parseKey(key) // Other keys name no recording.
		objects[k.ref]++
	}
	const objectsPerSegment = 2
	lacksObject := func(x *store.CachedInfo) bool { return objects[x.Ref()] != objectsPerSegment*x.Sealed }
	// NeedsView selects the recordings to open by their cached descriptions, and FilesOnly skips the audit log.
	_, err := a.Load(store.Query{NeedsView: lacksObject, Check: store.FilesOnly})
	return err
}

// findLost queues the segments again that the manifests call uploaded, but that the listing of this node lacks. The bucket may
// have been emptied, or the endpoint or the node's ID may have changed.
func (u *uploader) findLost(a *store.Archive, l listing) {
	for f := range filesOf(a) {
		if !u.isInTarget(f) { // Its manifest does not say that it is in this bucket.
			continue
		}
		key := f.Upload.Key
		switch {
		case isPruned(l, key):
			// It was deleted on purpose.
		case l[key] != nil && l[sibling(key, sealSuffix)] != nil:
			// Both its objects are there.
		case f.State == store.Moved:
			// It is lost, and no local file is left to upload. A cached copy would hide that from an import that could replace it.
			u.client.Forget(*f.Upload)
		default:
			// The uploader looks up both the file and its recording in this set.
			u.lostByBucket.Store(f.Name, true)
			u.lostByBucket.Store(f.View.Ref(), true)
		}
	}
}

// inTurn runs fn while no other goroutine announces the node. It keeps the error for Probe.
func (u *uploader) inTurn(ctx context.Context, fn func() error) error {
	select {
	case u.announcing <- struct{}{}:
		defer func() { <-u.announcing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	u.announceErr = fn()
	return u.announceErr
}
