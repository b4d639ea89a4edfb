package simulation

import (
	"crypto/ed25519"
	"encoding/pem"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

var (
	search  = flag.Duration("search", 0, "Play new seeds for this time.")
	trace   = flag.Bool("logs", false, "Print the events, the output of all commands, and the verdicts.")
	shrinks = flag.Bool("shrink", true, "Reduce the script of each finding.")
	scripts = flag.String("scripts", "testdata", "The folder of the scripts to play.")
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
		"AWS_CA_BUNDLE=", // Otherwise each reader of the bucket would parse all certificates of this host.
	} {
		name, value, _ := strings.Cut(setting, "=")
		must(os.Setenv(name, value))
	}
	debug.SetGCPercent(400)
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

func traceOutput() io.Writer {
	if *trace {
		return os.Stdout
	}
	return io.Discard
}

// Each script in testdata has once found a fault.
func TestScripts(t *testing.T) {
	names, _ := filepath.Glob(filepath.Join(*scripts, "*.txt")) // The pattern is valid.
	if len(names) == 0 {
		t.Fatalf("the folder %s has no file NAME.txt", *scripts)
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
			if isChosen := *trace || *scripts != "testdata"; s.days() > 1 && !isChosen {
				envtest.LongOnly(t)
			}
			if o := playInBubble(t, s, traceOutput()); len(o.findings) > 0 {
				report(t, s, o.findings[0])
			}
		})
	}
}

func TestPlantKeepsItsPromises(t *testing.T) {
	var mu sync.Mutex
	counts := map[string]int{}
	began := time.Now()
	t.Cleanup(func() {
		t.Logf("%.0f days a minute", float64(counts["days"])/time.Since(began).Minutes())
		for _, name := range slices.Sorted(maps.Keys(counts)) {
			t.Logf("%8d %s", counts[name], name)
		}
	})
	playSeed := func(seed uint64) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := draw(envtest.Rand(seed, 98))
			o := playInBubble(t, s, traceOutput())
			if len(o.findings) > 0 {
				o.counts["finding: "+o.findings[0].rule]++
				report(t, s, o.findings[0])
			}
			mu.Lock()
			defer mu.Unlock()
			for name, n := range o.counts {
				counts[name] += n
			}
		})
	}
	const workers = 2
	seeds := uint64(envtest.Size(50, 2))
	var playing sync.WaitGroup
	for first := range uint64(workers) {
		playing.Go(func() {
			for seed := first; seed < seeds && *search == 0 || time.Since(began) < *search; seed += workers {
				playSeed(seed)
			}
		})
	}
	playing.Wait()
}

func report(t *testing.T, s script, f *finding) {
	if *shrinks && !*trace {
		s = shrink(s, func(shorter script) bool {
			again := playInBubble(t, shorter, io.Discard).finding(f.rule)
			if again == nil {
				return false
			}
			f = again
			return true
		})
	}
	t.Errorf("this script fails; as testdata/NAME.txt, it is played by -v -run Scripts/NAME -logs:\n# %v\n%v", f, s)
}

func TestScriptIsReadAsItIsPrinted(t *testing.T) {
	for seed := range uint64(200) {
		s := draw(envtest.Rand(seed, 98))
		read, err := parseScript(s.String())
		if err != nil || !maps.Equal(read.features, s.features) || !slices.Equal(read.events, s.events) {
			t.Fatalf("%vis read as\n%v%v", s, read, err)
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
