package bucket

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
	"github.com/moldtape/moldtape/store/internal/s3"
	"github.com/moldtape/moldtape/store/internal/statement"
)

// This file uploads the signed statements of a node, and reads them from a bucket. A statement is a signed list of the hashes
// of stored messages; see package evidence. Its files lie in the node's folder under their local names. They are never
// replaced, so a local file that differs from its object is an error.
//
// The reading side is the backend, which shows a bucket as an archive. Its last refresh has left the audit log of each node in
// c.logs, and all objects in c.checked.listing, which maps a key to its versions. c.shows is false for the other nodes if the
// user has selected one.

// A statementCopy uploads the statements of one node. It belongs to one goroutine.
type statementCopy struct {
	bucket *s3.Bucket
	node   string
	done   map[string]bool // the local names that need no upload
}

// statementFiles lists the files of the finished statements, in the order of their upload.
func statementFiles(dir disk.Dir) (files []string, err error) {
	names, err := dir.List(disk.EvidenceDir)
	for _, number := range disk.NumbersIn(names, statement.TextSuffix) {
		for _, suffix := range statement.Suffixes {
			if _, exists := slices.BinarySearch(names, statement.Name(number, suffix)); exists {
				files = append(files, statement.Path(number, suffix))
			}
		}
	}
	return files, err
}

// update uploads the files that the bucket lacks, and continues after one that differs. Of the files that the bucket has, it
// compares only those of the newest statement.
func (c *statementCopy) update(ctx context.Context, dir disk.Dir, files []string) (failure error) {
	files = slices.DeleteFunc(files, func(name string) bool { return c.done[name] })
	if len(files) == 0 {
		return nil
	}
	l, err := c.bucket.List(ctx, c.node+"/"+disk.EvidenceDir+"/")
	if err != nil {
		return err
	}
	for i, name := range files {
		versions := l[c.node+"/"+name]
		// A statement has at most one file for each suffix. The statements form a hash chain, so the newest stands for all.
		isNewest := i >= len(files)-len(statement.Suffixes)
		if versions != nil && !isNewest {
			c.done[name] = true
			continue
		}
		err := c.upload(ctx, dir, name, versions)
		if isOutage(err) { // The bucket cannot be reached, so the other files would fail too.
			return err
		}
		c.done[name] = err == nil
		if failure == nil {
			failure = err
		}
	}
	return failure
}

// upload creates the object of a file unless it has versions, and reads it back.
func (c *statementCopy) upload(ctx context.Context, dir disk.Dir, name string, versions []s3.Object) error {
	f, err := dir.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	local, size, err := disk.HashFile(ctx, dir.Opener(name))
	if err != nil {
		return err
	}
	object := s3.Object{Key: c.node + "/" + name, Size: size}
	if versions != nil {
		object = versions[0]
	} else if err := c.bucket.CreateFrom(ctx, object.Key, io.NewSectionReader(f, 0, size)); err != nil {
		return err
	}
	sum, err := c.bucket.Hash(ctx, object)
	if err == nil && sum != local {
		return fmt.Errorf("%s differs from %s, which is never replaced; find out which one was changed", dir.Path(name), c.bucket.URL(object.Key))
	}
	return err
}

// ShowPrunes finds the segments that this archive has only in its bucket, and that were deleted (pruned) there, and marks them
// as pruned. Otherwise the archive notices that only when it reads them. It does nothing without Options.URL.
func ShowPrunes(ctx context.Context, a *store.Archive) error {
	u := uploaderOf(a)
	if u == nil {
		return nil
	}
	node, err := a.ID()
	if err != nil {
		return err
	}
	b, err := u.client.bucket(u.client.opts.URL)
	if err != nil {
		return err
	}
	l, err := b.List(ctx, node+"/")
	if err != nil {
		return err
	}
	hasMovedSegment := func(x *store.CachedInfo) bool { return x.InBucket() > 0 }
	if _, err := a.Load(store.Query{NeedsView: hasMovedSegment, Check: store.FilesOnly}); err != nil {
		return err
	}
	for f := range filesOf(a) {
		if f.State == store.Moved && u.isInTarget(f) && isPruned(l, f.Upload.Key) {
			f.NotePruned()
		}
	}
	return nil
}

// absentStatements returns a note for each node whose newest logged statement is not in the bucket. That is no fault, because
// the audit log is uploaded first, so the statement may still arrive. The caller holds c.mu.
func (c *backend) absentStatements() (notes []store.Fault) {
	for _, node := range slices.Sorted(maps.Keys(c.logs.nodes)) {
		for _, e := range slices.Backward(c.logs.nodes[node].entries) {
			if e.Event != history.AuditStatement {
				continue
			}
			if key := node + "/" + e.File; c.shows(node) && c.checked.listing[key] == nil {
				notes = append(notes, store.Fault{File: key, Problem: "the audit log names this statement, but it was deleted, or is not uploaded yet"})
			}
			break
		}
	}
	return notes
}

// Statements implements store.Backend. It fails for a bucket with statements and several nodes. A statement describes the
// recordings of one node, whose names and times differ from those that the bucket has joined from all nodes.
func (c *backend) Statements() (disk.Reader, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	files := statementFolder{backend: c, objects: map[string]s3.Object{}}
	signers := map[string]bool{}
	for key, versions := range c.checked.listing {
		if m := statementPattern.FindStringSubmatch(key); m != nil && c.shows(m[1]) {
			node, name := m[1], m[2]
			signers[node] = true
			files.objects[name] = versions[0] // the oldest version, which object lock protects
		}
	}
	nodes := maps.Clone(signers)
	for _, k := range c.segmentsIn(c.checked.listing) {
		nodes[k.node] = true
	}
	if len(signers) > 0 && len(nodes) > 1 {
		var urls []string
		for _, node := range slices.Sorted(maps.Keys(signers)) {
			urls = append(urls, c.bucket.URL(node))
		}
		return nil, fmt.Errorf("the bucket has several nodes, and statements describe one; use as --archive: %s", disk.SomeOf(urls))
	}
	return files, nil
}

// statementFolder is a disk.Reader for the statements of one node. It has no other folder.
type statementFolder struct {
	backend *backend
	objects map[string]s3.Object // by their names in that folder
}

func (n statementFolder) List(string) ([]string, error) {
	return slices.Sorted(maps.Keys(n.objects)), nil
}

func (n statementFolder) Open(name string) (vfs.File, error) {
	object, ok := n.objects[strings.TrimPrefix(name, disk.EvidenceDir+"/")]
	if !ok {
		return nil, fmt.Errorf("%s: %w", name, fs.ErrNotExist)
	}
	return n.backend.client.Open(withObject(history.Upload{URL: n.backend.bucket.URL("")}, n.backend.uncachedForCheck(object)))
}
