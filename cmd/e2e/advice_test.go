package e2e

import (
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/bucket/s3test"
)

// These tests provoke an error, and then do what it recommends.

// adviceIn returns the words of the group of a pattern.
func adviceIn(t *testing.T, text, pattern string) []string {
	t.Helper()
	found := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if found == nil {
		t.Fatalf("%q does not match %s", text, pattern)
	}
	return strings.Fields(strings.ReplaceAll(found[1], "'", ""))
}

// refusalOf returns the error of a command that is used wrongly.
func refusalOf(t *testing.T, dir string, args ...string) string {
	t.Helper()
	p := Start(t, dir, args...)
	p.Exit(2)
	return p.Stderr.String()
}

func TestTheAdviceOfBackupFillsTheBucket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	server := s3test.Start(t)
	dir := machine(t, server)
	for _, session := range []string{"OLD", "NEW"} {
		writeFile(t, dir+"/in.bin", BinaryFile(1, 100))
		Run(t, dir, 0, "import", "in.bin", "--session", session, "--archive", "my-tape")
	}
	refusal := refusalOf(t, dir, "backup", plainURL, "--archive", "my-tape")
	Run(t, dir, 0, adviceIn(t, refusal, "`moldtape (repair [^`]*)`")...)
	Run(t, machine(t, server), 0, "verify", "OLD", "NEW", "--archive", plainURL)

	capture := []string{"capture", "--line", "127.0.0.1:0", "--archive", "my-tape"}
	Start(t, dir, append(capture, adviceIn(t, refusal, `if you add ([^;]*);`)...)...).Event("ready")
}

// askConsole starts a console, and returns its answer to a request that names a host.
func (s site) askConsole(args []string, host, path string) (code int, body string) {
	s.t.Helper()
	_, addr := s.start(strings.Join(args, " "))
	request := must(http.NewRequest(http.MethodGet, "http://"+addr+path, nil))
	request.Host = host
	answer := must(s.client().Do(request))
	defer answer.Body.Close()
	return answer.StatusCode, string(must(io.ReadAll(answer.Body)))
}

func TestTheAdviceOfTheConsoleWorksBehindAProxyAndInAContainer(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := newSite(t)
	Run(t, s.dir, 0, "export", "latest", "-o", "day.pcap")
	for _, command := range [][]string{{"console"}, {"console", "day.pcap"}, {"demo", "--console"}} {
		// follow adds the flags that a refusal recommends. The request must then succeed.
		follow := func(args []string, host, pattern string) {
			code, refusal := s.askConsole(args, host, "/")
			args = slices.Concat(args, adviceIn(t, refusal, pattern))
			if again, body := s.askConsole(args, host, "/"); code != http.StatusForbidden || again != http.StatusOK {
				t.Errorf("%q: status %d, and then %d: %s", args, code, again, body)
			}
		}
		follow(command, "tape.example.com", `(--set \S+)`)

		exposed := slices.Concat(command, []string{"--http", "0.0.0.0:0"})
		unprotected, _ := s.start(strings.Join(exposed, " "))
		unprotected.Signal(syscall.SIGTERM)
		unprotected.Exit(0)
		refusal := unprotected.Stderr.String()
		follow(slices.Concat(exposed, adviceIn(t, refusal, `networks with (\S+) or`), []string{"192.0.2.0/24"}), "127.0.0.1", `with (--allow \S+),`)

		_, addr := s.start(strings.Join(exposed, " ") + " --set " + adviceIn(t, refusal, `passwords with (\w+)`)[0] + "=web.yaml")
		for login, want := range map[string]int{"": http.StatusUnauthorized, "ops:" + password + "@": http.StatusOK} {
			answer := must(s.client().Get("https://" + login + addr))
			answer.Body.Close()
			if answer.StatusCode != want {
				t.Errorf("%q with the login %q: %s", exposed, login, answer.Status)
			}
		}
	}
}

func TestAConsoleForOtherHostsWithholdsMessagesAsANodeDoes(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	s := newSite(t)
	args := strings.Fields("console --http 0.0.0.0:0 --allow 127.0.0.1")
	const path = "/pcap?recording=default/E2E&from=1971-01-01T00:00:00Z&to=2200-01-01T00:00:00Z"
	code, refusal := s.askConsole(args, "127.0.0.1", path)
	args = append(args, adviceIn(t, refusal, `(--set \S+)`)...)
	if again, body := s.askConsole(args, "127.0.0.1", path); code != http.StatusForbidden || again != http.StatusOK {
		t.Errorf("status %d, and then %d: %s", code, again, body)
	}
}
