package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/replay/conformance"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// conformanceCommand tests a user's feed handler. Package conformance starts the handler once for each scenario, sends it
// messages with one kind of fault, such as a gap, and judges its output. This file checks the flags, selects the messages, and
// prints the results. A span is the selected part of one recording.
type conformanceCommand struct {
	*env
	RangeFlags
	Feed         string        `name:"feed" arg:"NAME" help:"Generate moldudp64, cboe-pitch, nyse-pillar, cme-mdp3 or iex-tp, or read a file as this feed."`
	List         bool          `name:"list" help:"List the scenarios, and run none."`
	Only         []string      `name:"only" arg:"NAMES" help:"Run only these scenarios: gap,reorder."`
	Skip         []string      `name:"skip" arg:"NAMES" help:"Do not run these scenarios."`
	Impair       impair.Config `name:"impair" arg:"LIST" help:"Add the scenario impair with these faults: drop=53500..53600,loss=0.01."`
	Seed         uint64        `name:"seed" default:"1" help:"Another seed moves the faults. The same seed sends the same packets."`
	AgainstClean bool          `name:"against-clean" help:"Accept an output of any format. It must depend on the feed, and equal that of the scenario clean."`
	Book         bool          `name:"book" help:"The output is the final order book, in lines such as AAPL B 320.5 300."`
	MaxRequests  int           `name:"max-requests" default:"200" range:"0..1000000000" help:"Fail a scenario with more requests."`
	Wait         time.Duration `name:"wait" default:"10s" range:"1ms..24h" help:"Wait at most this long for the handler's join, or for its first output."`
	StartTime    time.Duration `name:"start-time" default:"3s" range:"0s..24h" help:"Give the handler this time to load, at its start and after each snapshot."`
	Timeout      time.Duration `name:"timeout" default:"5s" range:"1ms..24h" help:"End a scenario after this time without progress."`
	JUnit        string        `name:"junit" arg:"FILE" help:"Write a JUnit XML report."`
	Keep         string        `name:"keep" arg:"DIR" default:"conformance-failures" help:"Keep the pcap, output and stderr of each failure here."`
}

func newConformanceCommand(e *env) command {
	c := &conformanceCommand{env: e}
	return command{
		use:   "conformance [RECORDING] -- COMMAND...",
		short: "Test a feed handler with gaps, duplicates and other faults, and judge its output.",
		long: `The messages are those of a recording or a capture file, or else generated. All traffic stays on lo.
COMMAND may have {group}, {group_b}, {requests}, {answers}, {snapshot}, {snapshot_group}, {definition_group},
{orders_group}, {session}, {first} and {output}. They are also variables, such as MOLDTAPE_GROUP.
The handler writes each message to {output}, after its length in two big-endian bytes.`,
		example: `moldtape conformance --junit report.xml -- ./handler --feed '{group}' --requests '{requests}' -o '{output}'
moldtape conformance --feed cboe-pitch --book -- ./book --line '{group}' --spin '{snapshot}' -o '{output}'`,
		groups: []string{
			rangeGroup + " feed allow-holes", "Which scenarios: list only skip impair seed",
			"How to judge: against-clean book max-requests wait start-time timeout", "What to write: junit keep",
			"For the snapshot loop of a CME recording: schema market-depth",
		},
		flags:    c,
		realTime: true,
		run:      c.run,
	}
}

func (c *conformanceCommand) run(ctx context.Context, names []string) error {
	c.fileFlags.Feed = c.Feed               // This command has its own --feed, which also applies to capture files.
	_, err := framingOfFiles(c.cfg, c.Feed) // This only checks the name of the feed.
	switch {
	case c.List:
		return c.printResult(conformance.Scenarios(), printScenarios)
	case len(c.afterDash) == 0: // afterDash is the COMMAND that follows "--".
		return usagef("the handler is missing; want `moldtape conformance [RECORDING] -- COMMAND...`")
	case err != nil:
		return err
	case c.Book && c.AgainstClean:
		return usagef("--book and --against-clean: want only one of them")
	case len(names) == 0 && c.RangeFlags != RangeFlags{}:
		return usagef("--from-seq, --to-seq, --from-time and --to-time: want a recording or a capture file")
	case len(names) == 0:
		return c.testHandler(ctx, span.Span{}) // The messages are generated.
	}
	err = c.openSource(ctx, sourceNames{names: names, needed: names}, func(a *store.Archive, found []string) error {
		if len(found) > 1 {
			return usagef("%s has %d recordings; want one of them, such as %[1]s/%[3]s", names[0], len(found), found[0])
		}
		s, err := c.findSpan(a, found[0])
		if err != nil {
			return err
		}
		if c.Feed != "" && c.Feed != s.View.Feed().Name {
			return usagef("--feed %s: %v is of the feed %s", c.Feed, s, s.View.Feed().Name)
		}
		if err := c.judgeInputs(); err != nil {
			return usagef("%w", err) // Exit code 1 would blame the handler.
		}
		return c.testHandler(ctx, s)
	})
	if errors.Is(err, errNoFeed) || errors.Is(err, errNothingSelected) {
		return usagef("%w", err) // Exit code 1 would blame the handler.
	}
	return err
}

// findSpan returns the only span that has selected messages, and fails if there are several. If a date has several recordings,
// such as after a restart of the sender, --from-time and --to-time can thus choose one.
func (c *conformanceCommand) findSpan(a *store.Archive, name string) (found span.Span, _ error) {
	spans, err := c.findSpans(a, []string{name}, c.RangeFlags, span.Apart)
	if err != nil {
		return found, err
	}
	spans, err = c.eachSpan(spans, c.checkSpan) // This drops the spans without a selected message.
	if err != nil {
		return found, err
	}
	if len(spans) > 1 {
		return found, span.Ambiguous(name, spans)
	}
	return spans[0], nil
}

// testHandler runs the scenarios against the user's program, and prints the results. For the zero span, it uses generated
// messages.
func (c *conformanceCommand) testHandler(ctx context.Context, s span.Span) (err error) {
	cfg := conformance.Config{
		Command: c.afterDash, View: s.View, Range: s.Seqs, Feed: c.Feed, Seed: c.Seed, Only: splitNames(c.Only), Skip: splitNames(c.Skip),
		Impair: c.Impair, AgainstClean: c.AgainstClean, Book: c.Book, MaxRequests: c.MaxRequests, Wait: c.Wait, StartTime: c.StartTime, Timeout: c.Timeout,
		Heartbeat: c.cfg.Defaults.HeartbeatInterval, Opener: c.cfg.Opener, Keep: c.Keep, Files: c.userFiles(), Serve: node.ListenScenario,
	}
	if !c.json {
		cfg.Began = func(r *conformance.Report) { printSample(c.stdout, r) }
		cfg.Finished = func(r *conformance.Result) { printScenario(c.stdout, r) }
	}
	var junit io.WriteCloser
	if c.JUnit != "" {
		junit, err = cfg.Files.Forced().Open(c.JUnit)
		if err != nil {
			return usagef("--junit: %v", err)
		}
	}
	// SIGPIPE is caught and dropped. Otherwise a closed stdout would kill the process before it removes its temporary files.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	report, err := conformance.Run(ctx, cfg)
	if junit != nil {
		err = errors.Join(err, report.WriteJUnit(junit, err), junit.Close())
	}
	if err != nil {
		return err
	}
	_ = c.printResult(report, func(w io.Writer) { printConformance(w, report) }) // Main reports a failed write.
	if report.Failed > 0 {
		return errReported
	}
	return nil
}

// printScenarios lists the scenarios of conformance.
func printScenarios(w io.Writer) {
	t := term.NewTable(w)
	for _, s := range conformance.Scenarios() {
		t.Row(s.Name, s.Fault)
	}
	t.Flush()
}

// printSample says which messages the scenarios use.
func printSample(w io.Writer, r *conformance.Report) {
	term.Fprintf(w, "Testing with %s of %s, session %v, from number %d.\n", term.Count(r.Messages, "message"), r.Feed, r.Session, r.FirstSeq)
}

// printScenario writes a line that begins with the verdict, and indented details.
func printScenario(w io.Writer, r *conformance.Result) {
	switch r.Verdict {
	case conformance.Fail:
		term.Fprintf(w, "%s %s: %s.\n", strings.ToUpper(string(r.Verdict)), r.Name, r.Reason)
	case conformance.Skip:
		term.Fprintf(w, "%s %s: %s.\n", r.Verdict, r.Name, r.Reason)
	default:
		term.Fprintf(w, "%s %s (%.1f s, %s)\n", r.Verdict, r.Name, r.Seconds, term.Count(r.Requests, "request"))
	}
	printEach(w, "     %s", r.Lines())
}

// printConformance writes the totals.
func printConformance(w io.Writer, r *conformance.Report) {
	good := fmt.Sprint(r.Passed, " passed")
	if r.RequestsOK > 0 { // In these scenarios, only the requests of the handler could be judged.
		term.Fprintln(w, "The handler wrote no {output}, so its messages were not judged.")
		good = strings.TrimPrefix(fmt.Sprint(good, ", ", r.RequestsOK, " requests ok"), "0 passed, ")
	}
	term.Fprintf(w, "%s, %d failed, %d skipped in %.1f s\n", good, r.Failed, r.Skipped, r.Seconds)
}
