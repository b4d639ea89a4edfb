package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/history"
)

// A disk can go back in time, through an old backup or a snapshot of the machine. The node then uses the numbers of segments
// and statements again, and the offsets of its audit log, but the bucket already has other objects under those keys.
//
// The uploader notices that as one of the two errors below. It then leaves the node's folder in the bucket as it is, and
// continues under a new node ID. So nothing is overwritten, and readers see the two histories as two nodes.

// These errors are parts of longer sentences.
var (
	errOtherLog     = errors.New("does not continue its copy") // the local audit log lacks the last line in the bucket
	errOtherSegment = errors.New("has another segment")        // under the number of a local one
)

// hasOtherHistory reports whether the local audit log and its copy differ although neither is damaged. Mere damage must not
// change the node's ID, because a repair finds the copy of the log by that ID.
func (u *uploader) hasOtherHistory(a *store.Archive, failure error) bool {
	// u.audit.lastLine is the last line of the log's copy in the bucket.
	if !errors.Is(failure, errOtherLog) || !hasIntactLines(u.audit.lastLine) {
		return false
	}
	entries, breaks, err := a.Backend().AuditLog(history.WithoutRecordings)
	isBroken := slices.ContainsFunc(breaks, func(b store.Break) bool { return !b.Acknowledged })
	hasBeginning := len(entries) > 0 && entries[0].BeginsLog() // A log that was deleted and has begun again is only damaged.
	return err == nil && !isBroken && hasBeginning
}

// uploadNew uploads what the bucket lacks. If the folder of the current ID has another history, it takes a new ID and tries
// again. It does not change the ID a second time until an upload has succeeded: a new folder has no history, so further IDs
// would only fill the bucket. fileErr is the failure of a single file, and err is one that has stopped the upload.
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
