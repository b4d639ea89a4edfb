package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/userfile"
)

// Commands print three kinds of output:
//   - A result, such as a list, goes to stdout: as text, or as JSON with --json.
//   - An event marks the start or the end of a long-running command. It is also JSON if stdout is no terminal, so that a
//     script can wait for it.
//   - A note is for people only, and goes to stderr.
//
// The env is the state of the running command. It has the two streams, and e.json says whether --json was given.

// checkedWriter keeps the first write error, so that a command whose output was
// lost cannot succeed. Commands therefore need not check each write to stdout.
type checkedWriter struct {
	w   io.Writer
	err atomic.Pointer[error]
}

func (c *checkedWriter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	return n, c.keep(err)
}

// keep stores err if it is the first one, and returns it.
func (c *checkedWriter) keep(err error) error {
	if err != nil {
		wrapped := fmt.Errorf("stdout: %w", err)
		c.err.CompareAndSwap(nil, &wrapped)
	}
	return err
}

func (c *checkedWriter) failure() error {
	if err := c.err.Load(); err != nil {
		return *err
	}
	return nil
}

// printResult prints the result of a short command: v with --json, and else what text writes.
func (e *env) printResult(v any, text func(w io.Writer)) error {
	switch {
	case !e.json:
		text(e.stdout)
	case e.results != nil: // collectResults is building a list.
		e.results = append(e.results, v)
	default:
		return e.stdout.keep(writeJSON(e.stdout, v))
	}
	return nil
}

// collectResults makes printResult collect JSON results until end is called, which prints them as one list. It does nothing
// if isList is false, or if a list is already being collected.
func (e *env) collectResults(isList bool) (end func()) {
	if !isList || e.results != nil {
		return func() {}
	}
	e.results = []any{}
	return func() {
		results := e.results
		e.results = nil
		_ = e.printResult(results, func(io.Writer) {}) // Main reports a failed write.
	}
}

// checkOutput refuses to write both data and JSON to stdout.
func (e *env) checkOutput(file string) error {
	if e.json && file == "-" {
		return usagef("--json and -o - both use stdout; want -o FILE")
	}
	return nil
}

// forceFlag is the flag of each command that writes data to --output.
type forceFlag struct {
	Force bool `name:"force" help:"Replace an output file that holds data."`
}

// userFiles returns the rules for the files that the command writes.
func (e *env) userFiles() userfile.Rules {
	inputs := slices.Concat(e.afterDash, e.cfg.InputFiles(), []string{e.configFile})
	for _, arg := range e.args {
		file, _, _ := importer.CutFile(arg)
		inputs = append(inputs, file)
	}
	return userfile.Rules{Stdout: e.stdout, Force: e.Force, Inputs: inputs, Reserve: e.cfg.Reserve()}
}

// guardStdout applies the rules for files if a shell has redirected stdout to one.
func (e *env) guardStdout() error {
	file, isFile := e.stdout.w.(*os.File)
	if !isFile {
		return nil
	}
	if info, err := file.Stat(); err == nil && info.Size() > 0 && e.userFiles().IsInput(info) {
		return errors.New("stdout is an input of this command, so it is not written; name another file")
	}
	e.stdout.w = e.cfg.Reserve().GuardStdout(file)
	return nil
}

// printEvent prints the start or the summary of a long-running command. It is
// like printResult, but also prints JSON if stdout is not a terminal.
func (e *env) printEvent(v any, text func(w io.Writer)) error {
	return e.printEventOn(e.stdout, v, text)
}

// printEventOn is printEvent for stdout or stderr. Events go to stderr while stdout carries data.
func (e *env) printEventOn(w io.Writer, v any, text func(w io.Writer)) error {
	e.flushLog() // Earlier log lines must appear before the event.
	if !e.forPeople(w) {
		// w may be stderr, but a write to that never fails. So an error is always one of stdout.
		return e.stdout.keep(writeJSON(w, v))
	}
	e.stderr.Flush(stderrHurry) // stderr is buffered, and may be the same terminal.
	text(w)
	return nil
}

// forPeople reports whether events on stdout or stderr are text.
func (e *env) forPeople(w io.Writer) bool {
	if w == e.stdout {
		w = e.stdout.w // Only the file inside the checkedWriter can be a terminal.
	}
	return !e.json && term.IsTerminal(w)
}

// printReady announces that the sockets of a command are open.
func (e *env) printReady(r node.Ready) error { return e.printReadyOn(e.stdout, r) }

func (e *env) printReadyOn(w io.Writer, r node.Ready) error {
	r.Event = "ready"
	node.NotifyReady(e.log)
	return e.printEventOn(w, r, func(w io.Writer) {
		var parts []string
		add := func(what, addr string) {
			if addr != "" {
				parts = append(parts, what+" on "+addr)
			}
		}
		for _, c := range r.Channels {
			add(strings.TrimSuffix("receives channel "+c.Channel, " channel default"), strings.Join(c.Lines, " and "))
			add("answers requests for "+c.Channel, c.Retransmit)
			add("serves snapshots of "+c.Channel, strings.Join(c.Snapshot, " and "))
			add("serves recovery streams of "+c.Channel, c.Recovery)
		}
		add("answers requests", r.Retransmit)
		add("serves snapshots", strings.Join(r.Snapshot, " and "))
		add("serves recovery streams", r.Recovery)
		add("receives acknowledgements", r.Ack)
		add("serves its web console", consoleURL(r))
		term.Fprintf(w, "moldtape %s.\n", strings.Join(parts, ", "))
	})
}

// consoleURL returns the URL for a bound address, if there is one. A browser cannot open a wildcard address.
func consoleURL(r node.Ready) string {
	scheme := "http"
	if r.HTTPS {
		scheme = "https"
	}
	bound, err := netip.ParseAddrPort(r.HTTP)
	switch {
	case err != nil:
		return ""
	case bound.Addr().IsUnspecified():
		return fmt.Sprintf("%s://localhost:%d/", scheme, bound.Port())
	}
	return scheme + "://" + r.HTTP + "/"
}

// notef writes a remark for people on stderr.
func (e *env) notef(format string, args ...any) {
	var note strings.Builder
	term.Fprintf(&note, format+"\n", args...)
	io.WriteString(e.stderr, term.AddToCommands(note.String(), term.Plain(e.archiveFlags())))
}

// fewRecordings is the most recordings that get a line or a remark each. More than that get a summary.
const fewRecordings = 4

// remarkf is notef for a note that hundreds of channels may have in common. It prints each format only a few times, and counts
// the rest. A note about missing or doubtful messages must never be hidden, so it needs notef.
func (e *env) remarkf(format string, args ...any) {
	e.remarks[format]++
	if e.remarks[format] > fewRecordings {
		e.hiddenRemarks++
		return
	}
	e.notef(format, args...)
}

// writeJSON writes v as one line.
func writeJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(term.PlainJSON(w))
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// progress shows the progress of the store in bytes on a terminal.
func (e *env) progress(name string) (update func(store.Progress), end func()) {
	bar, end := term.ByteBar(e.stderr, name)
	return func(p store.Progress) { bar(p.Done, p.Total) }, end
}

// messageProgress is progress for a job that counts messages.
func (e *env) messageProgress(name string) (update func(store.Progress), end func()) {
	bar, end := term.Bar(e.stderr, name)
	return func(p store.Progress) { bar(p.Done, p.Total) }, end
}

// printList writes a heading and the first rows of a list. It omits an empty list.
func printList[T any](w io.Writer, heading string, list []T, addRows func(term.Table, T)) {
	const most = 40
	if len(list) == 0 {
		return
	}
	t := term.NewTable(w, "\n"+heading)
	for _, item := range list[:min(len(list), most)] {
		addRows(t, item)
	}
	t.Flush()
	if len(list) > most {
		term.Fprintf(w, "… and %d more; --json lists all\n", len(list)-most)
	}
}

// printEach writes a line for each item. The format must be a constant, and never text from a user or a file.
func printEach[T any](w io.Writer, format string, items []T) {
	for _, item := range items {
		term.Fprintf(w, format+"\n", item)
	}
}

// storedSpan names the first and the last message. The head is one past the last.
func storedSpan(first, head moldcast.Seq) string {
	if head <= first {
		return "no message"
	}
	return moldcast.Range{First: first, Next: head}.String()
}

// printParagraph is printResult, with an empty line between the texts of two recordings.
func (e *env) printParagraph(result any, text func(io.Writer)) error {
	return e.printResult(result, func(w io.Writer) {
		io.WriteString(w, e.separator)
		e.separator = "\n"
		text(w)
	})
}
