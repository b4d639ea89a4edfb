package inspect

import (
	"context"
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// Rows reads the selected messages of one type as the rows of a table, for `export --what messages`. It uses the machinery
// of Cat with an output that prints nothing, so both select the same messages. See [fields.Table] for the columns.
type Rows struct {
	Columns   []fields.Column
	Undecoded uint64 // the selected messages so far that have no row, because they cannot be decoded

	input *input        // reads and filters the messages, and passes each to its function visit
	table *fields.Table // turns a message into rows
}

// OpenRows finds the columns of the one type in cfg.Types. It ignores cfg.JSON and cfg.Zone.
// The error for wrong types or symbols is a UsageError.
func OpenRows(v *store.View, cfg CatConfig) (*Rows, error) {
	c, err := newInput(v, cfg, &output{to: io.Discard})
	if err != nil {
		return nil, err
	}
	table, err := fields.NewTable(c.selector)
	if err != nil {
		return nil, UsageError{err}
	}
	return &Rows{Columns: table.Columns, input: c, table: table}, nil
}

// Each calls visit for each row, and may be called once. A row has a value for each column, and
// is valid only during the call. An error of visit ends the reading, and is returned.
//
// Each gives the same notes as Cat, but passes each hole (a range that the recording lacks) to atHole.
// If that returns no error, Each continues, and at the end returns an error that wraps ErrIncomplete.
func (r *Rows) Each(ctx context.Context, atHole func(moldcast.Hole) error, visit func(row []fields.Value) error) error {
	c := r.input
	var hasRow bool
	visitUnlessFailed := func(row []fields.Value) {
		hasRow = true
		if c.out.err == nil {
			c.out.err = visit(row) // The Cat stops when its output has an error, so errors are stored there.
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
