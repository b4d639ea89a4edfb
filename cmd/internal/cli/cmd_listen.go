package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/netip"

	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/listener"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store/userfile"
)

// listenCommand is a client of one MoldUDP64 session, and uses no archive. Package listener receives the messages and repairs
// gaps, from a request server or from a recovery stream (--recovery), which resends long ranges over TCP. The command converts
// the flags, and writes the messages to a file or to stdout.
type listenCommand struct {
	*env
	Group    netip.AddrPort    `name:"group" help:"The multicast group, or a unicast address of this host."`
	Session  *moldcast.Session `name:"session" help:"Receive only this session. The default is the first that has not ended."`
	Start    string            `name:"start" oneof:"beginning|live" help:"The default is beginning with --recovery, and else live."`
	FromSeq  moldcast.Seq      `name:"from-seq" help:"Begin with this sequence number."`
	Snapshot string            `name:"snapshot" arg:"FILE" help:"Store the newest snapshot up to --from-seq here, and continue after it."`
	Output   string            `name:"output" arg:"FILE" help:"Write the messages to this file; - is stdout."`
	Format   string            `name:"format" default:"binaryfile" oneof:"binaryfile|ndjson" help:"The format of the output."`
	Ordered  bool              `name:"ordered" default:"true" help:"With --ordered=false, messages do not wait for a gap."`
	Count    uint64            `name:"count" help:"Stop after this many messages."`
}

func newListenCommand(e *env) command {
	c := &listenCommand{env: e}
	return command{
		use:   "listen --group G:P",
		short: "Receive a MoldUDP64 session, repair its gaps, and write each message once.",
		long:  "It stops at End of Session, and fails if another session takes over. --set end_timeout=DUR limits a silence.\nWith --output -, the ready event and the summary go to stderr.",
		example: `moldtape listen --group 239.255.0.1:26400 --interface lo --request-server source:26401 -o - --format ndjson
moldtape listen --group 233.54.12.111:26477 --recovery 10.1.2.3:26403 -o day.itch --strict`,
		groups: []string{
			"What to receive: group session start from-seq snapshot",
			"How to repair gaps: request-server recovery gap-timeout",
			"What to write: output force format ordered allow-holes",
			"When to stop: count strict",
		},
		flags:    c,
		realTime: true,
		run:      c.run,
	}
}

// listener checks and converts the flags and the keys. The result has no output yet.
func (c *listenCommand) listener() (cfg listener.Config, _ error) {
	sources, err := c.cfg.Receiver()
	recovers, snapshot := len(sources.Peers.Addrs) > 0, c.Snapshot != ""
	switch {
	case err != nil:
		return cfg, err
	case c.FromSeq != 0 && c.Start != "":
		return cfg, usagef("--from-seq and --start: want only one of them")
	case snapshot && !recovers:
		return cfg, usagef("--snapshot: want --recovery ADDR, which serves the snapshot")
	case snapshot && (!c.Ordered || c.Start == "live"):
		return cfg, usagef("--snapshot: want ordered delivery, and no --start live")
	case snapshot && len(sources.Peers.User) > soup.MaxSnapshotName:
		return cfg, usagef("--snapshot: the user %q has more than %d characters; want a shorter one in recovery_login", sources.Peers.User, soup.MaxSnapshotName)
	}
	gaps := &sources.Arbiter.Gap
	if recovers {
		// Patience is what an unreachable recovery stream may add to the timeout. Together they make the key recovery_budget.
		gaps.Patience = max(0, c.cfg.RecoveryBudget-gaps.Timeout)
	}
	cfg = listener.Config{
		Group: c.Group.String(), Interface: c.cfg.Defaults.Interface, From: uint64(c.FromSeq), GapTimeout: gaps.Timeout,
		Unordered: !c.Ordered, BufferBytes: int(c.cfg.BufferBytes), Count: c.Count, Timeout: c.cfg.EndTimeout, Log: c.log,
		OnLoss: func(listener.Loss) error { return nil }, // The log and the summary name it.
		Advanced: listener.Advanced{
			// If a doubt would fail the command, it waits at the end until possible restarts of the sender are ruled out.
			Receiver: sources, RX: c.cfg.RX, Line: mcast.ListenConfig{RingSize: int(c.cfg.RXRing)}, SkipsProofs: !c.needsAll(),
		},
	}
	beginsByDefault := recovers && c.Start == "" && c.FromSeq == 0
	if snapshot || c.Start == "beginning" || beginsByDefault {
		cfg.From = 1 // the first message of the session; 0 would join live
	}
	if c.Session != nil {
		cfg.Session = c.Session.String()
	}
	return cfg, nil
}

func (c *listenCommand) run(ctx context.Context, _ []string) error {
	cfg, err := c.listener()
	if err != nil {
		return err
	}
	out, err := c.connectOutput(&cfg)
	if err != nil {
		return err
	}
	l, err := listener.Open(cfg)
	if err != nil {
		return err
	}
	defer l.Close()
	if err := c.openOutput(out); err != nil {
		return err
	}
	channel := node.ReadyChannel{Channel: "default", Lines: []string{l.Addr()}}
	if err := c.printReadyOn(out.events, node.Ready{Channels: []node.ReadyChannel{channel}}); err != nil {
		out.close()
		return err
	}
	node.RaiseProcs(2) // The line and the answers each have a reader.
	runErr := l.Run(ctx)
	// A signal is an ordinary stop. ErrUnverified means a doubt: the sender may have restarted unnoticed. That is judged below.
	if runErr == ctx.Err() || runErr == listener.ErrUnverified {
		runErr = nil
	}
	closeErr := out.close()
	s := l.Summary()
	_ = c.printEventOn(out.events, s, func(w io.Writer) { printListened(w, s) }) // Main reports a failed write.
	if err := cmp.Or(runErr, closeErr); err != nil {
		return err
	}
	format := "%s; --allow-holes accepts such an output"
	if c.cfg.Strict {
		format = "--strict: %s"
	}
	switch {
	case !c.needsAll():
	case s.Lost > 0:
		return fmt.Errorf(format, term.Count(s.Lost, "message")+" lost")
	case s.Strays > 0:
		return fmt.Errorf(format, term.Count(s.Strays, "stray message")+" did not fit the session, and may be of another take")
	case s.Doubts > 0:
		return fmt.Errorf(format, "the output may mix two takes, because the log names "+term.Count(s.Doubts, "possible restart"))
	}
	return nil
}

// needsAll reports whether a loss or a doubt fails the command. An output cannot show either.
func (c *listenCommand) needsAll() bool { return c.cfg.Strict || c.Output != "" && !c.AllowHoles }

// listenOutput is where the messages, the snapshot and the events of listen go.
type listenOutput struct {
	messages *capfile.MessageWriter
	events   io.Writer
	file     io.WriteCloser // nil unless --output names a file
	snapshot userfile.Snapshot
}

// connectOutput makes cfg write to an output that is not open yet. openOutput runs only after the listener has opened, so that
// a wrong group overwrites no file.
func (c *listenCommand) connectOutput(cfg *listener.Config) (*listenOutput, error) {
	o := &listenOutput{events: c.stdout}
	cfg.Advanced.OnPiece = func(p moldcast.Piece) error { return o.messages.Write(p) }
	cfg.Flush = func() error { return o.messages.Flush() }
	if c.Snapshot != "" {
		o.snapshot = userfile.Snapshot{Name: c.Snapshot, Rules: c.userFiles(), MaxSeq: c.FromSeq, MaxBytes: uint64(c.cfg.SnapshotBytes)}
		o.snapshot.Stored = func(seq moldcast.Seq, size uint64) error {
			event := map[string]any{"event": "snapshot", "seq": seq, "bytes": size, "file": c.Snapshot}
			return c.printEventOn(o.events, event, func(w io.Writer) { term.Fprintf(w, "%s has the state before message %d.\n", c.Snapshot, seq) })
		}
		if err := o.snapshot.Check(); err != nil {
			return nil, usagef("--snapshot: %v", err)
		}
		cfg.Advanced.Snapshot = &o.snapshot
	}
	return o, nil
}

func (c *listenCommand) openOutput(o *listenOutput) (err error) {
	data := io.Discard
	switch c.Output {
	case "":
		c.Format = string(capfile.Raw) // The messages are discarded, and this format cannot fail on an empty one.
	case "-":
		data = c.stdout
		o.events = c.stderr
	default:
		o.file, err = c.userFiles().Open(c.Output)
		if err != nil {
			return fmt.Errorf("--output: %w", err)
		}
		data = o.file
	}
	o.messages, err = capfile.NewMessageWriter(data, capfile.Format(c.Format))
	return err
}

func (o *listenOutput) close() error {
	o.snapshot.Discard() // This removes a snapshot that is incomplete.
	if o.file == nil {
		return o.messages.Flush()
	}
	flushErr := o.messages.Flush()
	closeErr := o.file.Close()
	return cmp.Or(flushErr, closeErr)
}

func printListened(w io.Writer, s listener.Summary) {
	t := term.NewTable(w)
	if s.Session != "" {
		t.Row("session", s.Session)
	}
	t.Row("delivered", term.Count(s.Delivered, "message"))
	t.Rowf("gaps", "%s; %s recovered, with %s", term.Comma(s.Gaps), term.Count(s.Recovered, "message"), term.Count(s.NAKSent, "request"))
	t.Rowf("ignored", "%s, %s, %s", term.Count(s.Duplicates, "duplicate"), term.Count(s.Conflicts, "conflicting message"),
		term.Count(s.Malformed+s.WrongSession, "foreign or malformed packet"))
	if s.Strays > 0 {
		t.Rowf("strays", "%s that did not fit, and were not delivered", term.Count(s.Strays, "message"))
	}
	t.Row("lost", term.Count(s.Lost, "message"))
	t.Flush()
}
