package export

import (
	"io"

	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/replay/books"
)

// A format writes a file in parts. Its close does not close the file.
type format interface {
	partRows() int
	newEncoder() encoder
	close() error
}

// An encoder encodes a part on any core, and later commits it to the file. Then it is used again.
type encoder interface {
	encode(*rows) error
	commit() error
}

// A table encodes its rows on all cores. The parts have a fixed size, so the file is always the same.
type table struct {
	format   format
	partRows int
	current  *part
	pending  ordered.Queue[*part]
	err      error // the first one
}

type part struct {
	rows    rows
	encoder encoder
	err     error
}

// A schema is what a file says about its rows.
type schema struct {
	columns []column
	clock   books.Clock // CSV has no place for it.
}

// writeTable writes the rows that fill adds. The file gets its name only when it is complete.
func writeTable(cfg TableConfig, s schema, workers int, fill func(*table) error) error {
	out, err := capfile.CreateCompressed(cfg.File, cfg.Stdout)
	if err != nil {
		return err
	}
	defer out.Discard()
	t := newTable(out.Writer, cfg.Format, s, workers)
	if err := fill(t); err != nil {
		return err
	}
	if err := t.close(); err != nil {
		return err
	}
	return out.Commit()
}

func newTable(w io.Writer, f capfile.Format, s schema, workers int) *table {
	const (
		maxWorkers = 8        // The books cannot keep more busy, and each costs memory.
		maxCells   = 10 << 17 // A wide table has fewer rows in a part.
	)
	t := &table{pending: ordered.Queue[*part]{Workers: min(workers, maxWorkers)}}
	if f == CSV {
		t.format = newCSV(w, s.columns)
	} else {
		t.format = newParquet(w, s)
	}
	t.partRows = min(t.format.partRows(), maxCells/len(s.columns))
	t.current = &part{encoder: t.format.newEncoder()}
	return t
}

// add copies the cells of r.
func (t *table) add(r row) {
	p := t.current
	p.rows.add(r)
	if p.rows.count < t.partRows {
		return
	}
	written := p.rows // From here on, p belongs to another core.
	t.pending.Go(p.encode)
	if t.pending.Full() || t.pending.Ready() {
		t.current = t.commitOldest()
	} else {
		t.current = &part{rows: written.newLike(), encoder: t.format.newEncoder()}
	}
}

func (p *part) encode() *part {
	p.err = p.encoder.encode(&p.rows)
	p.rows.clear()
	return p
}

func (t *table) commitOldest() *part {
	p := t.pending.Next()
	if t.err == nil {
		t.err = p.err
	}
	if t.err == nil {
		t.err = p.encoder.commit()
	}
	return p
}

func (t *table) close() error {
	t.pending.Go(t.current.encode)
	for t.pending.Len() > 0 {
		t.commitOldest()
	}
	if t.err != nil {
		return t.err
	}
	return t.format.close()
}
