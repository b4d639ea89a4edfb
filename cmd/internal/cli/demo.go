package cli

import (
	"cmp"
	"context"
	"io"
	"os"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/demo"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/store/bucket"
)

func (e *env) demoCommand() command {
	var o demo.Options
	return command{
		use:   "demo",
		short: "Record, repair, serve and replay a test feed, and compare every byte.",
		long: `It runs in one process on the loopback interface, and needs no setup. The link loses, duplicates and
reorders packets. The archive is deleted afterwards, unless --archive names a new directory.`,
		example:  "moldtape demo\nmoldtape demo --messages 1000000 --loss 0.05 --archive demo",
		groups:   []string{"What to send: messages requests seed", "How bad the link is: loss duplicate reorder"},
		flags:    &o,
		realTime: true,
		run: func(ctx context.Context, _ []string) error {
			// $MOLDTAPE_ARCHIVE is not used, because it names an archive with real data.
			o.Archive = e.cfg.Archive
			o.Log = e.log
			if bucket.IsURL(o.Archive) {
				return usagef("--archive %s: the demo writes to no bucket; want a new directory", o.Archive)
			}
			if entries, _ := os.ReadDir(o.Archive); len(entries) > 0 {
				return usagef("--archive %s: the directory is not empty; want a new one", o.Archive)
			}
			r, err := demo.Run(ctx, o)
			if ctx.Err() != nil {
				return errInterrupted
			}
			printErr := e.printResult(r, func(w io.Writer) { printDemo(w, r) })
			return cmp.Or(err, printErr)
		},
	}
}

func printDemo(w io.Writer, r demo.Report) {
	if !r.OK {
		return
	}
	t := term.NewTable(w)
	t.Rowf("published", "%s messages; the link lost %s packets, duplicated %s and reordered %s",
		term.Comma(r.Published), term.Comma(r.LinkLost), term.Comma(r.LinkDuplicated), term.Comma(r.LinkReordered))
	t.Rowf("captured", "%s messages stored, %s of them after a request; none is missing", term.Comma(r.Stored), term.Comma(r.Recovered))
	t.Rowf("archive", "%.1f bytes per message on disk, instead of %.1f", r.BytesPerMessage, r.RawBytesPerMessage)
	t.Rowf("requests", "%s for old messages, all answered correctly from the archive", term.Comma(r.Requests))
	t.Rowf("replayed", "twice, at full speed in %v and at the recorded speed in %v; every byte is as published",
		term.Seconds(r.FastSeconds), term.Seconds(r.PacedSeconds))
	cause := ""
	if term.Seconds(r.PacingP99) > time.Millisecond {
		cause = "; the replay had no CPU core to itself"
	}
	t.Rowf("pacing error", "median %v, p99 %v%s", term.Seconds(r.PacingP50), term.Seconds(r.PacingP99), cause)
	t.Row("OK")
	t.Flush()
}
