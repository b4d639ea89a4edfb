package e2e

import (
	"bufio"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// fullPipe returns a pipe in which the next write blocks.
func fullPipe(t *testing.T) (r, w *os.File) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })
	size, err := unix.FcntlInt(w.Fd(), unix.F_GETPIPE_SZ, 0)
	if err == nil {
		_, err = w.WriteString(strings.Repeat("\n", size))
	}
	if err != nil {
		t.Fatal(err)
	}
	return r, w
}

func TestCaptureDoesNotDependOnTheReaderOfStderr(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for _, reader := range []string{"stalls", "closes", "returns"} {
		for _, stop := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, 0} {
			t.Run(reader+"/"+stop.String(), func(t *testing.T) {
				dir := t.TempDir()
				r, w := fullPipe(t)
				if reader == "closes" {
					r.Close()
				}
				p := Prepare(t, dir, "capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--retransmit-listen", "127.0.0.1:0", "--until-end", "--log-level", "debug")
				p.Cmd.Stderr = w
				ready := p.Start(false).Event("ready")
				c := &Recorder{Process: p, HTTP: ready["http"].(string), Line: DialLines(t, ready)[0]}
				c.Store(1, 501)
				CheckAnswers(t, ready["retransmit"].(string), 20, 501)
				envtest.Eventually(t, "only a closed reader costs lines", func() bool {
					return (Metric(t, c.HTTP, "moldtape_log_dropped_total") > 0) == (reader == "closes")
				})
				if reader == "returns" {
					for lines := bufio.NewScanner(r); lines.Scan() && !strings.Contains(lines.Text(), "E2E"); {
					}
				}
				if stop == 0 {
					p.Ended(501, c.Line)
				} else {
					p.Signal(stop)
				}
				p.Exit(0)
				WantComplete(t, dir, 501)
			})
		}
	}
}
