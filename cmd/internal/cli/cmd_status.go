package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// statusCommand asks a running node for its status over HTTP (cmd_status_client.go), and prints it as tables
// (cmd_status_tables.go) or as the node's own JSON. The node judges its own health, and the exit code passes that on.
type statusCommand struct {
	*env
	Watch   bool `name:"watch" help:"Refresh every second until Ctrl-C."`
	Clients bool `name:"clients" help:"List the clients of the request server instead of the channels."`
	Readers bool `name:"readers" help:"Also list the readers of recovery streams."`
	All     bool `name:"all" help:"Show the tables of all channels, also with the pruned and the older recordings."`

	channel string // the argument CHANNEL, or "" for all
}

func newStatusCommand(e *env) command {
	c := &statusCommand{env: e}
	return command{
		use:   "status [ADDR] [CHANNEL]",
		short: "Show the state of a running capture, retransmit or replay.",
		long: `ADDR is the --http address of the node, or its https:// URL.
Problems come first. The tables follow for a CHANNEL, or if the node has at most three.
The exit code is 1 if a problem is more than a notice, or if the node does not answer.
GAPS are still requested, and HOLES have the LOST messages. SYNC DELAY is the longest wait for the disk or a gap.
LINE LOSS counts the messages that one line did not deliver; another line or a repair may have supplied them.
FASTEST is the share of packets that a line delivered first, and LAG the delay of its other packets.
REORDER DEPTH is how many messages a late packet was behind.`,
		example: "moldtape status 127.0.0.1:8080\nmoldtape status --config node.yaml itch --watch",
		groups:  []string{"What to show: watch clients readers all", "How to connect: http-login http-ca"},
		flags:   c,
		run:     c.run,
	}
}

func (c *statusCommand) run(ctx context.Context, args []string) error {
	// Both arguments are optional. An address has a colon, and the name of a channel has none.
	if last := len(args) - 1; last >= 0 && !strings.Contains(args[last], ":") {
		c.channel, args = args[last], args[:last]
	}
	client, err := newStatusClient(c.cfg, strings.Join(args, " "), c.All)
	if err != nil {
		return err
	}
	if c.channel != "" {
		client.url.RawQuery += "&channel=" + url.QueryEscape(c.channel)
	}
	if c.Watch {
		return c.watch(ctx, client)
	}
	d, text, err := c.fetch(ctx, client)
	if err != nil {
		return err
	}
	io.WriteString(c.stdout, text)
	return checkStatus(d)
}

// fetch returns the status, and the text to print: tables, or the node's own JSON.
func (c *statusCommand) fetch(ctx context.Context, client *statusClient) (httpd.Document, string, error) {
	d, answer, err := client.fetch(ctx)
	switch {
	case err != nil:
		return d, "", err
	case c.json:
		var line strings.Builder
		err := writeJSON(&line, json.RawMessage(answer))
		return d, line.String(), err
	case d.Role != httpd.RoleCapture && d.Role != httpd.RoleRetransmit: // The node is a replay, whose status has another form.
		text, err := formatReplay(answer, c.zone)
		return d, text, err
	}
	return d, statusTables{Zone: c.zone, Clients: c.Clients, Readers: c.Readers, Named: c.channel != "", All: c.All}.format(d), nil
}

// watch prints the status every second, until a signal or until stdout fails. It continues after an error of the node, so that
// it shows the node through a restart.
func (c *statusCommand) watch(ctx context.Context, client *statusClient) error {
	for c.stdout.failure() == nil {
		_, text, err := c.fetch(ctx, client)
		if ctx.Err() != nil {
			break
		}
		heading := fmt.Sprintf("%s at %s (%v)\n", client.addr(), c.zone.Time(new(time.Now())), c.zone)
		if err != nil {
			text = term.Plain(err.Error()) + "\n"
		}
		switch columns, rows, terminal := term.Size(c.stdout.w); {
		case c.json && err != nil:
			c.log.Warn("the status is not available", "err", err)
		case c.json:
			io.WriteString(c.stdout, text)
		case terminal:
			term.Redraw(c.stdout, heading+text, columns, rows)
		default:
			io.WriteString(c.stdout, heading+text+"\n")
		}
		_ = mcast.Sleep(ctx, time.Second) // After a signal, the next round ends the loop.
	}
	return nil
}

// checkStatus returns an error that names the most urgent problem, if one needs attention.
func checkStatus(d httpd.Document) error {
	if d.Health.Severity.NeedsAttention() {
		return errors.New("the node is degraded: " + term.Plain(d.Health.Headline))
	}
	return nil
}
