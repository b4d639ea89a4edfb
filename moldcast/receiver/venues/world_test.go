package venues_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/capture"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/venues"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/moldcast/venue/recovery/venuetest"
	"github.com/moldtape/moldtape/store"
)

var (
	allFeeds   = []string{recovery.Cboe, recovery.NYSE, recovery.CME, recovery.IEX}
	groupFeeds = allFeeds[:2]
	loginFeeds = allFeeds[:3]

	lineGroup   = netip.MustParseAddrPort("239.255.0.1:26400")
	answerGroup = netip.MustParseAddrPort("239.255.0.9:26409")
	serverAddr  = netip.MustParseAddrPort("127.0.0.9:18000")

	ownServerAddr = netip.MustParseAddrPort("127.0.0.8:18000")
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

type roomyDisk struct{ vfs.FS }

func (roomyDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 1 << 40, AvailBytes: 1 << 40}, nil
}

// A world has a venue that uses none of our codecs, a network and a capture. Its time is virtual.
type world struct {
	*testing.T
	*venuetest.Venue
	config  venues.Config
	framing feed.Framing
	network *mcasttest.Network
	line    mcast.Socket
	group   mcast.Socket // the venue sends its answers with it
	add     func(datagram []byte)
	serve   func(net.Conn)

	unreachable atomic.Bool
	loseEvery   atomic.Int64 // Each n-th datagram of the answers is lost.
	answers     atomic.Int64
	delay       atomic.Int64           // of the answers
	forge       atomic.Pointer[func()] // runs before each answer

	next moldcast.Seq // of the generated packets
	take byte         // is part of each generated message
	sent map[place]string

	from     moldcast.Seq
	quotaDir string
	disk     vfs.FS
	archive  *store.Archive
	channel  *capture.Channel
	stop     func()
}

type place struct {
	unit uint32
	seq  moldcast.Seq // on the wire
}

// each runs a test for some feeds. It fails if the client breaks a rule of the venue.
func each(t *testing.T, feeds []string, test func(*world)) {
	t.Parallel()
	for _, name := range feeds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, name)
				defer func() {
					w.stop()
					w.archive.Close()
					time.Sleep(2 * time.Minute) // The venue notices the closed connections.
				}()
				test(w)
				if broken := w.Violations(); len(broken) > 0 {
					t.Errorf("the venue reports: %q", broken[:min(3, len(broken))])
				}
			})
		})
	}
}

func newWorld(t *testing.T, name string) *world {
	w := &world{T: t, framing: must(feed.ByName(name)), next: 1, sent: map[place]string{}, quotaDir: t.TempDir(), stop: func() {}}
	w.network = mcasttest.NewNetwork(mcasttest.Config{})
	w.line = must(w.network.Dial(mcast.SendConfig{Addr: lineGroup}))
	w.group = must(w.network.Dial(mcast.SendConfig{Addr: answerGroup, Bind: netip.MustParseAddrPort("127.0.0.9:1")}))
	w.disk = roomyDisk{vfs.NewMem()}
	w.openArchive()
	send := func(datagram []byte) { w.answer(w.group, datagram, answerGroup) }
	var options, login string
	switch name {
	case recovery.Cboe:
		v := &venuetest.Cboe{SubID: "0001", User: "FIRM", Password: "secret", Send: send}
		w.use(&v.Venue, v.Add, v.Serve)
		options, login = "login=x,answers="+answerGroup.String(), "0001:FIRM:secret"
		go v.Run(t.Context())
	case recovery.NYSE:
		v := &venuetest.NYSE{SourceID: "FIRM", Product: 11, Channel: 7, Send: send}
		w.use(&v.Venue, v.Add, v.Serve)
		options, login = "login=x,product=11,channel=7,answers="+answerGroup.String(), "FIRM"
		time.AfterFunc(time.Second, func() { v.Run(t.Context()) }) // Its reset reaches the running capture.
	case recovery.CME:
		v := &venuetest.CME{User: "firm", Password: "secret", Channel: 310, CoreSchema: len(t.Name())%2 == 0}
		w.use(&v.Venue, v.Add, v.Serve)
		options, login = "login=x,channel=310", "firm:secret"
	case recovery.IEX:
		v := &venuetest.IEX{}
		w.use(&v.Venue, v.Add, nil)
		w.serveIEX(v)
	}
	w.config = venues.Config{Feed: name, Addr: mcast.At(serverAddr), Options: must(recovery.ParseOptions(options))}
	if login != "" {
		w.config.Login = func() (recovery.Login, error) { return recovery.ParseLogin(name, login) }
	}
	return w
}

func (w *world) openArchive() {
	w.archive = must(store.OpenWriter("/archive", store.Options{FS: w.disk, Sync: time.Minute}))
	must(0, w.archive.Resident().Update())
}

func (w *world) use(v *venuetest.Venue, add func([]byte), serve func(net.Conn)) {
	w.Venue = v
	w.add = add
	w.serve = serve
}

func (w *world) answer(from mcast.Socket, datagram []byte, to netip.AddrPort) {
	if forge := w.forge.Load(); forge != nil {
		(*forge)()
	}
	if n := w.loseEvery.Load(); n != 0 && w.answers.Add(1)%n == 0 {
		return
	}
	batch := []mcast.Datagram{{Data: bytes.Clone(datagram), Dst: to}}
	if delay := w.delay.Load(); delay > 0 {
		time.AfterFunc(time.Duration(delay), func() { _, _ = from.WriteBatch(batch) })
	} else {
		_, _ = from.WriteBatch(batch)
	}
}

func (w *world) serveIEX(v *venuetest.IEX) {
	socket := must(w.network.Listen(mcast.ListenConfig{Addr: serverAddr}))
	w.Cleanup(func() { socket.Close() })
	go func() {
		d := make([]mcast.Datagram, 1)
		for _, err := socket.ReadBatch(d); err == nil; _, err = socket.ReadBatch(d) {
			for _, datagram := range v.Answer(d[0].Data) {
				if !w.unreachable.Load() {
					w.answer(socket, datagram, d[0].Src)
				}
			}
		}
	}()
}

// newPool stands for a new process. Nothing is written at a stop, so it sees what a kill would leave.
func (w *world) newPool() *venues.Pool {
	return &venues.Pool{
		Dir:    w.quotaDir,
		Listen: func(c mcast.ListenConfig) (mcast.Socket, error) { return w.network.Listen(c) },
		Dial: func(context.Context, mcast.Remote) (net.Conn, error) {
			if w.unreachable.Load() {
				return nil, errors.New("connection refused")
			}
			client, server := net.Pipe()
			go w.serve(server)
			return client, nil
		},
	}
}

func (w *world) start() { w.channel, w.stop = w.capture("test", must(w.newPool().Server(w.config))) }

func (w *world) capture(name string, servers ...receiver.Venue) (c *capture.Channel, stop func()) {
	inbox := mcast.NewInbox()
	inbox.Attach(must(w.network.Listen(mcast.ListenConfig{Addr: lineGroup})), 0)
	c = must(capture.New(capture.Config{Channel: name, Lines: []capture.Line{{Addr: lineGroup}}, Receiver: receiver.Config{
		Framing: w.framing, Venues: servers, Log: slog.New(slog.DiscardHandler),
		Arbiter: arbiter.Config{From: w.from, Gap: gap.Config{Seed: 1}},
	}}, inbox))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if _, err := c.Run(ctx, w.archive); err != nil {
			w.Error(err)
		}
	}()
	synctest.Wait()
	return c, func() { cancel(); <-done }
}

// packet returns a datagram with one message.
func (w *world) packet(unit uint32, q moldcast.Seq, resent bool) []byte {
	le := binary.LittleEndian
	body := le.AppendUint64([]byte{w.take, byte(unit)}, uint64(q))
	p := feed.Packet{Unit: unit, Header: moldcast.Header{Sent: 1e18}}
	var message []byte
	switch w.config.Feed {
	case recovery.Cboe:
		message = append([]byte{12, 0x21}, body...)
	case recovery.NYSE:
		message = append([]byte{14, 0, 100, 0}, body...)
		if resent {
			p.Header.Flags = recovery.NYSEFlagResent
		}
	case recovery.CME:
		message = le.AppendUint64(le.AppendUint32(nil, uint32(feed.OnWire(q))), 1e18)
		message = append(append(message, 20, 0, 10, 0, 46, 0, 1, 0, 9, 0), body...)
	case recovery.IEX:
		message = body
		p.Session = recovery.IEXSessionName(0x50a70000, 1)
		p.Header.Flags = 0x8004 << 8
		p.Header.Offset = uint64(q-1) * 12
	}
	p.First = q
	p.Msgs = moldcast.MessagesOf(moldcast.AppendMessage(nil, message), 1)
	return w.framing.Append(nil, &p)
}

// publish gives a datagram to the venue's server, and to the line unless it is lost.
func (w *world) publish(datagram []byte, lost bool) {
	var p feed.Packet
	if err := w.framing.Parse(datagram, &p); err != nil {
		w.Fatal(err)
	}
	for q := p.First; p.Msgs.Len() > 0; q++ {
		w.sent[place{p.Unit, q}] = string(p.Msgs.Next())
	}
	w.add(datagram)
	if !lost {
		_, _ = w.line.Send([][]byte{datagram})
	}
}

// step publishes the next message. Cboe has two units on the line.
func (w *world) step(lost bool) {
	w.publish(w.packet(1, w.next, false), lost)
	if w.units() == 2 {
		w.publish(w.packet(2, w.next, false), lost)
	}
	w.next++
}

func (w *world) units() int {
	if w.config.Feed == recovery.Cboe {
		return 2
	}
	return 1
}

func (w *world) lose(n int) {
	for range n {
		w.step(true)
	}
}

// run sends a packet every 50 ms.
func (w *world) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		w.step(false)
	}
}

func (w *world) status() capture.Status { return must(w.channel.Status(context.Background())) }
func (w *world) requests() int          { return len(w.Events(venuetest.Request)) }

func (w *world) wantState(state receiver.VenueState, reason string) {
	w.Helper()
	st := w.status()
	found := reason == ""
	for _, r := range st.Reasons {
		found = found || r.Reason == reason
	}
	if st.Venues[0].State != state || !found {
		w.Errorf("the server is %+v, and the channel %+v; want %s and %q", st.Venues[0], st.Reasons, state, reason)
	}
}

// holes compares all stored messages with the sent ones, and counts the missing ones by reason.
func (w *world) holes() map[moldcast.HoleReason]int {
	w.Helper()
	missing := map[moldcast.HoleReason]int{}
	for _, v := range w.archive.Resident().Views() {
		for _, h := range v.Holes() {
			missing[h.Reason] += int(h.Range.Len())
		}
		cursor := v.Cursor(1)
		for p, err := cursor.NextHeld(); err != io.EOF; p, err = cursor.NextHeld() {
			for q := must(p, err).First; p.Msgs.Len() > 0; q++ {
				if got, want := string(p.Msgs.Next()), w.sent[place{v.Feed().Unit, feed.OnWire(q)}]; got != want {
					w.Fatalf("%v: message %d is %x, want %x", v.Ref(), q, got, want)
				}
			}
		}
	}
	return missing
}

// wantHoles wants so many missing messages in each unit.
func (w *world) wantHoles(reason moldcast.HoleReason, messages int) {
	w.Helper()
	want := map[moldcast.HoleReason]int{reason: messages * w.units()}
	if got := w.holes(); !maps.Equal(got, want) {
		w.Errorf("missing messages: %v, want %v", got, want)
	}
}

// wantAll wants each sent message exactly once, and no doubt.
func (w *world) wantAll() {
	w.Helper()
	stored := 0
	for _, v := range w.archive.Resident().Views() {
		info := v.Info()
		stored += int(info.Messages)
		for _, d := range info.Doubts {
			if d.State == moldcast.Open {
				w.Errorf("%v: %v", v.Ref(), d)
			}
		}
	}
	if holes := w.holes(); len(holes) > 0 || stored != len(w.sent) {
		w.Errorf("%d of %d messages are stored after %d requests; missing: %v", stored, len(w.sent), w.requests(), holes)
	}
}

func (w *world) wantRequests(mostPerUnit int) {
	w.Helper()
	if n := w.requests(); n > mostPerUnit*w.units() {
		w.Errorf("the venue has received %d requests, want at most %d for each unit", n, mostPerUnit)
	}
}
