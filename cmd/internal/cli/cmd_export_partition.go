package cli

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/export"
	"github.com/moldtape/moldtape/replay/export/partition"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/span"
)

// This file is "moldtape export --partition". Package partition keeps the folder one table. This file says which flags define
// that table, and writes the spans of each date into it. If one channel fails, its date stays as it was.

// checkPartition finds the wrong usage that needs no recording to be seen.
func (c *exportCommand) checkPartition(names []string) error {
	const folderIfUnclear = true
	isNoDate := func(name string) bool { return !store.MeansDate(wordOf(name)) }
	isFolder := c.isFolder(folderIfUnclear)
	folder := c.Output
	if !isFolder {
		folder = filepath.Dir(c.Output)
	}
	switch {
	case !c.Partition && c.Output != "-" && partition.HoldsTable(folder):
		return usagef("-o: %s holds a table of dates, which other files would spoil; want --partition, or another folder", folder)
	case !c.Partition:
		return nil
	case slices.ContainsFunc(names, isNoDate):
		return errWantDates
	case !isFolder:
		return usagef("--partition: want -o DIR/")
	}
	return partition.Check(c.Output, c.definition())
}

var errWantDates = usagef("--partition replaces the files of a date, which has all takes; want dates, such as itch/2026-12-23")

// definition returns what the flags say about the table. It leaves out the defaults, so that naming one changes nothing.
func (c *exportCommand) definition() partition.Definition {
	flags := []string{"--what", c.What, "--format", string(c.format)}
	add := func(name string, value any, isSet bool) {
		if isSet {
			flags = append(flags, name, term.ShellWord(fmt.Sprint(value)))
		}
	}
	what := export.What(c.What)
	depth := c.tableConfig(&output{}).Depth
	add("--type", c.Type, c.Type != "")
	add("--symbol", strings.Join(c.Symbols, ","), c.Symbols != nil)
	add("--every", c.Every, c.Every != 0 && c.Every != what.DefaultEvery())
	add("--depth", depth, depth != defaultDepth)
	add("--market-depth", c.cfg.Defaults.MarketDepth, c.cfg.Defaults.MarketDepth != 0)
	add("--clock", c.Clock, books.Clock(c.Clock) == books.Arrival && what != export.Messages)
	add("--from-seq", c.FromSeq, c.FromSeq != 0)
	add("--to-seq", c.ToSeq, c.ToSeq != 0)
	add("--from-time", c.lasting(c.FromTime), c.FromTime.IsSet())
	add("--to-time", c.lasting(c.ToTime.Time), c.ToTime.IsSet())
	isZoned := func(t span.Time) bool { return t.NeedsZone() && t.IsTimeOfDay() }
	add("--tz", c.zone, isZoned(c.FromTime) || isZoned(c.ToTime.Time))
	return partition.Definition{File: c.What + "." + string(c.format), Flags: strings.Join(flags, " "), HasFixedColumns: what != export.Messages}
}

// lasting returns a typed time in a form that means the same tomorrow, which 'yesterday 09:30' does not.
func (c *exportCommand) lasting(t span.Time) string {
	if t.IsTimeOfDay() {
		return t.String()
	}
	return t.At(c.zone.Now()).UTC().Format(time.RFC3339Nano)
}

// writeDates writes the spans into the table, one date after the other.
func (c *exportCommand) writeDates(ctx context.Context, names []string, spans []span.Span) error {
	definition := c.definition()
	byDate := map[string][]span.Span{}
	for _, s := range spans {
		if !s.HasDay() { // A session may be called today.
			return errWantDates
		}
		if !s.History.On(s.Day.Date).IsSet() {
			definition.Zone = c.zone.String()
		}
		byDate[s.Day.Date] = append(byDate[s.Day.Date], s)
	}
	table, err := partition.Open(ctx, c.Output, definition, func() { c.notef("Waiting for another export to %s.", c.Output) })
	if err != nil {
		return err
	}
	defer table.Close()
	defer c.collectResults(len(spans) > 1)() // With --json, several reports form one list.
	var failure error                        // of the last date that has failed
	for _, date := range slices.Sorted(maps.Keys(byDate)) {
		err := c.writeDate(ctx, table, byDate[date], names)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil {
			continue
		}
		if failure != nil {
			c.notef("moldtape: %v", failure)
		}
		failure = fmt.Errorf("%s is not written to %s: %w", date, c.Output, err)
	}
	if live := table.LiveDates(); len(live) > 0 {
		c.notef("note: %s has ONLY A PART of %s, which was exported before its close; export it again afterwards", c.Output, term.Some(live))
	}
	return failure
}

// writeDate writes the spans of one date, and reports on them once readers can see them.
func (c *exportCommand) writeDate(ctx context.Context, table *partition.Table, spans []span.Span, names []string) error {
	date, err := table.Begin(spans[0].Day.Date)
	if err != nil {
		return err
	}
	defer date.Discard()
	var outputs []*output // one for each channel
	for _, s := range spans {
		i := slices.IndexFunc(outputs, func(o *output) bool { return o.spans[0].Channel() == s.Channel() })
		if i < 0 {
			outputs = append(outputs, &output{spans: []span.Span{s}})
		} else {
			outputs[i].spans = append(outputs[i].spans, s)
		}
	}
	var written []*writtenTable
	err = forEach(ctx, c.env, outputs, func(o *output) error {
		return date.Write(o.spans[0].Channel(), partition.SourceOf(o.spans, c.zone.Now()), func(file string) ([]string, error) {
			o.file = file
			t, err := c.buildTable(ctx, o)
			if t == nil {
				return nil, err
			}
			written = append(written, t)
			return export.ColumnsOf(t.parts), nil
		})
	})
	if err != nil {
		return err
	}
	if err := date.Commit(); err != nil {
		return err
	}
	for _, t := range written {
		for _, p := range t.parts {
			p.Report.File = date.File(t.spans[0].Channel())
		}
		c.printTables(t)
	}
	isUnnamed := func(channel string) bool {
		return !slices.ContainsFunc(names, func(name string) bool { return namesChannel(name, channel) })
	}
	if kept := slices.DeleteFunc(date.Kept(), isUnnamed); len(kept) > 0 { // They may be pruned, or from another archive.
		const note = "note: %s KEEPS the rows of %s on %s, which have no recording here; if those rows are void, delete their folders, such as %s"
		c.notef(note, c.Output, term.Some(kept), spans[0].Day.Date, filepath.Dir(date.File(kept[0])))
	}
	return nil
}

// namesChannel reports whether a name such as "yesterday" or "cboe/yesterday" includes a channel, which may be a unit.
func namesChannel(name, channel string) bool {
	named, _ := store.SplitName(name)
	return named == "" || strings.HasPrefix(channel+".", named+".")
}
