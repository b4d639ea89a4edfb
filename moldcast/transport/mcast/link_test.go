package mcast

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// The test covers every kind of outage, with both back ends.
func TestGroupsAreJoinedAgainAfterAnOutage(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	cable(t)
	sender := address("10.77.0.9", 1)
	var log syncBuffer
	lines := []ListenConfig{
		{Addr: address("239.77.0.1", 5000), Interface: "vb", Log: textLog(&log)},
		{Addr: address("239.77.0.2", 5000), Interface: "vb", Senders: []netip.Addr{sender.Addr()}},
	}
	both := []*Inbox{open(t, UDPBackend, lines...), open(t, RingBackend, lines...)}
	outages := 0
	recovered := func(what string) {
		t.Helper()
		outages++
		eventually(t, what, func() bool { return log.count("interface is back") >= 2*outages })
		va, got := inject(t, "va"), map[[2]int]bool{}
		eventually(t, what, func() bool {
			for _, l := range lines {
				p := (&udpFrame{src: sender, dst: l.Addr, payload: []byte(what)}).bytes()
				// The other end of the cable may still be down.
				_ = unix.Sendto(va.fd, append(ethernetTo([6]byte{1, 0, 0x5e, p[17], p[18], p[19]}), p...), 0, &unix.SockaddrLinklayer{Ifindex: va.index})
			}
			for i, in := range both {
				for d := in.Pop(); d != nil; d = in.Pop() {
					if string(d.Data) == what {
						got[[2]int{i, d.Line}] = true
					}
				}
			}
			return len(got) == 4
		})
	}
	reports := igmp(t, "va")
	ip(t, "link set va down")
	eventually(t, "the warning", func() bool { return log.count("interface is down") == 2 })
	wantFault := func(text string) {
		t.Helper()
		eventually(t, text, func() bool { return fmt.Sprint(InterfaceFault("vb")) == text })
	}
	wantFault("interface vb is down")
	ip(t, "link set va up")
	wantFault("<nil>")
	recovered("no carrier")
	reports.want(t, lines[0].Addr.Addr(), lines[1].Addr.Addr())
	ip(t, "link set vb down")
	ip(t, "link set vb up")
	recovered("down and up")
	ip(t, "link del va")
	wantFault("interface vb does not exist")
	cable(t)
	recovered("deleted and created")
	for _, dev := range []string{"va", "vb"} {
		ip(t, "link set "+dev+" down")
		eventually(t, "the link", func() bool { return strings.Contains(both[0].Diagnose(0), "link is down") })
		both[0].Close()
		both[1].Close()
		both = []*Inbox{open(t, UDPBackend, lines...), open(t, Auto, lines...)}
		ip(t, "link set "+dev+" up")
		recovered(dev + " down at the start")
	}
}

// igmpReports receives the IGMP reports on an interface.
type igmpReports struct{ fd int }

func igmp(t *testing.T, dev string) *igmpReports {
	t.Helper()
	ifi := must[*net.Interface](t)(net.InterfaceByName(dev))
	const ip = unix.ETH_P_IP<<8&0xff00 | unix.ETH_P_IP>>8
	fd := must[int](t)(unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM, ip))
	t.Cleanup(func() { unix.Close(fd) })
	if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: ip, Ifindex: ifi.Index}); err != nil {
		t.Fatal(err)
	}
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 20}); err != nil {
		t.Fatal(err)
	}
	return &igmpReports{fd}
}

// want waits for reports of all groups.
func (r *igmpReports) want(t *testing.T, groups ...netip.Addr) {
	t.Helper()
	missing := slices.Clone(groups)
	buf := make([]byte, 2048)
	for len(missing) > 0 {
		n, _, err := unix.Recvfrom(r.fd, buf, 0)
		if err == unix.ENETDOWN || err == unix.EINTR {
			continue
		}
		if err != nil {
			t.Fatalf("no IGMP report for %v: %v", missing, err)
		}
		p := buf[:n]
		if n < 20 || p[9] != unix.IPPROTO_IGMP {
			continue
		}
		missing = slices.DeleteFunc(missing, func(g netip.Addr) bool {
			a := g.As4()
			return bytes.Contains(p[20:], a[:])
		})
	}
}
