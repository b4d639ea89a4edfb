package inspect

import (
	"context"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// Rows are the selected messages of one type as a table. See [fields.Table] for its shape.
type Rows struct {
	Columns   []fields.Column
	Undecoded uint64 // the selected messages so far that have no row

	cat   *cat
	table *fields.Table
}

// OpenRows finds the columns of the one type in cfg.Types. It ignores cfg.JSON and cfg.Zone.
// The error for wrong types or symbols is a UsageError.
func OpenRows(v *store.View, cfg CatConfig) (*Rows, error) {
	c, err := newCat(v, cfg, &output{to: io.Discard})
	if err != nil {
		return nil, err
	}
	table, err := fields.NewTable(c.selector)
	if err != nil {
		return nil, UsageError{err}
	}
	return &Rows{Columns: table.Columns, cat: c, table: table}, nil
}

// Each calls visit for each row, and may be called once. A row has a value for each column, and
// is valid only during the call. An error of visit ends the reading, and is returned.
//
// Each gives the same notes as Cat, but passes each hole to atHole. If that returns no
// error, Each continues, and at the end returns an error that wraps ErrIncomplete.
func (r *Rows) Each(ctx context.Context, atHole func(moldcast.Hole) error, visit func(row []fields.Value) error) error {
	c := r.cat
	var hasRow bool
	visitUnlessFailed := func(row []fields.Value) {
		hasRow = true
		if c.out.err == nil {
			c.out.err = visit(row)
		}
	}
	c.visit = func(m *fields.Message) {
		hasRow = false
		r.table.Rows(m, visitUnlessFailed)
		if !hasRow {
			r.Undecoded++
		}
	}
	c.atHole = func(h moldcast.Hole) { c.out.err = atHole(h) }
	m := Cat{out: c.out}
	if err := m.add(ctx, c); err != nil {
		return err
	}
	return m.Run(ctx)
}
