package export

import (
	"io"
	"slices"

	"github.com/moldtape/moldtape/moldcast/ordered"
)

type cellType int

const (
	unsigned cellType = iota
	signed            // Differences of sizes must not wrap around in pandas.
	instant
	dollars // always optional
	symbol
	word
)

type column struct {
	name     string
	cell     cellType
	number   int  // the index in row.numbers
	optional bool // The number 0 is null.
}

func columnsOf(what What) []column {
	first := []column{{"seq", unsigned, 0, false}, {"time", instant, 1, false}}
	name := column{name: "symbol", cell: symbol}
	sides := []column{
		{"bid_price", dollars, 3, true}, {"bid_size", signed, 4, false},
		{"ask_price", dollars, 5, true}, {"ask_size", signed, 6, false}, {name: "status", cell: word},
	}
	switch what {
	case Trades:
		return slices.Concat(first, []column{
			{"arrival", instant, 2, false}, name, {"price", dollars, 3, true},
			{"size", signed, 4, false}, {"id", unsigned, 5, false}, {name: "kind", cell: word},
		})
	case Quotes:
		return slices.Concat(first, []column{{"arrival", instant, 2, true}, name}, sides)
	}
	return slices.Concat(first, []column{name, {"level", signed, 2, false}}, sides)
}

// A format writes a file in parts. Its close does not close the file.
type format interface {
	partRows() int
	newEncoder() encoder
	close() error
}

// An encoder encodes a part on any core, and later commits it to the file. Then it is used again.
type encoder interface {
	encode([]row) error
	commit() error
}

// A table encodes its rows on all cores. The parts have a fixed size, so the file is always the same.
type table struct {
	format  format
	current *part
	pending ordered.Queue[*part]
	err     error // the first one
}

type part struct {
	rows    []row
	encoder encoder
	err     error
}

func newTable(w io.Writer, cfg TableConfig, workers int) *table {
	const maxWorkers = 8 // The books cannot keep more busy, and each costs memory.
	t := &table{pending: ordered.Queue[*part]{Workers: min(workers, maxWorkers)}}
	if cfg.Format == CSV {
		t.format = newCSV(w, columnsOf(cfg.What))
	} else {
		t.format = newParquet(w, columnsOf(cfg.What))
	}
	t.current = t.newPart()
	return t
}

func (t *table) newPart() *part {
	return &part{rows: make([]row, 0, t.format.partRows()), encoder: t.format.newEncoder()}
}

func (t *table) add(r row) {
	p := t.current
	p.rows = append(p.rows, r)
	if len(p.rows) < cap(p.rows) {
		return
	}
	t.pending.Go(p.encode)
	if t.pending.Full() || t.pending.Ready() {
		t.current = t.commitOldest()
	} else {
		t.current = t.newPart()
	}
}

func (p *part) encode() *part {
	p.err = p.encoder.encode(p.rows)
	p.rows = p.rows[:0]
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
