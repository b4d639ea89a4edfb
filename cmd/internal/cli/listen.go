package cli

import (
	"bufio"
	"cmp"
	"errors"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldtape/moldtape/capture/capfile/binaryfile"
	"github.com/moldtape/moldtape/capture/capfile/ndjson"
	config "github.com/moldtape/moldtape/cmd/internal/oldconfig"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
)

type listenFlags struct {
	group         string
	rerequest     []string
	rerequestPort uint16
	count         uint64
	output        string
	format        string
	ordered       bool
	nakBudget     time.Duration
	strict        bool
	recover       recoverFlags
	multicast     multicastFlags
	rx            rxFlags
}

func newListenCmd(e *env) *cobra.Command {
	f := listenFlags{nakBudget: 10 * time.Second, recover: newRecoverFlags()}
	c := &cobra.Command{
		Use:   "listen",
		Short: "Receive a group as a MoldCast receiver",
		Long: `Receive a multicast group as a MoldCast receiver: detect gaps, ask for what is
missing, and write the messages in order, each once. Ends at End of Session.
With --recovery it begins with the first message of the session, whenever it is
started: what was sent before is fetched while it listens.`,
		Example: `  moldtape listen --group 239.255.0.1:26400 --interface lo \
      --rerequest 127.0.0.1:26401 --recovery 127.0.0.1:26403 --output day.itch --strict`,
		Args: noArgs,
		RunE: func(c *cobra.Command, _ []string) error { return e.listen(c, &f) },
	}
	fl := c.Flags()
	fl.StringVar(&f.group, "group", "", "multicast group to receive, `G:P`")
	fl.StringArrayVar(&f.rerequest, "rerequest", nil, "request server `HOST:PORT[,window=N]`, or source for the sender of the stream (repeat for more); with window=N it holds only the newest N messages")
	fl.Uint16Var(&f.rerequestPort, "rerequest-port", 0, "port of --rerequest source")
	fl.Uint64Var(&f.count, "count", 0, "stop after `N` messages; 0 is none")
	fl.StringVar(&f.output, "output", "", "write the messages to `FILE`; - is stdout")
	fl.StringVar(&f.format, "format", "binaryfile", "of the output: binaryfile, ndjson or none")
	fl.BoolVar(&f.ordered, "ordered", true, "deliver in order; false delivers a message as soon as it arrives")
	fl.Var(config.Duration{P: &f.nakBudget}, "nak-budget", "how long a gap is asked for before it is lost")
	fl.BoolVar(&f.strict, "strict", false, "exit 1 if messages were lost")
	f.recover.add(c)
	f.multicast.add(c, false)
	f.rx.add(c)
	e.addJSON(c, "print the summary as JSON on stdout")
	return c
}

// listenSummary is `listen --json`.
type listenSummary struct {
	Received   uint64 `json:"received"`
	Delivered  uint64 `json:"delivered"`
	Duplicates uint64 `json:"duplicates"`
	OutOfOrder uint64 `json:"out_of_order"`
	Gaps       uint64 `json:"gaps"`
	Recovered  uint64 `json:"recovered"`
	Lost       uint64 `json:"lost"`
	NAKSent    uint64 `json:"nak_sent"`

	Streamed      uint64 `json:"streamed"`       // messages from recovery streams
	Reconnects    uint64 `json:"reconnects"`     // connections to recovery streams that failed
	BufferDropped uint64 `json:"buffer_dropped"` // messages that found the buffer full and were requested again
	Conflicts     uint64 `json:"conflicts"`      // messages that contradict delivered ones

	SnapshotSeq      moldcast.Seq `json:"snapshot_seq"`      // where the snapshot is that delivery began with; 0: with none
	SnapshotRestarts uint64       `json:"snapshot_restarts"` // snapshots that were not taken, since the next message did not follow
}

func (e *env) listen(c *cobra.Command, f *listenFlags) error {
	if f.group == "" {
		return usagef("--group is required: an IPv4 multicast group, like 239.255.0.1:26400")
	}
	group, err := parseGroup("--group", f.group)
	if err != nil {
		return err
	}
	cfg := receiver.Config{Log: e.log}
	if err := f.servers(&cfg); err != nil {
		return err
	}
	switch {
	case f.format != "binaryfile" && f.format != "ndjson" && f.format != "none":
		return usagef("--format %q: want binaryfile, ndjson or none", f.format)
	case c.Flags().Changed("from-seq") && f.recover.fromSeq == "":
		return usagef("--from-seq is empty: want a sequence number")
	case f.nakBudget <= 0:
		return usagef("--nak-budget %v: want more than 0", f.nakBudget)
	case e.json && f.output == "-":
		return usagef("--json and --output - both want stdout: write the output to a file")
	}
	cfg.Arbiter.Gap.Budget = f.nakBudget
	delivery := receiver.Delivery{Unordered: !f.ordered}
	if err := f.recover.apply(&cfg, &delivery); err != nil {
		return err
	}
	if file, ok := delivery.Snapshot.(*snapshotFile); ok {
		file.report = func() error { return e.listenEvent(f, snapshotEvent{"snapshot", file.seq, file.size, file.name}) }
		defer file.drop()
	}
	backend, ring, err := f.rx.parse()
	if err != nil {
		return err
	}
	inboxes, err := mcast.OpenInboxes([][]mcast.ListenConfig{{{Addr: group, Interface: f.multicast.iface, RingSize: ring, Log: e.log}}}, backend)
	if err != nil {
		return socketError("--group", err)
	}
	defer inboxes[0].Close()
	out, err := e.openMessages(f)
	if err != nil {
		return err
	}
	delivery.Messages, delivery.Flush = out.deliver, out.flush
	l, err := receiver.NewListener(cfg, inboxes[0], delivery)
	if err == nil {
		err = e.listenEvent(f, ready{Event: "ready", Channels: []readyChannel{{Channel: "default", Lines: []string{inboxes[0].Line(0).Addr.String()}}}})
	}
	if err == nil {
		raiseProcs(2)
		err = l.Run(c.Context())
	}
	if err = cmp.Or(err, out.close()); err != nil {
		return err
	}
	return e.reportListen(f, l, out.n)
}

func (f *listenFlags) servers(cfg *receiver.Config) error {
	source := false
	for _, s := range f.rerequest {
		server, err := config.RequestServer(s, f.rerequestPort)
		if err != nil {
			return usagef("--rerequest %v", err)
		}
		cfg.Servers, source = append(cfg.Servers, server), source || !server.Addr.IsValid()
	}
	switch {
	case source && f.rerequestPort == 0:
		return usagef("--rerequest source needs --rerequest-port PORT")
	case !source && f.rerequestPort != 0:
		return usagef("--rerequest-port goes with --rerequest source")
	}
	return nil
}

// printEvent prints an event on stdout, or on stderr where stdout carries the
// messages.
func (e *env) listenEvent(f *listenFlags, event any) error {
	if f.output != "-" {
		return e.printJSON(event)
	}
	return writeJSON(e.stderr, event)
}

// snapshotEvent says that --snapshot is there: the state after all messages
// below Seq. Those that are delivered begin with it.
type snapshotEvent struct {
	Event string       `json:"event"`
	Seq   moldcast.Seq `json:"seq"`
	Bytes uint64       `json:"bytes"`
	File  string       `json:"file"`
}

func (e *env) reportListen(f *listenFlags, l *receiver.Listener, delivered uint64) error {
	st := l.Counters()
	sum := listenSummary{
		Received: st.Messages + st.Duplicates, Delivered: delivered, Duplicates: st.Duplicates, OutOfOrder: st.OutOfOrder,
		Gaps: st.GapsOpened, Recovered: st.MessagesRecovered, Lost: st.MessagesLost, NAKSent: st.NaksSent,
		Streamed: st.Streamed, Reconnects: l.StreamFailures.Load(), BufferDropped: l.Arbiter.Counters.QueueDropped, Conflicts: st.Conflicts,
		SnapshotSeq: l.SnapshotSeq, SnapshotRestarts: l.SnapshotRestarts,
	}
	e.log.Info("received", "received", sum.Received, "delivered", sum.Delivered, "duplicates", sum.Duplicates,
		"out_of_order", sum.OutOfOrder, "gaps", sum.Gaps, "recovered", sum.Recovered, "lost", sum.Lost, "nak_sent", sum.NAKSent,
		"streamed", sum.Streamed, "reconnects", sum.Reconnects, "buffer_dropped", sum.BufferDropped, "conflicts", sum.Conflicts,
		"malformed", st.Malformed, "wrong_session", st.WrongSession, "queue_dropped", st.QueueDropped-sum.BufferDropped, "kernel_dropped", st.KernelDropped)
	if e.json {
		if err := e.printJSON(sum); err != nil {
			return err
		}
	}
	if f.strict && sum.Lost > 0 {
		return faultf("--strict: %s lost", count(sum.Lost, "message"))
	}
	return nil
}

// messages writes delivered messages in one of the formats.
type messages struct {
	file  io.Closer // nil: not ours
	bin   *binaryfile.Writer
	lines *bufio.Writer
	buf   []byte

	n, limit uint64 // messages; a limit of 0 is none
}

// openMessages opens the output of listen.
func (e *env) openMessages(f *listenFlags) (*messages, error) {
	m := &messages{limit: f.count}
	var w io.Writer
	switch {
	case f.format == "none" || f.output == "":
		return m, nil
	case f.output == "-":
		w = e.stdout
	default:
		file, err := os.Create(f.output)
		if err != nil {
			return nil, faultf("--output: %w", err)
		}
		w, m.file = file, file
	}
	if f.format == "ndjson" {
		m.lines = bufio.NewWriterSize(w, 1<<16)
	} else {
		m.bin = binaryfile.NewWriter(w)
	}
	return m, nil
}

func (m *messages) deliver(p moldcast.Piece) error {
	for seq := p.First; p.Msgs.Len() > 0; seq++ {
		if err := m.write(seq, p.Arrival, p.Msgs.Next()); errors.Is(err, binaryfile.ErrEmpty) {
			return faultf("message %d: %w (--format ndjson)", seq, err)
		} else if err != nil {
			return faultf("--output: %w", err)
		}
		if m.n++; m.n == m.limit {
			return receiver.ErrDone
		}
	}
	return nil
}

func (m *messages) write(seq moldcast.Seq, at moldcast.Stamp, data []byte) error {
	switch {
	case m.bin != nil:
		return m.bin.Write(data)
	case m.lines != nil:
		m.buf = ndjson.Append(m.buf[:0], ndjson.Message{Seq: seq, Time: at, Arrival: at, Data: data})
		_, err := m.lines.Write(m.buf)
		return err
	}
	return nil
}

func (m *messages) flush() error {
	switch {
	case m.bin != nil:
		return m.bin.Flush()
	case m.lines != nil:
		return m.lines.Flush()
	}
	return nil
}

func (m *messages) close() error {
	err := m.flush()
	if m.file != nil {
		if closeErr := m.file.Close(); err == nil {
			err = closeErr
		}
	}
	return err
}

func (e *env) listenCommand() command { return command{legacy: newListenCmd(e)} }
