package mcast

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func openAll(t testing.TB, backend Backend, channels ...[]ListenConfig) []*Inbox {
	t.Helper()
	inboxes := must[[]*Inbox](t)(OpenInboxes(channels, backend))
	for _, in := range inboxes {
		t.Cleanup(func() { in.Close() })
	}
	return inboxes
}

func open(t testing.TB, backend Backend, lines ...ListenConfig) *Inbox {
	t.Helper()
	return openAll(t, backend, lines)[0]
}

// pop waits for the next datagram.
func pop(t testing.TB, in *Inbox) *Datagram {
	in.Wait(30 * time.Second)
	d := in.Pop()
	if d == nil {
		t.Fatalf("no datagram arrived: %+v, %v", in.Counters(), in.Err())
	}
	return d
}

// eventually polls until done reports true.
func eventually(t testing.TB, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timeout: %s", what)
		}
	}
}

// onBothBackends runs a test in a network namespace, where rings are permitted.
func onBothBackends(t *testing.T, test func(*testing.T, Backend)) {
	if inNamespace(t) {
		ip(t, "link set lo up")
		for _, b := range []Backend{UDPBackend, RingBackend} {
			t.Run(b.String(), func(t *testing.T) { test(t, b) })
		}
		readsOpenBlocks = false // The test has its own process.
		t.Run("ring outside amd64", func(t *testing.T) { test(t, RingBackend) })
	}
}

func groupLine(n int) ListenConfig {
	return ListenConfig{Addr: address(fmt.Sprintf("239.77.%d.%d", n/256, n%256), 5000), Interface: "lo", RingSize: MinRingSize}
}

// numbered returns a payload of at least 4 bytes that depends on n throughout.
func numbered(n, size int) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint32(nil, uint32(n)), size/4+1)[:size]
}

// Every datagram is popped unchanged and in order, or it is counted.
func TestInboxLosesNothingSilently(t *testing.T) {
	onBothBackends(t, func(t *testing.T, b Backend) {
		const total = 20_000
		size := func(n int) int {
			if n%97 == 0 && n > total/2 {
				return moldcast.MaxDatagram - n%3
			}
			return 4 + n*7919%(1+n/8)
		}
		line := groupLine(1)
		in, out := open(t, b, line), dial(t, line.Addr, SendConfig{})
		var done atomic.Bool
		go func() {
			for n := range total {
				_, _ = out.Send([][]byte{numbered(n, size(n))})
			}
			done.Store(true)
			in.Kick()
		}()
		popped, last := uint64(0), -1
		for !done.Load() || !in.Idle() {
			in.Wait(time.Minute)
			for d := in.Pop(); d != nil; d = in.Pop() {
				n := int(binary.BigEndian.Uint32(d.Data))
				if n <= last || !bytes.Equal(d.Data, numbered(n, size(n))) {
					t.Fatalf("datagram %d after %d is wrong", n, last)
				}
				popped, last = popped+1, n
			}
		}
		in.Close()
		if c := in.Counters(); c.Received+c.KernelDropped != total || c.Received != popped+c.QueueDropped {
			t.Errorf("%d popped, %+v", popped, c)
		}
	})
}

// The kernel's drops are counted although no datagram follows them.
func TestLastKernelDropsAreCounted(t *testing.T) {
	onBothBackends(t, func(t *testing.T, b Backend) {
		in, out := open(t, b, groupLine(1)), dial(t, groupLine(1).Addr, SendConfig{})
		stalled := &in.lines[0].origin.(*binding).pump.mu
		stalled.Lock()
		sent, _ := out.Send(slices.Repeat([][]byte{make([]byte, 30_000)}, 500))
		stalled.Unlock()
		for !in.Idle() {
			in.Pop()
		}
		in.Close()
		if c := in.Counters(); c.KernelDropped == 0 || c.Received+c.KernelDropped != uint64(sent) {
			t.Errorf("%d sent, %+v", sent, c)
		}
	})
}

func TestStalledChannelLeavesOthersAlone(t *testing.T) {
	onBothBackends(t, func(t *testing.T, b Backend) {
		inboxes := openAll(t, b, []ListenConfig{groupLine(0)}, []ListenConfig{groupLine(1)})
		stalled, live := inboxes[0], inboxes[1]
		outs := []*Conn{dial(t, groupLine(0).Addr, SendConfig{}), dial(t, groupLine(1).Addr, SendConfig{})}
		const size = 32_000
		for n := range 300 {
			if n == 280 {
				stalled.Close()
			}
			for _, out := range outs {
				must[int](t)(out.Send([][]byte{numbered(n, size)}))
			}
			if !bytes.Equal(pop(t, live).Data, numbered(n, size)) {
				t.Fatalf("datagram %d is wrong", n)
			}
		}
		c := stalled.Counters()
		if c.QueueDropped == 0 || c.Queued*size < MinRingSize*3/4 || c.Queued*size > 2*MinRingSize {
			t.Errorf("%+v", c)
		}
		// The limit depends on the other queue, so a drop may precede a queued datagram.
		last := -1
		for range c.Queued {
			data := stalled.Pop().Data
			n := int(binary.BigEndian.Uint32(data))
			if n <= last || !bytes.Equal(data, numbered(n, size)) {
				t.Fatalf("queued datagram %d after %d is wrong", n, last)
			}
			last = n
		}
	})
}

func TestIdleSeesTheKernel(t *testing.T) {
	onBothBackends(t, func(t *testing.T, b Backend) {
		in := open(t, b, groupLine(1))
		in.Attach(must[*Conn](t)(Listen(ListenConfig{Addr: loopback})), moldcast.AnswerLine)
		for _, line := range []int{0, moldcast.AnswerLine} {
			out := dial(t, in.Line(line).Addr, SendConfig{})
			for range 100 {
				must[int](t)(out.Send([][]byte{nil}))
				if in.Idle() || in.Pop().Line != line || !in.Idle() {
					t.Fatalf("line %d: %+v", line, in.Counters())
				}
			}
		}
	})
}

func TestHundredsOfGroupsCanBeReceived(t *testing.T) {
	envtest.LongOnly(t)
	onBothBackends(t, func(t *testing.T, b Backend) {
		files := func() int { return len(must[[]os.DirEntry](t)(os.ReadDir("/proc/self/fd"))) }
		before := files()
		var channels [][]ListenConfig
		for i := range 200 {
			channels = append(channels, []ListenConfig{groupLine(2 * i), groupLine(2*i + 1)})
		}
		if _, err := OpenInboxes(append(channels, []ListenConfig{{Addr: address("239.77.0.0", 5000), Interface: "lo"}}), b); !errors.Is(err, ErrSameLine) {
			t.Errorf("got %v", err)
		}
		taken := must[*Conn](t)(Listen(ListenConfig{Addr: loopback}))
		if _, err := OpenInboxes(append(channels, []ListenConfig{{Addr: taken.LocalAddr()}}), b); err == nil {
			t.Error("a port has two owners")
		}
		taken.Close()
		for i, in := range openAll(t, b, channels...) {
			for line, c := range channels[i] {
				out := dial(t, c.Addr, SendConfig{})
				must[int](t)(out.Send([][]byte{numbered(i, 4)}))
				out.Close()
				if d := pop(t, in); d.Line != line || !bytes.Equal(d.Data, numbered(i, 4)) {
					t.Fatalf("channel %d, line %d: got %+v", i, line, d)
				}
			}
			in.Close()
		}
		if n := files(); n != before {
			t.Errorf("%d files are open, %d were before", n, before)
		}
	})
}

func TestLinesOnOneAddressAreSeparatedBySender(t *testing.T) {
	onBothBackends(t, func(t *testing.T, b Backend) {
		senders := []netip.AddrPort{address("127.0.51.1", 0), address("127.0.51.2", 0), address("127.0.51.3", 0), address("127.0.51.4", 0)}
		first, others := []netip.Addr{senders[0].Addr()}, []netip.Addr{senders[1].Addr(), senders[2].Addr()}
		for _, c := range []struct {
			addr    netip.AddrPort
			backend Backend
			second  []netip.Addr
			want    []int
		}{
			{groupLine(1).Addr, b, others[:1], []int{0, 1}},
			{groupLine(2).Addr, b, nil, []int{0, 1, 1, 1}},
			{groupLine(3).Addr, b, others, []int{0, 1, 1}},
			{address("127.0.0.1", 5000), Auto, others, []int{-1, 0, 1, 1}},
		} {
			in := open(t, c.backend, ListenConfig{Addr: c.addr, Interface: "lo", Senders: first}, ListenConfig{Addr: c.addr, Interface: "lo", Senders: c.second})
			for _, from := range senders {
				must[int](t)(dial(t, c.addr, SendConfig{Bind: from}).Send([][]byte{nil}))
			}
			var got []int
			for !in.Idle() {
				got = append(got, in.Pop().Line)
			}
			if slices.Sort(got); !slices.Equal(got, c.want) {
				t.Errorf("%v: lines %v, want %v", c.addr, got, c.want)
			}
		}
	})
}

func TestDatagramsDoNotAllocate(t *testing.T) {
	onBothBackends(t, func(t *testing.T, b Backend) {
		in := open(t, b, groupLine(1))
		in.Attach(must[*Conn](t)(Listen(ListenConfig{Addr: loopback})), 1)
		batch := slices.Repeat([][]byte{make([]byte, 1400)}, 64)
		for line := range 2 {
			out := dial(t, in.Line(line).Addr, SendConfig{})
			allocs := testing.AllocsPerRun(100, func() {
				for range must[int](t)(out.Send(batch)) {
					pop(t, in)
				}
				in.Wait(time.Microsecond)
				in.Counters()
			})
			if allocs != 0 && !envtest.Race {
				t.Errorf("line %d: %v allocations for a batch", line, allocs)
			}
		}
	})
}

func TestDiagnoseNamesTheReversePathFilter(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	cable(t)
	both := listenBoth(t, []ListenConfig{{Addr: testDst, Interface: "vb"}})
	udp, ring, va := both[0], both[1], inject(t, "va")
	for _, scope := range []string{"all", "vb"} {
		for _, mode := range []string{"1", "2", "0"} {
			write(t, "/proc/sys/net/ipv4/conf/"+scope+"/rp_filter", mode)
			va.send([][]byte{aFrame(nil).bytes()}) // There is no route to its sender.
			pop(t, ring)
			silent, named := udp.Idle(), strings.Contains(udp.Diagnose(0), "net.ipv4.conf."+scope+".rp_filter=0")
			udp.Pop()
			if silent != (mode != "0") || named != silent || strings.Contains(ring.Diagnose(0), "rp_filter") {
				t.Errorf("%s=%s: silent %v; udp: %s; ring: %s", scope, mode, silent, udp.Diagnose(0), ring.Diagnose(0))
			}
		}
	}
	if text := udp.Diagnose(0); !strings.Contains(text, "va)") || strings.Contains(text, "vb") || strings.Contains(text, "down") {
		t.Error(text)
	}
	ip(t, "link set vb down")
	if text := udp.Diagnose(0); !strings.Contains(text, "link is down") {
		t.Error(text)
	}
	ip(t, "link del vb")
	if text := ring.Diagnose(0); !strings.Contains(text, `"vb" does not exist`) {
		t.Error(text)
	}
}
