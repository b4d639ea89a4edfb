// Package bench measures how fast moldtape receives, stores, seals, answers and
// replays on this machine. Run is the command "moldtape bench". The program in
// the folder peers uses the same measurements to compare moldtape with other tools.
package bench

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/cmd/internal/node"
)

// Options configure Run.
type Options struct {
	Feed *Feed         // not empty
	Dir  string        // an empty directory; the caller removes it
	Only []string      // the names of the parts to measure, such as "seal"; empty means all
	Time time.Duration // of one measurement, roughly
	Rate float64       // packets per second of the paced replay
	Log  *slog.Logger
}

// A run is the state of one call of Run.
type run struct {
	Options
	report Report
	part   string // being measured now
}

// Run measures the parts one after another.
func Run(ctx context.Context, o Options) (Report, error) {
	// This process is both sender and receiver. Both wait in system calls, where their threads hold a processor for a while.
	node.RaiseProcs(4)
	r := &run{Options: o, report: newReport(o)}
	for _, part := range []struct {
		name    string
		measure func(context.Context) error
	}{{"receive", r.receive}, {"store", r.store}, {"seal", r.seal}, {"answer", r.answer}, {"replay", r.replay}} {
		if len(o.Only) > 0 && !slices.Contains(o.Only, part.name) {
			continue
		}
		r.part = part.name
		err := part.measure(ctx)
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return Report{}, fmt.Errorf("%s: %w", part.name, err)
		}
	}
	return r.report, nil
}

func (r *run) archiveDir() string { return filepath.Join(r.Dir, "archive") }

// add reports one figure of the current part.
func (r *run) add(what string, value float64, unit string) {
	r.report.Results = append(r.report.Results, Result{r.part, what, value, unit})
}

// Quantile sorts values, which must not be empty, and returns the quantile q of 0 to 1.
func Quantile[T cmp.Ordered](values []T, q float64) T {
	slices.Sort(values)
	return values[int(q*float64(len(values)-1))]
}

// CPUTime reads a CPU clock of clock_gettime(2). It returns 0 if the clock's process has ended.
func CPUTime(clock int32) time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(clock, &t)
	return time.Duration(t.Nano())
}

func processCPU() time.Duration { return CPUTime(unix.CLOCK_PROCESS_CPUTIME_ID) }
func threadCPU() time.Duration  { return CPUTime(unix.CLOCK_THREAD_CPUTIME_ID) }
