package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/publisher"
	"github.com/moldtape/moldtape/moldcast/publisher/quorum"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
)

// publishCommand is a MoldUDP64 sender, and uses no archive of its own. Package publisher sends the packets and answers
// requests. Captures can acknowledge the messages that they have stored, and the quorum is the number of their archives that
// must hold a message. The command converts the flags, opens the input, and prints the summary.
type publishCommand struct {
	*env
	Input          string           `name:"input" arg:"FILE" help:"Publish this BinaryFILE, also .gz or .zst; - is stdin."`
	Generate       *int             `name:"generate" range:"0.." help:"Publish this many synthetic ITCH 5.0 messages."`
	Seed           uint64           `name:"seed" default:"1" help:"The same seed generates the same messages."`
	Group          netip.AddrPort   `name:"group" help:"The multicast group, or a unicast receiver."`
	Session        moldcast.Session `name:"session" default:"DEMO" help:"The name of the session."`
	Rate           float64          `name:"rate" range:"0..1e9" help:"Messages per second. The default is no limit."`
	PacketMessages int              `name:"packet-messages" range:"0..65534" help:"The most messages per packet. The default is as many as fit."`
	Linger         time.Duration    `name:"linger" default:"5s" help:"Repeat End of Session and answer requests for this long."`
	Ring           int              `name:"ring" default:"65536" range:"1..1073741824" help:"Keep this many messages for requests, in at most 128 MiB."`
	Impair         impair.Config    `name:"impair" arg:"LIST" help:"Disturb the packets: loss=0.01,reorder=0.01,duplicate=0.01,drop-every=9."`
}

const publishLateHelp = "keep more messages with --ring (in at most 128 MiB), or send more slowly with --rate"

func newPublishCommand(e *env) command {
	c := &publishCommand{env: e}
	return command{
		use:   "publish --group G:P",
		short: "Send messages from a file, or synthetic ones, as a MoldUDP64 session.",
		long: `It ends with End of Session, also after a signal. With --gate, it does so only if the quorum
of archives holds every message, and otherwise exits with 1.`,
		example: `moldtape publish --group 239.255.0.1:26400 --interface lo --generate 100000 --rate 20000
moldtape publish --group 239.255.0.1:26400 --session DAY1 --input day.itch --retransmit-listen 127.0.0.1:26401`,
		groups: []string{
			"What to publish: input generate seed",
			"How to send: group session rate packet-messages linger",
			"How to answer requests: retransmit-listen allow ring",
			"How to wait for archives: ack-listen quorum gate",
			"How to test receivers: impair",
		},
		flags:    c,
		realTime: true,
		run:      c.run,
	}
}

func (c *publishCommand) check() error {
	switch {
	case c.Group.Port() == 0:
		return usagef("--group %v: want a port other than 0", c.Group)
	case (c.Generate == nil) == (c.Input == ""): // Both are given, or neither.
		return usagef("want one of --input FILE and --generate N")
	case c.Rate > 0 && c.Rate < publisher.MinRate:
		return usagef("--rate %v: want at least %v, or 0 for no limit", c.Rate, publisher.MinRate)
	case c.Impair.Jitter != 0:
		return usagef("--impair: publish cannot delay packets; use `moldtape replay` for jitter")
	// A file that lists channels belongs to another node, whose servers may use its key allow.
	case len(c.cfg.Allow) > 0 && c.cfg.RetransmitListen == "" && len(c.cfg.Listed) == 0:
		return usagef("--allow has no effect without --retransmit-listen; set both or neither")
	}
	return nil
}

// publisher converts the flags and the keys.
func (c *publishCommand) publisher() (_ publisher.Config, err error) {
	const noLinger = -1 // The publisher would read 0 as its default.
	keys := c.cfg
	acks := quorum.Config{K: keys.Quorum, Allow: keys.AckAllow}
	if keys.Quorum > 0 {
		acks.Key, err = keys.ReadAckKey()
	}
	return publisher.Config{
		Group: c.Group.String(), Interface: keys.Defaults.Interface, TTL: keys.TTL, Session: c.Session.String(),
		RequestListen: string(keys.RetransmitListen.Address()), Allow: keys.Allow, Ring: c.Ring,
		Rate: c.Rate, MTU: keys.MTU, PacketMessages: c.PacketMessages, FullPackets: true, AlwaysEnd: true,
		Heartbeat: keys.Defaults.HeartbeatInterval, Linger: cmp.Or(c.Linger, noLinger), Log: c.log,
		Advanced: publisher.Advanced{
			Rates: keys.Admission(), Impair: c.Impair, LateHelp: publishLateHelp,
			Quorum: acks, AckListen: string(keys.AckListen), Gate: keys.Gate, GateTimeout: keys.GateTimeout,
		},
	}, err
}

func (c *publishCommand) run(ctx context.Context, _ []string) error {
	cfg, err := c.publisher()
	if err != nil {
		return err
	}
	var input publisher.Input
	if c.Generate != nil {
		input = itchgen.NewInput(*c.Generate, c.Seed)
	} else {
		file, err := capfile.OpenBinaryInput(c.Input, c.stdin)
		if err != nil {
			return fmt.Errorf("--input: %w", err)
		}
		defer file.Close()
		input = file
		cfg.FullPackets = !file.Live // A pipe may block, so its messages must not wait for a full packet.
	}
	p, err := publisher.Open(cfg)
	if err != nil {
		return err
	}
	defer p.Close()
	node.WarnOfLoopbackOnly(c.cfg, c.log)
	if ready := (node.Ready{Retransmit: p.RequestAddr(), Ack: p.AckAddr()}); ready.Retransmit != "" || ready.Ack != "" {
		node.RaiseProcs(2) // The requests and the acknowledgements each have a reader.
		if err := c.printReady(ready); err != nil {
			return err
		}
	}
	endProgress := term.StatusLine(c.stderr, func() string { return publishProgress(p.Summary()) })
	err = p.Run(ctx, input)
	if err == ctx.Err() {
		err = nil // A signal is the usual way to end a live input.
	}
	endProgress()
	s := p.Summary()
	if err == nil && s.Quorum != nil && s.Quorum.Lag > 0 { // Lag counts the messages that the quorum lacks.
		c.log.Warn("the quorum was not reached; --gate waits for it", "quorum", s.Quorum.K, "archives_complete", s.Quorum.Complete)
	}
	_ = c.printEvent(s, func(w io.Writer) { printPublished(w, s) }) // Main reports a failed write.
	return err
}

func publishProgress(s publisher.Summary) string {
	line := "published " + term.Count(s.Messages, "message")
	if s.Quorum != nil {
		line += "; " + describeQuorum(s.Quorum)
	}
	if s.Ended {
		line += "; repeating End of Session"
	}
	return line
}

func describeQuorum(q *publisher.QuorumSummary) string {
	return fmt.Sprintf("%d of %s complete; the quorum of %d lacks %s",
		q.Complete, term.Count(len(q.Archives), "archive"), q.K, term.Count(q.Lag, "message"))
}

func printPublished(w io.Writer, s publisher.Summary) {
	t := term.NewTable(w)
	t.Rowf("published", "%s of %v in %v", term.Count(s.Messages, "message"), s.Session, term.Seconds(s.Elapsed))
	t.Rowf("packets", "%s, of which %s were not sent", term.Comma(s.Packets), term.Comma(s.NotSent))
	t.Rowf("requests", "%s received, %s answered", term.Comma(s.Requests), term.Comma(s.Answered))
	if s.TooLate > 0 {
		t.Rowf("too late", "%s; %s", term.Count(s.TooLate, "request"), publishLateHelp)
	}
	if s.Quorum != nil {
		t.Row("archives", describeQuorum(s.Quorum))
	}
	t.Flush()
}
