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

// RepeatFinding runs the calling test once more with a MOLDTAPE_SEED that has found a fault. A subtest
// other than "" selects only the one with that name, which must exist. It is a part of the long tests.
//
// The seed belongs to a whole process, so that is a new one.
func RepeatFinding(t testing.TB, seed uint64, subtest string) {
	t.Helper()
	if !Long() || Seed() != 0 {
		return
	}
	name := path.Join(t.Name(), strings.ReplaceAll(subtest, " ", "_"))
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^") + "$"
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
