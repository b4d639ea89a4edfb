package export

import (
	"io"
	"slices"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress/zstd"
)

// A parquetFile is the format that writes a table as Parquet, with one row group for each chunk of rows. It uses only what
// all readers know: pages of version 1, plain values, and dictionaries for text. fastparquet, for example, reads delta
// encoding wrongly, and reports no error.
type parquetFile struct {
	writer  *parquet.GenericWriter[any]
	columns []column
}

func newParquet(w io.Writer, s *schema) *parquetFile {
	root := orderedGroup{Group: parquet.Group{}}
	for _, c := range s.columns {
		root.Group[c.name] = c.node()
		// The library makes a Field only from a Group, so each column passes through a Group of its own.
		root.fields = append(root.fields, parquet.Group{c.name: c.node()}.Fields()...)
	}
	compression := parquet.Compression(&zstd.Codec{Level: zstd.SpeedFastest})
	clock := parquet.KeyValueMetadata("clock", string(s.clock)) // whether the table goes by the venue's times or by arrival
	writer := parquet.NewGenericWriter[any](w, parquet.NewSchema("row", root), compression, clock, parquet.DataPageVersion(1))
	return &parquetFile{writer, s.columns}
}

// orderedGroup keeps the order of its fields. A Group sorts them by name.
type orderedGroup struct {
	parquet.Group
	fields []parquet.Field
}

func (g orderedGroup) Fields() []parquet.Field { return g.fields }

// node returns the Parquet type of a column.
func (c column) node() (n parquet.Node) {
	switch c.cell {
	case unsigned:
		n = parquet.Uint(64)
	case signed:
		n = parquet.Int(64)
	case instant: // Times are UTC, but name no zone, because DuckDB cuts times with a zone to microseconds.
		const hasZone = false
		n = parquet.TimestampAdjusted(parquet.Nanosecond, hasZone)
	case double:
		n = parquet.Leaf(parquet.DoubleType)
	case uniqueText:
		n = parquet.Encoded(parquet.String(), &parquet.Plain)
	default:
		n = parquet.Encoded(parquet.String(), &parquet.RLEDictionary)
	}
	if c.optional {
		return parquet.Optional(n)
	}
	return n
}

func (f *parquetFile) chunkRows() int { return 1 << 17 }
func (f *parquetFile) close() error   { return f.writer.Close() }

func (f *parquetFile) newEncoder() encoder {
	return &rowGroup{writer: f.writer.BeginRowGroup(), columns: f.columns}
}

// A rowGroup is the encoder of a parquetFile. Several of them compress their rows at the same time.
type rowGroup struct {
	writer  *parquet.ConcurrentRowGroupWriter
	columns []column
	values  []parquet.Value
}

func (g *rowGroup) encode(rs *rows) error {
	const cachedRows = 1 << 10 // So many rows stay in the CPU cache while each of their columns is read.
	for first := 0; first < rs.count; first += cachedRows {
		n := min(cachedRows, rs.count-first)
		g.values = slices.Grow(g.values[:0], n)[:n]
		for i, w := range g.writer.ColumnWriters() {
			g.setValues(rs, first, i)
			if _, err := w.WriteRowValues(g.values); err != nil {
				return err
			}
		}
	}
	return g.writer.Flush()
}

// setValues fills g.values with the cells of the column with this index, from the row first on.
func (g *rowGroup) setValues(rs *rows, first, index int) {
	const notRepeated = 0 // Parquet's repetition level
	c := &g.columns[index]
	defined := 0 // its definition level for a value that is not null
	if c.optional {
		defined = 1
	}
	for i := range g.values {
		switch row := first + i; {
		case c.optional && rs.isNull(row, c):
			g.values[i] = parquet.NullValue()
		case c.isText():
			g.values[i] = parquet.ByteArrayValue(rs.text(row, c)).Level(notRepeated, defined, index)
		case c.cell == double:
			g.values[i] = parquet.DoubleValue(rs.double(row, c)).Level(notRepeated, defined, index)
		default:
			g.values[i] = parquet.Int64Value(rs.number(row, c)).Level(notRepeated, defined, index)
		}
	}
}

func (g *rowGroup) commit() error {
	_, err := g.writer.Commit()
	return err
}
