package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/moldtape/moldtape/store"
)

func newSessionsCmd(e *env) *cobra.Command {
	c := &cobra.Command{
		Use:   "sessions",
		Short: "List the recorded sessions",
		Long: `List the recorded sessions of an archive.

NEXT is the first message that is missing, and HEAD is one past the highest.
MISSING counts the messages in holes; "moldtape show" lists them. FIRST is above
1 if the capture joined late, or if messages were pruned.

A session is live while a process records it. It is ended after its End of
Session, or if its sender continued as another take or session. Else it is open.`,
		Example: "  moldtape sessions --archive /var/lib/moldtape --json",
		Args:    noArgs,
		RunE:    func(*cobra.Command, []string) error { return e.sessions() },
	}
	e.addArchive(c)
	e.addJSON(c, "a JSON list on stdout")
	return c
}

// openArchive opens the archive of --archive for reading.
func (e *env) openArchive() (*store.Archive, error) {
	return store.Open(e.archiveDir(), e.storeOptions())
}

// openBatch opens or creates the archive for a job that can wait for the disk.
func (e *env) openBatch() (*store.Archive, error) {
	o := e.storeOptions()
	o.Batch, o.Sync = true, time.Second
	return store.OpenWriter(e.archiveDir(), o)
}

// storeOptions are those that every command shares: the log, and this host's
// name for what is put on record.
func (e *env) storeOptions() store.Options {
	o := store.Options{Log: e.log}
	if host, err := os.Hostname(); err == nil {
		o.Node = host
	}
	return o
}

func (e *env) sessions() error {
	a, err := e.openArchive()
	if err != nil {
		return err
	}
	defer a.Close()
	list, err := a.Sessions()
	if err != nil {
		return err
	}
	for _, s := range list {
		e.warnFault(s)
	}
	if e.json {
		return e.printJSON(list)
	}
	if len(list) == 0 {
		fmt.Fprintln(e.stderr, "no sessions in", a.Dir())
		return nil
	}
	t := table(e.stdout)
	row(t, "SESSION", "STATE", "FIRST", "NEXT", "HEAD", "MESSAGES", "MISSING", "RAW", "DISK", "FROM", "TO", "HOLD")
	for _, s := range list {
		row(t, s.Ref(), s.State, s.FirstSeq, s.NextSeq, s.HeadSeq, comma(s.Messages), comma(s.Missing),
			humanize.IBytes(s.BytesRaw), humanize.IBytes(s.BytesDisk), shortTime(s.FirstTime), shortTime(s.LastTime), yesNo(s.Hold != nil))
	}
	return t.Flush()
}

// warnFault warns if damage may have made the description s incomplete.
func (e *env) warnFault(s store.Info) {
	if s.Fault != "" {
		fmt.Fprintf(e.stderr, "moldtape: %v: %s; run `moldtape verify`\n", s.Ref(), s.Fault)
	}
}

// warnPartial warns if the session may have more messages than a command reads.
func (e *env) warnPartial(s store.Info) {
	e.warnFault(s)
	if s.State == store.Live && s.Messages > 0 {
		fmt.Fprintf(e.stderr, "moldtape: %v is still being recorded; its newest message is %d\n", s.Ref(), s.HeadSeq-1)
	}
}

// table aligns the cells of rows.
func table(w io.Writer) *tabwriter.Writer { return tabwriter.NewWriter(w, 0, 0, 2, ' ', 0) }

func row(t *tabwriter.Writer, cells ...any) {
	text := make([]string, len(cells))
	for i, c := range cells {
		text[i] = fmt.Sprint(c)
	}
	fmt.Fprintln(t, strings.Join(text, "\t"))
}

// shortTime prints a time for people, in UTC, to the microsecond.
func shortTime(t *time.Time) string { return timeText(t, "2006-01-02T15:04:05.000000Z") }

// fullTime prints all of a time, in UTC.
func fullTime(t *time.Time) string { return timeText(t, "2006-01-02T15:04:05.000000000Z") }

func timeText(t *time.Time, form string) string {
	if t == nil {
		return "-"
	}
	return t.UTC().Format(form)
}
