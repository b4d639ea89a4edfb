package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/replay/conformance"
)

// handlerKinds has each feed, with and without books, and the scenarios whose flaw it cannot have.
var handlerKinds = []struct{ line, lacks string }{
	{"-- HANDLER moldudp64", ""},
	{"--feed cboe-pitch -- HANDLER cboe-pitch", "end-gap other-session new-session"},
	{"--feed nyse-pillar -- HANDLER nyse-pillar", "end-gap other-session new-session"},
	{"--feed cme-mdp3 -- HANDLER cme-mdp3", "clean tail-gap overlap end-gap other-session new-session"},
	{"--feed iex-tp -- HANDLER iex-tp", "end-gap"},
	{"--book -- HANDLER moldudp64 book requests", "new-session"},
	{"--book --feed cboe-pitch -- HANDLER cboe-pitch book requests", "end-gap other-session new-session"},
	{"--book --feed nyse-pillar -- HANDLER nyse-pillar book requests", "end-gap other-session new-session"},
}

// judges limits the runs at one time. Each reads the table of all sockets, so many are slower than a few.
var judges = make(chan struct{}, 14)

// wantVerdicts runs command lines, some at a time, and matches their results.
func wantVerdicts(t *testing.T, cases map[string]string) {
	sideBySide(t, cases, func(t *testing.T, line, want string) {
		judges <- struct{}{}
		defer func() { <-judges }()
		wantText(t, judge(t, t.TempDir(), strings.Count(want, "fail "), line), want)
	})
}

// The kinds of handlers take turns, so that each scenario meets one with books. A search with a new seed tries all.
func TestEachFlawFailsWhetherTheHandlerLoadsAtOnceOrSlowly(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const flawed = `^fail \S+ (output|the output|the final book|the handler sent more)`
	cases := map[string]string{}
	selectsFastStart := envtest.Sampler(7) // Other tests have fast handlers too.
	for i, sc := range conformance.Scenarios() {
		var lines []string
		for _, kind := range handlerKinds {
			if !slices.Contains(strings.Fields(kind.lacks), sc.Name) {
				lines = append(lines, kind.line)
			}
		}
		if !envtest.Exploring() {
			lines = []string{lines[len(lines)-1-i%max(1, len(lines)-5)]}
		}
		for _, handler := range lines {
			line := fmt.Sprintf("--only %s --seed %d %s exits ", sc.Name, 1+envtest.Seed(), handler)
			if sc.Name == "second-gap" || sc.Name == "old-packets" || sc.Name == "double-feed" {
				line = "--timeout 20s " + line // The answer then waits longer for a busy host.
			}
			slow := "loads " + sc.Name
			if sc.Name == "late-join" || sc.Name == "burst" { // These flaws lie in the start.
				slow = sc.Name + " loads"
			}
			cases[line+"loads"] = "^pass "
			cases[line+slow] = flawed
			if selectsFastStart() {
				cases["--start-time 10ms "+line] = "^pass "
				cases["--start-time 10ms "+line+sc.Name] = flawed
			}
		}
	}
	wantVerdicts(t, cases)
}

func TestNeitherASnapshotNorThePauseHidesAFlaw(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const duringStart = "^fail duplicate: .*while the handler was starting"
	cases := map[string]string{"--only duplicate -- HANDLER moldudp64 trusts-buffer loads": duringStart}
	for _, handler := range bookHandlers {
		cases["--only duplicate "+handler+" exits trusts-buffer loads"] = duringStart
		cases["--only double-feed --timeout 20s "+handler+" exits loads trusts-buffer"] = "^fail double-feed: the final book"
		cases["--only gap "+handler+" exits loads"] = "^pass gap"
	}
	wantVerdicts(t, cases)
}

// Each handler loses messages only in its first start.
func TestASecondTryExcusesNoLoss(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	sideBySide(t, map[string]string{
		"--only duplicate --timeout 2s":           "drops-tail moldudp64 continues buffered",
		"--only duplicate":                        "burst moldudp64",
		"--only second-gap --feed cme-mdp3":       "slow-answer cme-mdp3",
		"--only gap --timeout 2s --feed cme-mdp3": "drops-tail cme-mdp3",
	}, func(t *testing.T, flags, switches string) {
		flaw, handler, _ := strings.Cut(switches, " ")
		script := fmt.Sprintf(`mkdir first && flaw=%s; exec "$0" HANDLER %s $flaw`, flaw, handler)
		wantText(t, judge(t, t.TempDir(), 1, noPause+flags+" -- sh -c", script, must(os.Executable())), "^fail .*: output")
	})
}

// Each handler exits at End of Session even if it is still loading, which a real session would never require.
func TestNoScenarioFailsAHandlerThatOnlyLoadsSlowly(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const book = " --book -- HANDLER moldudp64 book {group} {snapshot} "
	wantVerdicts(t, map[string]string{
		"--only burst,end-gap -- HANDLER moldudp64 hasty loads":                                         "^pass end-gap.*pass burst",
		"--only burst,duplicate -- HANDLER moldudp64 hasty discards loads":                              "^pass duplicate.*pass burst",
		"--only clean,gap --start-time 100ms --timeout 1s -- HANDLER moldudp64 hasty loads":             "^pass clean.*pass gap",
		"--only gap --start-time 100ms --against-clean -- HANDLER moldudp64 text hasty loads":           "^pass clean.*pass gap",
		"--only burst" + book + "hasty loads":                                                           "^pass burst",
		"--only gap,tail-gap" + book + "hasty reloads loads":                                            "^pass gap.*pass tail-gap",
		"--only gap --feed cboe-pitch --start-time 10ms --timeout 100ms -- HANDLER cboe-pitch loads":    "^pass gap",
		"--only duplicate --start-time 10ms" + book + "hasty never-loads":                               "^fail duplicate: .*raise --start-time",
		"--only clean,gap --wait 2s --start-time 1s --timeout 1s -- HANDLER moldudp64 never-loads text": "^fail clean: .*has not shown that it had started.*skip gap",
	})
}

// The handler cannot request, so it needs each packet of the second session.
func TestANewSessionWaitsForAHandlerThatRestarts(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const script = `run() { moldtape listen --interface lo --group {group} -o "$1"; }; run a; sleep 2; run b; cat a b >{output}`
	wantText(t, judge(t, t.TempDir(), 0, noPause+"--only new-session -- sh -c", script), "^pass new-session")
}
