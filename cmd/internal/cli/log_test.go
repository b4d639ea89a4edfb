package cli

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
)

// traced is an error that gives more than its message where it is asked to.
type traced struct{}

func (traced) Error() string { return "it failed" }

func (t traced) Format(f fmt.State, verb rune) {
	fmt.Fprint(f, t.Error())
	if verb == 'v' && f.Flag('+') {
		fmt.Fprint(f, "\n(1) attached stack trace")
	}
}

// An error in the log is its message, in every format.
func TestLogErrors(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		var out bytes.Buffer
		e := &env{stderr: &out, logLevel: "info", logFormat: format}
		if err := e.setLogger(); err != nil {
			t.Fatal(err)
		}
		e.log.Error("x", "err", traced{})
		e.log.With("error", fmt.Errorf("outer: %w", traced{})).Error("y")
		if s := out.String(); strings.Count(s, "it failed") != 2 || strings.Contains(s, "trace") {
			t.Errorf("%s: %s", format, s)
		}
	}
}

func TestStderrQueueKeepsOrderAndReportsDrops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		q := newStderrQueue(w)
		q.notice = slog.New(slog.NewTextHandler(w, nil))
		var want strings.Builder
		for i := range 1 + stderrQueued + 7 {
			if fmt.Fprintln(q, i); i <= stderrQueued {
				fmt.Fprintln(&want, i)
			}
			synctest.Wait()
		}
		go func() {
			q.finish("the error\n", time.Second)
			w.Close()
		}()
		got, _ := io.ReadAll(r)
		parts := regexp.MustCompile(`time=.* log_dropped=7\n`).Split(string(got), -1)
		if len(parts) != 2 || parts[0]+parts[1] != want.String()+"the error\n" {
			t.Errorf("stderr ends with %s", got[len(got)-300:])
		}
	})
}
