package term

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// traced is an error that prints a stack trace with %+v, like those of Pebble.
type traced struct{}

func (traced) Error() string { return "it failed" }

func (t traced) Format(f fmt.State, verb rune) {
	fmt.Fprint(f, t.Error())
	if verb == 'v' && f.Flag('+') {
		fmt.Fprint(f, "\n(1) attached stack trace")
	}
}

// logged returns what write logs.
func logged(json bool, write func(*slog.Logger)) string {
	var out bytes.Buffer
	q := NewStderr(&out)
	log, flush := q.Logger(json, slog.LevelInfo)
	write(log)
	flush()
	q.Finish("", time.Hour)
	return out.String()
}

func TestErrorsAreLoggedWithoutStackTraces(t *testing.T) {
	for _, json := range []bool{false, true} {
		got := logged(json, func(log *slog.Logger) {
			log.Error("x", "err", traced{})
			log.With("error", fmt.Errorf("outer: %w", traced{})).Error("y")
		})
		if strings.Count(got, "it failed") != 2 || strings.Contains(got, "trace") {
			t.Errorf("json %v: %s", json, got)
		}
	}
}

func TestRepeatedMessagesAreLoggedOnceWithACount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := logged(false, func(log *slog.Logger) {
			for i := range 10 {
				log.With("channel", "a").Warn("lost", "i", i)
			}
			log.With("channel", "b").Warn("lost")
			for _, name := range []string{"c", "d", "e", "f", "g"} {
				log.Warn("lost", "channel", name)
			}
			synctest.Sleep(time.Minute + time.Second)
			for range 4 {
				log.With("channel", "a").Warn("lost")
			}
		})
		want := []string{
			"channel=a i=0", "channel=a i=1", "channel=a i=2", "channel=b",
			"channel=c", "channel=d", "channel=e", "channel=f", "channel=g", "channel=a i=9 repeated=7",
			"channel=a", "channel=a", "channel=a", "channel=a repeated=1",
		}
		if diff := cmp.Diff(want, regexp.MustCompile(`channel=.*`).FindAllString(got, -1)); diff != "" {
			t.Error(diff)
		}
	})
}

func TestStderrKeepsOrderAndReportsDrops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		q := NewStderr(w)
		q.Logger(false, slog.LevelInfo)
		var want strings.Builder
		for i := range 1 + maxQueued + 7 {
			if fmt.Fprintln(q, i); i <= maxQueued {
				fmt.Fprintln(&want, i)
			}
			synctest.Wait()
		}
		go func() {
			q.Finish("the error\n", time.Second)
			w.Close()
		}()
		got, _ := io.ReadAll(r)
		parts := regexp.MustCompile(`time=.* log_dropped=7\n`).Split(string(got), -1)
		if len(parts) != 2 || parts[0]+parts[1] != want.String()+"the error\n" {
			t.Errorf("stderr ends with %s", got[len(got)-300:])
		}
	})
}

func TestCommandsInTheLogGetTheFlags(t *testing.T) {
	for _, json := range []bool{false, true} {
		var out bytes.Buffer
		q := NewStderr(&out)
		log, _ := q.Logger(json, slog.LevelInfo)
		q.SetCommandFlags(ShellWords([]string{"--archive", "/my data"}))
		log.Warn("run `moldtape verify`", "do", "run `moldtape verify`", "err", fmt.Errorf("%w; run `moldtape verify`", traced{}))
		log.Warn("`moldtape verify --archive other` and `moldtape config keys` stay as they are")
		q.Finish("", time.Hour)
		got := out.String()
		if strings.Count(got, "`moldtape verify --archive '/my data'`") != 3 || strings.Count(got, "my data") != 3 {
			t.Errorf("json %v: %s", json, got)
		}
	}
}
