package export

import "math"

// This file defines how the rows of a table are held in memory until they are encoded as CSV or Parquet. A day has hundreds
// of millions of cells, so they are not boxed in interfaces. A row is just a slice of numbers and a slice of texts, and a
// column says at which index its cell lies, and how to read it.

// A cellType says how to read a cell. The last three types are texts, and the others are numbers.
type cellType int

const (
	unsigned   cellType = iota
	signed              // Sizes are signed, so that their differences do not wrap around in pandas.
	instant             // ns since 1970
	double              // The number holds the bits of a float64.
	text                // It comes from the feed or from a schema, so CSV must escape it.
	word                // a text of our own, which needs no escaping
	uniqueText          // a word that hardly repeats, so a dictionary would only cost time
)

var cellNames = [...]string{unsigned: "uint64", signed: "int64", instant: "timestamp", double: "double", text: "string", word: "string", uniqueText: "string"}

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

// channelColumn has the index -1, because addRow stores the channel before the texts of each row.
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

// rows holds the cells of many rows, one row after another. It has no pointer for each cell, so the garbage collector skips it.
type rows struct {
	count   int
	numbers []int64
	texts   []byte
	ends    []int // of each text in texts, after a 0 for the beginning of the first one

	numbersPerRow, textsPerRow int
}

func addRow[T string | []byte](rs *rows, channel string, numbers []int64, texts []T) {
	if rs.count == 0 {
		rs.ends = append(rs.ends, 0)
		rs.numbersPerRow = len(numbers)
		rs.textsPerRow = 1 + len(texts)
	}
	rs.count++
	rs.numbers = append(rs.numbers, numbers...)
	all := append(rs.texts, channel...)
	ends := append(rs.ends, len(all))
	for _, t := range texts {
		all = append(all, t...)
		ends = append(ends, len(all))
	}
	rs.texts = all
	rs.ends = ends
}

func (rs *rows) clear() { *rs = rows{numbers: rs.numbers[:0], texts: rs.texts[:0], ends: rs.ends[:0]} }

// newLike returns an empty rows with room for as many cells as rs has.
func (rs *rows) newLike() rows {
	return rows{numbers: make([]int64, 0, len(rs.numbers)), texts: make([]byte, 0, cap(rs.texts)), ends: make([]int, 0, len(rs.ends))}
}

func (rs *rows) number(i int, c *column) int64 { return rs.numbers[i*rs.numbersPerRow+c.index] }

// text returns the cell of row i in a text column. The 1 skips the channel.
func (rs *rows) text(i int, c *column) []byte {
	at := i*rs.textsPerRow + 1 + c.index
	return rs.texts[rs.ends[at]:rs.ends[at+1]]
}

func (rs *rows) double(i int, c *column) float64 {
	return math.Float64frombits(uint64(rs.number(i, c)))
}

// isNull reports whether a cell of an optional column is null.
func (rs *rows) isNull(i int, c *column) bool {
	if c.isText() {
		return len(rs.text(i, c)) == 0
	}
	return rs.numbers[i*rs.numbersPerRow+c.presence] == c.null
}
