package cli

import (
	"fmt"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

// The commands book, show and export all build order books from a recording. This file has what they share: the progress
// bar, the notes on what makes a book inexact, and the advice after a wrong time or symbol.

// withBooks opens the books of a recording, and shows a progress bar with the title bar while use runs.
func (e *env) withBooks(v *store.View, bar string, use func(*books.Recording) error) error {
	rec, err := e.cfg.Opener.Open(v)
	if err != nil {
		return err
	}
	var endBar func()
	rec.Progress, endBar = term.Bar(e.stderr, bar)
	err = use(rec)
	endBar()
	e.noteBooks(rec)
	return err
}

// noteBooks prints what the building of the books has assumed or failed to do. Call it after the books were used.
func (e *env) noteBooks(rec *books.Recording) {
	if rec.IgnoredHalt {
		e.remarkf("%v: an operational halt of another market is ignored; a recording counts as Nasdaq's unless its name has BX or PSX", rec.Ref())
	}
	if rec.AssumedDepth > 0 { // A CME book had no definition, so its number of levels was guessed.
		e.remarkf("%v: "+books.DepthNote, rec.Ref(), rec.AssumedDepth)
	}
	if rec.NotStored != nil { // A checkpoint saves the books at one time, so that a later run can begin there.
		e.remarkf("moldtape: %v: a checkpoint could not be stored, so the next run will be slow too: %v", rec.Ref(), rec.NotStored)
	}
}

// noteUntimed warns if arrival times are selected, but the recording has no measured ones.
func (e *env) noteUntimed(v *store.View, clock books.Clock) {
	if clock == books.Arrival {
		inspect.NoteUntimed(v, e.remarkf)
	}
}

// suggestTimes adds the times that a recording covers to the error about a time outside it. The usual cause is the time
// zone.
func suggestTimes(zone term.Zone, err error, rec *books.Recording) error {
	first, last := rec.Span()
	err = fmt.Errorf("%w; the messages are from %s to %s (%v)", err, zone.Exact(new(first.Time())), zone.Exact(new(last.Time())), zone)
	// A user often types the venue's time of day, so the advice names New York.
	if venue := fields.NewYork().String(); zone.String() != venue {
		return fmt.Errorf("%w; for the venue's time of day, add --tz %s", err, venue)
	}
	return err
}

func suggestSymbols(err error, similar []string) error {
	if len(similar) == 0 {
		return err
	}
	return fmt.Errorf("%w; the nearest symbols are %s", err, term.Some(similar))
}

// ladderRow returns the cells SIZE, BID, ASK and SIZE for level i of a book.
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
