package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/cmd/internal/explain"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/hours"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/replay/moment"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
	"github.com/moldtape/moldtape/store/span"
	"github.com/moldtape/moldtape/store/verify"
)

// showCommand has four outputs. By default it describes a recording: its times, holes, segments and lines. A name that selects
// several gives a table (cmd_show_table.go). With --at it shows one moment (cmd_show_moment.go), and with --bursts the busiest
// periods. Other packages collect the facts, and these files print them.
//
// A span is the selected part of one recording. Lines are the redundant copies A and B of a feed. A hole is a range of missing
// messages, and a doubt is a place where the sender may have restarted unnoticed.
type showCommand struct {
	*env
	At     moment.Position `name:"at" help:"Show what happened at this time, such as 09:30:00.123, or at this sequence number."`
	Clock  string          `name:"clock" default:"arrival" oneof:"arrival|venue" help:"The clock of --at. With venue, show the last message up to that time."`
	Around time.Duration   `name:"around" range:"1us..24h" help:"The period begins this long before --at, and ends this long after it. Default: 1s."`
	Symbol string          `name:"symbol" arg:"NAME" help:"Show the book and the messages of this symbol."`
	Bursts bool            `name:"bursts" help:"Read the messages, and list the busiest 100 µs, 1 ms and 1 s."`
	RangeFlags

	hasSeveralChannels bool
	days               []*verify.Day // the verdict of each channel, for the names that mean a date
}

// showReport is "show --json".
type showReport struct {
	report.Detail
	Offset *inspect.Offset `json:"clock_offset"`
	Day    *showDay        `json:"day,omitempty"`

	ofFiles string // what the capture files add to the verdict
}

// showDay is the part of a recording that a date has selected.
type showDay struct {
	hours.Day
	FirstSeq moldcast.Seq `json:"first_seq"`
	NextSeq  moldcast.Seq `json:"next_seq"`
	Messages uint64       `json:"messages"`

	Verdict store.Verdict `json:"verdict,omitempty"` // of the whole channel on that date, as `verify` gives it
	judged  *verify.Day
}

func newShowCommand(e *env) command {
	c := &showCommand{env: e}
	return command{
		use:   "show RECORDING...",
		short: "Describe a recording, one moment of it, or its bursts.",
		long:  "A name that selects several recordings, such as a date, gives one row for each.",
		example: "moldtape show yesterday --at 09:30:00.123 --symbol AAPL --tz America/New_York\n" +
			"moldtape show yesterday --bursts --from-time 15:50 --to-time +10m",
		groups: []string{"A moment: at clock around symbol schema market-depth", "Bursts: bursts from-seq to-seq from-time to-time", "Damaged input: allow-holes", fileGroup},
		flags:  c,
		run:    c.run,
	}
}

func (c *showCommand) run(ctx context.Context, names []string) error {
	switch {
	case !c.At.IsSet() && (c.Around != 0 || c.Symbol != ""):
		return usagef("--around and --symbol: want --at TIME")
	case !c.At.IsSet() && books.Clock(c.Clock) == books.Venue:
		return usagef("--clock venue: want --at TIME")
	case c.At.IsSet() && c.Bursts:
		return usagef("--at and --bursts: want only one of them; --from-time and --to-time select the period of --bursts")
	case !c.Bursts && c.RangeFlags != RangeFlags{}:
		return usagef("a range of messages or times: want --bursts; for a moment, use --at TIME and --around")
	}
	source := sourceNames{names: names, needed: names, showsStorage: true}
	mostInDetail := min(len(names), fewRecordings) // A few recordings that the user has named one by one get no table.
	return c.withSource(ctx, source, func(a *store.Archive, names []string) error {
		spans, err := c.findSpans(a, names, c.RangeFlags, span.Apart)
		if errors.Is(err, store.ErrNotFound) && len(names) == 1 && !c.json {
			return errors.Join(err, c.showUnrecorded(ctx, a, names))
		}
		if err != nil {
			return err
		}
		if c.At.IsSet() || c.Bursts {
			return c.showEach(ctx, spans)
		}
		c.days, err = verify.Days(ctx, a, c.zone.Now(), names)
		if err != nil {
			return err
		}
		c.files.limitDays(c.days)
		if len(spans) > mostInDetail && !c.json {
			c.printTable(c.stdout, spans)
			return nil
		}
		return c.showEach(ctx, spans)
	})
}

func (c *showCommand) showEach(ctx context.Context, spans []span.Span) error {
	c.hasSeveralChannels = span.HasSeveralChannels(spans)
	var o omissions // It skips the spans that lack the selected time or symbol.
	failure := forEach(ctx, c.env, spans, func(s span.Span) error { return o.filter(s, c.show(ctx, s)) })
	for _, d := range c.days {
		if d.Absence == verify.NotRecorded { // Without a recording, the loop above has printed nothing for this channel.
			c.notef("note: %s", explain.DayLine(d, c.zone.Location))
		}
	}
	return errors.Join(failure, o.report(c.env))
}

// dayOf returns the verdict on the date and the channel of a span, or nil if it has none.
func (c *showCommand) dayOf(s span.Span) *verify.Day {
	for _, d := range c.days {
		if d.Date == s.Day.Date && d.Channel == s.Channel() {
			return d
		}
	}
	return nil
}

func (c *showCommand) show(ctx context.Context, s span.Span) error {
	switch {
	case c.At.IsSet():
		return c.showMoment(ctx, s)
	case c.Bursts:
		return c.showBursts(ctx, s)
	}
	return c.showRecording(s)
}

func (c *showCommand) showRecording(s span.Span) (err error) {
	v := s.View
	var r showReport
	if s.HasDay() {
		r.Day = &showDay{Day: s.Day, FirstSeq: s.Whole.First, NextSeq: s.Whole.Next, Messages: moldcast.CountIn(v.Coverage(), s.Whole)}
	}
	if d := c.dayOf(s); d != nil {
		r.Day.judged, r.Day.Verdict = d, d.Verdict
	}
	r.Offset, err = inspect.OffsetOf(v) // This reads messages, so it comes first: the report then has any damage that it finds.
	if err != nil {
		c.notef("moldtape: the offset to the venue's clock is unknown: %v", err)
	}
	r.Detail, err = report.Show(v.Archive(), v.Ref())
	if err != nil {
		return err
	}
	r.Verdict = c.files.limit(r.Verdict)
	r.ofFiles = c.files.clauses()
	c.warnFault(r.Info)
	return c.printParagraph(r, func(w io.Writer) {
		printRecording(w, c.zone, r)
		printLists(w, c.zone, r.Detail)
	})
}

func printRecording(w io.Writer, zone term.Zone, d showReport) {
	t := term.NewTable(w)
	defer t.Flush()
	t.Row("recording", d.Ref())
	printDay(t, zone, d.Day)
	t.Row("state", d.State)
	t.Row("verdict", string(d.Verdict)+d.ofFiles)
	t.Rowf("time", "%s to %s (%v)", zone.Exact(d.FirstTime), zone.Exact(d.LastTime), zone)
	t.Row("times from", cmp.Or(d.Timestamps.String(), "-"))
	t.Row("host clock", d.Clock)
	if d.Offset != nil {
		t.Row("clock offset", d.Offset)
	}
	t.Row("sequences", storedSpan(d.FirstSeq, d.HeadSeq))
	t.Row("messages", term.Comma(d.Messages))
	var answers, all uint64
	for _, line := range d.Lines {
		all += line.Messages
		if line.Line == "answer" { // Retransmitted messages are counted as a line of this name.
			answers += line.Messages
		}
	}
	if d.Unsequenced+d.UnsequencedLost > 0 {
		t.Rowf("unsequenced", "%s stored from all lines, %s lost", term.Count(d.Unsequenced, "packet"), term.Comma(d.UnsequencedLost))
	}
	if d.Strays > 0 {
		t.Rowf("strays", "%s that did not fit; `moldtape cat RECORDING --strays` prints them", term.Count(d.Strays, "message"))
	}
	if d.IsRaw() { // A raw recording has no sequence numbers of the venue, so nothing can be retransmitted.
		t.Row("note", explain.RawCaveat)
	} else {
		t.Rowf("retransmitted", "%s (%.4g %%)", term.Count(answers, "message"), 100*float64(answers)/float64(max(all, 1)))
	}
	if len(d.FillList) > 0 {
		t.Row("repaired", report.DescribeFills(d.FillList))
	}
	if lost := d.Missing - d.Awaited; lost > 0 {
		holes := slices.DeleteFunc(slices.Clone(d.HoleList), func(h moldcast.Hole) bool { return h.Awaited })
		t.Rowf("lost", "%s in %s", term.Count(lost, "message"), term.Count(len(holes), "hole"))
	}
	if d.Awaited > 0 {
		t.Row("still requested", term.Count(d.Awaited, "message"))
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
	for _, h := range d.Holds {
		t.Rowf("on hold", "%s (a hold of %s; %s, %s)", h.Reason, h.Origin(d.Ref().String()), h.By, zone.Time(&h.Time))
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

func printDay(t term.Table, zone term.Zone, d *showDay) {
	if d == nil {
		return
	}
	if d.judged != nil {
		t.Row("day's verdict", explain.DayVerdict(d.judged, zone.Location))
	}
	t.Rowf(d.Date, "%s to %s: %s (%s); the rest describes the whole recording",
		zone.Time(&d.Begin), zone.Time(&d.End), term.Count(d.Messages, "message"), storedSpan(d.FirstSeq, d.NextSeq))
}

func printLists(w io.Writer, zone term.Zone, d report.Detail) {
	printList(w, "holes\nFIRST\tLAST\tREASON\tFROM\tTO\tRECORDED", d.HoleList, func(t term.Table, h moldcast.Hole) {
		from, to := holeTimes(zone, h)
		t.Row(h.Range.First, h.Range.Next-1, h.Reason, from, to, zone.Time(h.Time.TimeOrNil()))
	})
	printOrigins(w, zone, d)
	printList(w, "segments\nSEGMENT\tFIRST\tLAST\tBLOCKS\tMESSAGES\tSIZE\tNODE\tSEALED\tHOST CLOCK\tNOTE", d.SegmentList, func(t term.Table, s report.SegmentInfo) {
		if s.Moved {
			s.Fault = cmp.Or(s.Fault, "only in the bucket")
		}
		t.Row(s.Segment, s.FirstSeq, s.LastSeq, s.Blocks, term.Comma(s.Messages), term.Bytes(s.BytesDisk), cmp.Or(s.Node, "-"), zone.Time(s.SealedAt), s.Clock, s.Fault)
	})
	printList(w, "snapshots\nSEQ\tBYTES\tSTORED\tSHA-256", d.SnapshotList, snapshotRow(zone))
	printList(w, "messages stored from each line\nLINE\tPACKETS\tMESSAGES\tSIZE\tUNSEQUENCED", d.Lines, func(t term.Table, l report.LineInfo) {
		t.Row(l.Line, term.Comma(l.Pieces), term.Comma(l.Messages), term.Bytes(l.Bytes), term.Comma(l.Unsequenced))
	})
	printLines(w, zone, "lines", d.LineQuality)
	printList(w, "captures\nBEGAN\tCOUNTED UNTIL\tNODE\tLINE\tPACKETS\tLINE LOSS\tFASTEST\tLAG 99%\tREORDER DEPTH", d.CaptureList, captureRows(zone))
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
		feed.HeartbeatNone: "no number in its header",
		feed.HeartbeatOwn:  "a number of its own",
	}
)

// printFeed names the feed and explains its six properties.
func printFeed(t term.Table, f report.FeedInfo) {
	switch {
	case f.LineCopy:
		t.Rowf("feed", "%s, a copy of line %s as it was received", f.Name, moldcast.LineName(int(f.Unit)-1)) // Unit 1 is line A.
	case f.Covers == feed.CoversUnit:
		t.Rowf("feed", "%s, unit %d", f.Name, f.Unit)
	default:
		t.Row("feed", f.FullName())
	}
	if f.Spec != "" {
		t.Row("  its framing", f.Spec)
	}
	t.Rowf("  the numbers count", "%s, in each %s", f.Counts, f.Covers)
	if f.Counts == feed.CountsArrivals {
		return // The feed is raw, so the other properties are unknown.
	}
	t.Row("  a restart shows as", restartTexts[f.Restart])
	t.Row("  a heartbeat has", heartbeatTexts[f.Heartbeats])
	if _, hasVenueProtocol := recovery.Published(f.Name); f.Requests || hasVenueProtocol {
		t.Row("  the venue repairs by", f.Retransmission)
	} else {
		t.Row("  the venue repairs by", f.Retransmission+" (moldtape does not use this)")
	}
	t.Row("  the venue's snapshots", f.Snapshot)
}

// printOrigins lists the doubts and faults, and the ranges that came from an import or a repair instead of a live capture.
func printOrigins(w io.Writer, zone term.Zone, d report.Detail) {
	printList(w, "doubts\nDOUBT\tSTATE\tRECORDED", d.Doubts, func(t term.Table, doubt moldcast.Doubt) {
		t.Row(doubt.Describe(), cmp.Or(doubt.State, "open"), zone.Time(doubt.Time.TimeOrNil()))
	})
	printList(w, "faults", d.Faults, func(t term.Table, f store.Fault) { t.Row(f) })
	fillRow := func(t term.Table, f store.Fill) {
		messages := f.Imported
		if messages == 0 { // It is a repair, which has added its whole range.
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
	printList(w, "repairs\nFIRST\tLAST\tMESSAGES\tTIME\tBY\tSUPPLIER", d.FillList, fillRow)
}

// printSenders lists the addresses that have sent the packets. Recordings of version 1.0 may also note that the sender was
// unknown, or a substitute for the usual one.
func printSenders(t term.Table, d report.Detail) {
	if len(d.Senders) > 0 {
		t.Row("senders", strings.Trim(fmt.Sprint(d.Senders), "[]"))
	}
	switch p := d.Provenance; {
	case p.UnknownSender:
		t.Rowf("sender", "%v, an unknown one; the recording does not count as the venue's", p.Sender)
	case p.Substitute.IsValid():
		t.Rowf("sender", "%v, a substitute, has sent some or all of it", p.Substitute)
	}
}

func (c *showCommand) showBursts(ctx context.Context, s span.Span) error {
	if err := c.checkSpan(s); err != nil {
		return err
	}
	v := s.View
	progress, endBar := term.Bar(c.stderr, "read")
	r, err := inspect.FindBursts(ctx, v, s.Held(), progress)
	endBar()
	if err != nil {
		return err
	}
	c.noteRead(s, s.Held())
	for i, b := range r.Bursts {
		r.Bursts[i].Replay = moment.ReplayCommand(c.commander(), v.Ref(), b.Seqs())
	}
	return c.printParagraph(r, func(w io.Writer) {
		if c.hasSeveralChannels {
			term.Fprintln(w, s)
		}
		t := term.NewTable(w, "BURST\tWINDOW\tMOST", c.zone.Title("TIME"), "PACKETS\tMESSAGES\tMBIT/S\tREPAIRED\tLOST")
		for i, b := range r.Bursts {
			t.Row(i+1, term.Seconds(b.Window), strings.Join(b.Most, ", "), c.zone.Exact(&b.Time),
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
