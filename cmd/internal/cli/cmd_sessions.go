package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/cache"
)

// sessionsCommand lists the recordings of an archive, one on each line. It reads no messages, and in a large archive it takes
// most lines from cached descriptions, so it stays fast.
type sessionsCommand struct {
	*env
	Since   config.Since       `name:"since" arg:"TIME|DUR" help:"List only recordings with messages since then: yesterday, 2026-12-23, 7d."`
	Channel config.ChannelName `name:"channel" help:"List only this channel, with its units and lines."`
	All     bool               `name:"all" help:"Also list the recordings whose messages are all pruned."`
}

func newSessionsCommand(e *env) command {
	c := &sessionsCommand{env: e}
	return command{
		use:   "sessions",
		short: "List the recordings, with their verdicts and lost messages.",
		long: `A recording is "live" while a process writes it. It is "ended" after End of Session,
or when a newer session or take has replaced it. Otherwise it is "stopped".
The verdict is that of verify, but it knows only the damage that was found so far.`,
		example: "moldtape sessions --since yesterday\nmoldtape sessions --channel itch --tz America/New_York",
		groups:  []string{"Which recordings: since channel all"},
		flags:   c,
		run: func(context.Context, []string) error {
			return c.withArchive(func(a *store.Archive) error { return c.sessions(a) })
		},
	}
}

func (c *sessionsCommand) sessions(a *store.Archive) error {
	since := c.Since.At(c.zone.Now())
	c.noteZonesOfArchive(a, string(c.Channel))
	found, err := c.candidates(a, since)
	if err != nil {
		return err
	}
	all := found.Infos()
	infos := make([]store.Info, 0, len(all))
	warned := map[string]bool{} // by the text of a fault
	summaries := make([]store.Summary, 0, len(all))
	pruned := 0
	for _, info := range all {
		switch {
		case !c.matches(info, since): // candidates may return more than was requested.
		case info.IsPruned() && !c.All:
			pruned++
		default:
			// A fault without a session is in a shared file, such as the audit log. Every recording has it, so it is
			// printed only once.
			if !warned[info.Fault] {
				c.warnFault(info)
			}
			warned[info.Fault] = slices.ContainsFunc(info.Faults, func(f store.Fault) bool { return f.Session == "" })
			summary := store.Summary{Info: info}
			if v := found.View(info.Ref()); v != nil { // Without a View, the cached description has all that is needed.
				summary.BytesDisk += cache.Size(v, cache.All) // the checkpoints of order books
				summary.HoleList = v.Summary().HoleList
			}
			infos = append(infos, summary.Info)
			summaries = append(summaries, summary)
		}
	}
	if pruned > 0 {
		defer c.notef("--all also lists %s.", term.Count(pruned, "pruned recording"))
	}
	return c.printResult(infos, func(w io.Writer) {
		defer c.noteHeldDates(a)
		if len(infos) == 0 {
			refs, _ := a.Refs("") // It is only a hint.
			c.notef("No recording matches. The archive has %d.", len(refs))
			return
		}
		printSessions(w, c.zone, summaries)
	})
}

// noteHeldDates lists the dates that are on legal hold. Such a date may have no recording yet, so the table cannot show it.
// Finding them needs the whole audit log, so a filtered list omits them.
func (c *sessionsCommand) noteHeldDates(a *store.Archive) {
	if !c.listsAll() {
		return
	}
	holds, err := a.DateHolds()
	if err != nil {
		c.notef("moldtape: the dates on hold cannot be listed: %v; run `moldtape verify`", err)
	}
	var lines []string
	for _, h := range holds {
		lines = append(lines, fmt.Sprintf("%s is on hold for %q.", h.Name(), h.Reason))
	}
	slices.Sort(lines)
	printEach(c.stderr, "%s", slices.Compact(lines))
}

func (c *sessionsCommand) listsAll() bool {
	return c.Since.At(c.zone.Now()).IsZero() && c.Channel == ""
}

// candidates loads the recordings that match the flags, and possibly others.
func (c *sessionsCommand) candidates(a *store.Archive, since time.Time) (store.Recordings, error) {
	if c.listsAll() {
		// The verdict below the table describes the holes, which needs a full View. For other recordings, the cache is enough.
		return a.Load(store.Query{NeedsView: func(x *store.CachedInfo) bool { return x.Holes > 0 }})
	}
	// OwnLines reads only the lines of the audit log that name these recordings, so the cost does not grow with the archive.
	return a.Load(store.Query{Channel: string(c.Channel), From: moldcast.Stamp(since.Sub(time.Unix(0, 0))), To: store.Forever, Check: store.OwnLines})
}

func (c *sessionsCommand) matches(info store.Info, since time.Time) bool {
	recent := info.State == store.Live || !moldcast.TimeOrZero(info.LastTime).Before(since)
	return recent && (c.Channel == "" || info.In(string(c.Channel)))
}

func printSessions(w io.Writer, zone term.Zone, list []store.Summary) {
	t := term.NewTable(w, "RECORDING", "STATE", "VERDICT", zone.Title("FROM"), "TO", "MESSAGES", "LOST", "SIZE")
	for _, r := range list {
		state := string(r.State)
		if r.Hold != nil {
			state += ",hold"
		}
		if r.Redundant { // Other recordings hold all its messages, so it counts for no verdict.
			state += ",redundant"
		}
		if r.UnknownSender {
			state += ",stranger"
		}
		// The awaited messages do not count as missing, because a capture still requests them.
		t.Row(r.Ref(), state, r.Verdict, zone.Time(r.FirstTime), zone.Time(r.LastTime), term.Comma(r.Messages), term.Comma(r.Missing-r.Awaited), term.Bytes(r.BytesDisk))
	}
	t.Flush()
	if store.WorstOf(list) != store.Complete {
		term.Fprintln(w, explain.VerdictLine(slices.DeleteFunc(slices.Clone(list), func(s store.Summary) bool { return s.Redundant })))
	}
}
