package term

import (
	"fmt"
	"io"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/moldtape/moldtape/moldcast/support/escape"
)

// Session names, file names and the answers of other nodes come from outside. A line end in them could forge a line of a
// report, and an escape sequence could control the terminal. Commands therefore print through these functions, which escape
// such characters.

// Plain returns text as one line that cannot control a terminal.
func Plain(text string) string { return escape.Plain(text) }

// Fprintf is like fmt.Fprintf, but makes each argument Plain. Only the format can begin a line.
func Fprintf(w io.Writer, format string, args ...any) {
	if false {
		_ = fmt.Sprintf(format, args...) // This makes go vet check the callers.
	}
	fmt.Fprintf(w, format, plainValues(args)...)
}

// Fprintln is like fmt.Fprintln, but makes each argument Plain.
func Fprintln(w io.Writer, args ...any) { fmt.Fprintln(w, plainValues(args)...) }

// A plainValue is formatted like its value, with the same verb and flags, and then made Plain.
type plainValue struct{ value any }

func (p plainValue) Format(f fmt.State, verb rune) {
	io.WriteString(f, Plain(fmt.Sprintf(fmt.FormatString(f, verb), p.value)))
}

func plainValues(args []any) (plain []any) {
	for _, arg := range args {
		plain = append(plain, plainValue{arg})
	}
	return plain
}

// PlainJSON returns a writer for whole JSON values. It escapes the unprintable
// characters that JSON permits in strings. The values stay the same.
func PlainJSON(w io.Writer) io.Writer { return plainJSON{w} }

type plainJSON struct{ out io.Writer }

func (p plainJSON) Write(text []byte) (int, error) {
	plain := make([]byte, 0, len(text))
	for _, r := range string(text) {
		if r == '\n' || unicode.IsPrint(r) {
			plain = utf8.AppendRune(plain, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) { // JSON writes a rune above U+FFFF as two escapes.
			plain = fmt.Appendf(plain, `\u%04x`, unit)
		}
	}
	if _, err := p.out.Write(plain); err != nil {
		return 0, err
	}
	return len(text), nil
}
