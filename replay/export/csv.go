package export

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A csvFile is the format that writes a table as CSV. Several encoders turn chunks of rows into text at the same time, and
// their commit appends it to the file in order.
type csvFile struct {
	out     io.Writer
	columns []column
	header  string // the line with the column names; it is empty once it is written
}

func newCSV(w io.Writer, columns []column) *csvFile {
	var names []string
	for _, c := range columns {
		names = append(names, string(appendQuoted(nil, []byte(c.name))))
	}
	return &csvFile{out: w, columns: columns, header: strings.Join(names, ",") + "\n"}
}

func (f *csvFile) chunkRows() int      { return 1 << 14 }
func (f *csvFile) newEncoder() encoder { return &csvEncoder{file: f} }
func (f *csvFile) close() error        { return nil }

type csvEncoder struct {
	file *csvFile
	text []byte
}

func (e *csvEncoder) encode(rs *rows) error {
	out := e.text[:0]
	seconds := make([]secondText, len(e.file.columns))
	for i := range rs.count {
		for j := range e.file.columns {
			switch c := &e.file.columns[j]; {
			case c.cell == word || c.cell == uniqueText: // A word is a text of our own, which needs no quotes.
				out = append(out, rs.text(i, c)...)
			case c.isText():
				out = appendQuoted(out, rs.text(i, c))
			case c.optional && rs.isNull(i, c): // A null is an empty cell.
			case c.cell == unsigned:
				out = strconv.AppendUint(out, uint64(rs.number(i, c)), 10)
			case c.cell == signed:
				out = strconv.AppendInt(out, rs.number(i, c), 10)
			case c.cell == double:
				out = appendDouble(out, rs.double(i, c))
			default: // The cell is a time, in ns since 1970.
				out = seconds[j].appendTime(out, time.Unix(0, rs.number(i, c)))
			}
			out = append(out, ',')
		}
		out[len(out)-1] = '\n' // It replaces the last comma.
	}
	e.text = out
	return nil
}

func (e *csvEncoder) commit() error {
	if _, err := io.WriteString(e.file.out, e.file.header); err != nil {
		return err
	}
	e.file.header = ""
	_, err := e.file.out.Write(e.text)
	return err
}

// appendDouble writes the shortest digits that mean f. Most doubles are prices with up to four decimals, for which integers
// are several times as fast.
func appendDouble(text []byte, f float64) []byte {
	const scale, exactBelow = 10_000, 1e11 // No two numbers of 15 digits have the same double.
	n := int64(f*scale + 0.5)
	if f <= 0 || f >= exactBelow || float64(n)/scale != f {
		return strconv.AppendFloat(text, f, 'f', -1, 64)
	}
	text = append(strconv.AppendInt(text, n/scale, 10), '.')
	for rest, digit := n%scale, int64(scale/10); rest > 0; digit /= 10 {
		text = append(text, byte('0'+rest/digit))
		rest %= digit
	}
	return bytes.TrimSuffix(text, []byte("."))
}

var (
	beginsFormula = [256]bool{'=': true, '+': true, '-': true, '@': true, '\t': true, '\r': true}
	needsQuotes   = [256]bool{',': true, '"': true, '\r': true, '\n': true}
)

// appendQuoted writes a text from the feed as RFC 4180 says. An apostrophe keeps a spreadsheet
// from running it as a formula.
func appendQuoted(text, s []byte) []byte {
	if len(s) > 0 && beginsFormula[s[0]] {
		s = slices.Concat([]byte("'"), s)
	}
	if !slices.ContainsFunc(s, func(c byte) bool { return needsQuotes[c] }) {
		return append(text, s...)
	}
	return fmt.Appendf(text, `"%s"`, bytes.ReplaceAll(s, []byte(`"`), []byte(`""`)))
}

// A secondText caches the formatted date and second of a time column. Formatting is slow, and most rows have the same
// second as the row before.
type secondText struct {
	unix int64
	text []byte
}

func (s *secondText) appendTime(text []byte, t time.Time) []byte {
	if s.text == nil || t.Unix() != s.unix {
		s.unix = t.Unix()
		s.text = t.UTC().AppendFormat(s.text[:0], "2006-01-02T15:04:05")
	}
	text = append(text, s.text...)
	point := len(text)
	text = strconv.AppendInt(text, 1e9+int64(t.Nanosecond()), 10) // The leading 1 keeps the zeros, and the point then replaces it.
	text[point] = '.'
	return append(text, 'Z')
}
