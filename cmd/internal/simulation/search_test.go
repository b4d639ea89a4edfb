package simulation

import (
	"flag"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

var (
	searchTime  = flag.Duration("search", 0, "Play new seeds for this time.")
	onlyProfile = flag.String("profile", "", "Search with only this profile: harsh or realistic.")
	shrinks     = flag.Bool("shrink", true, "Reduce the script of each finding, in a search and with -scripts.")
)

// The search fails for an unsafe finding, and for another one that a single ordinary fault causes. It only counts the rest.
func TestPlantKeepsItsPromises(t *testing.T) {
	if *searchTime == 0 {
		t.Skip("only a search plays new seeds: give it a time, such as -search 10m")
	}
	chosen := slices.DeleteFunc(slices.Clone(profiles), func(p profile) bool { return *onlyProfile != "" && string(p) != *onlyProfile })
	if len(chosen) == 0 {
		t.Fatalf("%q is no profile; want one of %v", *onlyProfile, profiles)
	}
	tallies := map[profile]*tally{}
	for _, p := range chosen {
		tallies[p] = &tally{counts: map[string]int{}}
	}
	endsAtFailure := flag.Lookup("test.failfast").Value.String() == "true"
	end := time.Now().Add(*searchTime)
	var seeds atomic.Uint64
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for time.Now().Before(end) && !(endsAtFailure && t.Failed()) {
				seed := seeds.Add(1)
				p := chosen[seed%uint64(len(chosen))]
				t.Run(fmt.Sprint(p, "-", seed), func(t *testing.T) {
					tallies[p].add(searchIn(t, draw(envtest.Rand(seed, 98), p)))
				})
			}
		})
	}
	workers.Wait()
	for _, p := range chosen {
		t.Logf("the profile %s:\n%v", p, tallies[p])
	}
}

// searchIn plays a drawn script, and reports each finding with its own shrunk script.
func searchIn(t *testing.T, s script) outcome {
	o := playInBubble(t, s, traceOutput())
	for _, f := range o.findings {
		shown := example{s, f}
		if *shrinks {
			shown = shown.shrunk(quietPlayer(t))
		}
		if shown.failsSearch() {
			t.Errorf("this script fails; as testdata/NAME.txt, it is played by -v -run Scripts/NAME -logs:\n%v", shown)
		} else {
			t.Logf("this finding is only counted:\n%v", shown)
		}
	}
	return o
}

// An example is a script with one of its findings.
type example struct {
	script  script
	finding *finding
}

func (e example) String() string { return fmt.Sprintf("# %v\n%v", e.finding, e.script) }

// shrunk returns the shortest example of the same rule. If a shorter script turns out to be unsafe, it follows that finding instead.
func (e example) shrunk(play func(script) outcome) example {
	e.script = shrink(e.script, func(shorter script) bool {
		o := play(shorter)
		again := o.finding(e.finding.rule)
		if i := slices.IndexFunc(o.findings, (*finding).isUnsafe); i >= 0 && !e.finding.isUnsafe() {
			again = o.findings[i]
		}
		if again != nil {
			e.finding = again
		}
		return again != nil
	})
	return e
}

func (e example) failsSearch() bool { return e.finding.isUnsafe() || e.script.isOrdinary() }

// isOrdinary reports whether s has at most one fault, and that is one which some user meets every year.
// A fault that hits both sites counts twice.
func (s script) isOrdinary() bool {
	if s.features.has("wrong_period") { // A wrong configuration is rare too.
		return false
	}
	faults := 0
	for _, e := range s.events {
		switch e.kind {
		case "repair", "import", "hold", "prune", "backup", "sign": // These are routine work.
		case "damage", "rollback", "conflict": // These are rare, so a doubt or a second copy is enough.
			return false
		default:
			faults++
		}
	}
	return faults <= 1
}

// A tally adds up the outcomes of one profile. It is safe for concurrent use.
type tally struct {
	mu     sync.Mutex
	counts map[string]int
}

func (t *tally) add(o outcome) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts["scripts"]++
	for name, n := range o.counts {
		t.counts[name] += n
	}
	hasSeverity := map[severity]bool{}
	for _, f := range o.findings {
		t.counts["finding "+f.name()]++
		hasSeverity[severityOf(f.rule)] = true
	}
	for kind := range hasSeverity {
		t.counts["scripts with "+string(kind)]++
	}
}

// String gives all counts, and then the rates.
func (t *tally) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var text strings.Builder
	verdicts := 0
	for _, name := range slices.Sorted(maps.Keys(t.counts)) {
		fmt.Fprintf(&text, "%8d %s\n", t.counts[name], name)
		if strings.HasPrefix(name, "verdict ") {
			verdicts += t.counts[name]
		}
	}
	share := func(name string, all int) float64 { return float64(t.counts[name]) / float64(max(all, 1)) }
	for _, kind := range []severity{unsafe, needlessFailure, waste} {
		fmt.Fprintf(&text, "%8.1f scripts in 1000 days: %s\n", 1000*share("scripts with "+string(kind), t.counts["days"]), kind)
	}
	fmt.Fprintf(&text, "%8.1f %% of the verdicts: complete", 100*share("verdict complete", verdicts))
	return text.String()
}

func TestSearchFailsOnlyForUnsafeOrOrdinaryFindings(t *testing.T) {
	const reset, kill = "1/09:30:10.000 - reset confirmed\n", "1/09:30:20.000 a kill\n"
	const backup, damage = "1/09:30:30.000 a backup\n", "1/09:30:40.000 a damage flip .sst\n"
	for _, c := range []struct {
		name, rule string
		causes     []string // The finding needs all of these events.
		fails      bool
	}{
		{"unsafe after two faults", nothingIsLost, []string{reset, kill}, true},
		{"harmless after two faults", goodDaysPass, []string{reset, kill}, false},
		{"harmless after one fault", goodDaysPass, []string{kill}, true},
		{"harmless after one fault and routine work", oneCopySuffices, []string{kill, backup}, true},
		{"harmless after a rare fault", oneCopySuffices, []string{damage}, false},
	} {
		s, err := parseScript("plant days=2 feed=moldudp64\n" + reset + kill + backup + damage)
		must(err)
		f := &finding{rule: c.rule}
		shown := example{s, f}.shrunk(func(shorter script) outcome {
			if slices.ContainsFunc(c.causes, func(line string) bool { return !strings.Contains(shorter.String(), line) }) {
				return outcome{}
			}
			return outcome{findings: []*finding{f}}
		})
		if len(shown.script.events) != len(c.causes) || shown.failsSearch() != c.fails {
			t.Errorf("%s: fails = %v, want %v, with this script:\n%v", c.name, shown.failsSearch(), c.fails, shown)
		}
	}
}
