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
	progress func(done, total uint64)

	channel     string          // of the next rows
	isContinued bool            // the next part is of that channel too
	bars        map[barKey]*bar // the unfinished ones; a bar may have trades of two takes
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

	messages messageRow // of the table Messages
}

// A TablePart has the rows of one span; see FromBooks and FromMessages.
type TablePart struct {
	Config TableConfig
	Books  *books.Recording // nil for Messages
	Report TableReport      // WriteTable completes it.

	ref        store.Ref
	workers    int
	addColumns func(*schema)
	write      func(context.Context, *table) error
}

// WriteTable writes one or more parts into one file, one after the other. The file gets its name
// only when it is complete. The error wraps books.ErrNoSymbol if no part has any of the symbols.
// The progress is that of the books of each part, and may be nil.
func WriteTable(ctx context.Context, progress func(done, total uint64), parts ...*TablePart) error {
	first := parts[0]
	out, err := capfile.CreateCompressed(first.Config.File, first.Config.Stdout)
	if err != nil {
		return err
	}
	defer out.Discard()
	t := newTable(out.Writer, first.Config.Format, schemaOf(parts), first.workers)
	t.progress = progress
	for i, p := range parts {
		t.channel = p.ref.Channel
		t.isContinued = i+1 < len(parts) && parts[i+1].ref.Channel == t.channel
		if err := p.write(ctx, t); err != nil {
			return fmt.Errorf("%v: %w", p.ref, err)
		}
	}
	symbols := first.Config.Symbols
	hasSymbol := func(p *TablePart) bool { return len(p.Report.Unknown) < len(symbols) }
	if len(symbols) > 0 && !slices.ContainsFunc(parts, hasSymbol) {
		return fmt.Errorf("%w %q up to the end of the range", books.ErrNoSymbol, strings.Join(symbols, ","))
	}
	if err := t.close(); err != nil {
		return err
	}
	return out.Commit()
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
		maxWorkers = 8        // The books cannot keep more busy, and each costs memory.
		maxCells   = 10 << 17 // A wide table has fewer rows in a part.
	)
	t := &table{bars: map[barKey]*bar{}, pending: ordered.Queue[*part]{Workers: min(workers, maxWorkers)}}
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
	p.rows.add(t.channel, r)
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
