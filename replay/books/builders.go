package books

import (
	"context"

	"golang.org/x/sync/semaphore"

	"github.com/moldtape/moldtape/store"
)

// Builders run the long jobs of a server at a low priority, and only a few at one time. After a start,
// hundreds of channels want their books, and a capture in the same process would wait for a processor.
type Builders struct{ free *semaphore.Weighted }

// NewBuilders returns Builders for n jobs at one time.
func NewBuilders(n int64) Builders { return Builders{semaphore.NewWeighted(n)} }

// Run waits for a free builder and for the job. It returns the error of ctx or of the job.
func (b Builders) Run(ctx context.Context, job func() error) (err error) {
	if err := b.free.Acquire(ctx, 1); err != nil {
		return err
	}
	defer b.free.Release(1)
	store.WithLowPriority(func() { err = job() })
	return err
}
