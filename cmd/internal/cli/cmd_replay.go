package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// replayCommand sends recordings to the network again. Package replay paces and sends the packets. The command checks the
// flags, turns each selected span of a recording into a stream with its destinations, and runs the player together with its
// request servers, its HTTP port and the keys of the terminal.
//
// A span is the selected part of one recording. A stream is "native" if it is sent in the packets of a venue that does not
// use MoldUDP64. Unsequenced packets have no sequence numbers, so only a native stream can carry them.
type replayCommand struct {
	*env
	RangeFlags
	Symbols    []string             `name:"symbol" arg:"NAME,…" help:"Send only these symbols, numbered anew as a small valid feed."`
	Group      []replay.Destination `name:"group" arg:"[CHANNEL=]G:P" help:"A group or unicast IP. Give one for all, or one for each recording or channel."`
	LineB      []replay.Destination `name:"line-b" arg:"[CHANNEL=]G:P" help:"Send a second copy here, as line B."`
	ToRecorded bool                 `name:"to-recorded-groups" help:"Send to the recorded groups, if they are silent. It needs --interface."`
	Source     replay.Source        `name:"source" arg:"ADDR|recorded" help:"Send from this address, if the groups are silent. It needs --interface."`
	AsReceived bool                 `name:"as-received" help:"Send lines A and B as they arrived, with their losses and delays."`
	As         string               `name:"as" oneof:"moldudp64" help:"Convert the packets of another feed."`
	AsSession  []moldcast.Session   `name:"as-session" help:"Send under this session name. Give one for each recording."`
	Impair     []replay.Impairment  `name:"impair" arg:"LIST" help:"Imitate a bad network: loss=0.01,reorder=0.01,drop=500..600[,line=B]."`
	Speed      config.Factor        `name:"speed" help:"Play X times as fast as recorded: 0.001..1000, or max. The default is 1."`
	Rate       *config.Rate         `name:"rate" help:"Send steadily: N messages per second, 200kpps or 1Gbit; 0 is no limit."`
	MaxIdle    time.Duration        `name:"max-idle" help:"Shorten longer pauses to this time."`
	Loop       config.Loops         `name:"loop" default:"1" help:"Play N times, or forever. Each loop begins as the venue would begin again."`
	OnHole     string               `name:"on-hole" default:"skip" oneof:"skip|stop|wait" help:"At a hole, continue, exit with 1, or wait until it is repaired."`
	Linger     time.Duration        `name:"linger" default:"5s" help:"Repeat End of Session and answer requests for this time."`
}

func newReplayCommand(e *env) command {
	c := &replayCommand{env: e}
	return command{
		use:   "replay RECORDING...",
		short: "Publish recordings again, at their recorded times or at another speed.",
		long: `The packets are the venue's own. Several recordings share one clock. A RECORDING may be a pcap file.
Requests are answered in the feed's protocol. Cboe and NYSE need --retransmit-listen ADDR,answers=G:P.
The file of --config may give each channel its own groups and servers.
Keys: ` + replayKeys + ". --set paused=true starts paused.",
		example: `moldtape replay yesterday --group 239.255.0.1:26400 --tz America/New_York --from-time 09:30 --to-time 09:45
moldtape replay DAY1 --group 239.255.0.1:26400 --interface lo --impair loss=0.01 --retransmit-listen 127.0.0.1:26401`,
		groups: []string{
			"Where to send: group line-b to-recorded-groups source as-received as as-session impair",
			rangeGroup + " symbol",
			"When to send: speed rate max-idle loop",
			"If the recording has holes: on-hole strict allow-holes",
			"What to serve: retransmit-listen snapshot-listen snapshot-group schema market-depth linger http allow",
			fileGroup,
		},
		flags:    c,
		realTime: true,
		run:      c.run,
	}
}

func (c *replayCommand) run(ctx context.Context, names []string) error {
	cfg, err := c.config()
	if err != nil {
		return err
	}
	// A bucket lists only the needed recordings, or all for nil.
	needed := names
	if c.AsReceived {
		needed = nil // The raw copies of the lines are recorded under other names.
	}
	symbols, err := parseSymbols(c.Symbols)
	if err != nil {
		return err
	}
	return c.withSource(ctx, sourceNames{names: names, needed: needed}, func(a *store.Archive, names []string) error {
		spans, err := c.selectSpans(a, names)
		if err != nil {
			return err
		}
		return c.withFixtures(ctx, spans, symbols, func(spans []span.Span) error { return c.replay(ctx, cfg, spans) })
	})
}

func (c *replayCommand) selectSpans(a *store.Archive, names []string) ([]span.Span, error) {
	spans, err := c.findSpans(a, names, c.RangeFlags, span.Together)
	if err != nil {
		return nil, err
	}
	// Numbers is the range before the limits of time, and Seqs the range after them.
	skipsMessages := func(s span.Span) bool { return s.Seqs.First != s.Numbers.First }
	if c.FromTime.IsSet() && !slices.ContainsFunc(spans, skipsMessages) {
		c.notef("moldtape: --from-time %v skips no message; the time zone is %v, and --tz changes it", c.FromTime, c.zone)
	}
	return spans, nil
}

func (c *replayCommand) replay(ctx context.Context, cfg replay.Config, spans []span.Span) (err error) {
	cfg.Streams, err = c.streamsOf(spans)
	if err != nil {
		return err
	}
	network, err := replay.Connect(cfg.Streams, replay.NetworkConfig{
		Socket: mcast.SendConfig{Interface: c.cfg.Defaults.Interface, TTL: c.cfg.TTL, Log: c.log},
		Frames: c.cfg.TX == "packet", Impair: c.Impair, ImpairLog: c.cfg.ImpairLog, Files: c.userFiles(),
	})
	switch {
	case errors.Is(err, replay.ErrImpairment):
		return usagef("--impair: %v", err)
	case err != nil:
		return err
	}
	playErr := c.play(ctx, cfg)
	closeErr := network.Close()
	if err := cmp.Or(playErr, closeErr); err != nil {
		return err
	}
	return c.judgeReplayed(cfg)
}

// judgeReplayed fails a replay of messages that are not known to be whole. It runs after the replay, because only reading
// reveals damage. With --strict, each replayed range must have a sound verdict.
func (c *replayCommand) judgeReplayed(cfg replay.Config) error {
	for _, s := range cfg.Streams {
		judged := verify.OfRange(s.View, s.Range)
		lacksPackets := judged.UnsequencedLost > 0 && s.Native()
		switch {
		case c.cfg.Strict && !judged.Verdict.Sound():
			return fmt.Errorf("--strict: %v is %s", s.View.Ref(), explain.VerdictLine([]store.Summary{judged}))
		case cfg.OnHole == replay.Stop && lacksPackets:
			return fmt.Errorf("%v: %d unsequenced packets are lost or damaged", s.View.Ref(), judged.UnsequencedLost)
		}
	}
	return nil
}

// config converts the flags and keys to the configuration of the player, and checks those that need no archive.
func (c *replayCommand) config() (replay.Config, error) {
	cfg := c.cfg.Player()
	cfg.Loop = int(c.Loop)
	cfg.Linger = c.Linger
	cfg.Log = c.log
	cfg.Pace.MaxIdle = c.MaxIdle
	cfg.OnHole = map[string]replay.HoleAction{"skip": replay.Skip, "stop": replay.Stop, "wait": replay.Wait}[c.OnHole]
	switch {
	case c.Rate != nil:
		cfg.Pace.Rate = c.Rate.PerSecond
		cfg.Pace.Unit = c.Rate.Unit
		cfg.Pace.Max = c.Rate.PerSecond == 0
	case math.IsInf(float64(c.Speed), 1):
		cfg.Pace.Max = true
	default:
		cfg.Pace.Speed = float64(c.Speed)
	}
	if c.cfg.StartAt.IsSet() {
		cfg.StartAt = moldcast.StampOf(c.cfg.StartAt.At(c.zone.Now()))
	}
	if c.cfg.StartAt.NeedsZone() {
		c.typedTimes = append(c.typedTimes, typedTime{name: "start_at", time: c.cfg.StartAt, isToday: true})
	}
	// --as-received allows neither an option that rewrites packets, nor a server. conflict names one for the error.
	conflict := c.needsMoldUDP64()
	switch hasServer := cfg.Answers; {
	case hasServer:
		conflict = "--retransmit-listen, and no other server"
	case c.Loop > 1:
		conflict = "--loop"
	case c.Symbols != nil:
		conflict = "--symbol"
	}
	changesLines := conflict != "" || c.As != "" || len(c.Impair) > 0
	destinations := len(c.Group) + len(c.cfg.Targets()) // Targets are those of the configuration file.
	switch {
	case destinations == 0 && !c.ToRecorded:
		return cfg, usagef("--group is required; want --group G:P, --to-recorded-groups, or channels with the key to in the file of --config")
	case c.ToRecorded && !c.namesInterface():
		return cfg, usagef("--to-recorded-groups: these may be production's groups; want --interface NAME on the command line")
	case c.Source.IsSet() && !c.namesInterface():
		return cfg, usagef("--source: production's receivers would accept these packets; want --interface NAME on the command line")
	case c.AsReceived && changesLines:
		return cfg, usagef("--as-received sends the lines unchanged; want no %s", cmp.Or(conflict, "--as and no --impair"))
	case c.Rate != nil && c.Speed != 0:
		return cfg, usagef("--rate and --speed: want only one of them")
	case cfg.Paused && c.cfg.HTTP == "" && !c.readsKeys():
		return cfg, c.cfg.Wrong("paused", errors.New("nothing could resume the replay; add --http ADDR, or use a terminal"))
	case cfg.CatchUp < pace.MinCatchUp:
		return cfg, c.cfg.Wrong("catch_up", fmt.Errorf("want at least %v", pace.MinCatchUp))
	case cfg.Pace.Max && c.cfg.MaxLateness > 0:
		return cfg, c.cfg.Wrong("max_lateness", errors.New("it has no effect at the speed max"))
	case c.cfg.ImpairLog != "" && len(c.Impair) == 0:
		return cfg, c.cfg.Wrong("impair_log", errors.New("it has no effect without --impair"))
	}
	return cfg, nil
}

// namesInterface reports whether the command line names an interface. One from a configuration file does not count, because
// it may be production's.
func (c *replayCommand) namesInterface() bool {
	return slices.ContainsFunc(c.overrides, func(o config.Override) bool { return o.Key == "interface" && o.Value != "" })
}

// streamsOf returns the streams that play some spans, with their names and lines.
func (c *replayCommand) streamsOf(spans []span.Span) ([]replay.Stream, error) {
	streams, err := c.namedStreams(spans)
	if err != nil {
		return nil, err
	}
	routes := replay.Routes{Group: c.Group, Recorded: c.ToRecorded, Channels: c.cfg.Targets()}
	byGroupFlag, err := routes.Apply(streams)
	if err != nil {
		return nil, usagef("--group: %v", err)
	}
	if err := replay.AddLine(byGroupFlag, c.LineB); err != nil {
		return nil, usagef("--line-b: %v", err)
	}
	streams, err = c.dropEmpty(spans, streams)
	if err != nil {
		return nil, err
	}
	if c.AsReceived {
		streams, err = linesAsReceived(spans[0].View.Archive(), streams)
	} else {
		err = c.assignServers(streams)
	}
	if err != nil {
		return nil, err
	}
	if err := c.Source.Apply(streams); err != nil {
		return nil, usagef("--source: %v", err)
	}
	return streams, nil
}

// namedStreams returns a stream for each span, with the feed and the session name that the flags give it.
func (c *replayCommand) namedStreams(spans []span.Span) ([]replay.Stream, error) {
	if n := len(c.AsSession); n != 0 && n != len(spans) {
		return nil, usagef("--as-session: want one name for each recording (%d), not %d", len(spans), n)
	}
	streams := make([]replay.Stream, len(spans))
	for i, s := range spans {
		streams[i] = replay.StreamOf(s)
		streams[i].Convert = c.As != ""
		if needs := c.needsMoldUDP64(); needs != "" && streams[i].Native() {
			return nil, usagef("%s needs MoldUDP64, but %v is of the feed %s; add --as moldudp64", needs, s, s.View.Feed().Name)
		}
	}
	for i, name := range c.AsSession {
		if cut, fits := replay.LoopSession(name, 1, int(c.Loop)); !fits {
			return nil, usagef("--as-session and --loop: %v leaves no room for the number of the loop, as in %v; want a shorter name", name, cut)
		}
		streams[i].Session = name
	}
	return streams, nil
}

// assignServers checks that receivers and servers can distinguish the streams in each loop, and gives each stream its servers.
func (c *replayCommand) assignServers(streams []replay.Stream) error {
	if err := replay.CheckLoop(streams, int(c.Loop)); err != nil {
		return usagef("--loop: %v", err)
	}
	sent := replay.InLoop(streams, 1, int(c.Loop)) // The number of a loop may replace the end of a name.
	if err := replay.CheckNames(sent); err != nil {
		return usagef("%v; give each its own name with --as-session, or its own --group", err)
	}
	if err := replay.AssignServers(sent, c.cfg.ServedChannels()); err != nil {
		return usagef("%v", err)
	}
	for i := range streams {
		streams[i].Servers = sent[i].Servers
		streams[i].VenueChannel = c.cfg.VenueChannelOf(sent[i].Servers)
	}
	return nil
}

func linesAsReceived(a *store.Archive, streams []replay.Stream) ([]replay.Stream, error) {
	lines, err := replay.AsReceived(a, streams)
	switch {
	case errors.Is(err, replay.ErrNoCopies):
		return nil, fmt.Errorf("--as-received: %w; `capture --set record_lines=true` records them", err)
	case errors.Is(err, replay.ErrNoAddress):
		return nil, usagef("--as-received: %v; add --line-b for line B, or replay one line without --as-received", err)
	}
	return lines, err
}

// dropEmpty returns the streams that have anything to send. streams[i] belongs to spans[i].
func (c *replayCommand) dropEmpty(spans []span.Span, streams []replay.Stream) (kept []replay.Stream, _ error) {
	_, err := c.eachSpan(spans, func(s span.Span) error {
		stream := streams[0]
		streams = streams[1:]
		err := c.checkPackets(s, stream.Native())
		if err == nil {
			kept = append(kept, stream)
		}
		if s.Seqs.First < s.Whole.First { // --from-seq lies before the first recorded message.
			c.remarkf("moldtape: %v begins at %d, so the replay begins there", s, s.Whole.First)
		}
		return err
	})
	return kept, err
}

// needsMoldUDP64 names a given option that works only with MoldUDP64 packets, if any.
func (c *replayCommand) needsMoldUDP64() string {
	switch {
	case len(c.AsSession) > 0:
		return "--as-session"
	case c.cfg.Packets == "repack":
		return "packets=repack"
	}
	return ""
}

// play runs the replay beside its servers and the terminal, and reports on it.
func (c *replayCommand) play(ctx context.Context, cfg replay.Config) error {
	node.RaiseProcs(1) // The player has a thread of its own.
	player, err := replay.New(cfg)
	if err != nil {
		return err
	}
	if first, last := player.Span(); c.hasTimes() || term.InForeground(c.stderr) {
		c.notef("Replaying %s to %s (%v).", c.zone.Time(&first), c.zone.Time(&last), c.zone)
	}
	var ready node.Ready
	services, err := node.OpenReplay(ctx, c.nodeOptions(), player, &ready)
	if err != nil {
		return err
	}
	groups, iface := services.Groups(), c.cfg.Defaults.Interface // The groups of the servers may be production's, too.
	if !c.ToRecorded && !c.Source.IsSet() {
		iface = replay.ProductionInterface(cfg.Streams, groups, iface)
	}
	if iface != "" {
		if err := replay.CheckSilence(ctx, groups, iface, c.log); err != nil {
			return err
		}
	}
	var tasks errgroup.Group
	// The servers and the terminal run until the player has returned, even after a signal.
	beside, stop := context.WithCancel(context.Background())
	defer stop()
	if err := c.announce(services, player, ready); err != nil {
		services.Close()
		return err
	}
	tasks.Go(func() error { return services.Run(beside) })
	tasks.Go(func() error { player.FollowRepairs(beside); return nil })
	tasks.Go(func() error { c.runTerminal(beside, player); return nil })
	report, runErr := player.Run(ctx)
	stop()
	serveErr := tasks.Wait()
	report.TX = c.cfg.TX
	report.RequestsServed = services.Servers.Stats().Answered
	report.RequestsTooLate = player.TooLate()
	if report.Unconverted > 0 {
		c.notef("moldtape: MoldUDP64 cannot carry packets without numbers, so the replay omitted %s", term.Count(report.Unconverted, "packet"))
	}
	if report.NeverResent > report.NeverRequested { // NeverResent includes NeverRequested.
		c.notef("moldtape: no answer has carried %s, although requested", term.Count(report.NeverResent-report.NeverRequested, "dropped message"))
	}
	_ = c.printEvent(report, func(w io.Writer) { printReplayed(w, &report) }) // Main reports a failed write.
	switch err := cmp.Or(runErr, serveErr); {
	case errors.Is(err, replay.ErrInterrupted):
		return errInterrupted
	case err != nil:
		return err
	case report.Damaged > 0 && !c.AllowHoles:
		return fmt.Errorf("the replay skipped %s; `moldtape verify` lists the damage", term.Count(report.Damaged, "damaged range"))
	case c.cfg.MaxLateness > 0 && report.PacingError.Max > c.cfg.MaxLateness.Seconds():
		return fmt.Errorf("a packet was %v late, and max_lateness is %v", term.Seconds(report.PacingError.Max), c.cfg.MaxLateness)
	case !c.cfg.Strict: // The remaining cases fail only with --strict.
	case report.Holes > 0:
		return fmt.Errorf("--strict: %s", term.Count(report.Holes, "hole"))
	case report.NeverRequested > 0: // --impair has dropped these, and no receiver has requested them.
		return fmt.Errorf("--strict: %s never requested at --retransmit-listen", term.Count(report.NeverRequested, "dropped message"))
	}
	return nil
}

// announce adds the HTTP server if there is one, and prints the ready event if the replay has any server.
func (c *replayCommand) announce(services *node.Services, player *replay.Player, ready node.Ready) error {
	if c.cfg.HTTP != "" {
		port, err := services.ListenHTTP(&ready)
		if err != nil {
			return err
		}
		services.Tasks = append(services.Tasks, func(ctx context.Context) error { return port.Serve(ctx, c.handler(ctx, player)) })
	}
	hasServer := player.Config().Answers || ready.HTTP != ""
	if !hasServer {
		return nil
	}
	return c.printReady(ready)
}

// handler serves the commands of a replay and the console.
func (c *replayCommand) handler(ctx context.Context, player *replay.Player) http.Handler {
	commands := replay.Handler(player, func(s string) (time.Time, error) {
		t, err := span.ParseTime(s)
		if err != nil {
			return time.Time{}, err
		}
		first, last := player.Span()
		return t.From(first, last, c.zone.Now()), nil
	})
	return httpd.ConsoleHandler(ctx, httpd.ConsoleConfig{
		Status:  func(context.Context) (any, error) { return replay.StatusOf(player), nil },
		Archive: player.Config().Streams[0].View.Archive(),
		Zone:    c.zone.Location,
	}, commands)
}

const replayKeys = "space pause, + - speed, ← → 10 s, ↓ ↑ 1 min, . next packet, q quit"

var seeks = map[rune]time.Duration{'←': -10 * time.Second, '→': 10 * time.Second, '↓': -time.Minute, '↑': time.Minute}

func (c *replayCommand) readsKeys() bool {
	return term.IsTerminal(c.stderr) && term.IsTerminal(c.stdin)
}

// runTerminal shows the progress and reads keys until ctx is done, if stderr is a terminal.
func (c *replayCommand) runTerminal(ctx context.Context, p *replay.Player) {
	if !term.IsTerminal(c.stderr) {
		return
	}
	_, last := p.Span()
	if term.InForeground(c.stderr) && c.readsKeys() {
		c.notef("Keys: " + replayKeys)
	}
	endStatus := term.StatusLine(c.stderr, func() string { return p.Status().Line(last.In(c.zone.Location)) })
	defer endStatus()
	term.ReadKeys(ctx, c.stdin, func(key rune) {
		switch key {
		case ' ':
			p.Toggle()
		case '+', '=':
			p.Scale(2)
		case '-', '_':
			p.Scale(0.5)
		case '←', '→', '↓', '↑':
			p.SeekBy(seeks[key])
		case '.':
			p.Step()
		case 'q', 'Q':
			p.Quit()
		}
	})
	<-ctx.Done()
}

// printReplayed writes the summary for people. It omits what did not happen.
func printReplayed(w io.Writer, r *replay.Report) {
	t := term.NewTable(w)
	defer t.Flush()
	t.Rowf("sent", "%s in %s, in %v", term.Count(r.Messages, "message"), term.Count(r.Packets, "packet"), term.Seconds(r.Elapsed))
	if late := r.PacingError; r.Paced {
		t.Rowf("late", "median %v, p99 %v, at most %v", term.Seconds(late.P50), term.Seconds(late.P99), term.Seconds(late.Max))
	}
	for _, l := range r.Impaired {
		t.Rowf("line "+l.Line, "%s: %s lost, %s duplicated, %s reordered, %s delayed",
			l.Session, term.Comma(l.Lost), term.Comma(l.Duplicated), term.Comma(l.Reordered), term.Comma(l.Delayed))
	}
	if r.Dropped > 0 {
		t.Rowf("dropped", "%s; %s never requested from this replay, %s never resent",
			term.Count(r.Dropped, "message"), term.Comma(r.NeverRequested), term.Comma(r.NeverResent))
	}
	if r.RequestsServed > 0 {
		t.Row("answered", term.Count(r.RequestsServed, "request"))
	}
	if r.RequestsTooLate > 0 {
		t.Rowf("too late", "%s; %s", term.Count(r.RequestsTooLate, "request"), replay.LateHelp)
	}
	if r.ClockSteps+r.TimeOutliers > 0 {
		t.Rowf("corrected", "%s, %s", term.Count(r.ClockSteps, "clock step"), term.Count(r.TimeOutliers, "wrong packet time"))
	}
	if r.Holes > 0 {
		t.Rowf("lost", "%s; `moldtape show` has the details", term.Count(r.Holes, "hole"))
	}
}
