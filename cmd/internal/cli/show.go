package cli

import (
	"cmp"
	"encoding/json"
	"io"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/cmd/internal/results"
	"github.com/moldtape/moldtape/cmd/internal/status"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

func (e *env) printOverview(w io.Writer, d showReport) {
	t := term.NewTable(w)
	defer t.Flush()
	t.Row("recording", d.Ref())
	t.Row("state", d.State)
	t.Row("verdict", d.Verdict)
	t.Rowf("time", "%s to %s (%v)", e.zone.Exact(d.FirstTime), e.zone.Exact(d.LastTime), e.zone)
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
		t.Row("note", results.RawCaveat)
	} else {
		t.Rowf("from answers", "%s (%.4g %%)", term.Count(answers, "message"), 100*float64(answers)/float64(max(all, 1)))
	}
	if len(d.FillList) > 0 {
		t.Row("repaired", report.DescribeFills(d.FillList))
	}
	if d.Holes > 0 {
		t.Rowf("missing", "%s in %s", term.Count(d.Missing, "message"), term.Count(d.Holes, "hole"))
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
		t.Rowf("on hold", "%s (%s, %s)", d.Hold.Reason, d.Hold.By, e.zone.Time(&d.Hold.Time))
	}
	printSender(t, d.Provenance)
	printFeed(t, d.Feed)
	for i, group := range d.Groups {
		t.Row("line "+moldcast.LineName(i), group)
	}
}

func (e *env) printLists(w io.Writer, d report.Detail) {
	printList(w, "holes\nFIRST\tLAST\tREASON\tRECORDED", d.HoleList, func(t term.Table, h moldcast.Hole) {
		t.Row(h.Range.First, h.Range.Next-1, h.Reason, e.zone.Time(h.Time.TimeOrNil()))
	})
	e.printOrigins(w, d)
	printList(w, "segments\nSEGMENT\tFIRST\tLAST\tBLOCKS\tMESSAGES\tSIZE\tNODE\tSEALED\tCLOCK\tNOTE", d.SegmentList, func(t term.Table, s report.SegmentInfo) {
		if s.Moved {
			s.Fault = cmp.Or(s.Fault, "only in the bucket")
		}
		t.Row(s.Segment, s.FirstSeq, s.LastSeq, s.Blocks, term.Comma(s.Messages), term.Bytes(s.BytesDisk), cmp.Or(s.Node, "-"), e.zone.Time(s.SealedAt), s.Clock, s.Fault)
	})
	printList(w, "snapshots\nSEQ\tBYTES\tSTORED\tSHA-256", d.SnapshotList, e.snapshotRow)
	printList(w, "messages stored from each line\nLINE\tPACKETS\tMESSAGES\tSIZE\tUNSEQUENCED", d.Lines, func(t term.Table, l report.LineInfo) {
		t.Row(l.Line, term.Comma(l.Pieces), term.Comma(l.Messages), term.Bytes(l.Bytes), term.Comma(l.Unsequenced))
	})
	printList(w, "captures\nBEGAN\tUNTIL\tNODE\tLINE\tPACKETS\tMISSED MESSAGES\tFIRST\tSKEW 99%\tDISORDER MAX", d.CaptureList, e.captureRows)
	rateRow := func(t term.Table, r report.Rate) {
		t.Row(e.zone.Time(&r.Time), term.Comma(r.Messages), term.Bytes(r.Bytes))
	}
	printList(w, "busiest seconds\nSECOND\tMESSAGES\tSIZE", d.Busiest, rateRow)
	printList(w, "minutes\nMINUTE\tMESSAGES\tSIZE", d.Rates, rateRow)
}

// captureRows adds a row for each line of a capture.
func (e *env) captureRows(t term.Table, c store.CaptureInfo) {
	var stats capture.CaptureStats
	_ = json.Unmarshal(c.Stats, &stats) // Unreadable counters are left out.
	for _, l := range stats.Lines {
		t.Row(e.zone.Time(&c.Began), e.zone.Time(&c.Until), cmp.Or(c.Node, "-"), l.Line, term.Comma(l.Packets),
			status.LossText(l), status.FirstText(l), term.Seconds(l.Skew.P99), l.Disorder.Max)
	}
}

// printList writes a heading and the first rows of a list. It omits an empty list.
func printList[T any](w io.Writer, heading string, list []T, addRows func(term.Table, T)) {
	const most = 40
	if len(list) == 0 {
		return
	}
	t := term.NewTable(w, "\n"+heading)
	for _, item := range list[:min(len(list), most)] {
		addRows(t, item)
	}
	t.Flush()
	if len(list) > most {
		term.Fprintf(w, "… and %d more; --json lists all\n", len(list)-most)
	}
}
