package bucket

import (
	"context"
	"fmt"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/s3"
)

// This file has the two methods of store.Backend with which retention deletes a segment from a bucket: Keeps asks whether it
// may, and Remove does it. Unlike a directory, a bucket has no lock that keeps other machines out, and the object store may
// itself refuse a deletion. So both methods ask the store again, instead of trusting the last listing.
//
// A backend is an archive in a bucket, to which several nodes (recording machines) upload. c.checked has its last listing, with
// all versions of each object. Object lock is the store's own protection of a version against deletion.

// abandonedAfter is the age at which a prune removes an unfinished upload. Its node may
// never return.
const abandonedAfter = 24 * time.Hour

// versionsOf returns the versions of a segment that still exist. If object lock protects one of them, it returns only the
// reason.
func (c *backend) versionsOf(ctx context.Context, f store.File) (versions []s3.Object, locked string, err error) {
	c.mu.Lock()
	listed := c.checked.listing[f.Name]
	c.mu.Unlock()
	for _, o := range listed {
		switch status, err := c.bucket.Stat(ctx, o); {
		case disk.NotExist(err):
			// This version was deleted since the listing.
		case err != nil || status.Locked != "":
			return nil, status.Locked, err
		default:
			versions = append(versions, status.Object)
		}
	}
	return versions, "", nil
}

// Keeps returns why object lock forbids deleting a segment, or "". Unless this is a dry run, it also prepares the deletion. It
// reads new legal holds, which another machine may place at any time, and which the caller checks afterwards. And the first
// such call removes the abandoned uploads of all nodes, which would otherwise use space forever.
func (c *backend) Keeps(ctx context.Context, f store.File, dryRun bool) (reason string, err error) {
	if c.onlyNode != "" { // The URL ends with the ID of one node, so the others are hidden.
		return "", fmt.Errorf("one node cannot be pruned, because another may hold its recordings; use %s", c.bucket.URL(""))
	}
	_, locked, err := c.versionsOf(ctx, f)
	if err != nil || locked != "" || dryRun {
		return locked, err
	}
	c.cleanUp.Do(func() { c.client.abortUploads(ctx, c.bucket, "", abandonedAfter) })
	return "", c.readNewHolds(ctx)
}

// Remove deletes every version of a segment. The seal, a separate object that describes the segment, stays, so that readers
// can distinguish pruned messages from lost ones.
func (c *backend) Remove(ctx context.Context, f store.File, e store.AuditEntry, _ disk.Reason) error {
	versions, locked, err := c.versionsOf(ctx, f)
	if err != nil {
		return err
	}
	if locked != "" {
		return fmt.Errorf("%s has got a lock during the prune: %s; repeat the command", c.bucket.URL(f.Name), locked)
	}
	// The prune is logged first. Without that entry, a reader of the bucket would report the missing segment as lost.
	if err := c.audit(e); err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx) // Once the prune is logged, an interruption must not leave it half done.
	// The node that has uploaded the segment does not read the audit logs of others. This note beside the segment tells it
	// not to upload the segment again.
	note := fmt.Appendf(nil, "%s by %s: %s\n", e.Time.Format("2006-01-02 15:04:05Z"), e.By, e.Reason)
	if err := c.bucket.Create(ctx, sibling(f.Name, removedSuffix), note); err != nil {
		return err
	}
	for _, o := range versions {
		if err := c.bucket.Remove(ctx, o); err != nil {
			return err
		}
	}
	f.NotePruned()
	return nil
}
