package mcast

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/taptest"
)

func tapLine(n int) ListenConfig {
	c := groupLine(n)
	c.Interface = "tap"
	c.Tap = true
	return c
}

func frameTo(c ListenConfig, payload string) []byte {
	return taptest.UDPFrame(testSrc, c.Addr, []byte(payload))
}

// fragmentFrames cuts a frame without tags into frames with size bytes of the IP payload.
func fragmentFrames(frame []byte, id uint16, size int) (frames [][]byte) {
	for _, f := range fragments(frame[etherHeader:], id, size) {
		frames = append(frames, taptest.Ethernet(unix.ETH_P_IP, f))
	}
	return frames
}

func damaged(frame []byte) []byte {
	frame[len(frame)-1]++
	return frame
}

func wantNext(t *testing.T, in *Inbox, line int, payload string) *Datagram {
	t.Helper()
	d := pop(t, in)
	if d.Line != line || string(d.Data) != payload {
		t.Fatalf("line %d has received %.40q, want %.40q on line %d", d.Line, d.Data, payload, line)
	}
	return d
}

func isPromiscuous(t *testing.T) bool {
	t.Helper()
	return !bytes.Contains(must[[]byte](t)(exec.Command("ip", "-d", "link", "show", "tap").Output()), []byte("promiscuity 0"))
}

// otherTraffic returns frames that are not for tapLine(0). Some are damaged or incomplete.
func otherTraffic(n uint16) [][]byte {
	other := frameTo(tapLine(9999), strings.Repeat("other", 200))
	tcp := slices.Clone(other)
	tcp[etherHeader+9] = unix.IPPROTO_TCP
	return slices.Concat(
		[][]byte{other, tcp, damaged(slices.Clone(other)), other[:30], other[:100], taptest.Ethernet(0x7000+n, other)},
		fragmentFrames(other, 2*n, 400),
		fragmentFrames(other, 2*n+1, 400)[1:],
	)
}

func TestTapReadsThroughTagsAndTunnels(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	m := taptest.NewMirror(t)
	group, unicast, named := tapLine(0), tapLine(1), tapLine(2)
	unicast.Addr = address("10.5.5.5", 5000)
	named.Senders = []netip.Addr{testSrc.Addr()}
	in := open(t, Auto, group, unicast, named)
	if !isPromiscuous(t) {
		t.Error("the interface is not promiscuous")
	}
	long := strings.Repeat("long", 300)
	var invalid uint64
	for name, wrap := range taptest.Wrappers {
		send := func(frames ...[]byte) {
			for _, f := range frames {
				m.Send(wrap(f))
			}
		}
		send(otherTraffic(1)...)
		send(taptest.UDPFrame(address("10.6.6.6", 1), named.Addr, []byte("other sender")))
		send(damaged(frameTo(group, name)), frameTo(group, long)[:100])
		send(fragmentFrames(damaged(frameTo(group, long)), 7, 400)...)
		invalid += 3

		send(frameTo(group, name), frameTo(unicast, name), append(frameTo(named, name), "a trailer of some switch"...))
		for line := range 3 {
			if d := wantNext(t, in, line, name); d.Src != testSrc || d.Exact != 0 {
				t.Errorf("%s: the sender is %v, and the exact time %d", name, d.Src, d.Exact)
			}
		}
		send(fragmentFrames(frameTo(group, long), 8, 400)...)
		wantNext(t, in, 0, long)
	}
	// A tunnel cuts the fragments again.
	for i, f := range fragmentFrames(frameTo(group, long), 9, 400) {
		m.Send(fragmentFrames(taptest.Wrappers["ERSPAN"](f), uint16(i), 200)...)
	}
	wantNext(t, in, 0, long)
	if c := in.Counters(); !in.Idle() || c.Invalid != invalid || c.KernelDropped != 0 {
		t.Errorf("%+v, want %d invalid", c, invalid)
	}
	if sockets := must[[]byte](t)(os.ReadFile("/proc/net/udp")); bytes.Count(sockets, []byte("\n")) != 1 || JoinedHere("tap", group.Addr.Addr()) {
		t.Errorf("a group is joined, or a port is bound:\n%s", sockets)
	}
	in.Close()
	m.WantSilence()
	envtest.Eventually(t, "the promiscuous mode ends", func() bool { return !isPromiscuous(t) })
}

// The frames of a socket have no checksum yet, and may hold several datagrams.
func TestTapReceivesWhatArrivesFromSocketsOnce(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	cable(t)
	for _, c := range []struct{ from, to string }{{"lo", "lo"}, {"va", "vb"}} {
		ordinary := groupLine(0)
		ordinary.Interface = c.to
		passive := ordinary
		passive.Tap = true
		both := openAll(t, Auto, []ListenConfig{ordinary}, []ListenConfig{passive})
		if c.from != c.to {
			outgoing := must[*Conn](t)(Dial(SendConfig{Addr: ordinary.Addr, Interface: c.to, NoLoop: true}))
			must[int](t)(outgoing.Send([][]byte{[]byte("outgoing")}))
			outgoing.Close()
		}
		s := must[*Conn](t)(Dial(SendConfig{Addr: ordinary.Addr, Interface: c.from}))
		defer s.Close()
		want := []string{"short", strings.Repeat("long", 1000)}
		must[int](t)(s.Send([][]byte{[]byte(want[0]), []byte(want[1])}))
		if segments(t, s, []byte("onetwo3"), 3) {
			want = append(want, "one", "two", "3")
		}
		for _, in := range both {
			for _, payload := range want {
				wantNext(t, in, 0, payload)
			}
			if !in.Idle() || in.Counters().Invalid != 0 {
				t.Errorf("%s: %+v", c.to, in.Counters())
			}
		}
	}
}

func TestChannelsOfATapHaveTheTimesOfTheirSwitches(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	m := taptest.NewMirror(t)
	var channels [][]ListenConfig
	for name := range taptest.Stampers {
		c := tapLine(len(channels))
		c.Timestamps = moldcast.TimeSource(name)
		channels = append(channels, []ListenConfig{c})
	}
	const exact = 1_500_000_000_123_456_789
	for i, in := range openAll(t, Auto, channels...) {
		c := channels[i][0]
		for name, wrap := range taptest.Wrappers {
			before := moldcast.Stamp(time.Now().UnixNano())
			m.Send(wrap(taptest.Stampers[string(c.Timestamps)](frameTo(c, "stamped"), exact)), wrap(frameTo(c, "not")))
			if d := wantNext(t, in, 0, "stamped"); d.Exact != exact || d.Stamp < before {
				t.Errorf("%s, %s: the times are %d and %d", c.Timestamps, name, d.Exact, d.Stamp)
			}
			if d := wantNext(t, in, 0, "not"); d.Exact != 0 {
				t.Errorf("%s, %s: a frame without a time has %d", c.Timestamps, name, d.Exact)
			}
		}
	}
}

func TestManyChannelsShareTheRingOfATap(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	m := taptest.NewMirror(t)
	var channels [][]ListenConfig
	for n := range 2 * groupsOfUnit {
		channels = append(channels, []ListenConfig{tapLine(n)})
	}
	inboxes := openAll(t, Auto, channels...)
	if sockets := must[[]byte](t)(os.ReadFile("/proc/net/packet")); bytes.Count(sockets, []byte("\n")) != 3 {
		t.Errorf("want a title, the mirror and one ring:\n%s", sockets)
	}
	for n, in := range inboxes {
		m.Send(frameTo(tapLine(9999), "other"), frameTo(tapLine(n), fmt.Sprint(n)))
		in.Idle() // It reads the ring at once.
		wantNext(t, in, 0, fmt.Sprint(n))
		in.Close()
	}
}

func TestTapDoesNotAllocate(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	m := taptest.NewMirror(t)
	c := tapLine(0)
	c.Timestamps = moldcast.FromMetamako
	in := open(t, Auto, c)
	ours := frameTo(c, strings.Repeat("ours", 200))
	// The first rounds fill the table of incomplete datagrams.
	const warmUp, runs = 300, 50
	var rounds [warmUp + runs + 1][][]byte
	for n := range rounds {
		frames := slices.Concat(otherTraffic(uint16(n)), fragmentFrames(ours, 1, 400), [][]byte{taptest.Stampers["metamako"](ours, 1e18)})
		for _, f := range frames {
			rounds[n] = append(rounds[n], taptest.Wrappers["VXLAN"](f))
		}
	}
	next := 0
	round := func() {
		m.Send(rounds[next]...)
		next++
		in.Idle()
		pop(t, in)
		pop(t, in)
	}
	for range warmUp {
		round()
	}
	if allocs := testing.AllocsPerRun(runs, round); allocs != 0 && !envtest.Race {
		t.Errorf("%v allocations for %d frames", allocs, len(rounds[0]))
	}
}

func TestTapCountsDropsOfItsOwnTrafficOnly(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	m := taptest.NewMirror(t)
	in := open(t, Auto, tapLine(0))
	const frames = MinRingSize / 1000
	flood := func(to ListenConfig) RXCounters {
		paused := &in.lines[0].origin.(*binding).pump.mu
		paused.Lock()
		defer paused.Unlock()
		m.Send(slices.Repeat([][]byte{frameTo(to, strings.Repeat("x", 1400))}, frames)...)
		return in.Counters()
	}
	if c := flood(tapLine(1)); c.KernelDropped != 0 {
		t.Errorf("another group has filled the ring: %+v", c)
	}
	flood(tapLine(0))
	eventually(t, "each frame is received or counted as dropped", func() bool {
		c := in.Counters()
		return c.KernelDropped > 0 && c.Received+c.KernelDropped == frames
	})
}

func TestTapContinuesAfterAnOutage(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	m := taptest.NewMirror(t)
	var log syncBuffer
	c := tapLine(0)
	c.Log = textLog(&log)
	in := open(t, Auto, c)
	for i, outage := range []func(){
		func() { ip(t, "link set tap down"); ip(t, "link set tap up") },
		func() { ip(t, "link del tap"); m = taptest.NewMirror(t) },
	} {
		outage()
		eventually(t, "the interface is back", func() bool { return log.count("interface is back") > i })
		eventually(t, "a frame arrives", func() bool {
			m.Offer(frameTo(c, fmt.Sprint(i)))
			in.Idle()
			d := in.Pop()
			return d != nil && string(d.Data) == fmt.Sprint(i)
		})
		if !isPromiscuous(t) || JoinedHere("tap", c.Addr.Addr()) {
			t.Errorf("the line is not passive after outage %d", i)
		}
	}
	m.WantSilence()
}

func TestNextProcessContinuesATap(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	m, k := taptest.NewMirror(t), newFDStore(t)
	c := tapLine(0)
	c.FDStore = k
	// The line was an ordinary one before. Its socket and its ring must not be kept.
	c.Tap = false
	open(t, Auto, c).Close()
	c.Tap = true
	in := open(t, Auto, c)
	if len(k.fds) != 1 {
		t.Errorf("the keeper holds %v", k.fds)
	}
	m.Send(frameTo(c, "before"))
	wantNext(t, in, 0, "before")
	eventually(t, "the handover", in.HandOver)
	in.Close()
	m.Send(taptest.Wrappers["ERSPAN"](frameTo(c, "between")))
	in = open(t, Auto, c)
	m.Send(taptest.Wrappers["VXLAN"](frameTo(c, "after")))
	wantNext(t, in, 0, "between")
	wantNext(t, in, 0, "after")
}

func TestTapAndCardSayWhatTheyLack(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	taptest.NewMirror(t)
	for _, isTap := range []bool{true, false} {
		c := tapLine(0)
		c.Tap = isTap
		c.Timestamps = moldcast.FromNIC
		if _, err := OpenInboxes([][]ListenConfig{{c}}, Auto); !errors.Is(err, ErrInterface) || !strings.Contains(err.Error(), "ethtool -T tap") {
			t.Errorf("got %v", err)
		}
	}
	failure := make(chan error)
	go func() { // Capabilities belong to a thread.
		lockForever()
		var none [2]unix.CapUserData
		err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0])
		if err == nil {
			_, err = OpenInboxes([][]ListenConfig{{tapLine(0)}}, Auto)
		}
		failure <- err
	}()
	if err := <-failure; !errors.Is(err, ErrNoRing) || !strings.Contains(err.Error(), "setcap cap_net_raw") {
		t.Errorf("got %v", err)
	}
}

// No virtual interface has a clock, so the test makes the header of a frame itself.
func TestTimeOfTheCardNeverServesAsTheHosts(t *testing.T) {
	h := unix.Tpacket3Hdr{Sec: 5, Nsec: 7}
	if a := arrivalOf(&h); a.stamp != 5e9+7 || a.exact != 0 {
		t.Errorf("without the card's time: %+v", a)
	}
	h.Status = unix.TP_STATUS_TS_RAW_HARDWARE
	if a := arrivalOf(&h); !a.stamp.IsSet() || a.exact != 5e9+7 {
		t.Errorf("with the card's time: %+v", a)
	}
}
