package ordered_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/ordered"
)

func TestTasksOverlapAndResultsKeepTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := ordered.Queue[int]{Workers: 3}
		began := time.Now()
		for i := 0; !q.Full(); i++ {
			q.Go(func() int {
				time.Sleep(time.Minute / time.Duration(1+i))
				return i
			})
		}
		if q.Ready() || q.Len() < q.Workers {
			t.Fatalf("ready: %t, with %d tasks", q.Ready(), q.Len())
		}
		for want := range q.Len() {
			if got := q.Next(); got != want {
				t.Fatalf("got result %d, want %d", got, want)
			}
		}
		if took := time.Since(began); took != time.Minute {
			t.Errorf("all tasks took %v, want the time of the slowest", took)
		}
	})
}

// A seal beside a capture relies on this for its low priority.
func TestOneWorkerRunsNothingInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := ordered.Queue[int]{Workers: 1}
		runs := 0
		q.Go(func() int {
			runs++
			return runs
		})
		synctest.Wait()
		if runs != 0 || !q.Full() || q.Next() != 1 {
			t.Error("the task did not run in Next")
		}
	})
}
