package export

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/escape"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

// FromMessages prepares the table Messages, which has one column for each field of one message type. Package inspect
// decodes the messages, so no order books are needed. The columns are not fixed: they come from the recording's protocol,
// and a file with several recordings has those of all of them.
//
// It ignores cfg.From and cfg.To. The error for a wrong type or symbol is an inspect.UsageError.
func FromMessages(v *store.View, cfg TableConfig) (*TablePart, error) {
	held := cfg.Range.Intersect(v.Extent())
	// An export has one receiver for both the important notes and the lesser remarks.
	selection := inspect.CatConfig{Range: held, Symbols: cfg.Symbols, Types: []string{cfg.Type}, Schemas: cfg.Schemas, Notef: cfg.Notef, Remarkf: cfg.Notef}
	if cfg.ReservesChannel { // Other channels are exported too, so some of the symbols may be meant for other feeds.
		selection.Channel = v.Ref().Channel
	}
	messages, err := inspect.OpenRows(v, selection)
	if err != nil {
		return nil, err
	}
	p := &TablePart{Config: cfg, ref: v.Ref(), workers: v.Archive().Workers(), Report: newTableReport(v.Ref(), books.Arrival, cfg)}
	w := &messageWriter{part: p, held: held, messages: messages}
	p.addColumns, p.write = w.addColumns, w.write
	return p, nil
}

// A messageWriter writes the rows of one recording.
type messageWriter struct {
	part     *TablePart
	held     moldcast.Range // the part of the requested range that lies within the recording
	messages *inspect.Rows
	cells    *messageRow // the buffer for a row, which all recordings of the file share
	columns  []column    // one for each of messages.Columns
}

// addColumns adds the fields of this recording's messages to the file's schema.
func (w *messageWriter) addColumns(s *schema) {
	w.cells = &s.messages
	w.columns = nil // ColumnsOf may have built a schema before.
	for _, field := range w.messages.Columns {
		isChannel := w.part.Config.ReservesChannel && strings.EqualFold(field.Name, channelColumn.name)
		isDate := w.part.Config.ReservesDate && strings.EqualFold(field.Name, "date")
		if isChannel || isDate {
			field.Name += "_" // The name is taken.
		}
		cell := cellTypes[field.Type]
		if field.IsTimeOfDay {
			cell = uniqueText
		}
		w.columns = append(w.columns, s.columnFor(escape.Plain(field.Name), cell))
	}
}

func (w *messageWriter) write(ctx context.Context, t *table) error {
	cfg, report := w.part.Config, &w.part.Report
	// A hole is a range that the recording lacks. It fails the export unless AllowHoles is set. The requested messages
	// before and after the recording are holes too.
	noteHole := func(h moldcast.Hole) error { return report.noteHole(h, cfg.AllowHoles, "leaves it out") }
	for _, outside := range []moldcast.Range{{First: cfg.Range.First, Next: w.held.First}, {First: w.held.Next, Next: cfg.Range.Next}} {
		if err := noteHole(moldcast.Hole{Range: outside, Reason: moldcast.NotCaptured}); err != nil {
			return err
		}
	}
	// The table keeps a failure to write in t.err, which then ends the loop.
	err := w.messages.Each(ctx, noteHole, func(values []fields.Value) error {
		w.cells.set(w.columns, values)
		addCells(t, w.cells.numbers, w.cells.texts)
		report.Rows++
		return t.err
	})
	report.Undecoded = w.messages.Undecoded
	if report.Rows == 0 && report.Undecoded > 0 {
		return fmt.Errorf("none of the %d messages of this type can be decoded; `moldtape cat --type` prints their bytes", report.Undecoded)
	}
	if report.Undecoded > 0 && !cfg.AllowHoles {
		return fmt.Errorf("messages of this type that cannot be decoded: %d; `moldtape cat` prints their bytes, and --allow-holes leaves them out", report.Undecoded)
	}
	if errors.Is(err, inspect.ErrIncomplete) { // It only says that there were holes, which noteHole has allowed.
		return nil
	}
	return err
}

var cellTypes = [...]cellType{
	fields.Unsigned: unsigned, fields.Signed: signed, fields.Decimal: double, fields.Text: text, fields.Instant: instant,
}

// A messageRow turns the values of a message into cells. Any field may be null, and 0 is a valid value. So each number is
// followed by a second one, which is 1 if the field is present. A row has a list of texts and a list of numbers, and a column's
// index and presence are its places in those.
type messageRow struct {
	numbers []int64
	texts   [][]byte
}

// columnFor finds or adds the column of a field. Feeds share a column if the name and the type are the same. If only the
// name is, the new column gets an underscore.
func (s *schema) columnFor(name string, cell cellType) column {
	i := slices.IndexFunc(s.columns, func(c column) bool { return strings.EqualFold(c.name, name) })
	if i >= 0 && cellNames[s.columns[i].cell] == cellNames[cell] {
		return s.columns[i]
	} else if i >= 0 {
		return s.columnFor(name+"_", cell)
	}
	c, r := column{name: name, cell: cell, optional: true}, &s.messages
	if c.isText() {
		c.index = len(r.texts)
		r.texts = append(r.texts, nil)
	} else {
		c.index = len(r.numbers)
		c.presence = c.index + 1
		r.numbers = append(r.numbers, 0, 0)
	}
	s.columns = append(s.columns, c)
	return c
}

// set fills the row with the values of one message. The cells of absent fields, and of other feeds' columns, stay null.
func (m *messageRow) set(columns []column, values []fields.Value) {
	clear(m.numbers)
	clear(m.texts)
	for i := range values {
		switch v, c := &values[i], &columns[i]; v.Type {
		case fields.Text:
			m.texts[c.index] = v.Text
			if slices.ContainsFunc(v.Text, escape.IsUnprintable) { // DuckDB refuses a whole file for invalid UTF-8.
				m.texts[c.index] = []byte(escape.Plain(string(v.Text)))
			}
		case fields.Decimal:
			m.setNumber(c, doubleCell(v.Float()))
		case fields.Instant:
			m.setNumber(c, int64(v.Stamp()))
		case fields.Unsigned, fields.Signed:
			m.setNumber(c, int64(v.Number))
		}
	}
}

func (m *messageRow) setNumber(c *column, n int64) {
	m.numbers[c.index] = n
	m.numbers[c.presence] = 1
}
