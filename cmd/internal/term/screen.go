package term

import (
	"cmp"
	"fmt"
	"io"
	"strings"
)

// Redraw replaces the screen of a terminal, for "status --watch". It cuts the text to fit, because the first lines would
// otherwise scroll away. Long rows of tables are cut, and other long lines are wrapped.
func Redraw(w io.Writer, text string, columns, rows int) {
	const home, eraseLine, eraseBelow = "\x1b[H", "\x1b[K", "\x1b[J"
	// The last column stays empty, because terminals differ in when they wrap.
	width := max(columns-1, 2)
	var lines []string
	for line := range strings.SplitSeq(strings.TrimSuffix(text, "\n"), "\n") {
		switch runes := []rune(line); {
		case len(runes) <= width:
			lines = append(lines, line)
		case strings.Contains(line, "  "): // Only a Table has two spaces in a row.
			cells := string(runes[:width-1]) // A part of a number would mislead, so the last cell is left out.
			lines = append(lines, cells[:strings.LastIndexByte(cells, ' ')+1]+"…")
		default:
			lines = append(lines, wrap(runes, width)...)
		}
	}
	// The last row holds the cursor, and the one above it the count of omitted lines.
	if shown := max(rows-2, 1); len(lines) > shown+1 {
		lines = append(lines[:shown], fmt.Sprintf("… and %d more lines", len(lines)-shown))
	}
	// Erasing the whole screen first would flicker.
	io.WriteString(w, home+strings.Join(lines, eraseLine+"\n")+eraseLine+"\n"+eraseBelow)
}

// wrap breaks a line after spaces. It breaks a word only if that is longer than a line.
func wrap(line []rune, width int) (lines []string) {
	for len(line) > width {
		end := width
		for end > 0 && line[end-1] != ' ' {
			end--
		}
		end = cmp.Or(end, width)
		lines = append(lines, string(line[:end]))
		line = line[end:]
	}
	return append(lines, string(line))
}
