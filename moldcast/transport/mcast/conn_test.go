package mcast

import (
	"bytes"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

var loopback = netip.MustParseAddrPort("127.0.0.1:0")

// join opens a receiver of a group on the loopback interface, at a free port.
func join(t testing.TB, group string, c ListenConfig) *Conn {
	t.Helper()
	c.Addr, c.Interface = netip.AddrPortFrom(netip.MustParseAddr(group), c.Addr.Port()), "lo"
	s := must[*Conn](t)(Listen(c))
	t.Cleanup(func() { s.Close() })
	return s
}

func dial(t testing.TB, to netip.AddrPort, c SendConfig) *Conn {
	t.Helper()
	c.Addr = to
	if to.Addr().IsMulticast() {
		c.Interface = "lo"
	}
	s := must[*Conn](t)(Dial(c))
	t.Cleanup(func() { s.Close() })
	return s
}

// read reads until want datagrams have come.
func read(t testing.TB, s Socket, want, size int) (out []Datagram) {
	t.Helper()
	for len(out) < want {
		ds := buffers(want-len(out), size)
		n, err := s.ReadBatch(ds)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, ds[:n]...)
	}
	return out
}

func TestConnSendsAndReceivesMulticast(t *testing.T) {
	in := join(t, "239.255.50.1", ListenConfig{})
	out := dial(t, in.LocalAddr(), SendConfig{})
	long := bytes.Repeat([]byte("0123456789"), 6551)[:moldcast.MaxDatagram]
	before := time.Now()
	if n, err := out.Send([][]byte{[]byte("a"), nil, long, []byte("b")}); n != 4 || err != nil {
		t.Fatal(n, err)
	}
	ds := read(t, in, 4, 100)
	for i, want := range [][]byte{[]byte("a"), nil, long, []byte("b")} {
		d := ds[i]
		if !bytes.Equal(d.Data, want) {
			t.Errorf("datagram %d: %d bytes, want %d", i, len(d.Data), len(want))
		}
		if d.Src != out.LocalAddr() || d.Src.Addr() != loopback.Addr() {
			t.Errorf("datagram %d comes from %v, want %v", i, d.Src, out.LocalAddr())
		}
		if at := d.Stamp.Time(); at.Before(before.Add(-time.Millisecond)) || at.After(time.Now()) {
			t.Errorf("datagram %d: stamp %v", i, at)
		}
	}
}

// A datagram that cannot be sent does not stop the rest of its batch.
func TestConnSendsEachDatagramToItsAddress(t *testing.T) {
	server := must[*Conn](t)(Listen(ListenConfig{Addr: loopback}))
	defer server.Close()
	a, b := dial(t, server.LocalAddr(), SendConfig{}), dial(t, server.LocalAddr(), SendConfig{Bind: loopback})
	for range 100 {
		must[int](t)(a.Send([][]byte{[]byte("from a")}))
		must[int](t)(b.Send([][]byte{[]byte("from b")}))
	}
	ds := read(t, server, 200, 64)
	for i := range ds {
		ds[i].Dst = ds[i].Src
	}
	bad := []Datagram{
		{Data: []byte("x")}, // to nowhere
		{Data: make([]byte, 70000), Dst: a.LocalAddr()},
		{Data: []byte("x"), Dst: netip.MustParseAddrPort("[::1]:9")},
	}
	ds = append(append(ds[:100:100], bad...), ds[100:]...)
	n, err := server.WriteBatch(ds)
	if n != 200 || err == nil {
		t.Errorf("%d of 200 answered, %v", n, err)
	}
	for s, want := range map[*Conn]string{a: "from a", b: "from b"} {
		for i, d := range read(t, s, 100, 64) {
			if string(d.Data) != want {
				t.Errorf("answer %d is %q, want %q", i, d.Data, want)
			}
		}
	}
	if _, err := server.Send([][]byte{nil}); !errors.Is(err, unix.EDESTADDRREQ) {
		t.Errorf("Send on a socket that was not dialled: %v", err)
	}
}

func TestConnAnswersFromTheAddressOfTheRequest(t *testing.T) {
	server := must[*Conn](t)(Listen(ListenConfig{}))
	defer server.Close()
	asker := must[*Conn](t)(Listen(ListenConfig{Addr: loopback}))
	defer asker.Close()
	for _, at := range []string{"127.0.0.1", "127.0.0.2", "127.9.8.7"} {
		to := netip.AddrPortFrom(netip.MustParseAddr(at), server.LocalAddr().Port())
		must[int](t)(asker.WriteBatch([]Datagram{{Data: []byte("ask"), Dst: to}}))
		ds := read(t, server, 1, 16)
		if ds[0].Local != to.Addr() {
			t.Errorf("asked at %v, it says %v", to, ds[0].Local)
		}
		ds[0].Dst = ds[0].Src
		must[int](t)(server.WriteBatch(ds))
		if got := read(t, asker, 1, 16)[0]; got.Src != to {
			t.Errorf("asked %v, answered from %v", to, got.Src)
		}
	}
}

func TestConnSurvivesICMPErrors(t *testing.T) {
	gone := must[*Conn](t)(Listen(ListenConfig{Addr: loopback}))
	addr := gone.LocalAddr()
	gone.Close()
	s := dial(t, addr, SendConfig{})
	for range 10 {
		if n, err := s.Send([][]byte{[]byte("x")}); n != 1 || err != nil {
			t.Errorf("%d, %v", n, err)
		}
	}
	back := must[*Conn](t)(Listen(ListenConfig{Addr: addr}))
	defer back.Close()
	must[int](t)(s.Send([][]byte{[]byte("here")}))
	ds := read(t, back, 1, 64)
	ds[0].Dst = ds[0].Src
	must[int](t)(back.WriteBatch(ds))
	if got := read(t, s, 1, 64); string(got[0].Data) != "here" {
		t.Errorf("%q", got[0].Data)
	}
}

func TestConnCutsLongDatagrams(t *testing.T) {
	in := must[*Conn](t)(Listen(ListenConfig{Addr: loopback, MaxDatagram: 64}))
	out := dial(t, in.LocalAddr(), SendConfig{})
	must[int](t)(out.Send([][]byte{make([]byte, 64), make([]byte, 65), []byte("ok")}))
	ds := read(t, in, 3, 16)
	if len(ds[1].Data) != 64 || len(ds[0].Data) != 64 || string(ds[2].Data) != "ok" {
		t.Errorf("got %v", ds)
	}
	in.Close()
}

func TestConnCountsKernelDrops(t *testing.T) {
	in := join(t, "239.255.50.2", ListenConfig{RecvBuffer: 20000})
	out := dial(t, in.LocalAddr(), SendConfig{})
	const sent = 500
	for range sent {
		must[int](t)(out.Send([][]byte{make([]byte, 200)}))
	}
	ds := buffers(BatchSize, 2048)
	got := 0
	for n := 1; n > 0; got += n {
		n = must[int](t)(in.TryReadBatch(ds))
	}
	in.Close() // No datagram follows the drops.
	if c := in.Counters(); c.KernelDropped == 0 || uint64(got)+c.KernelDropped != sent {
		t.Errorf("%d read, %d dropped of %d", got, c.KernelDropped, sent)
	}
}

// Another socket of the host has joined a different group on the same port.
func TestConnReceivesOnlyItsOwnGroup(t *testing.T) {
	a := join(t, "239.255.50.3", ListenConfig{})
	b := join(t, "239.255.50.4", ListenConfig{Addr: a.LocalAddr()})
	second := join(t, "239.255.50.3", ListenConfig{Addr: a.LocalAddr()})
	must[int](t)(dial(t, a.LocalAddr(), SendConfig{}).Send([][]byte{[]byte("a")}))
	must[int](t)(dial(t, b.LocalAddr(), SendConfig{}).Send([][]byte{[]byte("b")}))
	for s, want := range map[*Conn]string{a: "a", b: "b", second: "a"} {
		if got := read(t, s, 1, 16); string(got[0].Data) != want {
			t.Errorf("%v receives %q", s.LocalAddr(), got[0].Data)
		}
		// The socket also ignores a group that others joined on another interface.
		if all, err := unix.GetsockoptInt(s.fd, unix.IPPROTO_IP, unix.IP_MULTICAST_ALL); all != 0 || err != nil {
			t.Errorf("IP_MULTICAST_ALL is %d, %v", all, err)
		}
	}
}

func TestConnCloseEndsRead(t *testing.T) {
	for range 20 {
		s := must[*Conn](t)(Listen(ListenConfig{Addr: loopback}))
		done := make(chan error)
		go func() {
			_, err := s.ReadBatch(buffers(1, 16))
			done <- err
		}()
		closed := make(chan struct{})
		go func() { s.Close(); close(closed) }()
		s.Close()
		<-closed
		if err := <-done; !errors.Is(err, net.ErrClosed) {
			t.Fatalf("read ends with %v", err)
		}
		// The port is free again.
		again := must[*Conn](t)(Listen(ListenConfig{Addr: s.LocalAddr()}))
		again.Close()
		if _, err := s.ReadBatch(buffers(1, 16)); !errors.Is(err, net.ErrClosed) {
			t.Errorf("read after Close: %v", err)
		}
		if _, err := s.WriteBatch(buffers(1, 16)); !errors.Is(err, net.ErrClosed) {
			t.Errorf("write after Close: %v", err)
		}
	}
}

func TestConnRefusesInvalidConfigurations(t *testing.T) {
	group := netip.MustParseAddrPort("239.255.50.6:26400")
	_, err := Listen(ListenConfig{Addr: group, Interface: "nosuch0"})
	if !errors.Is(err, ErrInterface) || !strings.Contains(err.Error(), `"nosuch0"`) || !strings.Contains(err.Error(), "lo") {
		t.Errorf("%v", err)
	}
	_, err = Dial(SendConfig{Addr: group, Interface: "nosuch0"})
	if !errors.Is(err, ErrInterface) {
		t.Errorf("%v", err)
	}
	ttl := 256
	for _, c := range []SendConfig{{}, {Addr: netip.MustParseAddrPort("[::1]:5")}, {Addr: netip.MustParseAddrPort("1.2.3.4:0")}, {Addr: group, TTL: &ttl}} {
		if _, err := Dial(c); err == nil {
			t.Errorf("%+v is accepted", c)
		}
	}
	if _, err := Listen(ListenConfig{Addr: netip.MustParseAddrPort("[::1]:5")}); !errors.Is(err, ErrAddress) {
		t.Errorf("an IPv6 address: %v", err)
	}
	s := must[*Conn](t)(Listen(ListenConfig{Addr: loopback}))
	defer s.Close()
	if _, err := Listen(ListenConfig{Addr: s.LocalAddr()}); !errors.Is(err, os.ErrExist) && !errors.Is(err, unix.EADDRINUSE) {
		t.Errorf("a unicast port has two owners: %v", err)
	}
}

func TestSmallReceiveBufferIsLoggedWithAdvice(t *testing.T) {
	var text bytes.Buffer
	s := must[*Conn](t)(Listen(ListenConfig{Addr: loopback, Log: slog.New(slog.NewTextHandler(&text, nil))}))
	defer s.Close()
	if got := s.RecvBuffer(); (got >= DefaultRecvBuffer) != (text.Len() == 0) {
		t.Errorf("got %d bytes, logged %q", got, text.String())
	}
	text.Reset()
	huge := must[*Conn](t)(Listen(ListenConfig{Addr: loopback, RecvBuffer: 1<<31 - 1, Log: slog.New(slog.NewTextHandler(&text, nil))}))
	defer huge.Close()
	if !strings.Contains(text.String(), "sysctl -w net.core.rmem_max=") || !strings.Contains(text.String(), "got=") {
		t.Errorf("logged %q", text.String())
	}
}

func TestTTLDefaultsToZeroOnLoopback(t *testing.T) {
	group := netip.MustParseAddrPort("239.255.50.7:26400")
	seven := 7
	for _, c := range []struct {
		cfg  SendConfig
		want int
	}{{SendConfig{}, 0}, {SendConfig{TTL: &seven}, 7}} {
		s := dial(t, group, c.cfg)
		if got, err := unix.GetsockoptInt(s.fd, unix.IPPROTO_IP, unix.IP_MULTICAST_TTL); got != c.want || err != nil {
			t.Errorf("TTL %d, %v, want %d", got, err, c.want)
		}
	}
	c := SendConfig{}
	if got := c.ttlOf(nil); got != 1 {
		t.Errorf("TTL %d without an interface", got)
	}
}

// A pump reads without the scheduler, so a blocking socket would stop the whole process.
func TestAJoinLeavesTheSocketNonBlocking(t *testing.T) {
	s := join(t, "239.77.9.9", ListenConfig{})
	if flags, err := unix.FcntlInt(uintptr(s.fd), unix.F_GETFL, 0); err != nil || flags&unix.O_NONBLOCK == 0 {
		t.Errorf("the flags are %#x, %v", flags, err)
	}
}
