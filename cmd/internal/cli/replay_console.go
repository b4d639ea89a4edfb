package cli

import (
	"context"
	"io"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/replay"
)

const replayKeys = "space pause, + - speed, ← → 10 s, ↓ ↑ 1 min, . next packet, q quit"

func (e *env) readsKeys() bool { return term.IsTerminal(e.stderr) && term.IsTerminal(e.stdin) }

// replayConsole shows the progress and reads keys until ctx is done, if stderr is a terminal.
func (e *env) replayConsole(ctx context.Context, p *replay.Player) {
	if !term.IsTerminal(e.stderr) {
		return
	}
	first, last := p.Span()
	if term.InForeground(e.stderr) {
		e.notef("Replaying %s to %s (%v).", e.zone.Time(&first), e.zone.Time(&last), e.zone)
		if e.readsKeys() {
			e.notef("Keys: " + replayKeys)
		}
	}
	defer term.StatusLine(e.stderr, func() string { return p.Status().Line(last.In(e.zone.Location)) })()
	term.ReadKeys(ctx, e.stdin, func(key string) {
		seeks := map[string]time.Duration{"left": -10 * time.Second, "right": 10 * time.Second, "down": -time.Minute, "up": time.Minute}
		switch key {
		case " ":
			p.Toggle()
		case "+", "=":
			p.Scale(2)
		case "-", "_":
			p.Scale(0.5)
		case "left", "right", "down", "up":
			p.SeekBy(seeks[key])
		case ".":
			p.Step()
		case "q", "Q":
			p.Quit()
		}
	})
	<-ctx.Done()
}

// printReplayed writes the summary for people. It omits what did not happen.
func printReplayed(w io.Writer, r *replay.Report) {
	t := term.NewTable(w)
	defer t.Flush()
	t.Rowf("sent", "%s in %s, in %v", term.Count(r.Messages, "message"), term.Count(r.Packets, "packet"), term.Seconds(r.Elapsed))
	if late := r.PacingError; r.Paced {
		t.Rowf("late", "median %v, p99 %v, at most %v", term.Seconds(late.P50), term.Seconds(late.P99), term.Seconds(late.Max))
	}
	for _, l := range r.Impaired {
		t.Rowf("line "+l.Line, "%s: %s lost, %s duplicated, %s reordered, %s delayed",
			l.Session, term.Comma(l.Lost), term.Comma(l.Duplicated), term.Comma(l.Reordered), term.Comma(l.Delayed))
	}
	if r.Dropped > 0 {
		t.Rowf("dropped", "%s; %s never requested, %s never resent",
			term.Count(r.Dropped, "message"), term.Comma(r.NeverRequested), term.Comma(r.NeverResent))
	}
	if r.RequestsServed > 0 {
		t.Row("answered", term.Count(r.RequestsServed, "request"))
	}
	if r.ClockSteps+r.TimeOutliers > 0 {
		t.Rowf("corrected", "%s, %s", term.Count(r.ClockSteps, "clock step"), term.Count(r.TimeOutliers, "wrong packet time"))
	}
	if r.Holes > 0 {
		t.Rowf("missing", "%s; `moldtape show` lists the holes", term.Count(r.Holes, "range"))
	}
}
