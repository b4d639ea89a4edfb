package cli

import (
	"context"
	"errors"
	"io"
	"net/netip"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/term"
)

// generateCommand prints a configuration for the feeds in capture files. importer.Discover finds the "plant", which is all
// channels with their lines and senders, and Config.Generate writes the YAML.
type generateCommand struct {
	*env
	Filter []netip.AddrPort `name:"filter" help:"Use only this destination."`
}

func newConfigGenerateCommand(e *env) command {
	c := &generateCommand{env: e}
	return command{
		use:   "generate FILE...",
		short: "Print a configuration that records the feeds in pcap or pcapng files.",
		long: `It finds the channels, their lines A and B, senders, units and snapshot loops, as import does.
Hours, request servers and unknown groups are comments. --interface and --archive are written into it.
FILE may be compressed, a folder, or - for stdin. Capture all lines at the same time, while the venues trade.`,
		example: "moldtape config generate feeds.pcap --interface eth1 >node.yaml\nmoldtape config generate line-a.pcap line-b.pcap",
		groups:  []string{"Flags: filter allow-holes", fileGroup},
		flags:   c,
		run:     c.run,
	}
}

func (c *generateCommand) run(ctx context.Context, files []string) error {
	framing, err := framingOfFiles(c.cfg, c.fileFlags.Feed)
	if err != nil {
		return err
	}
	update, endBar := term.ByteBar(c.stderr, "read")
	plant, err := importer.Discover(ctx, importer.Config{Feed: framing, Filter: c.Filter, Stdin: c.stdin, Reserve: c.cfg.Reserve(), Progress: update, Log: c.log}, files)
	endBar()
	if errors.As(err, new(importer.UsageError)) {
		return usagef("%w", err)
	} else if err != nil {
		return err
	}
	c.noteFaults(plant.Report)
	c.files.faults = plant.Report.FaultList // A cut or damaged file shows its channels, but perhaps not all.
	generated := c.cfg.Generate(plant)
	_ = c.printResult(generated, func(w io.Writer) { io.WriteString(w, generated.YAML) }) // Main reports a failed write.
	if err := generated.Check(); err != nil {
		return err
	}
	if n := len(generated.LeftOut); n > 0 {
		c.notef("The configuration leaves out %s, which its last comment lists.", term.Count(n, "possible feed"))
	}
	c.notef("Found %s. Fill in the comments.", term.Count(generated.Channels, "channel"))
	return c.judgeInputs()
}
