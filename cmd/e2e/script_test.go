package e2e

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/moldtape/moldtape/cmd/internal/advicetest"
	"github.com/moldtape/moldtape/cmd/internal/cli"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

func TestScripts(t *testing.T) {
	t.Parallel()
	runScripts(t, "script")
}

func TestLongScripts(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	runScripts(t, "long")
}

func TestCorpusScripts(t *testing.T) {
	t.Parallel()
	runScripts(t, "corpus")
}

// runScripts runs the scripts in a folder of testdata.
func runScripts(t *testing.T, folder string) {
	testscript.Run(t, testscript.Params{
		Dir: filepath.Join("testdata", folder),
		Setup: func(e *testscript.Env) error {
			e.Setenv("MOLDTAPE_CORPUS", os.Getenv("MOLDTAPE_CORPUS"))
			e.Setenv("RESERVED1", envtest.ReservePort(t))
			e.Setenv("RESERVED2", envtest.ReservePort(t))
			return nil
		},
		Condition: func(cond string) (bool, error) {
			switch cond {
			case "corpus": // Real capture files are available.
				return os.Getenv("MOLDTAPE_CORPUS") != "", nil
			case "root":
				return os.Geteuid() == 0, nil
			case "netns": // A pair of interfaces can be created in a new network namespace.
				return exec.Command("unshare", "-n", "ip", "link", "add", "va", "type", "veth", "peer", "name", "vb").Run() == nil, nil
			}
			return false, fmt.Errorf("unknown condition %q", cond)
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"waitfor": waitFor,
			"json":    jsonField,
			"same":    same,
			"code":    exitCode,
			"soup":    soupPull,
			"newkey": func(ts *testscript.TestScript, _ bool, args []string) {
				ts.Check(os.Rename(tsatest.NewKey(t), ts.MkAbs(args[0])))
			},
			"golden":   func(ts *testscript.TestScript, _ bool, args []string) { golden10.Unpack(t, ts.MkAbs(args[0])) },
			"flip":     flipBit,
			"http":     httpCall,
			"generate": generate,
			"mix":      mix,
		},
	})
}

// waitFor FILE REGEXP [VAR...] waits until a background command writes a matching line to
// the file. It sets each VAR to a group of the match.
func waitFor(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: waitfor FILE REGEXP [VAR...]")
	}
	re, err := regexp.Compile("(?m)" + args[1])
	ts.Check(err)
	path := ts.MkAbs(args[0])
	for began := time.Now(); ; envtest.Pause(began) {
		b, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			ts.Check(err)
		}
		if m := re.FindSubmatch(b); m != nil {
			for i, v := range args[2:] {
				ts.Setenv(v, string(m[i+1]))
			}
			return
		}
		if time.Since(began) > Hang {
			ts.Fatalf("waitfor: no match for %q in %s:\n%s", args[1], args[0], b)
		}
	}
}

// generate FILE N SEED writes the messages that "publish --generate N --seed SEED"
// sends, as a BinaryFILE.
func generate(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: generate FILE N SEED")
	}
	n, err := strconv.Atoi(args[1])
	ts.Check(err)
	seed, err := strconv.ParseUint(args[2], 10, 64)
	ts.Check(err)
	var file []byte
	g := itchgen.NewGenerator(n, seed)
	for m, ok := g.Next(); ok; m, ok = g.Next() {
		file = moldcast.AppendMessage(file, m)
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), file, 0o644))
}

// jsonField FILE KEY WANT checks a number, string or boolean at top level of
// the last JSON object of FILE that has the key.
func jsonField(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) != 3 {
		ts.Fatalf("usage: json FILE KEY REGEXP")
	}
	re := regexp.MustCompile(`"` + regexp.QuoteMeta(args[1]) + `":\s*("(?:[^"\\]|\\.)*"|[^,}\]\s]+)`)
	all := re.FindAllStringSubmatch(ts.ReadFile(args[0]), -1)
	if all == nil {
		ts.Fatalf("json: no key %q in %s", args[1], args[0])
	}
	got := strings.Trim(all[len(all)-1][1], `"`)
	if regexp.MustCompile("^(?:"+args[2]+")$").MatchString(got) == neg {
		ts.Fatalf("json: %s is %s, want match of %s: %v", args[1], got, args[2], !neg)
	}
}

// same A B compares two files byte by byte without printing them.
func same(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) != 2 {
		ts.Fatalf("usage: same A B")
	}
	a, b := []byte(ts.ReadFile(args[0])), []byte(ts.ReadFile(args[1]))
	if bytes.Equal(a, b) == neg {
		ts.Fatalf("%s (%d bytes, %x) and %s (%d bytes, %x): same is %v", args[0], len(a), sha256.Sum256(a), args[1], len(b), sha256.Sum256(b), !neg == false)
	}
}

// exitCode N COMMAND... runs moldtape with arguments and checks its code.
func exitCode(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: code N COMMAND ARGS...")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	err = ts.Exec(args[1], args[2:]...)
	got := 0
	if x, ok := errors.AsType[*exec.ExitError](err); ok {
		got = x.ExitCode()
	} else {
		ts.Check(err)
	}
	if got != want {
		ts.Fatalf("exit code %d, want %d", got, want)
	}
	if args[1] != "moldtape" {
		return
	}
	advice := advicetest.Checker{NewRoot: cli.Commands}
	if faults := advice.Output(args[2:], ts.ReadFile("stdout")+ts.ReadFile("stderr")); len(faults) > 0 {
		ts.Fatalf("wrong advice: %s", strings.Join(faults, "\n"))
	}
}
