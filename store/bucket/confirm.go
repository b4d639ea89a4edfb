package bucket

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/background"
	"github.com/moldtape/moldtape/store/internal/disk"
	"github.com/moldtape/moldtape/store/internal/history"
)

// This file uploads the sealed segments of a node, and records that they have arrived. The confirmation goes to two places. The
// audit log tells readers of the bucket that the segment must be there from now on, so that they notice its loss. The manifest
// tells the uploader that the segment is done.
//
// Confirmations are batched, so that a long backlog adds few lines to the audit log.
//
// The uploader copies a local archive to u.bucket, into the folder u.node. It has no queue: each of its passes finds what is
// left to do in the manifests, which list the segments of each recording. So an unconfirmed segment is simply sent again.

// While a long backlog is sent, the uploads are confirmed at this interval.
const confirmEvery = 10 * time.Second

// dueSegments returns the names of the segments that may be uploaded now. The audit log must have a segment before the bucket
// does, or readers would take it for a foreign one. A journal is removed only after its seal is logged, so a segment is due
// once its journal is deleted.
func (u *uploader) dueSegments(a *store.Archive) map[string]bool {
	dir, _ := a.Disk() // Only a directory has an uploader.
	due := map[string]bool{}
	for f := range filesOf(a) {
		if u.awaitsUpload(f) && dir.Missing(disk.JournalName(f.Number)) {
			due[f.Name] = true
		}
	}
	return due
}

// uploadSegments uploads and confirms the segments that are due. fileErr is the first failure of a single segment, after which
// it continues. err is a failure that has stopped it.
func (u *uploader) uploadSegments(ctx context.Context, a *store.Archive, due map[string]bool, progress func(store.Progress)) (fileErr, err error) {
	if len(due) == 0 {
		return nil, nil
	}
	m := background.Meter{Total: u.backlog(a).Bytes, Report: progress}
	var sent []*transfer
	confirmed := time.Now()
	fileErr, err = eachFile(ctx, a, func(f store.File) (stop bool, err error) {
		if !due[f.Name] {
			return false, nil
		}
		t, err := u.send(ctx, f)
		if err != nil {
			// The later segments would fail too if the bucket is down, or has another history of this node (diverged.go).
			stop = errors.Is(err, store.ErrUnavailable) || errors.Is(err, errOtherSegment)
			return stop, err
		}
		m.Add(uint64(f.Size))
		sent = append(sent, t)
		if time.Since(confirmed) >= confirmEvery {
			err = u.confirm(a, sent)
			sent = nil
			confirmed = time.Now()
		}
		return false, err
	})
	confirmErr := u.confirm(a, sent)
	return cmp.Or(fileErr, confirmErr), err
}

func (u *uploader) send(ctx context.Context, f store.File) (*transfer, error) {
	key := segmentKey(partDir(u.node, f.View.Ref()), f.Number, f.Bounds)
	target := history.Upload{Number: f.Number, URL: u.client.opts.URL, Key: key, Size: f.Size}
	t, err := u.client.newTransfer(ctx, f, target)
	if err != nil {
		return nil, err
	}
	return t, t.send(ctx)
}

// confirm notes uploads in the audit log, and then in the manifests. After a crash in between, the uploader sends and logs
// these segments again, so the log never lacks one.
func (u *uploader) confirm(a *store.Archive, sent []*transfer) (failure error) {
	if len(sent) == 0 {
		return nil
	}
	if err := u.logUploads(a, sent); err != nil {
		return err
	}
	for _, t := range sent {
		err := noteUpload(t.file, t.upload) // in the manifest
		if err == nil {
			u.lostByBucket.Delete(t.file.Name) // If the bucket had lost this segment, it has it again.
		}
		if failure == nil {
			failure = err
		}
	}
	return failure
}

// logUploads logs that some segments are in the bucket. From then on, its readers report them as lost if they are missing.
// Without any segment, the entry says only that the node now uploads to this bucket.
func (u *uploader) logUploads(a *store.Archive, sent []*transfer) error {
	e := store.AuditEntry{Event: history.AuditUploaded, File: u.bucket.URL(u.node)}
	for _, t := range sent {
		e.Recordings = append(e.Recordings, history.Listed{Session: t.file.View.Ref().String(), Number: t.file.Number})
	}
	return a.Audit(e)
}
