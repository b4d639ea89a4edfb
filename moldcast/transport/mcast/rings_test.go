package mcast

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"testing"
)

// The memory of the ring follows the number of groups, also in the next process. A host may allow only a short filter.
func TestManyGroupsShareOneRing(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	ip(t, "link set lo up")
	_ = os.WriteFile("/proc/sys/net/core/optmem_max", []byte("6144"), 0) // An old kernel has it only for the whole host.
	k := newFDStore(t)
	var lines []ListenConfig
	var streams []*numberedStream
	for n := range groupsOfUnit + 1 {
		lines = append(lines, k.line(3*n))
		streams = append(streams, &numberedStream{t: t, out: dial(t, lines[n].Addr, SendConfig{})})
	}
	between := dial(t, k.line(1).Addr, SendConfig{})
	for process := range 2 {
		in := open(t, RingBackend, lines...)
		rings := in.lines[0].origin.(*binding).pump.rings
		if len(rings) != 1 || len(rings[0].mem) != 2*MinRingSize {
			t.Fatalf("process %d has %d rings, and the first has %d bytes", process, len(rings), len(rings[0].mem))
		}
		must[int](t)(between.Send([][]byte{nil}))
		for _, s := range streams {
			s.send(1, 100)
		}
		for !in.Idle() {
			d := in.Pop()
			streams[d.Line].check(d)
		}
		in.Close()
		for n, s := range streams {
			if s.received != s.sent {
				t.Fatalf("process %d has received %d of %d datagrams of group %d", process, s.received, s.sent, n)
			}
			s.send(1, 100)
		}
	}
}

func udpInErrors(t *testing.T) string {
	counters := regexp.MustCompile(`Udp: \d+ \d+ (\d+)`) // InDatagrams, NoPorts and InErrors
	return string(counters.FindSubmatch(must[[]byte](t)(os.ReadFile("/proc/net/snmp")))[1])
}

func TestRingRaisesNoErrorOfTheHost(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	cable(t)
	named := ListenConfig{Addr: address("239.77.0.2", 5000), Interface: "vb", Senders: []netip.Addr{netip.MustParseAddr("10.77.0.9")}}
	in := open(t, RingBackend, ListenConfig{Addr: address("239.77.0.1", 5000), Interface: "vb"}, named, groupLine(3))
	for line := range 2 {
		frame := udpFrame{src: address("10.77.0.9", 1), dst: in.Line(line).Addr, payload: []byte("x")}
		inject(t, "va").send([][]byte{frame.bytes()})
		pop(t, in)
	}
	must[int](t)(dial(t, groupLine(3).Addr, SendConfig{}).Send([][]byte{nil}))
	pop(t, in)
	if errors := udpInErrors(t); errors != "0" {
		t.Errorf("the host counts %s InErrors", errors)
	}
}

// A ring does not see what this host sends, so the socket of the group must follow the host's address.
func TestRingLineReceivesThisHostFromItsAddress(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	cable(t)
	usual := ListenConfig{Addr: address("239.77.0.1", 0), Interface: "vb"}
	named := ListenConfig{Addr: address("239.77.0.2", 0), Interface: "vb", Senders: []netip.Addr{netip.MustParseAddr("10.78.0.2")}}
	in := open(t, RingBackend, usual, named)
	receives := func(line int, from string) {
		t.Helper()
		out := must[*Conn](t)(Dial(SendConfig{Addr: in.Line(line).Addr, Interface: "vb", Bind: address(from, 0)}))
		defer out.Close()
		eventually(t, fmt.Sprintf("line %d from %s", line, from), func() bool {
			must[int](t)(out.Send([][]byte{[]byte(from)}))
			in.Idle()
			d := in.Pop()
			return d != nil && d.Line == line && bytes.Equal(d.Data, []byte(from))
		})
	}
	receives(0, "10.77.0.2")
	ip(t, "addr add 10.78.0.2/24 dev vb")
	receives(0, "10.78.0.2")
	receives(1, "10.78.0.2")
	ip(t, "addr flush dev vb")
	ip(t, "addr add 10.79.0.2/24 dev vb")
	receives(0, "10.79.0.2")
	eventually(t, "a packet from the wire without an error", func() bool {
		before := udpInErrors(t)
		frame := udpFrame{src: address("10.79.0.9", 1), dst: in.Line(0).Addr, payload: []byte("x")}
		inject(t, "va").send([][]byte{frame.bytes()})
		for !bytes.Equal(pop(t, in).Data, frame.payload) {
		}
		return udpInErrors(t) == before
	})
	ip(t, "addr add 10.79.0.3/24 dev vb")
	receives(0, "10.79.0.3")
}

func TestTwoReceiversOfAGroupNeverGetTheSameFreePort(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	ip(t, "link set lo up")
	write(t, "/proc/sys/net/ipv4/ip_local_port_range", "40000 40015")
	ports := map[uint16]bool{}
	for range 12 {
		s := must[*Conn](t)(Listen(ListenConfig{Addr: address("239.77.0.1", 0), Interface: "lo"}))
		defer s.Close()
		ports[s.LocalAddr().Port()] = true
	}
	if len(ports) != 12 {
		t.Errorf("12 receivers have %d ports", len(ports))
	}
}
