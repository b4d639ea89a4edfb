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

// uploadNew is uploadUnderID, and changes the ID if its folder has another history. A process does that only once until
// an upload succeeds. A new folder has no history, so further IDs would only fill the bucket.
func (u *uploader) uploadNew(ctx context.Context, a *store.Archive, progress func(store.Progress)) (fileErr, err error) {
	fileErr, err = u.uploadUnderID(ctx, a, progress)
	hasDiverged := errors.Is(err, errOtherLog) || errors.Is(err, errOtherSegment)
	if hasDiverged && !u.hasUntriedID {
		if err := u.renewID(a); err != nil {
			return nil, err
		}
		fileErr, err = u.uploadUnderID(ctx, a, progress)
	}
	if err == nil {
		u.hasUntriedID = false
	}
	return fileErr, err
}

func (u *uploader) renewID(a *store.Archive) error {
	earlier := u.bucket.URL(u.node)
	reason := fmt.Sprintf("this archive is a copy or has gone back in time, because %s has another history", earlier)
	if err := a.RenewID(reason); err != nil {
		return err
	}
	u.hasUntriedID = true
	u.client.opts.Log.Error(reason + "; it uploads under a new ID; to fetch what it lacks, run `moldtape repair DATE --from " + earlier + "`, and place the newer holds again")
	return nil
}
