package cli

import (
	"context"
	"io"
	"os"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/snapshot"
)

// snapshotCommand implements the four subcommands of "moldtape snapshot". A snapshot here is an opaque file of the user's
// application, stored beside a recording under a sequence number. Package snapshot stores it.
type snapshotCommand struct {
	*env
	Seq    moldcast.Seq `name:"seq" help:"The first message that the snapshot does not include."`
	Output string       `name:"output" default:"-" arg:"FILE" help:"Write to this file; - is stdout."`

	// onRecording sets these before a subcommand runs.
	view *store.View
	args []string
}

func newSnapshotCommand(e *env) command {
	c := &snapshotCommand{env: e}
	return command{
		use:   "snapshot",
		short: "Store and fetch snapshots of an application's state.",
		long: `A snapshot at N is a file with the state after all messages below N. moldtape does not
interpret it. It is verified, repaired and pruned together with its recording.`,
		example: "moldtape snapshot put itch/000007525B book.bin --seq 484312000\nmoldtape snapshot get itch/000007525B -o book.bin",
		sub: []command{
			c.onRecording(c.put, command{
				use:     "put RECORDING FILE --seq N",
				writes:  true,
				short:   "Store a file, or stdin for -, as the snapshot at N.",
				long:    "It never replaces a snapshot. The recording may be live.",
				example: "moldtape snapshot put latest book.bin --seq 484312000\nbookd --dump | moldtape snapshot put latest - --seq 484312000",
				groups:  []string{"Flags: seq"},
			}),
			c.onRecording(c.get, command{
				use:     "get RECORDING",
				short:   "Fetch the newest snapshot, or the newest at or before --seq.",
				example: "moldtape snapshot get latest -o book.bin\nmoldtape snapshot get itch/000007525B --seq 484320000 -o book.bin",
				groups:  []string{"Flags: seq output force"},
			}),
			c.onRecording(c.list, command{
				use:     "list RECORDING",
				short:   "List the snapshots of a recording.",
				example: "moldtape snapshot list latest\nmoldtape snapshot list itch/000007525B --json",
			}),
			c.onRecording(c.remove, command{
				use:     "rm RECORDING --seq N",
				writes:  true,
				short:   "Delete the snapshot at N, unless the recording is on hold.",
				example: "moldtape snapshot rm latest --seq 484312000\nmoldtape snapshot rm itch/000007525B --seq 1000",
				groups:  []string{"Flags: seq"},
			}),
		},
	}
}

// onRecording adds to spec the flags, and a call of run once the named recording is open.
func (c *snapshotCommand) onRecording(run func(context.Context) error, spec command) command {
	spec.flags = c
	spec.run = func(ctx context.Context, args []string) error {
		return c.withRecording(args[0], func(v *store.View) error {
			c.args = args
			c.view = v
			return run(ctx)
		})
	}
	return spec
}

func (c *snapshotCommand) list(context.Context) error {
	list := snapshot.List(c.view)
	return c.printResult(list, func(w io.Writer) {
		if len(list) == 0 {
			c.notef("%v has no snapshots", c.view.Ref())
			return
		}
		t := term.NewTable(w, "SEQ", "BYTES", c.zone.Title("STORED"), "SHA-256")
		for _, s := range list {
			snapshotRow(c.zone)(t, s)
		}
		t.Flush()
	})
}

func snapshotRow(zone term.Zone) func(term.Table, snapshot.Info) {
	return func(t term.Table, s snapshot.Info) { t.Row(s.Seq, term.Comma(s.Bytes), zone.Time(&s.Time), s.Sum) }
}

func (c *snapshotCommand) remove(context.Context) error {
	return snapshot.Remove(c.view, c.Seq, who())
}

// snapshotResult is the JSON of "snapshot put" and "snapshot get".
type snapshotResult struct {
	Session string `json:"session"`
	snapshot.Info
}

func (c *snapshotCommand) put(ctx context.Context) error {
	input := c.stdin
	if name := c.args[1]; name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return err
		}
		defer file.Close()
		input = file
	}
	info, err := snapshot.Put(c.view, c.Seq, cancelable(ctx, input), who())
	if err != nil {
		return err
	}
	return c.printResult(snapshotResult{c.view.Ref().String(), info}, func(io.Writer) {
		c.notef("%v: snapshot at %d stored, %s, SHA-256 %s", c.view.Ref(), info.Seq, term.Count(info.Bytes, "byte"), info.Sum)
	})
}

func (c *snapshotCommand) get(ctx context.Context) error {
	if err := c.checkOutput(c.Output); err != nil {
		return err
	}
	info, err := c.copyOut(ctx)
	if err != nil {
		return err
	}
	return c.printResult(snapshotResult{c.view.Ref().String(), info}, func(io.Writer) {
		c.notef("%v: snapshot at %d, %s; continue with message %[2]d", c.view.Ref(), info.Seq, term.Count(info.Bytes, "byte"))
	})
}

// copyOut writes the snapshot to --output. A file appears only if it is complete.
func (c *snapshotCommand) copyOut(ctx context.Context) (info snapshot.Info, err error) {
	stored, err := snapshot.Open(c.view, c.Seq)
	if err != nil {
		return info, err
	}
	defer stored.Close()
	out, err := c.userFiles().Create(c.Output)
	if err != nil {
		return info, err
	}
	defer out.Discard()                                // It does nothing after Commit.
	stopDiscard := context.AfterFunc(ctx, out.Discard) // A signal discards the output at once, even while the copy runs.
	defer stopDiscard()
	_, err = io.Copy(out, stored)
	if ctx.Err() != nil {
		return info, ctx.Err()
	}
	if err != nil {
		return info, err
	}
	return stored.Info(), out.Commit()
}
