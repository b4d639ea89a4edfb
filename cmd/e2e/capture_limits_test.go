package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func TestAMistypedLimitIsAProblemAndDeletesNothing(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	mustSucceed(t, os.WriteFile(filepath.Join(dir, "day.itch"), []byte("\x00\x01a\x00\x01b"), 0o644))
	Run(t, dir, 0, "import", "day.itch", "--channel", "itch", "--session", "DAY")
	node := Start(t, dir, "capture", "--channel", "itch", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--max-bytes", "100")
	addr := node.Event("ready")["http"].(string)
	WaitStatus(t, addr, func(map[string]any) bool {
		return strings.Contains(fmt.Sprint(Status(t, addr)["health"]), "limits_wait")
	})
	if log := Run(t, dir, 0, "audit"); strings.Contains(log, "prune") || !strings.Contains(log, "max_bytes 100 B") {
		t.Errorf("something is deleted, or the wait is not logged:\n%s", log)
	}
}
