package export

import (
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast/book"
)

type csvFile struct {
	out     io.Writer
	columns []column
	header  string // until it is written
}

func newCSV(w io.Writer, columns []column) *csvFile {
	var names []string
	for _, c := range columns {
		names = append(names, c.name)
	}
	return &csvFile{out: w, columns: columns, header: strings.Join(names, ",") + "\n"}
}

func (f *csvFile) partRows() int       { return 1 << 14 }
func (f *csvFile) newEncoder() encoder { return &csvEncoder{file: f} }
func (f *csvFile) close() error        { return nil }

type csvEncoder struct {
	file *csvFile
	text []byte
}

func (e *csvEncoder) encode(rows []row) error {
	text := e.text[:0]
	seconds := make([]second, len(e.file.columns))
	for i := range rows {
		r := &rows[i]
		for j, c := range e.file.columns {
			switch n := r.numbers[c.number]; {
			case c.cell == symbol:
				text = appendQuoted(text, r.symbol)
			case c.cell == word:
				text = append(text, r.word...)
			case c.cell == unsigned:
				text = strconv.AppendUint(text, uint64(n), 10)
			case c.cell == signed:
				text = strconv.AppendInt(text, n, 10)
			case n == 0:
			case c.cell == dollars:
				text = strconv.AppendFloat(text, book.Price(n).Dollars(), 'f', -1, 64)
			default:
				text = seconds[j].appendTime(text, time.Unix(0, n))
			}
			text = append(text, ',')
		}
		text[len(text)-1] = '\n'
	}
	e.text = text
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

// second remembers the text of a second, which most rows share with the row before.
type second struct {
	unix int64
	text []byte
}

func (s *second) appendTime(text []byte, t time.Time) []byte {
	if s.text == nil || t.Unix() != s.unix {
		s.unix = t.Unix()
		s.text = t.UTC().AppendFormat(s.text[:0], "2006-01-02T15:04:05")
	}
	text = append(text, s.text...)
	point := len(text)
	text = strconv.AppendInt(text, 1e9+int64(t.Nanosecond()), 10) // The 1 keeps the leading zeros.
	text[point] = '.'
	return append(text, 'Z')
}
