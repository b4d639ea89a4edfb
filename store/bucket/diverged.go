package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
)

// A disk can go back in time, by an old backup or a snapshot of the machine. The node then uses the
// numbers of segments and statements again, and the offsets of its audit log. So it leaves its folder
// in the bucket as it is, and continues under a new ID.

var (
	errOtherLog     = errors.New("does not continue its copy")
	errOtherSegment = errors.New("has another segment")
)

// hasOtherHistory reports whether an upload of the audit log has failed although both logs are sound.
// Damage must not change the ID, because a repair finds the copy of the log by that.
func (u *uploader) hasOtherHistory(a *store.Archive, failure error) bool {
	if !errors.Is(failure, errOtherLog) || !hasIntactLines(u.audit.lastLine) {
		return false
	}
	entries, breaks, err := a.Backend().AuditLog(history.WithoutRecordings)
	isBroken := slices.ContainsFunc(breaks, func(b store.Break) bool { return !b.Acknowledged })
	return err == nil && !isBroken && len(entries) > 0 && entries[0].BeginsLog()
}

// uploadUnderNewID is uploadNew for an archive whose folder in the bucket has another history.
func (u *uploader) uploadUnderNewID(ctx context.Context, a *store.Archive, progress func(store.Progress)) (fileErr, err error) {
	earlier := u.bucket.URL(u.node)
	reason := fmt.Sprintf("this archive is a copy or has gone back in time, because %s has another history", earlier)
	if err := a.RenewID(reason); err != nil {
		return nil, err
	}
	u.client.opts.Log.Error(reason + "; it uploads under a new ID; to fetch what it lacks, run `moldtape repair DATE --from " + earlier + "`, and place the newer holds again")
	return u.uploadNew(ctx, a, progress)
}
