package export

import "math"

// This file defines how the rows of a table are held in memory until they are encoded as CSV or Parquet. A day has hundreds
// of millions of cells, so they are not boxed in interfaces. A row is just a slice of numbers and a slice of texts, and a
// column says at which index its cell lies, and how to read it.

// A cellType says how to read a cell. The last two types are texts, and the others are numbers.
type cellType int

const (
	unsigned cellType = iota
	signed            // Sizes are signed, so that their differences do not wrap around in pandas.
	instant           // ns since 1970
	double            // The number holds the bits of a float64.
	text              // It comes from the feed or from a schema, so CSV must escape it.
	word              // a text of our own, which needs no escaping
)

var cellNames = [...]string{unsigned: "uint64", signed: "int64", instant: "timestamp", double: "double", text: "string", word: "string"}

// A column describes one column of a table, and where each row has its cell.
type column struct {
	name  string
	cell  cellType
	index int // in row.texts or row.numbers

	// An optional text is null if it is empty. An optional number is null if row.numbers[presence] equals null. Usually
	// presence is the number's own index; a separate one is needed if every value is valid.
	optional bool
	presence int // an index in row.numbers
	null     int64
}

func required(name string, cell cellType, index int) column {
	return column{name: name, cell: cell, index: index}
}

// channelColumn has the index -1, because rows.add stores the channel before the texts of each row.
var channelColumn = required("channel", word, -1)

// optional returns a column in which 0 or the empty text is null.
func optional(name string, cell cellType, index int) column {
	return column{name: name, cell: cell, index: index, optional: true, presence: index}
}

func (c *column) isText() bool { return c.cell == text || c.cell == word }

func doubleCell(f float64) int64 { return int64(math.Float64bits(f)) }

// A row holds the cells of any table. All rows of a table have the same lengths.
type row struct {
	numbers []int64
	texts   []string
}

// rows holds the cells of many rows, one row after another.
type rows struct {
	count   int
	numbers []int64
	texts   []string

	numbersPerRow, textsPerRow int
}

func (rs *rows) add(channel string, r row) {
	rs.count++
	rs.numbers = append(rs.numbers, r.numbers...)
	rs.texts = append(rs.texts, channel)
	rs.texts = append(rs.texts, r.texts...)
	rs.numbersPerRow = len(r.numbers)
	rs.textsPerRow = 1 + len(r.texts)
}

func (rs *rows) clear() { *rs = rows{numbers: rs.numbers[:0], texts: rs.texts[:0]} }

// newLike returns an empty rows with room for as many cells as rs has.
func (rs *rows) newLike() rows {
	return rows{numbers: make([]int64, 0, len(rs.numbers)), texts: make([]string, 0, len(rs.texts))}
}

func (rs *rows) number(i int, c *column) int64 { return rs.numbers[i*rs.numbersPerRow+c.index] }

// text returns the cell of row i in a text column. The 1 skips the channel.
func (rs *rows) text(i int, c *column) string { return rs.texts[i*rs.textsPerRow+1+c.index] }

func (rs *rows) double(i int, c *column) float64 {
	return math.Float64frombits(uint64(rs.number(i, c)))
}

// isNull reports whether a cell of an optional column is null.
func (rs *rows) isNull(i int, c *column) bool {
	if c.isText() {
		return rs.text(i, c) == ""
	}
	return rs.numbers[i*rs.numbersPerRow+c.presence] == c.null
}
