package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/results"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/impair"
	"github.com/moldtape/moldtape/replay/conformance"
	"github.com/moldtape/moldtape/store"
)

type conformanceFlags struct {
	RangeFlags
	Feed         string        `name:"feed" arg:"NAME" help:"Generate moldudp64, cboe-pitch, nyse-pillar, cme-mdp3 or iex-tp, or read a file as this feed."`
	List         bool          `name:"list" help:"List the scenarios, and run none."`
	Only         []string      `name:"only" arg:"NAMES" help:"Run only these scenarios: gap,reorder."`
	Skip         []string      `name:"skip" arg:"NAMES" help:"Do not run these scenarios."`
	Impair       impair.Config `name:"impair" arg:"LIST" help:"Add the scenario impair with these faults: drop=53500..53600,loss=0.01."`
	Seed         uint64        `name:"seed" default:"1" help:"Another seed moves the faults. The same seed sends the same packets."`
	AgainstClean bool          `name:"against-clean" help:"Accept an output of any format. It must equal that of the scenario clean."`
	MaxRequests  int           `name:"max-requests" default:"200" range:"0..1000000000" help:"Fail a scenario with more requests."`
	Wait         time.Duration `name:"wait" default:"10s" range:"1ms..24h" help:"Send after this time even if the handler has not joined the group."`
	Timeout      time.Duration `name:"timeout" default:"5s" range:"1ms..24h" help:"End a scenario after this time without progress."`
	JUnit        string        `name:"junit" arg:"FILE" help:"Write a JUnit XML report."`
	Keep         string        `name:"keep" arg:"DIR" default:"conformance-failures" help:"Keep the pcap, output and stderr of each failure here."`
}

func (e *env) conformanceCommand() command {
	f := new(conformanceFlags)
	return command{
		use:   "conformance [RECORDING] -- COMMAND...",
		short: "Test a feed handler with gaps, duplicates and other faults, and judge its output.",
		long: `The messages are those of a recording or a capture file, or else generated. All traffic stays on lo.
COMMAND may have {group}, {group_b}, {requests}, {answers}, {session}, {first} and {output}. They are also variables,
such as MOLDTAPE_GROUP. The handler writes each message to {output}, after its length in two big-endian bytes.`,
		example: `moldtape conformance --junit report.xml -- ./handler --feed '{group}' --requests '{requests}' -o '{output}'
moldtape conformance open.pcap --only gap,burst --against-clean -- ./book '{group}' '{requests}' '{first}' '{output}'`,
		groups: []string{
			rangeGroup + " feed", "Which scenarios: list only skip impair seed",
			"How to judge: against-clean max-requests wait timeout", "What to write: junit keep",
		},
		flags:    f,
		realTime: true,
		run:      func(ctx context.Context, args []string) error { return e.conformance(ctx, f, args) },
	}
}

func (e *env) conformance(ctx context.Context, f *conformanceFlags, names []string) error {
	framing, err := feed.ByName(f.Feed)
	switch {
	case f.List:
		return e.printResult(conformance.Scenarios(), results.PrintScenarios)
	case len(e.afterDash) == 0:
		return usagef("the handler is missing; want `moldtape conformance [RECORDING] -- COMMAND...`")
	case err != nil:
		return usagef("--feed: %v", err)
	case len(names) == 0 && f.RangeFlags != RangeFlags{}:
		return usagef("--from-seq, --to-seq, --from-time and --to-time: want a recording or a capture file")
	case len(names) == 0:
		return e.testHandler(ctx, f, nil)
	case f.Feed == "":
		framing = nil
	}
	if err := f.check(); err != nil {
		return err
	}
	err = e.withSource(ctx, source{names, names, framing}, func(a *store.Archive, found []string) error {
		if len(found) > 1 {
			return usagef("%s has %d recordings; want one of them, such as %[1]s/%[3]s", names[0], len(found), found[0])
		}
		ref, err := e.findRecording(a, found[0])
		if err != nil {
			return err
		}
		view := a.Loaded(ref)
		if f.Feed != "" && f.Feed != view.Feed().Name {
			return usagef("--feed %s: %v is of the feed %s", f.Feed, ref, view.Feed().Name)
		}
		return e.testHandler(ctx, f, view)
	})
	if errors.Is(err, errNoFeed) {
		return usagef("%w", err) // Exit code 1 would blame the handler.
	}
	return err
}

func (e *env) testHandler(ctx context.Context, f *conformanceFlags, view *store.View) (err error) {
	cfg := conformance.Config{
		Command: e.afterDash, View: view, Feed: f.Feed, Seed: f.Seed, Only: splitNames(f.Only), Skip: splitNames(f.Skip),
		Impair: f.Impair, AgainstClean: f.AgainstClean, MaxRequests: f.MaxRequests, Wait: f.Wait, Timeout: f.Timeout,
		Heartbeat: e.cfg.Defaults.HeartbeatInterval, Keep: f.Keep, Serve: node.ListenScenario,
	}
	if view != nil {
		cfg.Range, err = e.selectRange(f.RangeFlags, view)
		if err != nil {
			return usagef("%w", err)
		}
	}
	if !e.json {
		cfg.Began = func(r *conformance.Report) { results.PrintSample(e.stdout, r) }
		cfg.Finished = func(r *conformance.Result) { results.PrintScenario(e.stdout, r) }
	}
	var junit *os.File
	if f.JUnit != "" {
		junit, err = os.Create(f.JUnit)
		if err != nil {
			return usagef("--junit: %v", err)
		}
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // A closed stdout must not leave temporary files.
	report, err := conformance.Run(ctx, cfg)
	if junit != nil {
		err = errors.Join(err, report.WriteJUnit(junit, err), junit.Close())
	}
	if err != nil {
		return err
	}
	err = e.printResult(report, func(w io.Writer) { results.PrintConformance(w, report) })
	if err == nil && report.Failed > 0 {
		return errReported
	}
	return err
}

func splitNames(lists []string) (names []string) {
	for _, list := range lists {
		names = append(names, strings.Split(list, ",")...)
	}
	return names
}
