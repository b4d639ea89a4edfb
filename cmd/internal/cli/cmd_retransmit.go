package cli

import (
	"context"
	"encoding/json"
	"io"
	"slices"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store"
)

// retransmitCommand serves an archive without recording: it answers requests for lost messages, and serves recovery streams,
// snapshots and order books. Package node runs the servers. They come either from the flags, or from the channels of a
// configuration file. With --relay, it only passes on the order books of another node.
type retransmitCommand struct {
	*env
	Channels []config.ChannelName `name:"channel" help:"Serve only this channel."`
	Feed     string               `name:"feed" arg:"NAME" help:"Answer as the venue: cboe-pitch, nyse-pillar, cme-mdp3 or iex-tp."`
	Session  string               `name:"session" arg:"NAME" help:"With --feed or snapshots, serve this session instead of the current one."`
}

func newRetransmitCommand(e *env) command {
	c := &retransmitCommand{env: e}
	return command{
		use:   "retransmit",
		short: "Answer retransmission requests, and serve recovery streams and order books from the archive.",
		long: `It also serves a session that another process is recording. With --http, /live has its order books.
With --feed, ADDR is HOST:PORT[,answers=[UNIT@]G:P][,login=FILE][,product=N][,channel=N][,schema=core].
It starts the servers of --config only if no flag names an address. SIGHUP reloads that file.`,
		example: `moldtape retransmit --listen 0.0.0.0:26477 --allow 10.20.0.0/16
moldtape retransmit --config node.yaml`,
		groups:   []string{"Where to serve: listen=retransmit_listen snapshot-listen snapshot-group recovery-listen http", "What to serve: channel feed session schema market-depth allow relay"},
		flags:    c,
		realTime: true,
		reloads:  true,
		isNode:   true,
		run:      c.run,
	}
}

func (c *retransmitCommand) run(ctx context.Context, _ []string) error {
	var channels []string
	for _, name := range c.Channels {
		channels = append(channels, string(name))
	}
	selection := node.Selection{Channels: channels, Feed: c.Feed, Session: c.Session}
	hasSelection := len(channels) > 0 || c.Feed != "" || c.Session != ""
	hasChannelServers := slices.ContainsFunc(c.cfg.ChannelServices(), config.Services.HasAny)
	listens := c.cfg.Shared().HasAny() || hasChannelServers // The shared servers are those for all channels.
	switch {
	case !listens && c.cfg.HTTP == "":
		return usagef("--listen, --recovery-listen or --http is required: want HOST:PORT, such as 0.0.0.0:26477, or a --config file with servers")
	case hasChannelServers && hasSelection:
		return usagef("the configuration file already says what is served: want no --channel, --feed or --session, or add --listen")
	case c.cfg.Relay != "" && (listens || hasSelection):
		return usagef("--relay uses no archive: want no --listen, --recovery-listen or --channel; ?channel=NAME in its URL selects a channel")
	case c.cfg.Relay != "":
		return runServer(ctx, c.env, nil, selection)
	}
	o := c.readOptions(nil)
	o.OnDemand = true
	return c.withOptions(o, func(a *store.Archive) error { return runServer(ctx, c.env, a, selection) })
}

// runServer runs the servers until ctx is done, and prints their totals at the end. The archive is nil for a relay.
func runServer(ctx context.Context, e *env, a *store.Archive, selection node.Selection) error {
	n, err := node.OpenServer(e.nodeOptions(), a, selection)
	if err != nil {
		return err
	}
	if err := e.printReady(n.Ready()); err != nil {
		return err
	}
	n.Start(ctx)
	e.reloadUntilEnd("retransmit", n)
	totals := n.Counters()
	object, _ := json.Marshal(totals)                                      // A map of numbers cannot fail.
	stopped := json.RawMessage(`{"event":"stopped",` + string(object[1:])) // This inserts the key event after the opening brace.
	return e.printEvent(stopped, func(w io.Writer) {
		if len(e.cfg.Services()) > 0 {
			term.Fprintf(w, "Answered %s of %s with %s.\n", term.Comma(totals["answered"]), term.Count(totals["requests"], "request"), term.Count(totals["messages"], "message"))
		}
		if n.Ready().Recovery != "" {
			term.Fprintf(w, "Sent %s in %s.\n", term.Count(totals["recovery_messages"], "message"), term.Count(totals["recovery_connections"], "recovery stream"))
		}
		if n.Ready().HTTP != "" {
			term.Fprintf(w, "Sent %s to %s.\n", term.Count(totals["live_frames"], "frame"), term.Count(totals["live_logins"], "book client"))
		}
	})
}
