package envtest

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	_ "github.com/moldtape/moldtape/moldcast/support/linuxonly" // On another system, the build fails with one sentence.
)

// nested marks the child process that runs a test in new namespaces.
const nested = "MOLDTAPE_TEST_NESTED"

// InNamespace lets a test create network interfaces without being root. It runs the test again as a child process in new
// user and network namespaces, where it has all privileges, and reports that result. It returns true only in the child, so
// the test should return at once if the result is false. The child runs beside the parallel tests, so a test must not
// call t.Parallel too.
func InNamespace(t *testing.T) (ok bool) {
	t.Helper()
	if os.Getenv(nested) != "" {
		return true
	}
	if _, err := exec.LookPath("ip"); err != nil {
		t.Skipf("interfaces cannot be made here: %v", err)
	}
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var out []byte
	// The second attempt has no user namespace, because root may be refused one, and needs none.
	for _, flags := range []uintptr{unix.CLONE_NEWUSER | unix.CLONE_NEWNET, unix.CLONE_NEWNET} {
		c := exec.Command(self, "-test.run=^"+t.Name()+"$", "-test.v")
		c.Env = append(os.Environ(), nested+"=1")
		c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: flags}
		if flags&unix.CLONE_NEWUSER != 0 {
			c.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}}
			c.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}}
		}
		out, err = c.CombinedOutput()
		if exit := (*exec.ExitError)(nil); err == nil || errors.As(err, &exit) {
			break // The child has run, whether it passed or failed.
		}
	}
	switch exit := (*exec.ExitError)(nil); {
	case err == nil && strings.Contains(string(out), "SKIP"):
		t.Skipf("in namespaces of its own:\n%s", out)
	case err == nil:
		t.Logf("in namespaces of its own:\n%s", out)
	case errors.As(err, &exit):
		t.Errorf("in namespaces of its own: %v\n%s", err, out)
	default:
		t.Skipf("no namespaces here: %v", err)
	}
	return false
}

// IP runs ip(8). It skips the test if the kernel lacks the type of device, and
// fails it after any other error.
func IP(t *testing.T, args string) {
	t.Helper()
	out, err := exec.Command("ip", strings.Fields(args)...).CombinedOutput()
	switch {
	case err == nil:
	case strings.HasPrefix(args, "link add "), strings.HasPrefix(args, "tuntap add "):
		t.Skipf("ip %s: %v: %s", args, err, out)
	default:
		t.Fatalf("ip %s: %v: %s", args, err, out)
	}
}
