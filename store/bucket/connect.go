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
		// A store may keep an object whose write has failed. A second write then succeeds
		// without an effect, so a failure of the uploader counts too.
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

// connect makes sure that the bucket has the directory of this node.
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
		_ = u.logUploads(a, nil) // The entry of the first segments names the bucket too.
	}
	u.findLost(a, l)
	u.client.abortUploads(ctx, b, node+"/", 0)
	return nil
}

// loadIncomplete loads the recordings that lack an object. Each segment has its seal, and its file or the note of its prune.
func loadIncomplete(a *store.Archive, l listing) error {
	objects := map[store.Ref]int{}
	for key := range l {
		k, _ := parseKey(key) // Other keys name no recording.
		objects[k.ref]++
	}
	return new(store.Watch).Load(a, store.WithHolds, func(x *store.CachedInfo) bool { return objects[x.Ref()] != 2*x.Sealed })
}

// findLost makes the segments wait again that are not below the ID of this node. The
// bucket may have been emptied, or the endpoint or the ID may be another one.
func (u *uploader) findLost(a *store.Archive, l listing) {
	for f := range filesOf(a) {
		if !u.isInTarget(f) {
			continue
		}
		key := f.Upload.Key
		switch {
		case isPruned(l, key):
		case l[key] != nil && l[sibling(key, sealSuffix)] != nil:
		case f.State == store.Moved:
			u.client.Forget(*f.Upload) // The cache would hide the loss from an import.
		default:
			u.lost.Store(f.Name, true)
			u.lost.Store(f.View.Ref(), true)
		}
	}
}

// inTurn runs fn while no other goroutine announces the node, and keeps its error.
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
