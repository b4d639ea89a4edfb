package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
)

// maxShown is how many holes, segments and minutes the table for people
// lists; --json has them all.
const maxShown = 40

func newShowCmd(e *env) *cobra.Command {
	c := &cobra.Command{
		Use:     "show SESSION",
		Short:   "Describe one recorded session: holes, lines, segments, busiest seconds",
		Example: "  moldtape show itch/000007525B --archive /var/lib/moldtape",
		Args:    sessionArg("show"),
		RunE:    func(_ *cobra.Command, args []string) error { return e.show(args[0]) },
	}
	e.addArchive(c)
	e.addJSON(c, "one JSON document on stdout")
	return c
}

func (e *env) show(name string) error {
	a, err := e.openArchive()
	if err != nil {
		return err
	}
	defer a.Close()
	ref, err := a.Find(name)
	if err != nil {
		return err
	}
	d, err := a.Show(ref)
	if err != nil {
		return err
	}
	e.warnFault(d.Info)
	if e.json {
		return e.printJSON(d)
	}
	printOverview(e.stdout, d)
	printLists(e.stdout, d)
	return nil
}

func printOverview(w io.Writer, d store.Detail) {
	t := table(w)
	defer t.Flush()
	row(t, "session", d.Ref())
	row(t, "state", d.State)
	row(t, "sequences", fmt.Sprintf("first %d, next %d, durable %d, head %d", d.FirstSeq, d.NextSeq, d.DurableSeq, d.HeadSeq))
	if d.EndSeq != nil {
		row(t, "ended", fmt.Sprintf("next would be %d", *d.EndSeq))
	}
	row(t, "messages", comma(d.Messages))
	row(t, "retransmitted", retransmittedText(d.Lines))
	if len(d.FillList) > 0 {
		row(t, "repaired", fillText(d.FillList))
	}
	if d.Holes > 0 {
		row(t, "missing", fmt.Sprintf("%s in %s", count(d.Missing, "message"), count(d.Holes, "hole")))
	}
	row(t, "bytes", fmt.Sprintf("%s framed, %s on disk", humanize.IBytes(d.BytesRaw), humanize.IBytes(d.BytesDisk)))
	row(t, "time", fullTime(d.FirstTime)+" .. "+fullTime(d.LastTime))
	if d.PrunedMessages > 0 {
		row(t, "pruned", humanize.Comma(int64(d.PrunedMessages))+" messages")
	}
	if d.Hold != nil {
		row(t, "on hold", fmt.Sprintf("%s (%s, %s)", d.Hold.Reason, d.Hold.By, shortTime(&d.Hold.Time)))
	}
	if d.Feed.Increments == moldcast.Rising {
		row(t, "feed", "numbers only rise; a skipped number is not a hole")
	}
	for i, g := range d.Groups {
		row(t, "line "+string(rune('A'+i)), g)
	}
}

func printLists(w io.Writer, d store.Detail) {
	section{w, "holes", "FIRST\tLAST\tREASON\tRECORDED"}.print(rowsOf(d.HoleList, func(h store.HoleInfo) []any {
		return []any{h.FirstSeq, h.LastSeq, h.Reason, fullTime(h.Time)}
	}))
	section{w, "segments", "SEGMENT\tFIRST\tLAST\tBLOCKS\tMESSAGES\tDISK\tNODE\tSEALED\tFAULT"}.print(rowsOf(d.SegmentList, func(s store.SegmentInfo) []any {
		return []any{s.Segment, s.FirstSeq, s.LastSeq, s.Blocks, comma(s.Messages), humanize.IBytes(s.BytesDisk), nodeText(s.Node), shortTime(s.SealedAt), s.Fault}
	}))
	if len(d.SnapshotList) > 0 {
		section{w, "snapshots", "SEQ\tBYTES\tSTORED\tSHA-256"}.print(rowsOf(d.SnapshotList, func(s store.SnapshotInfo) []any {
			return []any{s.Seq, comma(s.Bytes), shortTime(&s.Time), s.Sum}
		}))
	}
	section{w, "lines", "LINE\tPACKETS\tMESSAGES\tBYTES"}.print(rowsOf(d.Lines, func(l store.LineInfo) []any {
		return []any{l.Line, comma(l.Pieces), comma(l.Messages), humanize.IBytes(l.Bytes)}
	}))
	section{w, "captures", "BEGAN\tUNTIL\tNODE\tLINE\tPACKETS\tLOST\tFIRST\tSKEW 99%\tDISORDER MAX"}.print(rowsOf(d.CaptureList, captureRow))
	section{w, "busiest seconds", "SECOND\tMESSAGES\tBYTES"}.print(rowsOf(d.Busiest, func(r store.Rate) []any {
		return []any{r.Time.UTC().Format(time.RFC3339), comma(r.Messages), humanize.IBytes(r.Bytes)}
	}))
	section{w, "minutes", "MINUTE\tMESSAGES\tPER SECOND\tBYTES"}.print(rowsOf(d.Rates, func(r store.Rate) []any {
		perSecond := float64(r.Messages) / covered(r.Time, d.FirstTime, d.LastTime)
		return []any{r.Time.UTC().Format(time.RFC3339), comma(r.Messages), comma(uint64(perSecond)), humanize.IBytes(r.Bytes)}
	}))
}

// section is a table with a title. Tabs separate the cells of the header.
type section struct {
	w             io.Writer
	title, header string
}

// print writes at most maxShown rows.
func (s section) print(rows [][]any) {
	fmt.Fprintf(s.w, "\n%s (%d)\n", s.title, len(rows))
	if len(rows) == 0 {
		return
	}
	t := table(s.w)
	row(t, s.header)
	for _, cells := range rows[:min(len(rows), maxShown)] {
		row(t, cells...)
	}
	t.Flush()
	if len(rows) > maxShown {
		fmt.Fprintf(s.w, "… and %d more; --json lists all\n", len(rows)-maxShown)
	}
}

func rowsOf[T any](list []T, cells func(T) []any) (rows [][]any) {
	for _, item := range list {
		rows = append(rows, cells(item))
	}
	return rows
}

func captureRow(c store.CaptureInfo) []any {
	cells := []any{shortTime(&c.Began), shortTime(&c.Until), nodeText(c.Node)}
	var st capture.CaptureStats
	if json.Unmarshal(c.Stats, &st) != nil {
		return cells // Another version wrote the counters.
	}
	var cols [6][]string
	for _, l := range st.Lines {
		for k, v := range []any{l.Line, comma(l.Packets), lossText(l), firstText(l), secondsText(l.Skew.P99), l.Disorder.Max} {
			cols[k] = append(cols[k], fmt.Sprint(v))
		}
	}
	for _, col := range cols {
		cells = append(cells, strings.Join(col, " / "))
	}
	return cells
}

// retransmittedText counts the messages that arrived as answers to requests.
func retransmittedText(lines []store.LineInfo) string {
	var n, all uint64
	for _, l := range lines {
		all += l.Messages
		if l.Line == "answer" {
			n += l.Messages
		}
	}
	return fmt.Sprintf("%s (%.4g %%)", count(n, "message"), 100*float64(n)/float64(max(all, 1)))
}

// fillText counts the messages that repairs took from each source.
func fillText(fills []store.Fill) string {
	messages := map[string]uint64{}
	for _, f := range fills {
		messages[f.Source] += uint64(f.LastSeq-f.FirstSeq) + 1
	}
	var parts []string
	for _, source := range slices.Sorted(maps.Keys(messages)) {
		parts = append(parts, count(messages[source], "message")+" from "+source)
	}
	return strings.Join(parts, ", ")
}

func nodeText(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// covered is how many seconds of a minute a session spans, at least one.
func covered(minute time.Time, first, last *time.Time) float64 {
	from, to := minute, minute.Add(time.Minute)
	if first != nil && first.After(from) {
		from = *first
	}
	if last != nil && last.Before(to) {
		to = *last
	}
	return max(to.Sub(from).Seconds(), 1)
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
