package cli

import (
	"cmp"
	"io"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

// printOrigins lists what is in doubt, and the messages that no capture has received.
func (e *env) printOrigins(w io.Writer, d report.Detail) {
	printList(w, "doubts\nDOUBT\tSTATE\tRECORDED", d.Doubts, func(t term.Table, doubt moldcast.Doubt) {
		t.Row(doubt.Describe(), cmp.Or(doubt.State, "open"), e.zone.Time(doubt.Time.TimeOrNil()))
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
		t.Row(f.FirstSeq, last, count, e.zone.Time(&f.Time), cmp.Or(f.By, "-"), f.Source)
	}
	printList(w, "imports\nFIRST\tLAST\tMESSAGES\tTIME\tBY\tFILE", d.ImportList, fillRow)
	printList(w, "repairs\nFIRST\tLAST\tMESSAGES\tTIME\tBY\tSOURCE", d.FillList, fillRow)
}

// printSender names a sender that was not known.
func printSender(t term.Table, p moldcast.Provenance) {
	switch {
	case p.Stranger:
		t.Rowf("sender", "%v, a stranger; the recording does not count as the venue's", p.Sender)
	case p.Substitute.IsValid():
		t.Rowf("sender", "%v, a substitute, has sent some or all of it", p.Substitute)
	}
}
