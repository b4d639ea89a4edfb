package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/listener"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/soup"
)

type listenFlags struct {
	Group    config.Group      `name:"group" help:"The multicast group."`
	Session  *moldcast.Session `name:"session" help:"Receive only this session. The default is the first that arrives."`
	Start    string            `name:"start" oneof:"beginning|live" help:"The default is beginning with --recovery, and else live."`
	FromSeq  moldcast.Seq      `name:"from-seq" help:"Begin with this sequence number."`
	Snapshot string            `name:"snapshot" arg:"FILE" help:"Store the newest snapshot up to --from-seq here, and continue after it."`
	Output   string            `name:"output" arg:"FILE" help:"Write the messages to this file; - is stdout."`
	Format   string            `name:"format" default:"binaryfile" oneof:"binaryfile|ndjson" help:"The format of the output."`
	Ordered  bool              `name:"ordered" default:"true" help:"With --ordered=false, messages do not wait for a gap."`
	Count    uint64            `name:"count" help:"Stop after this many messages."`
}

func (e *env) listenCommand() command {
	var f listenFlags
	return command{
		use:   "listen --group G:P",
		short: "Receive a MoldUDP64 session, repair its gaps, and write each message once.",
		long:  "It stops at End of Session. With --output -, the ready event and the summary go to stderr.",
		example: `moldtape listen --group 239.255.0.1:26400 --interface lo --rerequest source:26401 -o - --format ndjson
moldtape listen --group 233.54.12.111:26477 --recovery 10.1.2.3:26403 -o day.itch --strict`,
		groups: []string{
			"What to receive: group session start from-seq snapshot",
			"How to repair gaps: rerequest recovery nak-budget",
			"What to write: output format ordered",
			"When to stop: count strict",
		},
		flags:    &f,
		realTime: true,
		run:      func(ctx context.Context, _ []string) error { return e.listen(ctx, f) },
	}
}

// receiver checks the flags, and adds them to the receiver that the keys describe.
func (f *listenFlags) receiver(keys *config.Config) (receiver.Config, error) {
	cfg, err := keys.Receiver()
	recovers, snapshot := len(cfg.Peers.Addrs) > 0, f.Snapshot != ""
	switch {
	case err != nil:
		return cfg, err
	case f.FromSeq != 0 && f.Start != "":
		return cfg, usagef("--from-seq and --start: want only one of them")
	case snapshot && !recovers:
		return cfg, usagef("--snapshot: want --recovery ADDR, which serves the snapshot")
	case snapshot && (!f.Ordered || f.Start == "live"):
		return cfg, usagef("--snapshot: want ordered delivery, and no --start live")
	case snapshot && len(cfg.Peers.User) > soup.MaxSnapshotName:
		return cfg, usagef("--snapshot: the user %q has more than %d characters; want a shorter one in recovery_login", cfg.Peers.User, soup.MaxSnapshotName)
	}
	a := &cfg.Arbiter
	a.From = f.FromSeq
	beginsByDefault := recovers && f.Start == "" && f.FromSeq == 0
	if snapshot || f.Start == "beginning" || beginsByDefault {
		a.From = 1
	}
	if f.Session != nil {
		a.Sessions = []moldcast.Session{*f.Session}
	}
	if recovers {
		a.Gap.Patience = max(0, keys.RecoveryBudget-a.Gap.Budget)
	}
	return cfg, nil
}

func (e *env) listen(ctx context.Context, f listenFlags) error {
	cfg, err := f.receiver(e.cfg)
	if err != nil {
		return err
	}
	cfg.Log = e.log
	line := mcast.ListenConfig{Addr: f.Group.AddrPort, Interface: e.cfg.Defaults.Interface, RingSize: int(e.cfg.RXRing), Log: e.log}
	inboxes, err := mcast.OpenInboxes([][]mcast.ListenConfig{{line}}, e.cfg.Backend())
	if err != nil {
		return fmt.Errorf("group %v: %w", f.Group, err)
	}
	defer inboxes[0].Close()
	out, err := e.openListenOutput(f)
	if err != nil {
		return err
	}
	l, err := listener.New(cfg, inboxes[0], out.Delivery)
	if err == nil {
		channel := node.ReadyChannel{Channel: "default", Lines: []string{inboxes[0].Line(0).Addr.String()}}
		err = e.printReadyOn(out.events, node.Ready{Channels: []node.ReadyChannel{channel}})
	}
	if err != nil {
		out.close()
		return err
	}
	node.RaiseProcs(2) // The line and the answers each have a reader.
	runErr := l.Run(ctx)
	closeErr := out.close()
	err = cmp.Or(runErr, closeErr)
	s := l.Summary()
	sessionEnded := err == nil && ctx.Err() == nil
	nothingCame := s.Delivered+s.Lost == 0 && s.SnapshotSeq == 0
	if sessionEnded && nothingCame && f.FromSeq > 1 {
		e.log.Warn("the session ended before --from-seq, so nothing was delivered", "from_seq", f.FromSeq)
	}
	printErr := e.printEventOn(out.events, s, func(w io.Writer) { printListened(w, s) })
	if err := cmp.Or(err, printErr); err != nil {
		return err
	}
	if e.cfg.Strict && s.Lost > 0 {
		return fmt.Errorf("--strict: %s lost", term.Count(s.Lost, "message"))
	}
	if e.cfg.Strict && s.Doubts > 0 {
		return fmt.Errorf("--strict: the output may mix two takes; the log names %s", term.Count(s.Doubts, "unchecked join"))
	}
	return nil
}
