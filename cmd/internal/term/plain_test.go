package term

import (
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/lmittmann/tint"
	"pgregory.net/rapid"

	_ "github.com/moldtape/moldtape/moldcast/support/envtest" // It fixes the seed.
)

func TestAnyTextStaysInItsLine(t *testing.T) {
	piece := rapid.OneOf(rapid.String(), rapid.SampledFrom([]string{"\n", "\r", "\t", "\x1b[2J", `\x1b`, "\x9b", "\u009b", "\x7f", "\u202e", "\u2028", "\U000e0001", "\xff", "   "}))
	colors := strings.NewReplacer("\x1b[0m", "", "\x1b[2m", "", "\x1b[92m", "", "\x1b[22m", "")
	rapid.Check(t, func(t *rapid.T) {
		text := strings.Join(rapid.SliceOf(piece).Draw(t, "pieces"), "")
		w := new(strings.Builder)
		takeLine := func() string {
			line := strings.TrimSuffix(colors.Replace(w.String()), "\n")
			if !utf8.ValidString(line) || strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) {
				t.Fatalf("%q", line)
			}
			w.Reset()
			return line
		}
		Fprintf(w, "%s %v %5.9[1]s\n", text, errors.New(text))
		takeLine()
		Fprintln(w, text, []string{text})
		takeLine()
		table := NewTable(w)
		table.Row("label", "a"+text)
		table.Flush()
		if row := takeLine(); strings.Count(row, "  ") != 1 {
			t.Fatalf("the row seems to have more columns: %q", row)
		}
		var q Stderr
		onTerminal := &tint.Options{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr { return forTerminal(a) }}
		for _, h := range []slog.Handler{q.newHandler(w, true, slog.LevelInfo), tint.NewTextHandler(w, onTerminal)} {
			slog.New(h).With("file", text).Info(text, "err", errors.New(text), "list", []string{text})
			takeLine()
		}
		slog.New(q.newHandler(w, false, slog.LevelInfo)).Info("", "err", errors.New(strings.ReplaceAll(text, "\x7f", ""))) // It passes DEL, which terminals ignore.
		takeLine()
		var decoded string
		json.NewEncoder(PlainJSON(w)).Encode(text)
		if err := json.Unmarshal([]byte(takeLine()), &decoded); err != nil || utf8.ValidString(text) && decoded != text {
			t.Fatalf("JSON has changed the text to %q: %v", decoded, err)
		}
	})
}

func TestPrintableTextIsUnchanged(t *testing.T) {
	const text = `Müller's "case" 東京 a\b`
	if got := Plain(text); got != text {
		t.Error(got)
	}
}
