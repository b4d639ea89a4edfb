package capture

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

// node runs channels that were opened together.
type node struct {
	t        *testing.T
	channels []*Channel
	cancel   context.CancelFunc
	ended    chan struct{}
	statuses []Status
	errs     []error
}

func runNode(t *testing.T, channels []*Channel) *node {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	archive := newArchive(t)
	n := &node{t: t, channels: channels, cancel: cancel, ended: make(chan struct{}), statuses: make([]Status, len(channels)), errs: make([]error, len(channels))}
	go func() {
		defer close(n.ended)
		done := make(chan struct{})
		for i, c := range channels {
			go func() {
				n.statuses[i], n.errs[i] = c.Run(ctx, archive.Archive)
				done <- struct{}{}
			}()
		}
		for range channels {
			<-done
		}
	}()
	t.Cleanup(func() { cancel(); <-n.ended })
	return n
}

// until waits until the status of a channel meets a condition.
func (n *node) until(channel int, what string, ok func(Status) bool) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), time.Minute)
	defer cancel()
	for {
		st, err := n.channels[channel].Status(ctx)
		if err != nil {
			n.t.Fatalf("%s: %v", what, err)
		}
		if ok(st) {
			return
		}
		select {
		case <-ctx.Done():
			n.t.Fatalf("no %s: %+v", what, st)
		case <-time.After(time.Millisecond):
		}
	}
}

func from(t *testing.T, src, dst string) *net.UDPConn {
	t.Helper()
	c, err := net.DialUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(src), 0)), net.UDPAddrFromAddrPort(netip.MustParseAddrPort(dst)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func send(t *testing.T, c *net.UDPConn, b []byte) {
	t.Helper()
	if _, err := c.Write(b); err != nil {
		t.Fatal(err)
	}
}

// Each datagram counts on one channel. One from an unknown source counts on the
// first.
func TestChannelsShareASocketBySource(t *testing.T) {
	addr := netip.MustParseAddrPort("127.0.0.1:" + envtest.ReservePort(t))
	own := netip.MustParseAddrPort("127.0.0.1:0")
	var cfgs []Config
	for i, src := range []string{"127.0.0.2", "127.0.0.3"} {
		cfgs = append(cfgs, Config{Channel: string(rune('a' + i)), Lines: []Line{{Addr: own}, {Addr: addr, Senders: []netip.Addr{netip.MustParseAddr(src)}}}})
	}
	channels, err := open(cfgs...)
	if err != nil {
		t.Fatal(err)
	}
	n := runNode(t, channels)
	if got := channels[1].Lines()[1]; got != addr.String() {
		t.Errorf("line B of the second channel is on %s, want %v", got, addr)
	}
	a, b, unknownSender := from(t, "127.0.0.2", addr.String()), from(t, "127.0.0.3", addr.String()), from(t, "127.0.0.4", addr.String())
	for q := moldcast.Seq(1); q <= 40; q += 2 {
		send(t, a, packet(q, q+2))
		if q <= 20 {
			send(t, b, packet(q, q+2))
		}
		send(t, unknownSender, packet(q, q+2))
	}
	send(t, from(t, "127.0.0.9", channels[1].Lines()[0]), packet(21, 31)) // its line A is its own
	n.until(0, "40 messages", func(st Status) bool { return st.Messages == 40 && st.WrongSession == 20 })
	n.until(1, "30 messages", func(st Status) bool { return st.Messages == 30 })
	n.cancel()
	<-n.ended
	for i, want := range []uint64{20, 11} {
		st := n.statuses[i]
		if st.Packets != want || st.Duplicates != 0 || n.errs[i] != nil {
			t.Errorf("channel %d: %d packets, want %d; %d duplicates; %v", i, st.Packets, want, st.Duplicates, n.errs[i])
		}
	}
	if n.statuses[1].WrongSession != 0 {
		t.Errorf("the second channel counts %d packets of the unknown sender too", n.statuses[1].WrongSession)
	}
}

func TestTwoChannelsCannotHaveTheSameLine(t *testing.T) {
	l := []Line{{Addr: netip.MustParseAddrPort("127.0.0.1:" + envtest.ReservePort(t))}}
	_, err := open([]Config{{Channel: "a", Lines: l}, {Channel: "b", Lines: l}}...)
	if !errors.Is(err, mcast.ErrSameLine) {
		t.Fatalf("%v, want ErrSameLine", err)
	}
	for _, name := range []string{"a/A", "b/A"} {
		if !strings.Contains(err.Error(), name) {
			t.Errorf("%q does not name %s", err, name)
		}
	}
}

// brokenRX is a receiver whose socket has failed permanently.
type brokenRX struct {
	mcast.Socket
	err error
}

func (r brokenRX) ReadBatch([]mcast.Datagram) (int, error) { return 0, r.err }

// A permanent failure of a line ends only its own channel.
func TestChannelFailsAlone(t *testing.T) {
	lines := []Line{{Addr: netip.MustParseAddrPort("127.0.0.1:0")}}
	channels, err := open([]Config{
		{Channel: "bad", Lines: lines},
		{Channel: "good", Lines: lines},
	}...)
	if err != nil {
		t.Fatal(err)
	}
	broken := errors.New("the socket is closed")
	s, err := mcast.Listen(mcast.ListenConfig{Addr: lines[0].Addr})
	if err != nil {
		t.Fatal(err)
	}
	channels[0].inbox.Attach(brokenRX{s, broken}, 1)
	n := runNode(t, channels)
	n.until(0, "failure", func(st Status) bool { return st.State == StateFailed && strings.Contains(st.Error, broken.Error()) })
	c := from(t, "127.0.0.2", channels[1].Lines()[0])
	for q := moldcast.Seq(1); q <= 20; q++ {
		send(t, c, packet(q, q+1))
	}
	n.until(1, "messages", func(st Status) bool { return st.Messages == 20 && st.State != StateFailed })
	n.cancel()
	<-n.ended
	if !errors.Is(n.errs[0], broken) || n.errs[1] != nil {
		t.Errorf("ended with %v and %v", n.errs[0], n.errs[1])
	}
	if n.statuses[1].State != StateStopped {
		t.Errorf("state %s after the end", n.statuses[1].State)
	}
}

func TestFailedOpenLeavesNothingOpen(t *testing.T) {
	free := netip.MustParseAddrPort("127.0.0.1:" + envtest.ReservePort(t))
	cfgs := []Config{
		{Channel: "a", Lines: []Line{{Addr: free}}},
		{Channel: "b", Lines: []Line{{Addr: netip.MustParseAddrPort("127.0.0.1:0")}}},
	}
	cfgs[1].Receiver.Peers.Addrs = make([]string, gap.MaxSources+1)
	if _, err := open(cfgs...); err == nil || !strings.Contains(err.Error(), "channel b") {
		t.Fatalf("%v, want the channel that is wrong", err)
	}
	again, err := open(cfgs[0])
	if err != nil {
		t.Fatalf("something was left open: %v", err)
	}
	defer again.Close()
	if _, err := open(cfgs[0]); err == nil || !strings.Contains(err.Error(), "a/A") {
		t.Fatalf("%v, want the line that is taken", err)
	}
}

func open(cfgs ...Config) (Channels, error) {
	n, err := Open(cfgs, false, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	return n.Channels(), nil
}

// noLines stands in for the Hub of a channel that has its own sockets.
type noLines struct{ mcast.Lines }

func (noLines) SetDelay(mcast.Delay) {}

// runAlone runs the Node of one channel.
func runAlone(ctx context.Context, c *Channel, archive *store.Archive) error {
	n := newNode(c.health.log.To, mcast.NewClock())
	n.hub = noLines{}
	n.archive = archive
	n.use(Channels{c})
	n.Start(ctx)
	_ = n.StoreHours("") // Some tests start on a full disk.
	return n.Wait()
}
