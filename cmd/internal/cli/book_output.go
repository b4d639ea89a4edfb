package cli

import (
	"io"
	"slices"
	"text/tabwriter"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/replay/books"
)

func (e *env) printLook(w io.Writer, l books.Look) {
	const degraded = "DEGRADED: the levels may differ from the venue's"
	t := term.NewTable(w)
	t.Row("recording", l.Recording)
	t.Row("symbol", l.Symbol)
	t.Rowf("time", "%s (%v)", e.zone.Exact(&l.At), e.zone)
	if l.Time != nil {
		t.Rowf("last message", "%d at %s", l.Seq, e.zone.Exact(l.Time))
	}
	if l.Status == book.Degraded {
		t.Row("status", degraded)
		t.Row("reason", l.Fault)
		t.Rowf("remedy", "If another source has the missing messages, run `moldtape repair %s --from SOURCE`.", l.Recording)
		defer term.Fprintf(w, "\n%s\n", degraded) // The first lines may scroll away.
	} else {
		t.Row("status", l.Status)
	}
	t.Flush()
	printLadder(w, l.Bids, l.Asks)
	slices.Reverse(l.Trades)
	printList(w, "last trades, newest first\nTIME\tSEQ\tPRICE\tSIZE\tKIND", l.Trades, func(t term.Table, trade book.Trade) {
		var price any = trade.Price
		if trade.Price == 0 {
			price = "-"
		}
		t.Row(e.zone.Exact(&trade.Time), trade.Seq, price, term.Comma(trade.Size), trade.Kind)
	})
}

func printLadder(w io.Writer, bids, asks []book.Level) {
	term.Fprintln(w)
	if len(bids)+len(asks) == 0 {
		term.Fprintln(w, "The book has no orders at this time. Without --symbol, the command lists the books that have the most.")
		return
	}
	t := term.Table{Writer: tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)}
	defer t.Flush()
	t.Row("SIZE", "BID", "ASK", "SIZE", "") // Only a cell before a tab is aligned.
	for i := range max(len(bids), len(asks)) {
		t.Row(append(ladderRow(bids, asks, i), "")...)
	}
}

func ladderRow(bids, asks []book.Level, i int) []any {
	cells := []any{"-", "-", "-", "-"}
	if i < len(bids) {
		cells[0], cells[1] = term.Comma(bids[i].Size), bids[i].Price
	}
	if i < len(asks) {
		cells[2], cells[3] = asks[i].Price, term.Comma(asks[i].Size)
	}
	return cells
}

func printOverview(w io.Writer, looks []books.Look) {
	term.Fprintf(w, "%s; those with the most levels come first\n", term.Count(len(looks), "symbol"))
	printList(w, "SYMBOL\tSTATUS\tSIZE\tBID\tASK\tSIZE", looks, func(t term.Table, l books.Look) {
		t.Row(append([]any{l.Symbol, l.Status}, ladderRow(l.Bids, l.Asks, 0)...)...)
	})
}
