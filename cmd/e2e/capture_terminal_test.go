package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// openTerminal returns a pseudo-terminal, and the file that shows what is written to it.
func openTerminal(t *testing.T) (terminal, screen *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { screen.Close() })
	if err := unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	if err == nil {
		terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return terminal, screen
}

func TestCaptureOnATerminalEndsWithFiveLines(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	terminal, screen := openTerminal(t)
	p := Prepare(t, t.TempDir(), "capture", "--line", "127.0.0.1:0", "--until-end", "--gap-timeout", "1ms", "--set", "heartbeat_interval=20ms")
	p.Cmd.Stdout = terminal
	if err := p.Cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Cmd.Process.Kill() })
	terminal.Close()
	lines := bufio.NewReader(screen)
	ready, _ := lines.ReadString('\n')
	addr := regexp.MustCompile(`^moldtape receives on (\S+)\.\r\n`).FindStringSubmatch(ready)
	if addr == nil {
		t.Fatalf("the first line is %q", ready)
	}
	// The capture joins at message 101, and never receives 141..150.
	line := Dial(t, addr[1])
	for q := moldcast.Seq(101); q <= 200; q++ {
		if q < 141 || q > 150 {
			_, _ = line.Write(Packet(q, q+1))
		}
	}
	_, _ = line.Write(moldcast.AppendHeader(nil, Session, 201, moldcast.EndCount))
	summary, _ := io.ReadAll(lines) // It ends with EIO when the process exits.
	want := `\Arecorded +90 new messages of default/E2E\r\nrepaired .*\nignored .*\nsize .*, compressed, in the folder archive\r\n` +
		`incomplete: 90 messages, 101\.\.200; 10 lost: 141\.\.150 \(\w+\); joined late, never recorded: 1\.\.100\r\n\z`
	if err := p.Cmd.Wait(); err != nil || !regexp.MustCompile(want).Match(summary) {
		t.Errorf("%v; the summary is:\n%s%s", err, summary, p.Stderr.String())
	}
}

func TestSIGHUPStopsACaptureCleanly(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := Prepare(t, t.TempDir(), "capture", "--line", "127.0.0.1:0")
	runUnder(t, p, "env", "--default-signal=HUP") // The tests themselves may run under nohup.
	p.Start(false).Event("ready")
	p.Signal(syscall.SIGHUP)
	p.Event("stopped")
	p.Exit(0)
}

func TestSIGHUPIsIgnoredUnderNohup(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := Prepare(t, t.TempDir(), "capture", "--line", "127.0.0.1:0", "--until-end", "--set", "heartbeat_interval=20ms")
	runUnder(t, p, "nohup")
	line := DialLines(t, p.Start(false).Event("ready"))[0]
	p.Signal(syscall.SIGHUP)
	for q := moldcast.Seq(51); q <= 100; q++ {
		_, _ = line.Write(Packet(q, q+1))
	}
	stopped := p.Ended(101, line)
	p.Exit(0)
	if got, _ := json.Marshal([]any{stopped["messages"], stopped["never_recorded"]}); string(got) != "[50,50]" {
		t.Errorf("messages and never_recorded are %s", got)
	}
	// Without a terminal, the last line of the log reports the late join.
	if log := strings.TrimSpace(p.Stderr.String()); !strings.Contains(log[strings.LastIndexByte(log, '\n')+1:], "joined late, never recorded: 1..50") {
		t.Errorf("the log does not end with the late join:\n%s", log)
	}
}

// runUnder makes a prepared process start through another command.
func runUnder(t *testing.T, p *Process, wrapper ...string) {
	t.Helper()
	var err error
	if p.Cmd.Path, err = exec.LookPath(wrapper[0]); err != nil {
		t.Fatal(err)
	}
	p.Cmd.Args = append(wrapper, p.Cmd.Args...) // TestMain has put moldtape on the path.
}

func TestCtrlCStopsAnImportThatWaitsForStdin(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := Launch(t, t.TempDir(), true, "import", "-")
	// The pipe holds less than this, so the import is reading when Write returns.
	if _, err := p.Stdin.Write(make([]byte, 2<<20)); err != nil {
		t.Fatal(err)
	}
	p.Signal(syscall.SIGINT)
	p.Exit(130)
}
