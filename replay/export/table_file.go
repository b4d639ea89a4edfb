package export

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast/support/ordered"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// This file writes the rows of a table to one CSV or Parquet file. Encoding is slow, so the rows are collected in chunks,
// which are encoded on several cores and then committed to the file in their order.

// A format is CSV or Parquet. chunkRows is its preferred size of a chunk. close finishes the content, but does not close
// the file.
type format interface {
	chunkRows() int
	newEncoder() encoder
	close() error
}

// An encoder encodes one chunk on any core, and later commits it to the file. It is then used for another chunk.
type encoder interface {
	encode(*rows) error
	commit() error
}

// A table is the file that is being written. Its chunks have a fixed number of rows, so the bytes of the file do not depend
// on the number of cores.
type table struct {
	format    format
	chunkRows int
	current   *chunk
	pending   ordered.Queue[*chunk] // the chunks that are being encoded
	err       error                 // the first one
	progress  func(done, total uint64)

	channel     string          // of the next rows, if the table has that column
	isContinued bool            // the next TablePart is of that channel too
	bars        map[barKey]*bar // the unfinished rows of the table Bars; a bar may have trades of two TableParts
}

// A chunk is a run of rows together with their encoder.
type chunk struct {
	rows    rows
	encoder encoder
	err     error
}

// A schema is what a file says about its rows.
type schema struct {
	columns []column
	clock   books.Clock // the venue's times or arrival; only Parquet has a place to store it

	messages messageRow // the buffer for a row of the table Messages, which grows with the columns
}

// A TablePart is what one recording contributes to a table. FromBooks and FromMessages prepare it, and WriteTable reads its
// rows.
type TablePart struct {
	Config TableConfig
	Books  *books.Recording // nil for Messages
	Report TableReport      // WriteTable completes it.

	ref        store.Ref                           // names the recording
	workers    int                                 // cores that may encode
	addColumns func(*schema)                       // is called for all parts before the first row
	write      func(context.Context, *table) error // adds the rows
}

// WriteTable writes one or more parts into one file, one after the other. The file gets its name
// only when it is complete. The error wraps books.ErrNoSymbol if no part has any of the symbols.
// The progress is that of the books of each part, and may be nil.
func WriteTable(ctx context.Context, progress func(done, total uint64), parts ...*TablePart) error {
	first := parts[0]
	out, err := first.Config.Files.CreateCompressed(first.Config.File)
	if err != nil {
		return err
	}
	defer out.Discard()
	t := newTable(out.Writer, first.Config.Format, schemaOf(parts), first.workers)
	t.progress = progress
	for i, p := range parts {
		if p.Config.HasChannel {
			t.channel = p.ref.Channel
		}
		t.isContinued = i+1 < len(parts) && parts[i+1].ref.Channel == p.ref.Channel
		if err := p.write(ctx, t); err != nil {
			return fmt.Errorf("%v: %w", p.ref, err)
		}
	}
	symbols := first.Config.Symbols
	hasSymbol := func(p *TablePart) bool { return len(p.Report.Unknown) < len(symbols) } // Unknown lists those that p lacks.
	if len(symbols) > 0 && !slices.ContainsFunc(parts, hasSymbol) {
		return fmt.Errorf("%w %q up to the end of the range", books.ErrNoSymbol, strings.Join(symbols, ","))
	}
	if err := t.close(); err != nil {
		return err
	}
	return out.Commit()
}

// ColumnsOf returns the names and types of the columns that WriteTable gives some parts.
func ColumnsOf(parts []*TablePart) (columns []string) {
	for _, c := range schemaOf(parts).columns {
		columns = append(columns, c.name+" "+cellNames[c.cell])
	}
	return columns
}

func schemaOf(parts []*TablePart) *schema {
	s := &schema{clock: parts[0].Report.Clock}
	for _, p := range parts {
		p.addColumns(s)
	}
	if parts[0].Config.HasChannel {
		s.columns = slices.Concat([]column{channelColumn}, s.columns)
	}
	return s
}

func newTable(w io.Writer, f capfile.Format, s *schema, workers int) *table {
	const (
		maxWorkers = 8        // The books cannot keep more workers busy, and each costs memory.
		maxCells   = 10 << 17 // A wide table has fewer rows in a chunk.
	)
	t := &table{bars: map[barKey]*bar{}, pending: ordered.Queue[*chunk]{Workers: min(workers, maxWorkers)}}
	if f == CSV {
		t.format = newCSV(w, s.columns)
	} else {
		t.format = newParquet(w, s)
	}
	t.chunkRows = min(t.format.chunkRows(), maxCells/len(s.columns))
	t.current = &chunk{encoder: t.format.newEncoder()}
	return t
}

func (t *table) add(r row) { addCells(t, r.numbers, r.texts) }

// addCells copies a row into the current chunk. When that is full, it is passed on to be encoded, and a finished chunk
// is committed and reused if there is one.
func addCells[T string | []byte](t *table, numbers []int64, texts []T) {
	p := t.current
	addRow(&p.rows, t.channel, numbers, texts)
	if p.rows.count < t.chunkRows {
		return
	}
	full := p.rows // newLike needs its sizes below, when p belongs to another core.
	t.pending.Go(p.encode)
	if t.pending.Full() || t.pending.Ready() {
		t.current = t.commitOldest()
	} else {
		t.current = &chunk{rows: full.newLike(), encoder: t.format.newEncoder()}
	}
}

func (p *chunk) encode() *chunk {
	p.err = p.encoder.encode(&p.rows)
	p.rows.clear()
	return p
}

// commitOldest waits until the oldest pending chunk is encoded, and writes it. It returns the chunk for reuse.
func (t *table) commitOldest() *chunk {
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
