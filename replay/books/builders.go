package books

import (
	"context"

	"golang.org/x/sync/semaphore"

	"github.com/moldtape/moldtape/store"
)

// Builders limit how many order books a server builds at one time, and run those long jobs at a low priority. After a
// start, hundreds of channels may need their books at once. Without a limit, a capture in the same process would have to
// wait for a processor.
type Builders struct{ free *semaphore.Weighted }

// NewBuilders returns Builders for n jobs at one time.
func NewBuilders(n int64) Builders { return Builders{semaphore.NewWeighted(n)} }

// Run waits until a builder is free, and then runs the job. It returns the error of ctx or of the job.
func (b Builders) Run(ctx context.Context, job func() error) (err error) {
	if err := b.free.Acquire(ctx, 1); err != nil {
		return err
	}
	defer b.free.Release(1)
	store.WithLowPriority(func() { err = job() })
	return err
}
