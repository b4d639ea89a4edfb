package cli

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/term"
)

// runCLI runs moldtape on an archive. It fails the test if the output recommends a command, flag or key that would be refused.
func runCLI(t testing.TB, archive string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	for _, flag := range [][]string{{"--archive", archive}, {"--log-level", "error"}} {
		if !slices.Contains(args, flag[0]) {
			args = append(args, flag...)
		}
	}
	code = Main(args, strings.NewReader(""), &out, &errs)
	for _, fault := range advice.Output(args, out.String()+errs.String()) {
		t.Errorf("moldtape %s gives wrong advice: %s", strings.Join(args, " "), fault)
	}
	return code, out.String(), errs.String()
}

// testEnv returns the env of a command that works on an archive and logs nothing.
func testEnv(t testing.TB, archive string, stdout io.Writer) *env {
	e := &env{system: linux{}, stdout: &checkedWriter{w: stdout}, stderr: term.NewStderr(io.Discard), hurry: t.Context(), remarks: map[string]int{}}
	e.overrides = []config.Override{{Key: "archive", Value: archive}, {Key: "tz", Value: "UTC"}}
	if err := e.setUp("test"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { e.stderr.Finish("", time.Minute) })
	return e
}
