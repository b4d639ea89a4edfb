package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast/book"
	"github.com/moldtape/moldtape/moldcast/capfile"
	"github.com/moldtape/moldtape/replay/books"
	bookexport "github.com/moldtape/moldtape/replay/books/export"
	"github.com/moldtape/moldtape/store"
)

// TableFlags select a table. The type is exported for the same reason as RangeFlags.
type TableFlags struct {
	What    string        `name:"what" arg:"TABLE" oneof:"trades|quotes|book" help:"trades, quotes (best bid and offer) or book (samples of the levels)."`
	Symbols []string      `name:"symbol" arg:"NAME,…" help:"Write only these symbols."`
	Every   time.Duration `name:"every" range:"1ms..24h" help:"Write samples at this interval. Default: 1s for book, each change for quotes."`
	Depth   *int          `name:"depth" range:"0.." help:"Write this many levels of book, or all for 0. Default: 10."`
}

func (f exportFlags) checkTable(format capfile.Format) error {
	isTable := format == bookexport.CSV || format == bookexport.Parquet
	what := bookexport.What(f.What)
	suffix := filepath.Ext(strings.ToLower(f.Output))
	switch {
	case isTable && what == "":
		return usagef("the format %s is a table; want --what trades, quotes or book", format)
	case !isTable && what != "":
		return usagef("--what: want the format csv or parquet")
	case !isTable && f.Symbols != nil:
		return usagef("--symbol: want --what, and the format csv or parquet")
	case f.Symbols != nil && f.symbols() == nil:
		return usagef("--symbol: want a name, such as AAPL")
	case f.Every != 0 && what != bookexport.Quotes && what != bookexport.Book:
		return usagef("--every: want --what quotes or book")
	case f.Depth != nil && what != bookexport.Book:
		return usagef("--depth: want --what book")
	case isTable && f.Group.IsValid():
		return usagef("--group: want the format pcap or pcapng")
	case format == bookexport.Parquet && (suffix == ".gz" || suffix == ".zst"):
		return usagef("-o %s: Parquet is compressed already; want a name without %s", f.Output, suffix)
	}
	return nil
}

// symbols returns the names in upper case, as both venues send them.
func (f TableFlags) symbols() []string {
	names := strings.Fields(strings.ToUpper(strings.ReplaceAll(strings.Join(f.Symbols, ","), ",", " ")))
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func (e *env) exportTable(ctx context.Context, v *store.View, f exportFlags, format capfile.Format) (err error) {
	cfg := bookexport.Config{
		File: f.Output, Stdout: e.stdout, Format: format, AllowHoles: f.AllowHoles,
		What: bookexport.What(f.What), Symbols: f.symbols(), Every: f.Every, Depth: 10,
	}
	if f.Depth != nil {
		cfg.Depth = *f.Depth
	}
	cfg.Range, err = e.selectRange(RangeFlags{FromSeq: f.FromSeq, ToSeq: f.ToSeq}, v)
	if err != nil {
		return err
	}
	var r bookexport.Report
	err = e.withBooks(v, "export", func(rec *books.Recording) (err error) {
		cfg.From, cfg.To, err = e.selectTimes(ctx, f.RangeFlags, rec, cfg.Range)
		if err != nil {
			return err
		}
		r, err = bookexport.Export(ctx, rec, cfg)
		if errors.Is(err, books.ErrNoSymbol) {
			return suggestSymbols(err, rec.Similar(ctx, cfg.Symbols[0], cfg.To))
		}
		return err
	})
	if errors.Is(err, errNothingSelected) {
		return fmt.Errorf("%w%s", err, f.clockHint(v, byVenue))
	} else if err != nil {
		return err
	}
	e.warnTable(r)
	if r.Rows == 0 {
		e.noteEmpty(f.RangeFlags, v, byVenue)
	}
	if r.Rows == 0 && r.WrongTimes == 0 && (cfg.What == bookexport.Book || cfg.Every > 0) {
		e.notef("%s: no sample lies within the range; choose a shorter --every", r.Recording)
	}
	return e.printResult(r, func(io.Writer) { e.notef("%s  %s  %s, %s", r.Recording, r.What, term.Count(r.Rows, "row"), r.Format) })
}

// warnTable names everything that makes a table less than complete.
func (e *env) warnTable(r bookexport.Report) {
	for _, h := range r.HoleList {
		e.notef("%s: %v is left out", r.Recording, h)
	}
	if r.Degraded > 0 {
		e.notef("%s: DEGRADED books in %s of %s: %s", r.Recording, term.Comma(r.Degraded), term.Count(r.Rows, "row"), r.Fault)
	}
	if len(r.Unknown) > 0 {
		e.notef("%s: no message has named %s", r.Recording, term.Some(r.Unknown))
	}
	if r.Late > 0 {
		e.notef("%s: the times are out of order, so samples lack %s", r.Recording, term.Count(r.Late, "change"))
	}
	if r.Misplaced != 0 {
		e.notef("%s: the venue's times are OUT OF ORDER: message %d %s, and more may follow; %s", r.Recording, r.Misplaced, leftOut, selectBySeq)
	}
	if r.WrongTimes > 0 {
		e.notef("%s: the time of %s is out of order; ranges and samples use the time before it", r.Recording, term.Count(r.WrongTimes, "message"))
	}
	if c := r.Checks; c != (book.Checks{}) {
		e.notef("%s: the checks have found %s, %s, %s and %s", r.Recording, term.Count(c.BadOrders, "unknown or wrong order"),
			term.Count(c.Crossed, "crossed book"), term.Count(c.Malformed, "malformed message"), term.Count(c.UnknownTypes, "unknown message"))
	}
}
