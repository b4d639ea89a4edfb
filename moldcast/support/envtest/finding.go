package envtest

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"regexp"
	"strings"
	"testing"
)

// RepeatFinding makes a regression test of a random search that has found a fault. It runs the calling test once more with
// that MOLDTAPE_SEED, in a child process, because the seed belongs to a whole process. If subtest is not "", only that
// subtest runs, and it must exist. RepeatFinding does nothing outside the long tests, or if a seed is already set.
func RepeatFinding(t testing.TB, seed uint64, subtest string) {
	t.Helper()
	if !Long() || Seed() != 0 {
		return
	}
	name := path.Join(t.Name(), strings.ReplaceAll(subtest, " ", "_"))
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^") + "$" // -test.run matches each level of the name separately.
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	c := exec.Command(self, "-test.run="+pattern, "-test.v")
	c.Env = append(os.Environ(), fmt.Sprint("MOLDTAPE_SEED=", seed))
	if out, err := c.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+name) {
		t.Errorf("with MOLDTAPE_SEED=%d, %s has failed or does not exist:\n%s", seed, name, out)
	}
}
