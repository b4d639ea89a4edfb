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
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

func newConfigCommand(e *env) command {
	return command{
		use:     "config",
		short:   "Generate or check a configuration file, or list the keys and the feeds.",
		example: "moldtape config generate feeds.pcap >node.yaml\nmoldtape config check node.yaml",
		sub: []command{newGenerateCommand(e), {
			use:     "keys",
			short:   "List every key with its type, default and meaning.",
			long:    "Set a key in the file of --config, or with --set KEY=VALUE.",
			example: "moldtape config keys\nmoldtape config keys --json",
			run:     func(context.Context, []string) error { return configKeys(e) },
		}, {
			use:     "feeds",
			short:   "List the names for --feed.",
			long:    "A few keys describe the framing of most feeds. To add a venue, write such keys below feeds: in the file of --config.",
			example: "moldtape config feeds\nmoldtape config feeds --config node.yaml",
			run:     func(context.Context, []string) error { return configFeeds(e) },
		}, {
			use:         "check FILE",
			short:       "Check the configuration file of a capture or a replay.",
			long:        "It lists the faults with line and column. It warns of what this host lacks, such as an interface, a file\nor a free port. Run it as the user of the node. A warning leaves the exit code 0.\nWith --json, it prints all settings, including the defaults.",
			example:     "moldtape config check node.yaml\nmoldtape config check node.yaml --json",
			run:         func(ctx context.Context, args []string) error { return configCheck(ctx, e, args[0]) },
			loadsItself: true,
		}, {
			use:     "example",
			short:   "Print a configuration file for two channels.",
			example: "moldtape config example\nmoldtape config example >node.yaml",
			run: func(context.Context, []string) error {
				_, err := e.stdout.Write(config.Example)
				return err
			},
		}},
	}
}

// keyInfo is an element of "config keys --json".
type keyInfo struct {
	Key      string   `json:"key"`
	Type     string   `json:"type"`
	Default  string   `json:"default"`
	Help     string   `json:"help"`
	Section  string   `json:"section"`
	Commands []string `json:"commands"` // empty for all
}

func listKeys() (keys []keyInfo) {
	for _, f := range config.New().AllKeys() {
		kind := f.Type()
		if f.IsList() {
			kind = "list of " + kind
		}
		keys = append(keys, keyInfo{f.Name, kind, f.Default, f.Help, f.Section, append([]string{}, f.Commands...)})
	}
	return keys
}

func configKeys(e *env) error {
	keys := listKeys()
	return e.printResult(keys, func(w io.Writer) {
		for i, k := range keys {
			if i == 0 || k.Section != keys[i-1].Section {
				term.Fprintf(w, "\n%s\n", strings.Replace(k.Section, "Channel", "Channel (in a file: below defaults or channels)", 1))
			}
			term.Fprintf(w, "  %-18s  %s; for %s\n      %s\n",
				k.Key, strings.TrimSuffix(k.Type+", default "+k.Default, ", default "), cmp.Or(strings.Join(k.Commands, ", "), "all commands"), k.Help)
		}
	})
}

func configFeeds(e *env) error {
	var feeds []feed.Properties
	for _, f := range slices.Concat(feed.All, e.cfg.Feeds) {
		p := f.Properties()
		if spec, isSpec := f.(*feed.FramingSpec); isSpec {
			p.Spec = spec.Keys()
		}
		feeds = append(feeds, p)
	}
	return e.printResult(feeds, func(w io.Writer) {
		t := term.NewTable(w, "FEED", "COUNTS", "FRAMING")
		for _, f := range feeds {
			t.Row(f.Name, f.Counts, cmp.Or(f.Spec, "-"))
		}
		t.Flush()
	})
}

// checkResult is "config check --json".
type checkResult struct {
	OK       bool           `json:"ok"`
	Faults   config.Faults  `json:"faults,omitempty"`
	Config   *config.Config `json:"config,omitempty"`
	Warnings config.Faults  `json:"warnings,omitempty"`
}

func configCheck(ctx context.Context, e *env, file string) error {
	cfg, err := config.Check(file, e.overrides)
	var faults config.Faults
	if errors.As(err, &faults) {
		printEach(e.stderr, "%v", faults)
		return cmp.Or[error](e.printResult(checkResult{Faults: faults}, func(io.Writer) {}), &exitError{code: exitUsage})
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
		if len(c.Lines) == 0 {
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
