package e2e

import (
	"crypto/sha256"
	"encoding/binary"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// The test stands for a writer that is suspended while it holds a lock.
func TestAStalledCaptureIsDegradedAndEndsOnSIGTERM(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	c := StartRecorder(t, dir)
	locks, err := os.OpenFile(filepath.Join(dir, "archive/locks/all"), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer locks.Close()
	sum := sha256.Sum256([]byte("journal"))
	ofJournals := unix.Flock_t{Type: unix.F_WRLCK, Start: int64(binary.BigEndian.Uint64(sum[:]) >> 2), Len: 1}
	if err := unix.FcntlFlock(locks.Fd(), unix.F_OFD_SETLKW, &ofJournals); err != nil {
		t.Fatal(err)
	}
	c.Store(1, 101)
	envtest.Eventually(t, "the node is degraded", func() bool {
		code, _ := MustGet(t, c.HTTP, "/healthz")
		return code == http.StatusServiceUnavailable
	})
	c.Signal(syscall.SIGTERM)
	c.Exit(1)
	if stderr := c.Stderr.String(); !strings.Contains(stderr, "messages that are not synced are lost") {
		t.Error(stderr)
	}
}
