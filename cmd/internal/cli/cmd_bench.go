package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/bench"
	"github.com/moldtape/moldtape/moldcast/support/scratch"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

type benchCommand struct {
	*env
	Only []string      `name:"only" arg:"PART" oneof:"receive|store|seal|answer|replay" help:"Measure only receive, store, seal, answer or replay."`
	Dir  string        `name:"dir" arg:"DIR" help:"Measure the disk of this directory. The default is $TMPDIR."`
	Time time.Duration `name:"time" default:"1s" range:"1ms..10m" help:"Run each measurement for about this long."`
	Rate float64       `name:"rate" default:"10000" range:"1..1000000" help:"The packets per second of the paced replay."`
}

func newBenchCommand(e *env) command {
	c := &benchCommand{env: e}
	return command{
		use:   "bench [FILE|RECORDING]",
		short: "Measure how fast this machine receives, stores, seals, answers and replays.",
		long: `The messages are the first 8 MiB of a capture file, a BinaryFILE (.itch, .bin) or a recording.
Without an argument, they are generated. All traffic stays on lo, and all files are deleted afterwards.`,
		example: "moldtape bench\nmoldtape bench nasdaq.pcap --only store --only seal --dir /data",
		groups:  []string{"What to measure: only dir", "How to measure: time rate", fileGroup},
		flags:   c,
		run:     c.run,
	}
}

func (c *benchCommand) run(ctx context.Context, args []string) error {
	framing, err := framingOfFiles(c.cfg, c.fileFlags.Feed)
	if err != nil {
		return err
	}
	if err := c.checkFile(args); err != nil {
		return err
	}
	messages, err := benchFeed(c.env, framing, args)
	if err == nil && messages.Messages == 0 {
		err = errors.New("it has no messages")
	}
	if err != nil {
		return fmt.Errorf("%s: %w", args[0], err) // Without an argument, the messages are generated, which cannot fail.
	}
	dir, remove, err := scratch.Dir(c.Dir)
	if err != nil {
		return usagef("--dir: %v; want a writable directory", err)
	}
	report, err := bench.Run(ctx, bench.Options{Feed: messages, Dir: dir, Only: c.Only, Time: c.Time, Rate: c.Rate, Log: c.log})
	remove()
	if err != nil {
		return err
	}
	return c.printResult(report, report.Print)
}

// checkFile fails if the argument is a file that has no messages of a known format.
func (c *benchCommand) checkFile(args []string) error {
	if len(args) == 0 {
		return nil
	}
	if info, err := os.Stat(args[0]); err != nil || info.IsDir() { // It may be a recording.
		return nil
	}
	return checkCaptureFiles(args)
}

// benchFeed loads the messages that the argument names. A file takes precedence over a recording.
func benchFeed(e *env, framing feed.Framing, args []string) (messages *bench.Feed, err error) {
	const limit = 8 << 20 // bytes
	if len(args) == 0 {
		const generated, perPacket = 250_000, 4 // messages
		return bench.Generate(generated, perPacket), nil
	}
	if info, err := os.Stat(args[0]); err == nil && !info.IsDir() {
		return bench.ReadFile(args[0], framing, limit)
	}
	err = e.withRecording(args[0], func(v *store.View) (err error) {
		messages, err = bench.ReadRecording(v, limit)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("it is neither a file nor a readable recording: %w", err)
	}
	return messages, nil
}
