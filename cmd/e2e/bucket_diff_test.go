package e2e

import (
	"path"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/bucket/s3test"
)

func TestDiffAndHoldOfADayWorkWithABucket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := s3test.Start(t)
	want := func(output, part string) {
		t.Helper()
		if !strings.Contains(output, part) {
			t.Errorf("the output lacks %q:\n%s", part, output)
		}
	}
	node, other := machine(t, s), machine(t, s)
	recordDay(t, node, "--set", "bucket="+plainURL)
	nodeURL := "s3://" + s3test.Plain + "/" + path.Dir(s.Objects(s3test.Plain, "archive.json")[0].Key)
	importRanges(t, other, 1, 291)

	want(Run(t, other, 1, "diff", "latest", "--with", plainURL), "only there: 291..300 (here: after_end)")
	want(Run(t, node, 0, "diff", "E2E", "--with", nodeURL), "one is a copy of the other")
	reader := onBucket(t, s, plainURL)
	Run(t, reader, 2, "diff", "E2E", "--with", plainURL+"/")
	want(Run(t, reader, 0, "hold", "latest", "--reason", "case 17"), "default/E2E is on hold")
}
