package term

import (
	"fmt"
	"io"
	"math/big"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/moldtape/moldtape/moldcast/support/brief"
)

// Comma formats a number, which must not be negative, with commas between thousands.
func Comma[N ~int | ~int64 | ~uint64](n N) string {
	return humanize.BigComma(new(big.Int).SetUint64(uint64(n)))
}

// Count returns texts such as "1 hole" and "1,200 holes".
func Count[N ~int | ~int64 | ~uint64](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return Comma(n) + " " + noun
}

// Bytes returns texts such as "1.5 MiB".
func Bytes(n uint64) string { return humanize.IBytes(n) }

// Brief rounds a duration to three digits, or to whole seconds.
func Brief(d time.Duration) time.Duration {
	unit := time.Nanosecond
	for unit < time.Second && d.Abs() >= 1000*unit {
		unit *= 10
	}
	return d.Round(unit)
}

// Seconds is Brief for a number of seconds.
func Seconds(s float64) time.Duration { return Brief(time.Duration(s * float64(time.Second))) }

// Some joins the first five items, and counts the others.
func Some(items []string) string { return brief.List(items, 5, ", ") }

// A Table aligns rows in columns. Nothing is written before Flush.
type Table struct{ *tabwriter.Writer }

// NewTable begins a table, with a row of titles if there are any. A title is written
// as it is, so it may have tabs and line ends, but no text from outside.
func NewTable(w io.Writer, titles ...string) Table {
	t := Table{tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)}
	if len(titles) > 0 {
		fmt.Fprintln(t, strings.Join(titles, "\t"))
	}
	return t
}

// Row adds a row, and escapes the control characters in each cell. Only the first cell may be indented.
func (t Table) Row(cells ...any) {
	texts := make([]string, len(cells))
	for i, cell := range cells {
		texts[i] = Plain(fmt.Sprint(cell))
		if i > 0 {
			// A text from outside could forge a column with two spaces, or a row with enough spaces to wrap the line.
			texts[i] = strings.ReplaceAll(texts[i], "  ", ` \x20`)
		}
	}
	fmt.Fprintln(t, strings.Join(texts, "\t"))
}

// Rowf adds a row of a label and a formatted text.
func (t Table) Rowf(label, format string, args ...any) { t.Row(label, fmt.Sprintf(format, args...)) }

// A Zone formats times in one time zone. The times do not name it, so a table
// should name it once.
type Zone struct {
	*time.Location
	Wall func() time.Time // the clock of the host; only Now needs it
}

// Now returns the current time in the zone.
func (z Zone) Now() time.Time { return z.Wall().In(z.Location) }

// Time formats t to the second. It returns "-" for nil.
func (z Zone) Time(t *time.Time) string { return z.format(t, time.DateTime) }

// Clock formats the time of day of t to the microsecond. It returns "-" for nil.
func (z Zone) Clock(t *time.Time) string { return z.format(t, "15:04:05.000000") }

// Exact formats t to the nanosecond. It returns "-" for nil.
func (z Zone) Exact(t *time.Time) string { return z.format(t, time.DateTime+".000000000") }

func (z Zone) format(t *time.Time, layout string) string {
	if t == nil {
		return "-"
	}
	return t.In(z.Location).Format(layout)
}

// Title returns a column title that names the zone.
func (z Zone) Title(title string) string { return fmt.Sprintf("%s (%v)", title, z) }

// String returns the name of the zone, such as America/New_York.
func (z Zone) String() string {
	if name := z.Location.String(); name != "Local" {
		return name
	}
	// Go calls the host's zone only "Local". Its name is in the target of this link.
	link, _ := os.Readlink("/etc/localtime")
	if _, name, ok := strings.Cut(link, "zoneinfo/"); ok {
		return strings.TrimPrefix(name, "Etc/")
	}
	return z.Now().Format("MST")
}
