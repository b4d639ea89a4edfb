package mcast

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
)

// listenBoth opens the same lines on both back ends.
func listenBoth(t *testing.T, lines []ListenConfig) [2]*Inbox {
	t.Helper()
	return [2]*Inbox{open(t, UDPBackend, lines...), open(t, RingBackend, lines...)}
}

// agree checks that both back ends receive the same datagrams. It stops after the
// given number of "end" datagrams. The form of want is "line:first 20 bytes".
func agree(t *testing.T, both [2]*Inbox, ends int, want []string) {
	t.Helper()
	slices.Sort(want)
	var details [2][]string
	for i, in := range both {
		var got []string
		for left := ends; left > 0; {
			d := pop(t, in)
			if bytes.HasPrefix(d.Data, []byte("end")) {
				left--
				continue
			}
			got = append(got, fmt.Sprintf("%s:%.20s", moldcast.LineName(d.Line), d.Data))
			details[i] = append(details[i], fmt.Sprintln(d.Line, crc32.ChecksumIEEE(d.Data), d.Src, d.Stamp))
		}
		slices.Sort(got)
		slices.Sort(details[i])
		if !slices.Equal(got, want) {
			t.Errorf("%v received\n%q, want\n%q", in.Line(0).Backend, got, want)
		}
	}
	if !slices.Equal(details[0], details[1]) {
		t.Errorf("udp received\n%s, the ring\n%s", details[0], details[1])
	}
}

// A host without a global address sends multicast from 0.0.0.0.
func TestBackendsAgreeOnSenders(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	ip(t, "link set lo up")
	ip(t, "route add 224.0.0.0/4 dev lo")
	group := address("239.77.0.1", 5000)
	both := listenBoth(t, []ListenConfig{{Addr: group, Interface: "lo"}})
	witness := open(t, UDPBackend, ListenConfig{Addr: group})
	s := must[*Conn](t)(Dial(SendConfig{Addr: group, TTL: new(0)}))
	defer s.Close()
	must[int](t)(s.Send([][]byte{[]byte("x"), []byte("end")}))
	if d := pop(t, witness); !d.Src.Addr().IsUnspecified() {
		t.Fatalf("the sender is %v", d.Src)
	}
	agree(t, both, 1, []string{"A:x"})
}

func TestBackendsReceiveTheSameDatagrams(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	cable(t)
	const port, other = 5000, 5001
	one, two, only := "239.77.0.1", "239.77.0.2", "239.77.0.3"
	otherSender := address("10.77.0.9", 4000)
	lines := []ListenConfig{
		{Addr: address(one, port), Interface: "vb"},
		{Addr: address(two, port), Interface: "vb"},
		{Addr: address(one, other), Interface: "vb"},
		{Addr: address(only, port), Interface: "vb", Senders: []netip.Addr{otherSender.Addr()}},
	}
	frame := func(to string, port uint16, payload string, change func(*udpFrame)) []byte {
		u := &udpFrame{src: otherSender, dst: address(to, port), payload: []byte(payload)}
		if change != nil {
			change(u)
		}
		return u.bytes()
	}
	long := func(name string, n int) string { return (name + strings.Repeat(" long", n/5+1))[:n] }

	both := listenBoth(t, lines)
	va := inject(t, "va")
	send := func(p ...[]byte) { t.Helper(); va.send(p) }
	send(frame(one, port, "plain", nil), frame(two, port, "plain", nil), frame(one, other, "plain", nil), frame(only, port, "plain", nil))
	send(frame(one, port, "", nil))
	send(frame(one, port, long("full", 1472), nil))
	send(frame(one, port, "options", func(u *udpFrame) { u.options = bytes.Repeat([]byte{1}, 12) }))
	send(frame(one, port, "padded", func(u *udpFrame) { u.padding = 12 }))
	send(frame(one, port, "unsummed", func(u *udpFrame) { u.noChecksum = true }))
	send(frame(one, port, "whole", func(u *udpFrame) { u.fragment = 0x4000 }))
	// These must not be received.
	send(frame("239.77.0.4", port, "other group", nil), frame(one, 5002, "other port", nil))
	send(frame(only, port, "other sender", func(u *udpFrame) { u.src = address("10.77.0.8", 1) }))
	damaged := frame(one, port, "bad checksum", nil)
	damaged[len(damaged)-1]++
	header := frame(one, port, "bad header checksum", nil)
	header[8]++
	send(damaged, header)
	va.raw(append(ethernetTo([6]byte{2, 0, 0, 0, 0, 0x55}), frame(one, port, "another host's", nil)...))
	// Fragments come in order, reordered, duplicated, for other groups, and incomplete.
	send(fragments(frame(one, port, long("fragments", 4000), nil), 1, 1480)...)
	backwards := fragments(frame(two, port, long("backwards", 5000), nil), 2, 1480)
	slices.Reverse(backwards)
	send(backwards...)
	send(fragments(frame(one, port, "small fragments", nil), 3, 8)...)
	twice := fragments(frame(one, port, long("twice", 3000), nil), 4, 1480)
	send(twice[0], twice[0], twice[1], twice[2])
	send(fragments(frame("239.77.0.4", port, long("other group", 3000), nil), 5, 1480)...)
	send(fragments(frame(one, port, long("incomplete", 3000), nil), 6, 1480)[1:]...)
	send(fragments(frame(one, port, long("huge", 60000), nil), 7, 1480)...)
	bad := frame(one, port, long("bad fragments", 3000), nil)
	bad[2000]++
	send(fragments(bad, 8, 1480)...)
	// A priority tag is not a VLAN. Packets of real VLANs belong to other interfaces.
	va.send([][]byte{frame(one, port, "priority", nil)}, 5<<13)
	va.send([][]byte{frame(one, port, "VLAN 100", nil)}, 100)
	want := []string{
		"A:plain", "B:plain", "C:plain", "D:plain", "A:", "A:" + long("full", 20), "A:options", "A:padded", "A:unsummed", "A:whole",
		"A:" + long("fragments", 20), "B:" + long("backwards", 20), "A:small fragments", "A:" + long("twice", 20), "A:" + long("huge", 20), "A:priority",
	}
	// Sockets send from the other end of the cable, and from this host itself.
	// Looped packets need their own end mark, because they bypass the ring.
	for _, dev := range []string{"va", "vb"} {
		s := must[*Conn](t)(Dial(SendConfig{Addr: address(one, port), Interface: dev}))
		defer s.Close()
		must[int](t)(s.Send([][]byte{[]byte("socket on " + dev), []byte(long("fragments of "+dev, 3000))}))
		want = append(want, "A:socket on "+dev, "A:"+long("fragments of "+dev, 20))
		if segments(t, s, []byte(dev+" segment 1"+dev+" segment 2"+dev+" seg 3"), 12) {
			want = append(want, "A:"+dev+" segment 1", "A:"+dev+" segment 2", "A:"+dev+" seg 3")
		}
	}
	quiet := must[*Conn](t)(Dial(SendConfig{Addr: address(one, port), Interface: "vb", NoLoop: true}))
	defer quiet.Close()
	must[int](t)(quiet.Send([][]byte{[]byte("not looped")}))
	must[int](t)(must[*Conn](t)(Dial(SendConfig{Addr: address(one, port), Interface: "vb"})).Send([][]byte{[]byte("end of vb")}))
	send(frame(one, port, "end", nil), frame(two, port, "end", nil), frame(one, other, "end", nil), frame(only, port, "end", nil))
	agree(t, both, 5, want)
}

func TestBackendsReceiveAVLANOnlyOnItsDevice(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	cable(t)
	group := address("239.77.0.1", 5000)
	ip(t, "link add link vb name vb.200 type vlan id 200")
	ip(t, "link add link vb name vb.201 type vlan id 201 reorder_hdr off") // the tag stays in the packet
	for _, dev := range []string{"vb.200", "vb.201"} {
		ip(t, "link set "+dev+" up")
		untilRunning(t, dev)
		write(t, "/proc/sys/net/ipv4/conf/"+dev+"/rp_filter", "0")
	}
	both := listenBoth(t, []ListenConfig{
		{Addr: group, Interface: "vb"},
		{Addr: group, Interface: "vb.200"},
		{Addr: group, Interface: "vb.201"},
	})
	va := inject(t, "va")
	for tag := uint16(199); tag < 203; tag++ {
		for _, payload := range []string{fmt.Sprintf("VLAN %d", tag), "end"} {
			if payload == "end" && tag != 200 && tag != 201 {
				continue
			}
			va.send([][]byte{(&udpFrame{src: address("10.77.0.9", 1), dst: group, payload: []byte(payload)}).bytes()}, tag)
		}
	}
	for _, payload := range []string{"untagged", "end"} {
		va.send([][]byte{(&udpFrame{src: address("10.77.0.9", 1), dst: group, payload: []byte(payload)}).bytes()})
	}
	agree(t, both, 3, []string{"A:untagged", "B:VLAN 200", "C:VLAN 201"})
}

func TestBackendsReceiveBridgedPacketsOnlyOnTheUpperDevice(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	group := address("239.77.0.1", 5000)
	plain := func(payload string) [][]byte {
		return [][]byte{(&udpFrame{src: address("10.77.0.9", 1), dst: group, payload: []byte(payload)}).bytes()}
	}
	for _, c := range []struct {
		name, setup, dev string
		ends             int
		want             []string
	}{
		{"bridge", "link add br0 type bridge mcast_snooping 0,link set vb master br0", "br0", 1, []string{"B:x"}},
		{"macvlan", "link add link vb name mv0 type macvlan mode bridge", "mv0", 2, []string{"A:x", "B:x"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			cable(t)
			defer ip(t, "link del va")
			for args := range strings.SplitSeq(c.setup, ",") {
				ip(t, args)
			}
			ip(t, "link set "+c.dev+" up")
			untilRunning(t, c.dev)
			write(t, "/proc/sys/net/ipv4/conf/"+c.dev+"/rp_filter", "0")
			both := listenBoth(t, []ListenConfig{{Addr: group, Interface: "vb"}, {Addr: group, Interface: c.dev}})
			va := inject(t, "va")
			va.send(plain("x"))
			va.send(plain("end"))
			agree(t, both, c.ends, c.want)
		})
	}
}

// On the loopback interface, each packet is both outgoing and incoming.
func TestBackendsReceiveLoopbackPacketsOnce(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	ip(t, "link set lo up")
	group := address("239.77.0.1", 5000)
	both := listenBoth(t, []ListenConfig{{Addr: group, Interface: "lo"}})
	s := must[*Conn](t)(Dial(SendConfig{Addr: group, Interface: "lo"}))
	defer s.Close()
	long := bytes.Repeat([]byte("0123456789"), 6551)[:65507]
	must[int](t)(s.Send([][]byte{[]byte("one"), nil, long, []byte("two")}))
	want := []string{"A:one", "A:", "A:01234567890123456789", "A:two"}
	if segments(t, s, bytes.Repeat([]byte("segment "), 100), 8) {
		for range 100 {
			want = append(want, "A:segment ")
		}
	}
	must[int](t)(dial(t, group, SendConfig{}).Send([][]byte{[]byte("end")}))
	agree(t, both, 1, want)
}

func TestEachLineGetsASuitableBackend(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	readsOpenBlocks = true // Otherwise Auto selects no ring.
	ip(t, "link set lo up")
	ip(t, "tuntap add tun0 mode tun")
	ip(t, "link set tun0 up")
	multi := ListenConfig{Addr: address("239.77.0.1", 0), Interface: "lo"}
	uni := ListenConfig{Addr: loopback}
	tunnel := ListenConfig{Addr: address("239.77.0.2", 0), Interface: "tun0"}
	for _, c := range []struct {
		name    string
		lines   []ListenConfig
		backend Backend
		want    string
		err     error
	}{
		{"udp", []ListenConfig{multi, multi}, UDPBackend, "[udp udp]", nil},
		{"ring", []ListenConfig{multi, multi}, RingBackend, "[ring ring]", nil},
		{"auto", []ListenConfig{multi, uni, multi, tunnel}, Auto, "[ring udp ring udp]", nil},
		{"ring, unicast", []ListenConfig{multi, uni}, RingBackend, "[]", ErrAddress},
		{"ring, no Ethernet", []ListenConfig{tunnel}, RingBackend, "[]", ErrNoRing},
	} {
		inboxes, err := OpenInboxes([][]ListenConfig{c.lines}, c.backend)
		var got []Backend
		for _, in := range inboxes {
			for i := range c.lines {
				got = append(got, in.Line(i).Backend)
			}
			in.Close()
		}
		if !errors.Is(err, c.err) || err != nil && !errors.Is(err, ErrNoRing) || fmt.Sprint(got) != c.want {
			t.Errorf("%s: got %v, %v", c.name, got, err)
		}
	}
	// Without CAP_NET_RAW, RingBackend fails with an explanation, and Auto uses UDP.
	drop := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var caps [2]unix.CapUserData
	if err := unix.Capget(&drop, &caps[0]); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() { // Capabilities belong to a thread.
		defer close(done)
		lockForever()
		caps[0].Effective &^= 1 << unix.CAP_NET_RAW
		if err := unix.Capset(&drop, &caps[0]); err != nil {
			t.Error(err)
			return
		}
		_, err := OpenInboxes([][]ListenConfig{{multi}}, RingBackend)
		if !errors.Is(err, ErrNoRing) || !errors.Is(err, os.ErrPermission) || !strings.Contains(err.Error(), "CAP_NET_RAW") {
			t.Errorf("got %v", err)
		}
		var log bytes.Buffer
		multi := multi
		multi.Log = textLog(&log)
		if b := open(t, Auto, multi, multi).Line(1).Backend; b != UDPBackend {
			t.Errorf("got %v", b)
		}
		if strings.Count(log.String(), "level=INFO") != 1 || !strings.Contains(log.String(), "CAP_NET_RAW") {
			t.Errorf("logged %q", log.String())
		}
	}()
	<-done
}

// On a UDP socket the filter finds no Ethernet header. It then takes the same
// branch as for a packet with a VLAN tag, which not every kernel can produce.
func TestPacketFilterFindsTheHeaderBehindTags(t *testing.T) {
	in := must[*Conn](t)(Listen(ListenConfig{}))
	defer in.Close()
	port := in.LocalAddr().Port()
	groups := []destination{{0x7f000002, uint32(port) ^ 1}, {0x7f000003, uint32(port) ^ 1}, {0x7f000003, uint32(port)}}
	if err := attachFilter(in.fd, packetFilter(1, spansOf(groups, len(groups)))); err != nil {
		t.Fatal(err)
	}
	for _, to := range []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"} {
		must[int](t)(dial(t, address(to, port), SendConfig{}).Send([][]byte{[]byte(to)}))
	}
	if d := read(t, in, 1, 16)[0]; string(d.Data) != "127.0.0.3" {
		t.Errorf("the filter accepts %s", d.Data)
	}
}
