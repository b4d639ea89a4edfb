package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/cmd/internal/term"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/listener"
	"github.com/moldtape/moldtape/moldcast/publisher"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/scratch"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
	"github.com/moldtape/moldtape/replay"
	"github.com/moldtape/moldtape/replay/pace"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/bucket"
)

// "moldtape demo" shows that the whole program works, in one process and without any setup. The type demo below has the
// steps. With --console, the command instead shows a generated site in the browser; see cmd_demo_plant.go.

func newDemoCommand(e *env) command {
	var o demoOptions
	return command{
		use:   "demo",
		short: "Record, repair, serve and replay a test feed, and compare every byte.",
		long: `It runs in one process on the loopback interface, and needs no setup. The link loses, duplicates and
reorders packets. The archive is deleted afterwards, unless --archive names a new directory.`,
		example:  "moldtape demo --console\nmoldtape demo --messages 1000000 --loss 0.05 --archive demo",
		groups:   []string{"What to send: messages requests seed", "How bad the link is: loss duplicate reorder", "In a browser: console http allow"},
		flags:    &o,
		realTime: true,
		run: func(ctx context.Context, _ []string) error {
			// $MOLDTAPE_ARCHIVE is not used, because it names an archive with real data.
			o.Archive = e.cfg.Archive
			o.Log = e.log
			if bucket.IsURL(o.Archive) {
				return usagef("--archive %s: the demo writes to no bucket; want a new directory", o.Archive)
			}
			if entries, _ := os.ReadDir(o.Archive); len(entries) > 0 {
				return usagef("--archive %s: the directory is not empty; want a new one", o.Archive)
			}
			if o.Console {
				return showPlant(ctx, e, o)
			}
			r, err := runDemo(ctx, o)
			if ctx.Err() != nil {
				return errInterrupted
			}
			_ = e.printResult(r, func(w io.Writer) { printDemo(w, r) }) // Main reports a failed write.
			return err
		},
	}
}

func printDemo(w io.Writer, r demoReport) {
	if !r.OK {
		return
	}
	t := term.NewTable(w)
	t.Rowf("published", "%s messages; the link lost %s packets, duplicated %s and reordered %s",
		term.Comma(r.Published), term.Comma(r.LinkLost), term.Comma(r.LinkDuplicated), term.Comma(r.LinkReordered))
	t.Rowf("captured", "%s messages stored, %s of them after a request; none is lost", term.Comma(r.Stored), term.Comma(r.Recovered))
	t.Rowf("archive", "%.1f bytes per message on disk, instead of %.1f", r.BytesPerMessage, r.RawBytesPerMessage)
	t.Rowf("requests", "%s for old messages, all answered correctly from the archive", term.Comma(r.Requests))
	t.Rowf("replayed", "twice, at full speed in %v and at the recorded speed in %v; every byte is as published",
		term.Seconds(r.FastSeconds), term.Seconds(r.PacedSeconds))
	cause := ""
	if term.Seconds(r.PacingP99) > time.Millisecond {
		cause = "; the replay had no CPU core to itself"
	}
	t.Rowf("pacing error", "median %v, p99 %v%s", term.Seconds(r.PacingP50), term.Seconds(r.PacingP99), cause)
	t.Row("OK")
	t.Flush()
}

const (
	demoRate = 100_000 // messages per second
	// The publisher keeps each message in its ring at least this long, so that a busy machine can still request it.
	demoRingSeconds = 2
	demoPatience    = time.Minute            // for all timeouts, so that a busy machine loses nothing
	demoHeartbeat   = 100 * time.Millisecond // A listener waits about this long after End of Session.
	loopback        = "lo"
)

// demoOptions are the flags of the demo.
type demoOptions struct {
	Messages  int     `name:"messages" default:"200000" range:"10..100000000" help:"Publish this many messages."`
	Requests  int     `name:"requests" default:"1000" range:"0.." help:"Send this many requests for old messages to the archive."`
	Seed      uint64  `name:"seed" default:"1" help:"The seed of the messages, the link and the requests."`
	Loss      float64 `name:"loss" default:"0.02" range:"0..0.5" arg:"P" help:"The share of packets that are lost."`
	Duplicate float64 `name:"duplicate" default:"0.01" range:"0..0.5" arg:"P" help:"The share of packets that arrive twice."`
	Reorder   float64 `name:"reorder" default:"0.01" range:"0..0.5" arg:"P" help:"The share of packets that arrive late."`
	Console   bool    `name:"console" help:"Instead, show a small plant with an incident to find."`
	ConsoleFlags

	Archive string // an empty directory; the default is a temporary one
	Log     *slog.Logger
}

// demoReport has the results of the steps that succeeded.
type demoReport struct {
	Published          uint64  `json:"published"`
	LinkLost           uint64  `json:"link_lost"` // The three counts of the link are packets.
	LinkDuplicated     uint64  `json:"link_duplicated"`
	LinkReordered      uint64  `json:"link_reordered"`
	Recovered          uint64  `json:"recovered"`
	Stored             uint64  `json:"stored"`
	BytesPerMessage    float64 `json:"bytes_per_message"` // on disk
	RawBytesPerMessage float64 `json:"raw_bytes_per_message"`
	Requests           uint64  `json:"requests"`
	Replayed           uint64  `json:"replayed"` // messages of both replays
	FastSeconds        float64 `json:"fast_replay_seconds"`
	PacedSeconds       float64 `json:"paced_replay_seconds"`
	PacingP50          float64 `json:"pacing_error_p50_seconds"`
	PacingP99          float64 `json:"pacing_error_p99_seconds"`
	OK                 bool    `json:"ok"`
}

// A demo is one run of "moldtape demo", which passes generated messages through every part of the program:
//
//	publisher -> lossy link -> capture -> archive -> request server
//	                                              -> replay -> listener
//
// The messages follow from the seed, so the listener can generate them again, and compare every byte.
type demo struct {
	demoOptions
	report demoReport
	keys   *config.Config // the default configuration
	ref    store.Ref
	ring   int            // how many of its newest messages the publisher keeps in memory, to answer requests
	view   *store.View    // of the recording
	server netip.AddrPort // the request server that answers from the archive
}

// runDemo publishes over a lossy link, records, answers requests from the archive, and replays
// twice. Each replay compares every byte with the original. Its error names the step that failed.
func runDemo(ctx context.Context, o demoOptions) (_ demoReport, err error) {
	if o.Archive == "" {
		dir, remove, err := scratch.Dir("")
		if err != nil {
			return demoReport{}, err
		}
		defer remove()
		o.Archive = dir
	}
	// A third of the messages leave the ring, so that only the archive has them.
	d := &demo{demoOptions: o, keys: config.New(), ref: store.Ref{Channel: "demo", Take: 1}, ring: o.Messages * 2 / 3}
	d.ref.Session, _ = moldcast.ParseSession("DEMO") // The name is valid.
	node.RaiseProcs(3)                               // Three threads read sockets: multicast, answers and requests.
	if err = d.record(ctx); err != nil {
		return d.report, fmt.Errorf("capture: %w", err)
	}
	err = d.useArchive(ctx)
	d.report.OK = err == nil
	return d.report, err
}

// demoLine is a multicast group on a free port. Its log is discarded: if the system grants a smaller receive buffer, that needs
// no warning, because the demo repairs every loss.
var demoLine = mcast.ListenConfig{
	Addr: netip.MustParseAddrPort("239.255.0.1:0"), Interface: loopback, RecvBuffer: 32 << 20, Log: slog.New(slog.DiscardHandler),
}

// alongside runs send in the background until receive returns.
func alongside(ctx context.Context, send func(context.Context) error, receive func() error) error {
	ctx, stop := context.WithCancel(ctx)
	sent := make(chan error, 1)
	go func() { sent <- send(ctx) }()
	err := receive()
	stop()
	if sendErr := <-sent; !errors.Is(sendErr, context.Canceled) {
		return errors.Join(err, sendErr)
	}
	return err
}

// record publishes over the lossy link, and captures into the archive.
func (d *demo) record(ctx context.Context) (err error) {
	archive, err := store.OpenWriter(d.Archive, store.Options{Log: d.Log, HostClock: capture.HostClock(d.Log)})
	if err != nil {
		return err
	}
	defer func() {
		closeErr := archive.Close()
		if err == nil {
			err = closeErr
		}
	}()
	inboxes, err := mcast.OpenInboxes([][]mcast.ListenConfig{{demoLine}}, mcast.UDPBackend)
	if err != nil {
		return err
	}
	inbox := inboxes[0]
	defer inbox.Close()
	group := inbox.Line(0).Addr
	link := impair.Config{Loss: d.Loss, Duplicate: d.Duplicate, Reorder: d.Reorder, Depth: 4, Seed: d.Seed}
	pub, err := publisher.Open(publisher.Config{
		Group: group.String(), Interface: loopback, Session: d.ref.Session.String(), RequestListen: "127.0.0.1:0",
		Ring: d.ring, PacketMessages: 4, FullPackets: true,
		Advanced: publisher.Advanced{RingBytes: 1 << 30, Impair: link, LateHelp: "run the demo again when this machine is less busy"},
		Rate:     min(demoRate, float64(d.ring)/demoRingSeconds), Linger: demoPatience, Log: d.Log,
	})
	if err != nil {
		return err
	}
	defer pub.Close()
	venue := netip.MustParseAddrPort(pub.RequestAddr())
	line := capture.Line{Addr: group, Senders: []netip.Addr{venue.Addr()}}
	channel, err := capture.New(capture.Config{
		Channel: d.ref.Channel, Lines: []capture.Line{line}, UntilEnd: true, EndTimeout: demoPatience,
		Receiver: receiver.Config{
			Servers: []receiver.Server{{Addr: mcast.At(venue)}}, Log: d.Log,
			Arbiter: arbiter.Config{From: 1, Gap: gap.Config{Timeout: demoPatience, Seed: d.Seed}},
		},
	}, inbox)
	if err != nil {
		return err
	}
	publish := func(ctx context.Context) error { return pub.Run(ctx, itchgen.NewInput(d.Messages, d.Seed)) }
	return alongside(ctx, publish, func() error {
		status, err := channel.Run(ctx, archive)
		r, sent := &d.report, pub.Summary()
		r.LinkLost = sent.Impaired.Lost
		r.LinkDuplicated = sent.Impaired.Duplicated
		r.LinkReordered = sent.Impaired.Reordered
		r.Published = sent.Messages
		r.Recovered = status.Repaired
		r.Stored = status.Messages
		if err == nil && r.Stored != uint64(d.Messages) {
			return fmt.Errorf("only %d of %d messages were stored", r.Stored, d.Messages)
		}
		sealErr := archive.Seal(ctx, nil)
		return cmp.Or(err, sealErr)
	})
}

// useArchive measures, serves and replays the recording.
func (d *demo) useArchive(ctx context.Context) (err error) {
	archive, err := store.Open(d.Archive, store.Options{Log: d.Log})
	if err != nil {
		return err
	}
	defer archive.Close()
	d.view, err = archive.LoadOne(d.ref, store.FilesOnly)
	if err != nil {
		return err
	}
	info := d.view.Info()
	d.report.BytesPerMessage = float64(info.BytesDisk) / float64(d.Messages)
	d.report.RawBytesPerMessage = float64(info.BytesRaw) / float64(d.Messages)
	server, err := node.ListenRequests(d.keys.Requests, archive, d.Log)
	if err != nil {
		return err
	}
	d.server = server.Addr()
	stopServer := server.Start()
	defer stopServer()
	if err := d.request(ctx); err != nil {
		return fmt.Errorf("requests: %w", err)
	}
	d.report.FastSeconds, err = d.replay(ctx, pace.Config{Max: true})
	if err != nil {
		return fmt.Errorf("replay at full speed: %w", err)
	}
	// A higher speed would overload a slow machine, and measure its backlog as the pacing error.
	d.report.PacedSeconds, err = d.replay(ctx, pace.Config{Speed: 1})
	if err != nil {
		return fmt.Errorf("replay at the recorded speed: %w", err)
	}
	return nil
}

// An original generates the published messages again, and compares the received ones with them, in rising order.
type original struct {
	generator  *itchgen.Generator
	next, last moldcast.Seq
}

func (d *demo) original() *original {
	return &original{generator: itchgen.NewGenerator(d.Messages, d.Seed), next: 1, last: moldcast.Seq(d.Messages)}
}

func (o *original) compare(p moldcast.Piece) error {
	if p.First != o.next {
		return fmt.Errorf("message %d arrived instead of %d", p.First, o.next)
	}
	for ; p.Msgs.Len() > 0; o.next++ {
		if want, ok := o.generator.Next(); !ok || !bytes.Equal(want, p.Msgs.Next()) {
			return fmt.Errorf("message %d differs from the published one", o.next)
		}
	}
	return nil
}

func (o *original) checkEnd() error {
	if o.next <= o.last {
		return fmt.Errorf("the messages end after %d of %d", o.next-1, o.last)
	}
	return nil
}

// request sends random requests for messages that have left the publisher's ring.
// It compares the answers with the recording, which the replays check.
func (d *demo) request(ctx context.Context) error {
	conn, err := net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(d.server))
	if err != nil {
		return err
	}
	defer conn.Close()
	random, buf := rand.New(rand.NewPCG(d.Seed, 2)), make([]byte, moldcast.MaxDatagram)
	for ; d.report.Requests < uint64(d.Requests) && ctx.Err() == nil; d.report.Requests++ {
		r := moldcast.Request{Session: d.ref.Session, First: moldcast.Seq(1 + random.IntN(d.Messages-d.ring)), Count: uint16(1 + random.IntN(60))}
		p, err := awaitAnswer(conn, r, buf)
		if err != nil {
			return err
		}
		const mayReadDisk = true
		want, n, err := d.view.Append(nil, r.First, p.Msgs.Len(), len(buf), mayReadDisk)
		fitsRequest := p.Session == r.Session && n > 0 // awaitAnswer has checked the count.
		if err != nil || !fitsRequest || !bytes.Equal(p.Msgs.Framed(), want) {
			return errors.Join(fmt.Errorf("the answer to %v is wrong", r.Range()), err)
		}
	}
	return ctx.Err()
}

// awaitAnswer repeats a request until it is answered. It skips late answers to earlier requests.
func awaitAnswer(conn *net.UDPConn, r moldcast.Request, buf []byte) (moldcast.Packet, error) {
	const attempts = 50
	for range attempts {
		if _, err := conn.Write(moldcast.AppendRequest(nil, r)); err != nil {
			return moldcast.Packet{}, err
		}
		err := conn.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
		for err == nil {
			var n int
			n, err = conn.Read(buf)
			if p, parseErr := moldcast.Parse(buf[:n]); parseErr == nil && p.First == r.First && p.Msgs.Len() <= int(r.Count) {
				return p, nil
			}
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return moldcast.Packet{}, err
		}
	}
	return moldcast.Packet{}, fmt.Errorf("the request for %v was not answered", r.Range())
}

// replay sends the recording to a listener, which repairs its gaps from the archive.
func (d *demo) replay(ctx context.Context, speed pace.Config) (seconds float64, err error) {
	want := d.original()
	in, err := listener.Open(listener.Config{
		Group: demoLine.Addr.String(), Interface: loopback, RequestServer: d.server.String(), From: 1,
		GapTimeout: demoPatience, Timeout: demoPatience, Log: d.Log,
		Advanced: listener.Advanced{
			OnPiece: want.compare, Line: demoLine, Receiver: receiver.Config{Arbiter: arbiter.Config{Heartbeat: demoHeartbeat}},
		},
	})
	if err != nil {
		return 0, err
	}
	defer in.Close()
	group := netip.MustParseAddrPort(in.Addr())
	out, err := mcast.DialInOrder(mcast.SendConfig{Addr: group, Interface: loopback, Log: d.Log})
	if err != nil {
		return 0, err
	}
	defer out.Close()
	stream := replay.Stream{Session: d.ref.Session, Sender: out, View: d.view, Range: moldcast.Range{First: 1, Next: want.last + 1}}
	player, err := replay.New(replay.Config{Streams: []replay.Stream{stream}, Pace: speed, Heartbeat: demoHeartbeat, Linger: demoPatience, Log: d.Log})
	if err != nil {
		return 0, err
	}
	play := func(ctx context.Context) error {
		r, err := player.Run(ctx)
		d.report.PacingP50, d.report.PacingP99 = r.PacingError.P50, r.PacingError.P99
		return err
	}
	began := time.Now()
	err = alongside(ctx, play, func() error {
		if err := in.Run(ctx); err != nil {
			return err
		}
		return want.checkEnd()
	})
	d.report.Replayed += uint64(want.next - 1)
	return time.Since(began).Seconds(), err
}
