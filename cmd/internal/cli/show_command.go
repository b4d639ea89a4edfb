package cli

import (
	"context"
	"io"

	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

type showFlags struct {
	Bursts bool `name:"bursts" help:"Read all messages, and list the busiest 100 µs, 1 ms and 1 s with their replay commands."`
}

// showReport is "show --json".
type showReport struct {
	report.Detail
	Offset *inspect.Offset `json:"clock_offset"`
}

func (e *env) showCommand() command {
	var f showFlags
	return command{
		use:     "show RECORDING",
		short:   "Describe a recording: holes, lines, segments and busiest seconds.",
		example: "moldtape show itch/000007525B\nmoldtape show yesterday --bursts --json",
		groups:  []string{"What to show: bursts"},
		flags:   &f,
		run: func(ctx context.Context, args []string) error {
			if f.Bursts {
				return e.withView(args[0], func(v *store.View) error { return e.showBursts(ctx, v) })
			}
			return e.withRecording(args[0], e.show)
		},
	}
}

func (e *env) show(a *store.Archive, ref store.Ref) error {
	v, err := a.View(ref)
	if err != nil {
		return err
	}
	var r showReport
	r.Offset, err = inspect.OffsetOf(v) // It comes first, so that the report has any damage that it finds.
	if err != nil {
		e.notef("moldtape: the offset to the venue's clock is unknown: %v", err)
	}
	r.Detail, err = report.Show(a, ref)
	if err != nil {
		return err
	}
	e.warnFault(r.Info)
	return e.printResult(r, func(w io.Writer) {
		e.printOverview(w, r)
		e.printLists(w, r.Detail)
	})
}
