package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/httpd"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/retransmit"
	"github.com/moldtape/moldtape/store"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// captureFlags are the flags of capture: a node of one channel, or the name of
// a file.
type captureFlags struct {
	file string
	node config.Node
}

func newCaptureCmd(e *env) *cobra.Command {
	f := &captureFlags{node: config.Default()}
	f.node.Channels = []config.Channel{config.DefaultChannel()}
	c := &cobra.Command{
		Use:   "capture",
		Short: "Record channels: join their lines, repair every gap, archive the streams",
		Long: `Record a channel: join its lines, repair every gap, archive the stream. Or
record many, as a file says (--config; see config example).

Prints one JSON object on stdout when it receives ({"event":"ready",…}) and one when it has stopped
({"event":"stopped",…}, with the counters).

Ctrl-C and --until-end seal the journal into compressed segments before the exit. SIGTERM or a second
Ctrl-C exits within a second, and the next start seals the journal. Everything stored is durable in both cases.`,
		Example: `  moldtape capture --channel itch --line 233.54.12.111:26477,interface=eth1 --line 233.49.196.111:26477,interface=eth2 \
    --rerequest 10.1.2.3:26400 --retransmit-listen :26402 --archive /data/moldtape
  moldtape capture --config node.yaml`,
		Args: noArgs,
		RunE: func(c *cobra.Command, _ []string) error { return e.capture(c, f) },
	}
	fs := c.Flags()
	fs.StringVar(&f.file, "config", "", "capture the channels of this YAML `FILE`; cannot be mixed with the flags of a channel; what a flag says of the node wins")
	for _, x := range append(f.node.Channels[0].Fields(), f.node.Fields()...) {
		if x.Flag == "" {
			continue
		}
		if fl := fs.VarPF(x.Value, x.Flag, "", x.Usage); x.Value.Type() == "bool" {
			fl.NoOptDefVal = "true"
		}
	}
	return c
}

// config is what the flags say, or the file and the flags. where says in the
// words of either what is wrong.
func (f *captureFlags) config(c *cobra.Command) (n config.Node, where func([]config.Problem) error, err error) {
	if f.file == "" {
		where = func(ps []config.Problem) error {
			if len(ps) == 0 {
				return nil
			}
			return usagef("%s", ps[0].AsFlags())
		}
		f.node.EnsureDefaults()
		return f.node, where, where(f.node.Validate())
	}
	given := map[string]bool{}
	for _, x := range f.node.Fields() {
		given[x.Key] = x.Flag != "" && c.Flags().Changed(x.Flag)
	}
	given["log_level"] = c.Flags().Changed("log-level")
	given["log_format"] = c.Flags().Changed("log-format")
	var mixed []string
	c.Flags().Visit(func(fl *pflag.Flag) {
		if config.OfChannel(fl.Name) {
			mixed = append(mixed, "--"+fl.Name)
		}
	})
	if len(mixed) > 0 {
		return n, nil, usagef("--config cannot be mixed with the flags of a channel (%s): want them in the file", strings.Join(mixed, ", "))
	}
	file, err := config.ReadFile(f.file, f.node, func(key string) bool { return given[key] })
	if err != nil {
		return n, nil, configError(err)
	}
	where = func(ps []config.Problem) error {
		if len(ps) == 0 {
			return nil
		}
		return configError(file.Faults(ps))
	}
	return file.Node, where, nil
}

// configError is what reading a configuration file came to: exit 2.
func configError(err error) error {
	var faults config.Faults
	if errors.As(err, &faults) {
		return usagef("%w", faults)
	}
	return usagef("--config: %w", err)
}

// captureOptions are all that n says of the archive, and what every command shares.
func (e *env) captureOptions(n *config.Node) store.Options {
	o, shared := n.StoreOptions(), e.storeOptions()
	o.Log, o.Node = shared.Log, shared.Node
	return o
}

func (e *env) capture(c *cobra.Command, f *captureFlags) error {
	node, where, err := f.config(c)
	if err != nil {
		return err
	}
	if f.file != "" {
		e.logLevel, e.logFormat = cmp.Or(unlessChanged(c, "log-level", node.LogLevel), e.logLevel), cmp.Or(unlessChanged(c, "log-format", node.LogFormat), e.logFormat)
		if err := e.setLogger(); err != nil {
			return err
		}
	}
	e.archive = node.Archive
	cfgs, problems := node.Capture()
	if err := where(problems); err != nil {
		return err
	}
	n := &captureNode{env: e, config: &node}
	if n.channels, err = e.openChannels(cfgs, cmp.Or(f.file, "--line")); err != nil {
		return err
	}
	defer n.closeChannels()
	if n.archive, err = store.OpenWriter(e.archiveDir(), e.captureOptions(&node)); err != nil {
		return err
	}
	defer n.archive.Close() // finish reports its error.
	n.serving, n.stopServing = context.WithCancel(context.Background())
	defer n.stopServing()
	if err := n.start(); err != nil {
		return err
	}
	return n.finish(n.run(c.Context()))
}

// openChannels opens the sockets. origin names the flag or file in a usage error.
func (e *env) openChannels(cfgs []capture.Config, origin string) ([]*capture.Channel, error) {
	lines := 0
	for i := range cfgs {
		cfgs[i].Receiver.Log = e.log
		lines += len(cfgs[i].Lines)
	}
	raiseProcs(min(lines, maxRaise) + 3) // Answers, requests and sealing have threads too.
	channels, err := capture.Open(cfgs...)
	for _, wrong := range []error{capture.ErrConfig, mcast.ErrInterface, mcast.ErrAddress, mcast.ErrSameLine} {
		if errors.Is(err, wrong) {
			return nil, usagef("%s: %v", origin, err)
		}
	}
	return channels, err
}

// maxRaise bounds how many processors are added for the threads of lines: of
// very many only some block at a time, and each processor has its cost.
const maxRaise = 16

func unlessChanged(c *cobra.Command, flag, v string) string {
	if c.Flags().Changed(flag) {
		return ""
	}
	return v
}

// stopped is the event that ends a capture: the counters summed over the
// channels, and each channel.
type stopped struct {
	Event string `json:"event"` // "stopped"
	arbiter.Counters
	Holes    int              `json:"holes"`
	Channels []capture.Status `json:"channels"`

	// Where exactly one session was recorded; exclusive.
	NextSeq    *moldcast.Seq `json:"next_seq,omitempty"`
	DurableSeq *moldcast.Seq `json:"durable_seq,omitempty"`
	HeadSeq    *moldcast.Seq `json:"head_seq,omitempty"`
}

func newStopped(channels []capture.Status) stopped {
	s := stopped{Event: "stopped", Channels: channels}
	var sessions []capture.SessionStatus
	for _, c := range channels {
		s.Counters.Add(c.Counters)
		s.Holes += c.Holes()
		sessions = append(sessions, c.Sessions...)
	}
	if len(sessions) == 1 {
		x := &sessions[0]
		s.NextSeq, s.DurableSeq, s.HeadSeq = &x.NextSeq, &x.DurableSeq, &x.HeadSeq
	}
	return s
}

// captureNode is the channels of a node, their archive, and its servers.
type captureNode struct {
	env      *env
	config   *config.Node
	archive  *store.Archive
	channels []*capture.Channel
	stopping atomic.Bool

	servers
	follower    *retransmit.Follower // nil if the archive is not served
	serving     context.Context      // of the background tasks
	stopServing context.CancelFunc
	tasks       sync.WaitGroup
}

// start locks the channels, starts the background tasks, and prints the ready event.
func (n *captureNode) start() error {
	ready := ready{Event: "ready"}
	for _, ch := range n.channels {
		if err := n.archive.LockChannel(ch.Name()); err != nil {
			return err
		}
		ready.Channels = append(ready.Channels, readyChannel{Channel: ch.Name(), Lines: ch.Lines()})
	}
	if err := n.serve(&ready); err != nil {
		return err
	}
	if rules, ok := n.config.Retention(); ok {
		r := capture.Retention{Rules: rules, Every: n.config.RetainEvery, By: who(), Log: n.env.log}
		n.tasks.Go(func() { r.Run(n.serving, n.archive) })
	}
	if n.config.Acknowledges() {
		n.acknowledge(n.archive)
	}
	return n.env.printJSON(ready)
}

// serverGrace is how long after SIGTERM a slow client may delay the exit.
const serverGrace = 600 * time.Millisecond

// run captures until ctx is done or every channel has ended. A channel that
// fails does not stop the others. It then stops the background tasks.
func (n *captureNode) run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { n.stopping.Store(true) })()
	waiting, stopWaiting := context.WithCancel(context.Background())
	defer context.AfterFunc(n.env.hurry, func() { time.AfterFunc(serverGrace, stopWaiting) })()
	errs := make([]error, len(n.channels))
	var wg sync.WaitGroup
	for i, ch := range n.channels {
		wg.Go(func() {
			_, errs[i] = ch.Run(ctx, n.archive)
			if errs[i] != nil && len(n.channels) > 1 && n.archive.Err() == nil {
				n.env.log.Error("channel has stopped; the others go on", "channel", ch.Name(), "err", errs[i])
			}
		})
	}
	wg.Wait()
	n.stopping.Store(true)
	n.stopServing()
	go func() {
		n.tasks.Wait()
		stopWaiting()
	}()
	<-waiting.Done()
	failed := slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(failed) > 1 {
		return fmt.Errorf("%d of %d channels: %w", len(failed), len(n.channels), errors.Join(failed...))
	}
	return errors.Join(failed...)
}

// finish seals and closes the archive, and prints the stopped event. It returns
// the result of the command.
func (n *captureNode) finish(runErr error) error {
	sealErr := n.seal()
	statuses, statusErr := n.channelStatus(context.Background())
	stopped := newStopped(statuses)
	err := cmp.Or(n.archive.Err(), n.archive.Close(), runErr, sealErr, statusErr, n.env.printJSON(stopped))
	if err == nil && n.config.Strict && (stopped.MessagesLost > 0 || stopped.Holes > 0) {
		return faultf("--strict: %s lost, %s", count(stopped.MessagesLost, "message"), count(stopped.Holes, "hole"))
	}
	return err
}

// seal seals the journal, unless a signal demands a fast exit.
func (n *captureNode) seal() error {
	hurry := n.env.hurry
	if hurry.Err() == nil && n.archive.Err() == nil {
		if err := n.env.seal(hurry, n.archive); err == nil || hurry.Err() == nil {
			return err
		}
	}
	if errors.Is(context.Cause(hurry), errInterrupted) {
		return errInterrupted
	}
	return nil
}

// closeChannels releases the sockets.
func (n *captureNode) closeChannels() {
	for _, ch := range n.channels {
		ch.Close()
	}
}

// serve starts what answers requests and serves recovery streams, for all
// channels and for those that have addresses of their own, and HTTP. It says
// in ready where.
func (n *captureNode) serve(ready *ready) (err error) {
	node := n.config
	var one []string
	if len(node.Channels) == 1 {
		one = node.Channels[0].Names()
	}
	if ready.Retransmit, ready.Recovery, err = n.answer(node.RetransmitListen, node.Streams.Listen, nil, one); err != nil {
		return err
	}
	up := ready.Channels
	for i := range node.Channels {
		c := &node.Channels[i]
		names := c.Names()
		requests, streams, err := n.answer(c.RetransmitListen, c.RecoveryListen, names, names)
		if err != nil {
			return fmt.Errorf("channel %s: %w", c.Name, err)
		}
		for range names {
			up[0].Retransmit, up[0].Recovery = requests, streams
			up = up[1:]
		}
	}
	l, err := n.env.listenHTTP(node.HTTP, readByAll)
	if err != nil || l == nil {
		return err
	}
	ready.HTTP = l.Addr().String()
	srv := httpd.New(n.httpConfig(httpd.Config{Status: n.status, Archive: n.env.archiveDir(), Version: version(), LogDropped: n.env.queue.dropped.Load, Pprof: node.Pprof, Log: n.env.log,
		Snapshots: &httpd.Snapshots{Archive: n.archive, Max: node.SnapshotMax}}))
	n.background(func(ctx context.Context) error { return srv.Serve(ctx, l) }, "http")
	return nil
}

// answer serves what is archived of channels (none: of all): requests on one
// address, streams on the other, where there is one, and returns them as bound.
// Streams are of the channels streamed, likewise.
func (n *captureNode) answer(requests, streams string, channels, streamed []string) (retransmitAt, recoveryAt string, err error) {
	node := n.config
	if requests != "" {
		addr, err := requestAddr("--retransmit-listen", requests)
		if err != nil {
			return "", "", err
		}
		conn, err := retransmit.Listen(addr, n.env.log)
		if err != nil {
			return "", "", fmt.Errorf("--retransmit-listen: %w", err)
		}
		srv, err := retransmit.New(retransmit.Config{
			Conn: conn, Source: retransmit.NewCatalog(n.archive, channels, n.env.log),
			Upstream: n.upstream(channels), Duty: node.Duty(), Windows: n.upstream(channels), Admit: node.Admission(), MTU: node.MTU, Clock: mcast.NewClock(), Log: n.env.log,
		})
		if err != nil {
			conn.Close()
			return "", "", err
		}
		retransmitAt = srv.Addr().String()
		n.requests = append(n.requests, srv)
		n.serveArchive(srv.Run, "retransmit")
	}
	served := node.Streams
	served.Listen = streams
	recordings := retransmit.NewCatalog(n.archive, streamed, n.env.log)
	for _, ch := range n.channels {
		recordings.Captured = append(recordings.Captured, ch.Name())
	}
	srv, err := serveStreams(served, recordings, node.Admission().Allow, n.env.log)
	if err != nil {
		return "", "", err
	}
	if srv != nil {
		recoveryAt = srv.Addr().String()
		n.streams = append(n.streams, srv)
		n.serveArchive(srv.Run, "recovery stream")
	}
	return retransmitAt, recoveryAt, nil
}

// upstream is what the request server of these channels (none: of all) tells
// what clients ask for that the archive lacks, and asks what senders still serve.
func (n *captureNode) upstream(channels []string) (u upstream) {
	for _, c := range n.channels {
		if len(channels) == 0 || slices.Contains(channels, c.Name()) {
			u = append(u, c)
		}
	}
	return u
}

// upstream asks by the channels that capture: the one that has the session
// asks its servers.
type upstream []*capture.Channel

func (u upstream) Want(s moldcast.Session, r moldcast.Range) {
	for _, c := range u {
		c.Want(s, r)
	}
}

// Window is what the sender serves; where two channels have the session, the
// less of both.
func (u upstream) Window(s moldcast.Session) (window uint64) {
	for _, c := range u {
		if n := c.Window(s); n > 0 && (window == 0 || n < window) {
			window = n
		}
	}
	return window
}

// serveArchive runs a server once the archive is loaded. Until then requests
// and logins wait in its socket, and the channels already receive.
func (n *captureNode) serveArchive(run func(context.Context) error, what string) {
	if n.follower == nil {
		n.follower = retransmit.NewFollower(n.archive, n.env.log)
		n.tasks.Go(func() { n.follower.Run(n.serving) })
	}
	n.background(func(ctx context.Context) error {
		n.follower.WaitLoaded(ctx)
		return run(ctx)
	}, what)
}

// background runs a server until the channels have stopped.
func (n *captureNode) background(run func(context.Context) error, what string) {
	n.tasks.Go(func() {
		if err := run(n.serving); err != nil {
			n.env.log.Error(what+" server stopped; capture goes on", "err", err)
		}
	})
}

// status asks every channel.
func (n *captureNode) status(ctx context.Context) ([]capture.Status, error) {
	if n.stopping.Load() {
		return nil, errors.New("the node is stopping")
	}
	return n.channelStatus(ctx)
}

func (n *captureNode) channelStatus(ctx context.Context) ([]capture.Status, error) {
	out := make([]capture.Status, 0, len(n.channels))
	for _, c := range n.channels {
		st, err := c.Status(ctx)
		if err != nil {
			return nil, err
		}
		out = append(out, st)
	}
	return out, nil
}
