package background_test

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/store/internal/background"
	. "github.com/moldtape/moldtape/store/internal/formattest"
)

func TestScheduleBacksOffWakesAndStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 13500*time.Millisecond)
		defer cancel()
		wake := make(chan struct{}, 1)
		start := time.Now()
		time.AfterFunc(12400*time.Millisecond, func() { wake <- struct{}{} })
		var calls []time.Duration
		s := background.Schedule{Every: time.Second, Longest: 5 * time.Second, Wake: wake}
		s.Run(ctx, func() (failed bool) {
			calls = append(calls, time.Since(start))
			return len(calls) <= 3
		})
		Equal(t, "calls", Strings(calls), []string{"0s", "2s", "6s", "11s", "12s", "12.4s", "13.4s"})
		Equal(t, "end", time.Since(start), 13500*time.Millisecond)
	})
}

func TestLastFailureKeepsTheFirstTimeAndTheLatestError(t *testing.T) {
	var last background.LastFailure
	last.Set(io.EOF, time.Unix(1, 0))
	last.Set(io.ErrShortWrite, time.Unix(2, 0))
	Equal(t, "failure", *last.Load(), background.Failure{Err: io.ErrShortWrite, Since: time.Unix(1, 0)})
	Equal(t, "its text", last.Load().Err.Error(), io.ErrShortWrite.Error())
	last.Set(nil, time.Unix(3, 0))
	Equal(t, "after a success", last.Load(), nil)
	last.Set(io.EOF, time.Unix(4, 0))
	Equal(t, "since", last.Load().Since.Unix(), 4)
}

func TestMeterStopsAtItsTotal(t *testing.T) {
	var reports []background.Progress
	m := background.Meter{Total: 10}
	m.Add(1)
	m.Report = func(p background.Progress) { reports = append(reports, p) }
	m.Add(5)
	m.Add(5)
	Equal(t, "reports", reports, []background.Progress{{Done: 6, Total: 10}, {Done: 10, Total: 10}})
}

func TestOnlyTheJobLosesPriority(t *testing.T) {
	// The system call returns 20 minus the nice value.
	nice := func(thread int) int { return 20 - Must(unix.Getpriority(unix.PRIO_PROCESS, thread)) }
	before := nice(unix.Getpid())
	var during int
	background.WithLowPriority(func() { during = nice(unix.Gettid()) })
	Equal(t, "the job is nice", during >= 5, true)
	Equal(t, "main thread", nice(unix.Getpid()), before)
	Equal(t, "caller", nice(unix.Gettid()), before)
}
