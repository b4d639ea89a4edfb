package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/capfile"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

func (e *env) showBursts(ctx context.Context, v *store.View) error {
	progress, endBar := term.Bar(e.stderr, "read")
	r, err := inspect.FindBursts(ctx, v, progress)
	endBar()
	if err != nil {
		return err
	}
	for i, b := range r.Bursts {
		r.Bursts[i].Replay = e.replayLine(v.Ref(), b)
	}
	return e.printResult(r, func(w io.Writer) {
		t := term.NewTable(w, "BURST\tWINDOW\tMOST", e.zone.Title("TIME"), "PACKETS\tMESSAGES\tMBIT/S\tREPAIRED\tMISSING")
		for i, b := range r.Bursts {
			t.Row(i+1, term.Seconds(b.Window), strings.Join(b.Most, ", "), e.zone.Exact(&b.Time),
				term.Comma(b.Packets), term.Comma(b.Messages), fmt.Sprintf("%.3f", b.Mbits), term.Comma(b.Repaired), term.Comma(b.Missing))
		}
		t.Flush()
		term.Fprintln(w)
		for i, b := range r.Bursts {
			term.Fprintf(w, "%d: %s\n", i+1, b.Replay)
		}
		for _, note := range r.Notes {
			term.Fprintf(w, "note: %s\n", note)
		}
	})
}

// replayLine never names the recorded group, because a pasted command must not reach the receivers of the venue.
func (e *env) replayLine(ref store.Ref, b inspect.Burst) string {
	name := term.ShellWord(fmt.Sprintf("%s/%v@%d", ref.Channel, ref.Session, ref.Take))
	flags := fmt.Sprintf("--from-seq %d --to-seq %d --group %v --interface lo --archive %s",
		b.FirstSeq, b.LastSeq, capfile.DefaultGroup, term.ShellWord(e.cfg.ArchiveName()))
	if e.configFile != "" {
		flags += " --config " + term.ShellWord(e.configFile)
	}
	if strings.HasPrefix(ref.Channel, "-") {
		return "moldtape replay " + flags + " -- " + name
	}
	return "moldtape replay " + name + " " + flags
}
