package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/status"
	"github.com/moldtape/moldtape/cmd/internal/term"
)

type statusFlags struct {
	Watch   bool `name:"watch" help:"Refresh every second until Ctrl-C. Channels with problems come first."`
	Clients bool `name:"clients" help:"List the clients of the request server instead of the channels."`
	Readers bool `name:"readers" help:"Also list the readers of recovery streams."`
	All     bool `name:"all" help:"Also list the pruned and the older recordings."`
}

func (e *env) statusCommand() command {
	var f statusFlags
	return command{
		use:   "status [ADDR]",
		short: "Show the state of a running capture, retransmit or replay.",
		long: `ADDR is the --http address of the node, or its https:// URL.
The exit code is 1 if the node is degraded, lacks messages, or does not answer.
HEAD follows the highest stored message, NEXT is the first missing one, and DURABLE the first one not synced.
A line MISSED messages that another line or a repair may have supplied. FIRST is the share of packets that
it delivered first, and SKEW the delay of the others. DISORDER is how many messages a late packet was behind.`,
		example: "moldtape status 127.0.0.1:8080\nmoldtape status --config node.yaml --watch",
		groups:  []string{"What to show: watch clients readers all", "How to connect: http-login http-ca"},
		flags:   &f,
		run: func(ctx context.Context, args []string) error {
			client, err := status.NewClient(e.cfg, strings.Join(args, ""), f.All)
			if err != nil {
				return err
			}
			if f.Watch {
				return e.watchStatus(ctx, client, f)
			}
			d, text, err := e.fetchStatus(ctx, client, f)
			if err != nil {
				return err
			}
			io.WriteString(e.stdout, text)
			return status.Check(d)
		},
	}
}

// fetchStatus also returns the text to print: tables, or the node's own JSON.
func (e *env) fetchStatus(ctx context.Context, client *status.Client, f statusFlags) (httpd.Document, string, error) {
	d, answer, err := client.Fetch(ctx)
	switch {
	case err != nil:
		return d, "", cmp.Or(ctx.Err(), err)
	case e.json:
		var line strings.Builder
		err := writeJSON(&line, json.RawMessage(answer))
		return d, line.String(), err
	case d.Role != httpd.RoleCapture && d.Role != httpd.RoleRetransmit:
		text, err := status.FormatReplay(answer, e.zone)
		return d, text, err
	}
	return d, status.Tables{Zone: e.zone, Clients: f.Clients, Readers: f.Readers, Watch: f.Watch, All: f.All}.Format(d), nil
}

// watchStatus continues after errors, so that it shows a node through a restart.
func (e *env) watchStatus(ctx context.Context, client *status.Client, f statusFlags) error {
	for tick := time.Tick(time.Second); e.stdout.failure() == nil; {
		_, text, err := e.fetchStatus(ctx, client, f)
		if ctx.Err() != nil {
			break
		}
		heading := fmt.Sprintf("%s at %s (%v)\n", client.Addr(), e.zone.Time(new(time.Now())), e.zone)
		if err != nil {
			text = term.Plain(err.Error()) + "\n"
		}
		switch columns, rows, terminal := term.Size(e.stdout.w); {
		case e.json && err != nil:
			e.log.Warn("the status is not available", "err", err)
		case e.json:
			io.WriteString(e.stdout, text)
		case terminal:
			term.Redraw(e.stdout, heading+text, columns, rows)
		default:
			io.WriteString(e.stdout, heading+text+"\n")
		}
		select {
		case <-tick:
		case <-ctx.Done():
		}
	}
	return nil
}
