package export

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

// MessageTable writes the table Messages, which needs no books. It ignores cfg.From and cfg.To.
// The error for a wrong type or symbol is an inspect.UsageError.
func MessageTable(ctx context.Context, v *store.View, cfg TableConfig) (TableReport, error) {
	report := newTableReport(v.Ref(), books.Arrival, cfg)
	held := cfg.Range.Intersect(v.Extent())
	messages, err := inspect.OpenRows(v, inspect.CatConfig{
		Range: held, Symbols: cfg.Symbols, Types: []string{cfg.Type}, Schemas: cfg.Schemas, Notef: cfg.Notef,
	})
	if err != nil {
		return report, err
	}
	noteHole := func(h moldcast.Hole) error {
		if err := report.noteHole(h, cfg.AllowHoles, "leaves it out"); err != nil {
			return fmt.Errorf("%v: %w", v.Ref(), err)
		}
		return nil
	}
	for _, outside := range []moldcast.Range{{First: cfg.Range.First, Next: held.First}, {First: held.Next, Next: cfg.Range.Next}} {
		if err := noteHole(moldcast.Hole{Range: outside, Reason: moldcast.NotCaptured}); err != nil {
			return report, err
		}
	}
	cells := newMessageRow(messages.Columns)
	err = writeTable(cfg, schema{cells.columns, books.Arrival}, v.Archive().Workers(), func(t *table) error {
		err := messages.Each(ctx, noteHole, func(values []fields.Value) error {
			cells.set(values)
			t.add(cells.row)
			report.Rows++
			return t.err
		})
		if report.Rows == 0 && messages.Undecoded > 0 {
			return fmt.Errorf("%v: none of the %d messages of this type can be decoded; `moldtape cat --type` prints their bytes", v.Ref(), messages.Undecoded)
		}
		if errors.Is(err, inspect.ErrIncomplete) { // The holes are allowed.
			return nil
		}
		return err
	})
	report.Undecoded = messages.Undecoded
	return report, err
}

var cellTypes = [...]cellType{
	fields.Unsigned: unsigned, fields.Signed: signed, fields.Decimal: double, fields.Text: text, fields.Instant: instant,
}

// A messageRow turns the values of a message into cells. Any field may be null, and 0 is a value.
// So each number is followed by one that says whether it is present.
type messageRow struct {
	columns []column
	row     row
}

func newMessageRow(columns []fields.Column) *messageRow {
	m := new(messageRow)
	for _, field := range columns {
		c := column{name: printable(field.Name), cell: cellTypes[field.Type], optional: true}
		if c.isText() {
			c.index = len(m.row.texts)
			m.row.texts = append(m.row.texts, "")
		} else {
			c.index = len(m.row.numbers)
			c.presence = c.index + 1
			m.row.numbers = append(m.row.numbers, 0, 0)
		}
		m.columns = append(m.columns, c)
	}
	return m
}

func (m *messageRow) set(values []fields.Value) {
	clear(m.row.numbers)
	clear(m.row.texts)
	for i := range values {
		switch v, c := &values[i], &m.columns[i]; v.Type {
		case fields.Text:
			m.row.texts[c.index] = printable(string(v.Text))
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
	m.row.numbers[c.index] = n
	m.row.numbers[c.presence] = 1
}

// printable escapes a text as Go does, if it could harm a terminal. DuckDB refuses a whole file for invalid UTF-8.
func printable(s string) string {
	isHarmful := func(r rune) bool { return r == utf8.RuneError || !strconv.IsPrint(r) }
	if !strings.ContainsFunc(s, isHarmful) {
		return s
	}
	quoted := strconv.Quote(s)
	return quoted[1 : len(quoted)-1]
}
