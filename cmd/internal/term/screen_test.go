package term

import (
	"strings"
	"testing"
)

func TestRedrawFitsTheScreen(t *testing.T) {
	const text = "a long sentence is wrapped\nname  12345  67890\n3\n4\n"
	for rows, want := range map[int]string{
		6: "a long sentence \nis wrapped\nname  12345  …\n3\n4\n",
		5: "a long sentence \nis wrapped\nname  12345  …\n… and 2 more lines\n",
	} {
		var screen strings.Builder
		Redraw(&screen, text, 17, rows)
		if want = "\x1b[H" + strings.ReplaceAll(want, "\n", "\x1b[K\n") + "\x1b[J"; screen.String() != want {
			t.Errorf("%d rows: %q, want %q", rows, screen.String(), want)
		}
	}
}
