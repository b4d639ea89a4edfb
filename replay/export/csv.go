package export

import (
	"io"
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
		names = append(names, string(appendQuoted(nil, c.name)))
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
			case c.cell == text:
				out = appendQuoted(out, rs.text(i, c))
			case c.cell == word: // A word is a text of our own, which needs no quotes.
				out = append(out, rs.text(i, c)...)
			case c.optional && rs.isNull(i, c): // A null is an empty cell.
			case c.cell == unsigned:
				out = strconv.AppendUint(out, uint64(rs.number(i, c)), 10)
			case c.cell == signed:
				out = strconv.AppendInt(out, rs.number(i, c), 10)
			case c.cell == double:
				out = strconv.AppendFloat(out, rs.double(i, c), 'f', -1, 64)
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

// appendQuoted writes a text from the feed as RFC 4180 says. An apostrophe keeps a spreadsheet
// from running it as a formula.
func appendQuoted(text []byte, s string) []byte {
	if strings.IndexAny(s, "=+-@\t\r") == 0 {
		s = "'" + s
	}
	if strings.ContainsAny(s, ",\"\r\n") {
		s = `"` + strings.ReplaceAll(s, `"`, `""`) + `"`
	}
	return append(text, s...)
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
