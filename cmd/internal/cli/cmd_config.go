package cli

import (
	"context"

	"github.com/moldtape/moldtape/cmd/internal/config"
)

func newConfigCommand(e *env) command {
	return command{
		use:     "config",
		short:   "Generate or check a configuration file, or list the keys and the feeds.",
		example: "moldtape config generate feeds.pcap >node.yaml\nmoldtape config check node.yaml",
		sub: []command{newConfigGenerateCommand(e), {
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
