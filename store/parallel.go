package store

import (
	"cmp"

	"golang.org/x/sync/errgroup"
)

// parallelReads is more than the number of cores, because a read from a bucket mostly waits.
const parallelReads = 128

// InParallel calls read for 0..n-1, several at a time, which hides the latency of a bucket. It returns the error of the
// lowest number, so the result does not depend on the order of the calls.
func InParallel(n int, read func(i int) error) error {
	var g errgroup.Group
	g.SetLimit(parallelReads)
	errs := make([]error, n)
	for i := range n {
		g.Go(func() error {
			errs[i] = read(i)
			return nil
		})
	}
	_ = g.Wait() // The errors are in errs.
	return cmp.Or(errs...)
}
