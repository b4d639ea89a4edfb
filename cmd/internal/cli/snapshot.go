package cli

import (
	"context"
	"io"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/snapshot"
)

type snapshotFlags struct {
	Seq    moldcast.Seq `name:"seq" help:"The first message that the snapshot does not include."`
	Output string       `name:"output" default:"-" arg:"FILE" help:"Write to this file; - is stdout."`
}

func (e *env) snapshotCommand() command {
	return command{
		use:   "snapshot",
		short: "Store and fetch snapshots of an application's state.",
		long: `A snapshot at N is a file with the state after all messages below N. moldtape does not
interpret it. It is verified, repaired and pruned together with its recording.`,
		example: "moldtape snapshot put itch/000007525B book.bin --seq 484312000\nmoldtape snapshot get itch/000007525B -o book.bin",
		sub: []command{
			e.onSnapshots(e.snapshotPut, command{
				use:     "put RECORDING FILE --seq N",
				writes:  true,
				short:   "Store a file, or stdin for -, as the snapshot at N.",
				long:    "It never replaces a snapshot. The recording may be live.",
				example: "moldtape snapshot put latest book.bin --seq 484312000\nbookd --dump | moldtape snapshot put latest - --seq 484312000",
				groups:  []string{"Flags: seq"},
			}),
			e.onSnapshots(e.snapshotGet, command{
				use:     "get RECORDING",
				short:   "Fetch the newest snapshot, or the newest at or before --seq.",
				example: "moldtape snapshot get latest -o book.bin\nmoldtape snapshot get itch/000007525B --seq 484320000 -o book.bin",
				groups:  []string{"Flags: seq output"},
			}),
			e.onSnapshots(e.snapshotList, command{
				use:     "list RECORDING",
				short:   "List the snapshots of a recording.",
				example: "moldtape snapshot list latest\nmoldtape snapshot list itch/000007525B --json",
			}),
			e.onSnapshots(snapshotRemove, command{
				use:     "rm RECORDING --seq N",
				writes:  true,
				short:   "Delete the snapshot at N, unless the recording is on hold.",
				example: "moldtape snapshot rm latest --seq 484312000\nmoldtape snapshot rm itch/000007525B --seq 1000",
				groups:  []string{"Flags: seq"},
			}),
		},
	}
}

// A snapshotCall is one run of a snapshot command.
type snapshotCall struct {
	snapshotFlags
	view *store.View
	args []string
}

// onSnapshots adds to c the flags, and a call of run with the named recording.
func (e *env) onSnapshots(run func(context.Context, snapshotCall) error, c command) command {
	var f snapshotFlags
	c.flags = &f
	c.run = func(ctx context.Context, args []string) error {
		return e.withRecording(args[0], func(a *store.Archive, ref store.Ref) error {
			v, err := a.View(ref)
			if err != nil {
				return err
			}
			return run(ctx, snapshotCall{f, v, args})
		})
	}
	return c
}

func (e *env) snapshotList(_ context.Context, c snapshotCall) error {
	list := snapshot.List(c.view)
	return e.printResult(list, func(w io.Writer) {
		if len(list) == 0 {
			e.notef("%v has no snapshots", c.view.Ref())
			return
		}
		t := term.NewTable(w, "SEQ", "BYTES", e.zone.Title("STORED"), "SHA-256")
		for _, s := range list {
			e.snapshotRow(t, s)
		}
		t.Flush()
	})
}

func (e *env) snapshotRow(t term.Table, s snapshot.Info) {
	t.Row(s.Seq, term.Comma(s.Bytes), e.zone.Time(&s.Time), s.Sum)
}

func snapshotRemove(_ context.Context, c snapshotCall) error {
	return snapshot.Remove(c.view, c.Seq, who())
}
