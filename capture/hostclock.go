package capture

import (
	"log/slog"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/store"
)

// HostClock returns a function for store.Options.HostClock. It asks the kernel whether the clock is synchronized, so that the
// archive can record how far its times can be trusted. If that fails, the state is unknown, and the first error is logged.
func HostClock(log *slog.Logger) func() store.Clock { return hostClock(unix.Adjtimex, log) }

func hostClock(adjtimex func(*unix.Timex) (int, error), log *slog.Logger) func() store.Clock {
	var warning sync.Once
	return func() store.Clock {
		var t unix.Timex // Without modes, the call changes nothing.
		state, err := adjtimex(&t)
		if err != nil {
			warning.Do(func() {
				log.Warn("the state of the clock cannot be read, and is stored as unknown; allow the system calls adjtimex and clock_adjtime", "err", err)
			})
			return store.Clock{State: store.ClockUnknown}
		}
		c := store.Clock{State: store.Synchronized, MaxError: float64(t.Maxerror) / 1e6} // from microseconds to seconds
		if state == unix.TIME_ERROR || t.Status&unix.STA_UNSYNC != 0 {
			c.State = store.Unsynchronized
		}
		return c
	}
}
