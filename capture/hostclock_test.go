package capture

import (
	"log/slog"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestHostClockFollowsTheKernel(t *testing.T) {
	for _, c := range []struct {
		timex unix.Timex
		state int
		err   error
		want  string
	}{
		{unix.Timex{Maxerror: 900}, unix.TIME_OK, nil, "synchronized, maximum error 900 us"},
		{unix.Timex{Maxerror: 15_999_999}, unix.TIME_INS, nil, "synchronized, maximum error 15999999 us"},
		{unix.Timex{Maxerror: 900}, unix.TIME_ERROR, nil, "unsynchronized, maximum error unknown"},
		{unix.Timex{Status: unix.STA_UNSYNC}, unix.TIME_OK, nil, "unsynchronized, maximum error unknown"},
		{unix.Timex{}, 0, unix.EPERM, "unknown"},
	} {
		var log strings.Builder
		read := hostClock(func(timex *unix.Timex) (int, error) {
			if timex.Modes != 0 {
				t.Error("the reading changes the clock")
			}
			*timex = c.timex
			return c.state, c.err
		}, slog.New(slog.NewTextHandler(&log, nil)))
		read()
		if got := read().String(); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
		if warnedOnce := strings.Count(log.String(), "\n") == 1; warnedOnce != (c.err != nil) {
			t.Errorf("%s: the log is %q", c.want, log.String())
		}
	}
}
