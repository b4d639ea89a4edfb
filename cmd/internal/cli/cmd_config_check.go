package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
)

// checkResult is "config check --json".
type checkResult struct {
	OK       bool           `json:"ok"`
	Faults   config.Faults  `json:"faults,omitempty"`
	Config   *config.Config `json:"config,omitempty"`
	Warnings config.Faults  `json:"warnings,omitempty"`
}

// configCheck is "moldtape config check". A fault in the file gives exit code 2. What this host lacks is only a warning,
// because the file may be meant for another host, or the interface may appear later.
//
// A server that would refuse all other hosts is a fault too, although a node starts with it. The package restarts the
// service only after this check has passed, so an upgrade does not lock out the clients of a running node.
func configCheck(ctx context.Context, e *env, file string) error {
	cfg, err := config.Check(file, e.overrides)
	faults, _ := errors.AsType[config.Faults](err)
	if err == nil {
		faults = node.LoopbackOnly(cfg)
	}
	if len(faults) > 0 {
		printEach(e.stderr, "%v", faults)
		printErr := e.printResult(checkResult{Faults: faults}, func(io.Writer) {}) // Only --json adds to the lines above.
		return cmp.Or[error](printErr, &exitError{code: exitUsage})
	}
	warnings := slices.Concat(cfg.Warnings, node.CheckHost(ctx, cfg))
	result := "no fault"
	if len(warnings) > 0 {
		result = "valid, but " + term.Count(len(warnings), "warning")
	}
	defer printEach(e.stderr, "%v", warnings) // Above a long table, they would scroll away.
	return e.printResult(checkResult{OK: true, Warnings: warnings, Config: cfg}, func(w io.Writer) {
		printChannels(w, cfg)
		term.Fprintf(w, "%s: %s, %s\n", file, term.Count(len(cfg.Channels), "channel"), result)
	})
}

// printChannels lists the channels of a capture or of a replay.
func printChannels(w io.Writer, cfg *config.Config) {
	t := term.NewTable(w, "CHANNEL", "FEED", "LINES", "SESSIONS", "REQUEST SERVER", "RECOVERY", "SERVES")
	for i, s := range cfg.ChannelServices() {
		c := cfg.Channels[i]
		lines := firstOf(c.Lines, firstOf(c.To, "none"))
		if len(c.Lines) == 0 { // The channel of a replay has destinations (To) in place of lines to receive.
			c.Feed = "as recorded"
		}
		t.Row(c.Name, c.Feed, lines, firstOf(c.Sessions, "all"), firstOf(c.RequestServers, "none"), firstOf(c.Recovery, "none"), servedText(s))
	}
	t.Flush()
}

// servedText names the servers of a channel.
func servedText(s config.Services) string {
	isServed := map[string]bool{"requests": s.Requests != "", "snapshots": s.Snapshots.IsSet(), "streams": s.Streams != ""}
	maps.DeleteFunc(isServed, func(_ string, is bool) bool { return !is })
	names := strings.Join(slices.Sorted(maps.Keys(isServed)), ", ")
	return cmp.Or(names, "none")
}

// firstOf returns the first item of a list, and how many follow.
func firstOf[T any](list []T, none string) string {
	if len(list) == 0 {
		return none
	}
	return strings.TrimSuffix(fmt.Sprintf("%v +%d", list[0], len(list)-1), " +0")
}
