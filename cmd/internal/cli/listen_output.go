package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"

	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/capfile"
	"github.com/moldtape/moldtape/moldcast/listener"
)

// listenOutput is where the messages, the snapshot and the events of listen go.
type listenOutput struct {
	listener.Delivery
	events   io.Writer
	file     *os.File // nil unless --output names a file
	snapshot capfile.SnapshotFile
}

func (e *env) openListenOutput(f listenFlags) (_ *listenOutput, err error) {
	o := &listenOutput{events: e.stdout, Delivery: listener.Delivery{
		Unordered: !f.Ordered, Count: f.Count, Timeout: e.cfg.EndTimeout, Proves: e.cfg.Strict,
		BufferBytes: int(e.cfg.BufferBytes),
	}}
	if f.Snapshot != "" {
		o.snapshot = capfile.SnapshotFile{Name: f.Snapshot, MaxSeq: f.FromSeq, MaxBytes: uint64(e.cfg.SnapshotBytes)}
		o.snapshot.Stored = func(seq moldcast.Seq, size uint64) error {
			event := map[string]any{"event": "snapshot", "seq": seq, "bytes": size, "file": f.Snapshot}
			return e.printEventOn(o.events, event, func(w io.Writer) { term.Fprintf(w, "%s has the state before message %d.\n", f.Snapshot, seq) })
		}
		if err := o.snapshot.Check(); err != nil {
			return nil, usagef("--snapshot: %v", err)
		}
		o.Snapshot = &o.snapshot
	}
	data := io.Discard
	switch f.Output {
	case "":
		f.Format = string(capfile.Raw) // It accepts empty messages.
	case "-":
		data = e.stdout
		o.events = e.stderr
	default:
		// The file has its name from the start, so that another program can follow it.
		o.file, err = os.Create(f.Output)
		if err != nil {
			return nil, fmt.Errorf("--output: %w", err)
		}
		data = o.file
	}
	messages, err := capfile.NewMessageWriter(data, capfile.Format(f.Format))
	o.Messages, o.Flush = messages.Write, messages.Flush
	return o, err
}

func (o *listenOutput) close() error {
	o.snapshot.Discard()
	if o.file == nil {
		return o.Flush()
	}
	flushErr := o.Flush()
	closeErr := o.file.Close()
	return cmp.Or(flushErr, closeErr)
}

func printListened(w io.Writer, s listener.Summary) {
	t := term.NewTable(w)
	t.Row("delivered", term.Count(s.Delivered, "message"))
	t.Rowf("gaps", "%s; %s recovered, with %s", term.Comma(s.Gaps), term.Count(s.Recovered, "message"), term.Count(s.NAKSent, "request"))
	t.Rowf("ignored", "%s, %s, %s", term.Count(s.Duplicates, "duplicate"), term.Count(s.Conflicts, "conflicting message"),
		term.Count(s.Malformed+s.WrongSession, "foreign or malformed packet"))
	t.Row("lost", term.Count(s.Lost, "message"))
	t.Flush()
}
