package e2e

import (
	"bufio"
	"crypto/rand"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
)

// These tests are about what a user sees while a command still reads a capture file.

// writeLongDay writes day.pcap into dir. It has more packets than cat imports before its first line.
func writeLongDay(t *testing.T, dir string) {
	t.Helper()
	var day []byte
	messages := itchgen.NewGenerator(200_000, 1)
	for data, ok := messages.Next(); ok; data, ok = messages.Next() {
		day = moldcast.AppendMessage(day, data)
	}
	writeFile(t, filepath.Join(dir, "01302020.itch"), day)
	Run(t, dir, 0, "import", "01302020.itch")
	Run(t, dir, 0, "export", "latest", "-o", "day.pcap")
}

func TestCatPrintsBeforeTheFileIsReadAndThenTheRest(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	writeLongDay(t, dir)
	for _, flags := range [][]string{{"--type", "A,R"}, {"--json", "--type", "E"}} {
		want, _, _ := outputs(t, dir, append([]string{"cat", "latest"}, flags...)...)
		for _, file := range []string{"day.pcap", "01302020.itch"} {
			if got, stderr, code := outputs(t, dir, append([]string{"cat", file}, flags...)...); got != want || code != 0 || !strings.Contains(stderr, "Read ") {
				t.Errorf("cat %s %v prints %d bytes in place of %d, and exits with %d\n%s", file, flags, len(got), len(want), code, stderr)
			}
		}
	}
	// Nobody reads this pipe, as after `head`. The first write fails, and so shows whether the import had ended by then.
	closed, stdout, err := os.Pipe()
	mustSucceed(t, err)
	defer stdout.Close()
	closed.Close()
	const ended = "Read "
	for _, file := range []string{"day.pcap", "01302020.itch"} {
		for _, types := range []string{"A,R", "B"} { // The day has no broken trade, so with B nothing is ever written.
			cat := Prepare(t, dir, "cat", file, "--type", types)
			cat.Cmd.Stdout = stdout
			if err := cat.Cmd.Run(); err != nil || strings.Contains(cat.Stderr.String(), ended) {
				t.Errorf("cat %s --type %s | head: %v\n%s", file, types, err, cat.Stderr.String())
			}
		}
	}
}

func TestConsoleShowsItsProgressAndThenTheFile(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	mustSucceed(t, writeMix(filepath.Join(dir, "day.pcap"), []string{"moldudp64=239.1.1.1:26400"}))
	slow := filepath.Join(dir, "<slow>.pcap") // The reading cannot end before this test has filled the pipe.
	mustSucceed(t, syscall.Mkfifo(slow, 0o600))
	console := Start(t, dir, "console", filepath.Base(slow))
	var url string
	envtest.Eventually(t, "the address", func() bool {
		url = regexp.MustCompile(`http://\S+/`).FindString(console.Stderr.String())
		return url != ""
	})
	want := func(path, host string, code int, text string) {
		t.Helper()
		request, _ := http.NewRequest("GET", url+path, nil)
		request.Host = host
		response, err := http.DefaultClient.Do(request)
		mustSucceed(t, err)
		defer response.Body.Close()
		if body, _ := io.ReadAll(response.Body); response.StatusCode != code || !strings.Contains(string(body), text) {
			t.Errorf("/%s: want %d with %q, got %s\n%s", path, code, text, response.Status, body)
		}
	}
	want("", "localhost", http.StatusOK, "Reading &lt;slow&gt;.pcap")
	want("", "another.example", http.StatusForbidden, "another site")
	want("status", "localhost", http.StatusServiceUnavailable, "still being read")
	writeFile(t, slow, contentOf(t, filepath.Join(dir, "day.pcap")))
	if address := console.Event("ready")["http"].(string); url != "http://"+address+"/" {
		t.Errorf("the console has moved from %s to %s", url, address)
	}
	want("", "localhost", http.StatusOK, "static/main.js")
	want("recordings", "localhost", http.StatusOK, "239.1.1.1:26400")
	console.Signal(syscall.SIGINT)
	console.Exit(0)
}

func TestASmallTemporaryFolderIsNamedBeforeAndAfterTheRead(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	small, ok := tmpfs(t, 1<<20)
	if !ok {
		return
	}
	dir := t.TempDir()
	file, err := os.Create(filepath.Join(dir, "random.itch"))
	mustSucceed(t, err)
	defer file.Close()
	out := bufio.NewWriter(file)
	for range 40_000 {
		out.Write([]byte{0, 200})
		io.CopyN(out, rand.Reader, 200)
	}
	mustSucceed(t, out.Flush())
	writeFile(t, filepath.Join(dir, EnvironmentFile), []byte("TMPDIR="+small))
	_, stderr, code := outputs(t, dir, "verify", "random.itch")
	if !regexp.MustCompile(`(?s)^note: reading this may need .* set TMPDIR .*full.* set TMPDIR `).MatchString(stderr) || code != 1 {
		t.Errorf("exit code %d\n%s", code, stderr)
	}
	if left, _ := os.ReadDir(small); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
}
