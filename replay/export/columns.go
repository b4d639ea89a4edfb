package export

import "math"

type cellType int

const (
	unsigned cellType = iota
	signed            // Differences of sizes must not wrap around in pandas.
	instant
	double // The number holds its bits.
	text   // from the feed, or from a schema
	word   // a text of our own, which needs no escaping
)

// A column says where the rows have its cells.
type column struct {
	name  string
	cell  cellType
	index int // in row.texts or row.numbers

	// An optional text is null if it is empty. An optional number is null if the number at
	// the index presence equals null. That may be the number itself.
	optional bool
	presence int
	null     int64
}

func required(name string, cell cellType, index int) column {
	return column{name: name, cell: cell, index: index}
}

// The channel stands before the texts of each row.
var channelColumn = required("channel", word, -1)

// optional returns a column in which 0 or the empty text is null.
func optional(name string, cell cellType, index int) column {
	return column{name: name, cell: cell, index: index, optional: true, presence: index}
}

func (c *column) isText() bool { return c.cell >= text }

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

// newLike returns no rows, but room for as many as rs has.
func (rs *rows) newLike() rows {
	return rows{numbers: make([]int64, 0, len(rs.numbers)), texts: make([]string, 0, len(rs.texts))}
}

func (rs *rows) number(i int, c *column) int64 { return rs.numbers[i*rs.numbersPerRow+c.index] }
func (rs *rows) text(i int, c *column) string  { return rs.texts[i*rs.textsPerRow+1+c.index] }

func (rs *rows) double(i int, c *column) float64 {
	return math.Float64frombits(uint64(rs.number(i, c)))
}

// isNull is only for optional columns.
func (rs *rows) isNull(i int, c *column) bool {
	if c.isText() {
		return rs.text(i, c) == ""
	}
	return rs.numbers[i*rs.numbersPerRow+c.presence] == c.null
}
