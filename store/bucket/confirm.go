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

// During a long pass, the uploads are confirmed at this interval.
const confirmEvery = 10 * time.Second

// dueSegments returns the names of the segments that await their upload, and that the audit
// log has. A journal is removed only after its seal is logged.
func (u *uploader) dueSegments(a *store.Archive) map[string]bool {
	dir, _ := a.Disk()
	due := map[string]bool{}
	for f := range filesOf(a) {
		if u.awaits(f) && dir.Missing(disk.JournalName(f.Number)) {
			due[f.Name] = true
		}
	}
	return due
}

// uploadSegments uploads and confirms the segments that are due. Its errors are those of eachFile.
func (u *uploader) uploadSegments(ctx context.Context, a *store.Archive, due map[string]bool, progress func(store.Progress)) (fileErr, err error) {
	if len(due) == 0 {
		return nil, nil
	}
	m := background.Meter{Progress: store.Progress{Total: u.backlog(a).Bytes}, Report: progress}
	var sent []*transfer
	confirmed := time.Now()
	fileErr, err = eachFile(ctx, a, func(f store.File) (stop bool, err error) {
		if !due[f.Name] {
			return false, nil
		}
		t, err := u.send(ctx, f)
		if err != nil {
			return errors.Is(err, store.ErrUnavailable) || errors.Is(err, errOtherSegment), err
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

// confirm notes uploads in the audit log, and then in the manifests. After a crash in
// between they are repeated, so the log lacks none.
func (u *uploader) confirm(a *store.Archive, sent []*transfer) (failure error) {
	if len(sent) == 0 {
		return nil
	}
	if err := u.logUploads(a, sent); err != nil {
		return err
	}
	for _, t := range sent {
		err := noteUpload(t.file, t.upload)
		if err == nil {
			u.lost.Delete(t.file.Name)
		}
		if failure == nil {
			failure = err
		}
	}
	return failure
}

// logUploads makes readers of the bucket demand some segments. Without any, the entry says
// only that the node now uploads to this bucket.
func (u *uploader) logUploads(a *store.Archive, sent []*transfer) error {
	e := store.AuditEntry{Event: history.AuditUploaded, File: u.bucket.URL(u.node)}
	for _, t := range sent {
		e.Recordings = append(e.Recordings, history.Listed{Session: t.file.View.Ref().String(), Number: t.file.Number})
	}
	return a.Audit(e)
}
