package e2e

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// The tour's blocks print what its text promises.
func TestTourWorks(t *testing.T) {
	t.Parallel()
	_, blocks := tour(t)
	out := runBlocks(t, t.TempDir(), blocks)
	for pattern, want := range map[string]int{
		`^tour/DAY1 +ended .* 50,000 +0 `:         1,
		`^complete: 50,000 messages, 1\.\.50000$`: 2,
		`^same: 50,000 equal messages`:            1,
		`^same bytes$`:                            1,
	} {
		if got := len(regexp.MustCompile("(?m)"+pattern).FindAllString(out, -1)); got != want {
			t.Errorf("%d lines match %q, want %d:\n%s", got, pattern, want, out)
		}
	}
}

// This command takes too long for the test of the blocks.
func TestTourTestsAHandler(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	text, blocks := tour(t)
	command := regexp.MustCompile(`(?s)moldtape conformance .*?\n\n`).FindString(text)
	if out := runBlocks(t, t.TempDir(), []string{blocks[0], command}); !strings.Contains(out, "20 passed, 0 failed") {
		t.Errorf("want 20 passed scenarios:\n%s", out)
	}
}

// These commands need OpenSSH and OpenSSL, so they are not among the blocks.
func TestTourHandsADayToAnAuditor(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	text, blocks := tour(t)
	commands := regexp.MustCompile(`(?s)ssh-keygen .*?\n\n`).FindString(text)
	if out := runBlocks(t, t.TempDir(), []string{blocks[0], commands}); !strings.Contains(out, "\nOK") {
		t.Errorf("want OK from the auditor's check:\n%s", out)
	}
}

// The tour's last two blocks deliver all messages of a real capture file.
func TestTourWithCorpus(t *testing.T) {
	t.Parallel()
	envtest.Corpus(t)
	_, blocks := tour(t)
	dir := t.TempDir()
	out := runBlocks(t, dir, append([]string{`PCAP=$MOLDTAPE_CORPUS/nasdaq-totalview-2016/nasdaq.pcap`}, blocks[len(blocks)-2:]...))
	received, err := os.ReadFile(filepath.Join(dir, "pcap-received.bin"))
	if err != nil {
		t.Fatal(err)
	}
	// This is the hash of the 2,232 messages as tshark decodes them (the field
	// moldudp64.msgdata), each after its length in two bytes.
	const want = "901af8d839698aa462a3805537e84eee404f7a29cfa119deb7d2d8d6361e3b21"
	if got := fmt.Sprintf("%x", sha256.Sum256(received)); got != want || !strings.HasSuffix(out, "same bytes\n") {
		t.Errorf("the received messages have the hash %s, want %s:\n%s", got, want, out)
	}
}

// tour returns that chapter and its blocks that are marked "sh".
func tour(t *testing.T) (text string, blocks []string) {
	t.Helper()
	text = string(contentOf(t, "../manual/02-tour.md"))
	return text, blocksOf(text, "sh")
}

// blocksOf returns the blocks of code that are marked with a language.
func blocksOf(markdown, language string) (blocks []string) {
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(markdown, -1) {
		blocks = append(blocks, m[1])
	}
	return blocks
}

// runBlocks runs the blocks in one shell in dir, and returns stdout and stderr.
// It replaces only the ports, which a reader may be using at the same time.
func runBlocks(t *testing.T, dir string, blocks []string) string {
	t.Helper()
	script := strings.Join(blocks, "\n")
	for _, port := range []string{":26400", ":26401", ":26402", ":26403"} {
		script = strings.ReplaceAll(script, port, ":"+envtest.ReservePort(t))
	}
	ctx, cancel := context.WithTimeout(t.Context(), Hang)
	defer cancel()
	// After a failure the background commands must end too: they keep the output open.
	shell := exec.CommandContext(ctx, "bash", "-euc", "trap 'kill -KILL 0' ERR\n"+script)
	shell.Dir = dir
	shell.Env = append(os.Environ(), "MOLDTAPE_ARCHIVE=")
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("the blocks failed: %v\n%s", err, out)
	}
	t.Logf("%s", out)
	return string(out)
}
