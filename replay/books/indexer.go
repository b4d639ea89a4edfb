package books

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
)

// errDeleted completes a log line about missing checkpoints.
var errDeleted = errors.New("they were deleted, as happens when the disk or max_bytes has no room for them")

// retryPauses are the pauses after an indexer's first failure, after its second, and after each further one.
var retryPauses = []time.Duration{time.Minute, time.Hour, 24 * time.Hour}

// An indexer guards a long-running process that extends the checkpoints (saved order books) of a recording again and again.
// If the checkpoints cannot be stored, or are deleted again for lack of space, each attempt would rebuild the books of the
// whole day in vain. So the indexer notices both cases, and then pauses for a growing time.
type indexer struct {
	opener *Opener
	view   *store.View
	rec    *Recording // nil before the first run, and after a failure

	reached     moldcast.Seq // the sequence of the newest checkpoint after the last run
	fingerprint string       // of the messages below reached
	failures    int
	resumeAt    time.Time
}

// run calls index, which stores the checkpoints, except during a pause. An error begins a pause.
func (x *indexer) run(ctx context.Context, index func(*Recording) error) error {
	now := x.view.Archive().Options().Clock
	if now().Before(x.resumeAt) {
		return nil
	}
	err := x.try(index)
	x.reached = lastCheckpoint(x.view, Start{}).Seq // The zero Start sets no limit.
	x.fingerprint = fingerprintOf(x.view, x.reached)
	if err != nil && ctx.Err() == nil {
		x.resumeAt = now().Add(retryPauses[min(x.failures, len(retryPauses)-1)])
		x.failures++
		x.rec = nil
	}
	return err
}

// try calls index, unless checkpoints have disappeared although their messages are unchanged. If the messages have changed,
// it opens the recording again.
func (x *indexer) try(index func(*Recording) error) (err error) {
	switch {
	case x.rec == nil || x.fingerprint != fingerprintOf(x.view, x.reached):
		x.rec, err = x.opener.Open(x.view)
	case lastCheckpoint(x.view, Start{}).Seq < x.reached:
		err = errDeleted
	}
	if err != nil {
		return err
	}
	return index(x.rec)
}

// fingerprintOf returns a text that changes when the messages below q are repaired or replaced.
func fingerprintOf(v *store.View, q moldcast.Seq) string {
	return fmt.Sprint(cache.OriginOf(v, q), MissingBelow(v, q))
}
