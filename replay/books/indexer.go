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

var errDeleted = errors.New("they were deleted, as happens when the disk or max_bytes has no room for them")

// pauses follow the first failure of an indexer, the second, and each further one.
var pauses = []time.Duration{time.Minute, time.Hour, 24 * time.Hour}

// An indexer serves a process that extends the checkpoints of a recording again and again.
// It pauses if they cannot be stored or do not last, so that the process does not repeat its work forever.
type indexer struct {
	opener *Opener
	view   *store.View
	rec    *Recording // nil before the first run, and after a failure

	reached  moldcast.Seq // the last checkpoint after the last run
	source   string       // of the messages below it
	failures int
	resumeAt time.Time
}

// run calls index, except during a pause. An error begins a pause.
func (x *indexer) run(ctx context.Context, index func(*Recording) error) error {
	now := x.view.Archive().Options().Clock
	if now().Before(x.resumeAt) {
		return nil
	}
	err := x.try(index)
	x.reached = lastCheckpoint(x.view, Start{}).Seq
	x.source = sourceOf(x.view, x.reached)
	if err != nil && ctx.Err() == nil {
		x.resumeAt = now().Add(pauses[min(x.failures, len(pauses)-1)])
		x.failures++
		x.rec = nil
	}
	return err
}

func (x *indexer) try(index func(*Recording) error) (err error) {
	switch {
	case x.rec == nil || x.source != sourceOf(x.view, x.reached):
		x.rec, err = x.opener.Open(x.view)
	case lastCheckpoint(x.view, Start{}).Seq < x.reached:
		err = errDeleted
	}
	if err != nil {
		return err
	}
	return index(x.rec)
}

// sourceOf changes when the messages below q are repaired or replaced.
func sourceOf(v *store.View, q moldcast.Seq) string {
	return fmt.Sprint(cache.OriginOf(v, q), MissingBelow(v, q))
}
