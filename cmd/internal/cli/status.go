package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/cmd/internal/status"
	"github.com/moldtape/moldtape/cmd/internal/term"
)

type statusFlags struct {
	Watch   bool `name:"watch" help:"Refresh every second until Ctrl-C. Channels with problems come first."`
	Clients bool `name:"clients" help:"List the clients of the request server instead of the channels."`
	Readers bool `name:"readers" help:"Also list the readers of recovery streams."`
}

func (e *env) statusCommand() command {
	var f statusFlags
	return command{
		use:   "status [ADDR]",
		short: "Show the state of a running capture, retransmit or replay.",
		long: `ADDR is the --http address of the node. The exit code is 1 if it is degraded, lacks messages, or does not answer.
HEAD follows the highest stored message, NEXT is the first missing one, and DURABLE the first one not synced.
A line MISSED messages that another line or a repair may have supplied. FIRST is the share of packets that
it delivered first, and SKEW the delay of the others. DISORDER is how many messages a late packet was behind.`,
		example: "moldtape status 127.0.0.1:8080\nmoldtape status --config node.yaml --watch",
		groups:  []string{"What to show: watch clients readers"},
		flags:   &f,
		run: func(ctx context.Context, args []string) error {
			addr, err := e.nodeAddress(args)
			if err != nil {
				return err
			}
			if f.Watch {
				return e.watchStatus(ctx, addr, f)
			}
			d, text, err := e.fetchStatus(ctx, addr, f)
			if err != nil {
				return err
			}
			io.WriteString(e.stdout, text)
			return status.Check(d)
		},
	}
}

// nodeAddress returns the argument, or else the key http.
func (e *env) nodeAddress(args []string) (string, error) {
	addr := string(e.cfg.HTTP)
	if len(args) > 0 {
		addr = strings.TrimSuffix(strings.TrimPrefix(args[0], "http://"), "/")
	}
	if addr == "" {
		return "", usagef("the address is missing; want HOST:PORT, such as 127.0.0.1:8080, or a --config file with the key http")
	}
	if host, port, err := net.SplitHostPort(addr); err == nil {
		addr = net.JoinHostPort(cmp.Or(host, "localhost"), port)
	}
	if _, ok := config.ParsePeer(addr); !ok || strings.Contains(addr, "/") {
		return "", usagef("address %q: want HOST:PORT or http://HOST:PORT", addr)
	}
	return addr, nil
}

// fetchStatus also returns the text to print: tables, or the node's own JSON.
func (e *env) fetchStatus(ctx context.Context, addr string, f statusFlags) (httpd.Document, string, error) {
	d, json, err := status.Fetch(ctx, addr)
	switch {
	case err != nil:
		return d, "", cmp.Or(ctx.Err(), err)
	case e.json:
		return d, string(json), nil
	case d.Role != httpd.RoleCapture && d.Role != httpd.RoleRetransmit:
		text, err := status.FormatReplay(json, e.zone)
		return d, text, err
	}
	return d, status.Tables{Zone: e.zone, Clients: f.Clients, Readers: f.Readers, Watch: f.Watch}.Format(d), nil
}

// watchStatus continues after errors, so that it shows a node through a restart.
func (e *env) watchStatus(ctx context.Context, addr string, f statusFlags) error {
	for tick := time.Tick(time.Second); e.stdout.failure() == nil; {
		_, text, err := e.fetchStatus(ctx, addr, f)
		if ctx.Err() != nil {
			break
		}
		heading := fmt.Sprintf("%s at %s (%v)\n", addr, e.zone.Time(new(time.Now())), e.zone)
		if err != nil {
			text = err.Error() + "\n"
		}
		switch columns, rows, terminal := term.Size(e.stdout.w); {
		case e.json && err != nil:
			e.log.Warn("the status is not available", "err", err)
		case e.json:
			io.WriteString(e.stdout, text)
		case terminal:
			term.Redraw(e.stdout, heading+text, columns, rows)
		default:
			fmt.Fprintln(e.stdout, heading+text)
		}
		select {
		case <-tick:
		case <-ctx.Done():
		}
	}
	return nil
}
