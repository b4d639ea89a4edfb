package simulation

import (
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

var (
	trace   = flag.Bool("logs", false, "Print the events, the output of all commands, and the verdicts.")
	scripts = flag.String("scripts", "", "Play the scripts of this folder, and not the stored ones.")
)

// keyFile signs the statements of all sites.
var keyFile string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "moldtape-simulation-")
	must(err)
	keyFile = filepath.Join(dir, "key")
	writeKey(keyFile)
	for _, setting := range []string{
		"AWS_ENDPOINT_URL_S3=http://" + bucketAddr.String(), "AWS_REGION=us-east-1", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test",
		"NO_PROXY=*", "HOME=", "XDG_CACHE_HOME=", // The cache of a bucket is then in memory.
		"GOMAXPROCS=set", "GOGC=set", // Otherwise each capture would change them.
		"NOTIFY_SOCKET=",
	} {
		name, value, _ := strings.Cut(setting, "=")
		must(os.Setenv(name, value))
	}
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

// playInBubble plays a script. If virtual time stands still, it ends the process with the script and all stacks.
func playInBubble(t *testing.T, s script, trace io.Writer) (o outcome) {
	const hangTime = 4 * time.Minute
	watchdog := time.AfterFunc(hangTime, func() {
		debug.SetTraceback("all")
		panic("this script hangs:\n" + s.String())
	})
	defer watchdog.Stop()
	dir, err := os.MkdirTemp("", "moldtape-plant-")
	must(err)
	defer os.RemoveAll(dir)
	synctest.Test(t, func(*testing.T) { o = play(s, dir, trace) })
	return o
}

func quietPlayer(t *testing.T) func(script) outcome {
	return func(s script) outcome { return playInBubble(t, s, io.Discard) }
}

func traceOutput() io.Writer {
	if *trace {
		return os.Stdout
	}
	return io.Discard
}

// The scripts in testdata must have no finding. Those in testdata/quick are also played by an ordinary run.
func TestScripts(t *testing.T) {
	if *scripts != "" {
		playFolder(t, *scripts, always, checkClean)
		return
	}
	playFolder(t, "testdata/quick", always, checkClean)
	playFolder(t, "testdata", envtest.LongOnly, checkClean)
}

// The scripts in testdata/open show what is not fixed, and state their findings.
func TestOpenScripts(t *testing.T) {
	if *scripts != "" {
		t.Skip("-scripts names other scripts")
	}
	playFolder(t, "testdata/open", envtest.LongOnly, checkOpen)
	playFolder(t, "testdata/open/varying", envtest.ExploreOnly, checkVarying)
}

func always(*testing.T) {}

// playFolder plays each script of a folder as a subtest. maySkip does not apply with -logs, which is for one chosen script.
func playFolder(t *testing.T, dir string, maySkip func(*testing.T), check func(script, outcome) error) {
	names, _ := filepath.Glob(filepath.Join(dir, "*.txt")) // The pattern is valid.
	if len(names) == 0 && !strings.HasPrefix(dir, "testdata/open") {
		t.Fatalf("the folder %s has no file NAME.txt", dir)
	}
	for _, name := range names {
		t.Run(strings.TrimSuffix(filepath.Base(name), ".txt"), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(name)
			must(err)
			s, err := parseScript(string(text))
			if err != nil {
				t.Fatal(err)
			}
			if !*trace {
				maySkip(t)
			}
			o := playInBubble(t, s, traceOutput())
			for _, f := range o.findings {
				t.Log(f)
				mayShrink := *scripts != "" && len(s.sequel) == 0 // An expectation holds only for its own events.
				if mayShrink && *shrinks && !*trace {
					t.Logf("it can be reduced to:\n%v", example{s, f}.shrunk(quietPlayer(t)))
				}
			}
			if err := check(s, o); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

func checkClean(s script, o outcome) error {
	switch {
	case len(o.findings) > 0:
		return errors.New("it has findings; the flag -logs shows the events and verdicts")
	case len(s.open) > 0:
		return errors.New(`it has no finding, so delete its lines "open"`)
	}
	return nil
}

// checkOpen demands exactly the stated findings.
func checkOpen(s script, o outcome) error {
	if len(o.findings) == 0 {
		return errors.New(`it has no finding any more; delete its lines "open", and move it to testdata`)
	}
	if len(o.findings) < len(s.open) {
		return fmt.Errorf("it has fewer findings than the stated ones, %q", s.open)
	}
	return checkVarying(s, o)
}

// checkVarying allows any of the stated findings, except a failed expectation.
func checkVarying(s script, o outcome) error {
	for _, f := range o.findings {
		if f.rule == asExpected {
			return errors.New("an expectation has failed")
		}
		if !slices.Contains(s.open, f.name()) {
			return fmt.Errorf("it has a finding that it does not state with the line %q", "open "+f.name())
		}
	}
	return nil
}

func TestResultMustBeTheStatedOne(t *testing.T) {
	lost, twice := &finding{rule: nothingIsLost}, &finding{rule: oneCopySuffices}
	const open = "open waste: stored twice\n"
	for _, c := range []struct {
		lines                      string
		findings                   []*finding
		isClean, isOpen, isVarying bool
	}{
		{lines: "", isClean: true, isVarying: true},
		{lines: "", findings: []*finding{twice}},
		{lines: open, isVarying: true},
		{lines: open, findings: []*finding{twice}, isOpen: true, isVarying: true},
		{lines: open, findings: []*finding{lost}},
		{lines: open, findings: []*finding{twice, lost}},
		{lines: open + "open unsafe: lost message\n", findings: []*finding{twice}, isVarying: true},
		{lines: "open unsafe: expectation\n", findings: []*finding{{rule: asExpected}}},
	} {
		s, err := parseScript("plant days=1 feed=moldudp64\n" + c.lines)
		must(err)
		o := outcome{findings: c.findings}
		got := [...]bool{checkClean(s, o) == nil, checkOpen(s, o) == nil, checkVarying(s, o) == nil}
		if want := [...]bool{c.isClean, c.isOpen, c.isVarying}; got != want {
			t.Errorf("%q with %v passes as a clean, open and varying script: %v, want %v", c.lines, c.findings, got, want)
		}
	}
}

func writeKey(name string) {
	_, key, err := ed25519.GenerateKey(nil)
	must(err)
	block, err := ssh.MarshalPrivateKey(key, "")
	must(err)
	must(os.WriteFile(name, pem.EncodeToMemory(block), 0o600))
}
