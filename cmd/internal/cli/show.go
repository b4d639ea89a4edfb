package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/capfile"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/recovery"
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

func newShowCommand(e *env) command {
	var f showFlags
	return command{
		use:     "show RECORDING...",
		short:   "Describe a recording: holes, lines, segments and busiest seconds.",
		example: "moldtape show itch/000007525B\nmoldtape show yesterday --bursts --json",
		groups:  []string{"What to show: bursts"},
		flags:   &f,
		run: func(ctx context.Context, args []string) error {
			separator := ""
			return e.withEach(ctx, args, func(a *store.Archive, ref store.Ref) error {
				if !e.json {
					io.WriteString(e.stdout, separator)
				}
				separator = "\n"
				if f.Bursts {
					return e.useView(a, ref, func(v *store.View) error { return showBursts(ctx, e, v) })
				}
				return runShow(e, a, ref)
			})
		},
	}
}

func runShow(e *env, a *store.Archive, ref store.Ref) error {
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
		printRecording(w, e.zone, r)
		printLists(w, e.zone, r.Detail)
	})
}

func printRecording(w io.Writer, zone term.Zone, d showReport) {
	t := term.NewTable(w)
	defer t.Flush()
	t.Row("recording", d.Ref())
	t.Row("state", d.State)
	t.Row("verdict", d.Verdict)
	t.Rowf("time", "%s to %s (%v)", zone.Exact(d.FirstTime), zone.Exact(d.LastTime), zone)
	t.Row("clock", d.Clock)
	if d.Offset != nil {
		t.Row("clock offset", d.Offset)
	}
	t.Rowf("sequences", "first %d, next %d, durable %d, head %d", d.FirstSeq, d.NextSeq, d.DurableSeq, d.HeadSeq)
	t.Row("messages", term.Comma(d.Messages))
	var answers, all uint64
	for _, line := range d.Lines {
		all += line.Messages
		if line.Line == "answer" {
			answers += line.Messages
		}
	}
	if d.Unsequenced+d.UnsequencedLost > 0 {
		t.Rowf("unsequenced", "%s stored from all lines, %s lost", term.Count(d.Unsequenced, "packet"), term.Comma(d.UnsequencedLost))
	}
	if d.IsRaw() {
		t.Row("note", rawCaveat)
	} else {
		t.Rowf("from answers", "%s (%.4g %%)", term.Count(answers, "message"), 100*float64(answers)/float64(max(all, 1)))
	}
	if len(d.FillList) > 0 {
		t.Row("repaired", report.DescribeFills(d.FillList))
	}
	if d.Holes > 0 {
		t.Rowf("missing", "%s in %s", term.Count(d.Missing, "message"), term.Count(d.Holes, "hole"))
	}
	for _, o := range d.Outages {
		t.Row("cause", o.Describe(zone.Location))
	}
	if d.NeverRecorded > 0 {
		t.Rowf("never recorded", "1..%d (joined late)", d.NeverRecorded)
	}
	if d.PrunedMessages > 0 {
		t.Row("pruned", term.Count(d.PrunedMessages, "message"))
	}
	t.Rowf("size", "%s on disk, %s uncompressed", term.Bytes(d.BytesDisk), term.Bytes(d.BytesRaw))
	if d.BytesCache > 0 {
		t.Rowf("checkpoints", "%s of that size; they make `book` fast", term.Bytes(d.BytesCache))
	}
	if d.Hold != nil {
		t.Rowf("on hold", "%s (%s, %s)", d.Hold.Reason, d.Hold.By, zone.Time(&d.Hold.Time))
	}
	printSenders(t, d.Detail)
	printFeed(t, d.Feed)
	for _, s := range d.Schemas {
		t.Rowf("schema", "%s (SHA-256 %.16s)", s.Name, s.SHA256)
	}
	for i, group := range d.Groups {
		t.Row("line "+moldcast.LineName(i), group)
	}
}

func printLists(w io.Writer, zone term.Zone, d report.Detail) {
	printList(w, "holes\nFIRST\tLAST\tREASON\tFROM\tTO\tRECORDED", d.HoleList, func(t term.Table, h moldcast.Hole) {
		from, to := holeTimes(zone, h)
		t.Row(h.Range.First, h.Range.Next-1, h.Reason, from, to, zone.Time(h.Time.TimeOrNil()))
	})
	printOrigins(w, zone, d)
	printList(w, "segments\nSEGMENT\tFIRST\tLAST\tBLOCKS\tMESSAGES\tSIZE\tNODE\tSEALED\tCLOCK\tNOTE", d.SegmentList, func(t term.Table, s report.SegmentInfo) {
		if s.Moved {
			s.Fault = cmp.Or(s.Fault, "only in the bucket")
		}
		t.Row(s.Segment, s.FirstSeq, s.LastSeq, s.Blocks, term.Comma(s.Messages), term.Bytes(s.BytesDisk), cmp.Or(s.Node, "-"), zone.Time(s.SealedAt), s.Clock, s.Fault)
	})
	printList(w, "snapshots\nSEQ\tBYTES\tSTORED\tSHA-256", d.SnapshotList, snapshotRow(zone))
	printList(w, "messages stored from each line\nLINE\tPACKETS\tMESSAGES\tSIZE\tUNSEQUENCED", d.Lines, func(t term.Table, l report.LineInfo) {
		t.Row(l.Line, term.Comma(l.Pieces), term.Comma(l.Messages), term.Bytes(l.Bytes), term.Comma(l.Unsequenced))
	})
	printLines(w, zone, d.LineQuality)
	printList(w, "captures\nBEGAN\tUNTIL\tNODE\tLINE\tPACKETS\tMISSED MESSAGES\tFIRST\tSKEW 99%\tDISORDER MAX", d.CaptureList, captureRows(zone))
	rateRow := func(t term.Table, r report.Rate) {
		t.Row(zone.Time(&r.Time), term.Comma(r.Messages), term.Bytes(r.Bytes))
	}
	printList(w, "busiest seconds\nSECOND\tMESSAGES\tSIZE", d.Busiest, rateRow)
	printList(w, "minutes\nMINUTE\tMESSAGES\tSIZE", d.Rates, rateRow)
}

// captureRows returns a function that adds a row for each line of a capture.
func captureRows(zone term.Zone) func(term.Table, store.CaptureInfo) {
	return func(t term.Table, c store.CaptureInfo) {
		var stats capture.CaptureStats
		_ = json.Unmarshal(c.Stats, &stats) // Unreadable counters are left out.
		for _, l := range stats.Lines {
			t.Row(zone.Time(&c.Began), zone.Time(&c.Until), cmp.Or(c.Node, "-"), l.Line, term.Comma(l.Packets),
				lossText(l), firstText(l), term.Seconds(l.Skew.P99), l.Disorder.Max)
		}
	}
}

var (
	restartTexts = map[feed.Restart]string{
		feed.RestartSession:  "a new session name",
		feed.RestartSequence: "numbers that begin again",
	}
	heartbeatTexts = map[feed.Heartbeats]string{
		feed.HeartbeatNext: "the number of the next message",
		feed.HeartbeatLast: "the number of the last message",
		feed.HeartbeatOwn:  "a number of its own",
	}
)

// printFeed names the feed and explains its six properties.
func printFeed(t term.Table, f report.FeedInfo) {
	switch {
	case f.LineCopy:
		t.Rowf("feed", "%s, a copy of line %s as it was received", f.Name, moldcast.LineName(int(f.Unit)-1))
	case f.Covers == feed.CoversUnit:
		t.Rowf("feed", "%s, unit %d", f.Name, f.Unit)
	default:
		t.Row("feed", f.Name)
	}
	t.Rowf("  the numbers count", "%s, in each %s", f.Counts, f.Covers)
	if f.Counts == feed.CountsArrivals {
		return // Nothing else is known.
	}
	t.Row("  a restart shows as", restartTexts[f.Restart])
	t.Row("  a heartbeat has", heartbeatTexts[f.Heartbeats])
	if _, isSpoken := recovery.Published(f.Name); f.Requests || isSpoken {
		t.Row("  the venue repairs by", f.Retransmission)
	} else {
		t.Row("  the venue repairs by", f.Retransmission+" (moldtape does not use this)")
	}
	t.Row("  the venue's snapshots", f.Snapshot)
}

// printOrigins lists what is in doubt, and the messages that no capture has received.
func printOrigins(w io.Writer, zone term.Zone, d report.Detail) {
	printList(w, "doubts\nDOUBT\tSTATE\tRECORDED", d.Doubts, func(t term.Table, doubt moldcast.Doubt) {
		t.Row(doubt.Describe(), cmp.Or(doubt.State, "open"), zone.Time(doubt.Time.TimeOrNil()))
	})
	printList(w, "faults", d.Faults, func(t term.Table, f store.Fault) { t.Row(f) })
	fillRow := func(t term.Table, f store.Fill) {
		messages := f.Imported
		if messages == 0 {
			messages = f.Seqs().Len()
		}
		var last, count any = f.LastSeq, term.Comma(messages)
		if f.Unfinished {
			last = "?"
			count = "unfinished"
		}
		t.Row(f.FirstSeq, last, count, zone.Time(&f.Time), cmp.Or(f.By, "-"), f.Source)
	}
	printList(w, "imports\nFIRST\tLAST\tMESSAGES\tTIME\tBY\tFILE", d.ImportList, fillRow)
	printList(w, "repairs\nFIRST\tLAST\tMESSAGES\tTIME\tBY\tSOURCE", d.FillList, fillRow)
}

// printSenders lists the addresses of a capture, and what version 1.0 has noted about them.
func printSenders(t term.Table, d report.Detail) {
	if len(d.Senders) > 0 {
		t.Row("senders", strings.Trim(fmt.Sprint(d.Senders), "[]"))
	}
	switch p := d.Provenance; {
	case p.Stranger:
		t.Rowf("sender", "%v, a stranger; the recording does not count as the venue's", p.Sender)
	case p.Substitute.IsValid():
		t.Rowf("sender", "%v, a substitute, has sent some or all of it", p.Substitute)
	}
}

func showBursts(ctx context.Context, e *env, v *store.View) error {
	progress, endBar := term.Bar(e.stderr, "read")
	r, err := inspect.FindBursts(ctx, v, progress)
	endBar()
	if err != nil {
		return err
	}
	for i, b := range r.Bursts {
		r.Bursts[i].Replay = replayLine(e, v.Ref(), b)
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
		printEach(w, "note: %s", r.Notes)
	})
}

// replayLine never names the recorded group, because a pasted command must not reach the receivers of the venue.
func replayLine(e *env, ref store.Ref, b inspect.Burst) string {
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
