package mcast

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

func openOn(t *testing.T, h *Hub, replaced []*Inbox, lines ...ListenConfig) *Inbox {
	t.Helper()
	in := must[[]*Inbox](t)(h.Open([][]ListenConfig{lines}, replaced))[0]
	t.Cleanup(func() { in.Close() })
	return in
}

// A changingLine is a numbered stream whose inbox comes and goes.
type changingLine struct {
	numberedStream
	config ListenConfig
	inbox  []*Inbox // none or one
}

// Lines are added, replaced and removed at random, and some changes are undone. Two lines share each socket, and
// the groups fill more than one ring. At the end, the next process continues with the sockets that remain.
func TestEachDatagramArrivesOnceWhileLinesChange(t *testing.T) {
	envtest.LongOnly(t)
	onBothBackends(t, func(t *testing.T, backend Backend) {
		h, k, rng := &Hub{Backend: backend}, newFDStore(t), envtest.Rand(1, 2)
		var all []*changingLine
		for i := range 3 * groupsOfUnit {
			l := &changingLine{config: k.line(i / 2)}
			sender := netip.AddrFrom4([4]byte{127, 0, 0, byte(2 + i%2)})
			if i%4 != 0 {
				l.config.Senders = []netip.Addr{sender}
			}
			l.numberedStream = numberedStream{t: t, out: dial(t, l.config.Addr, SendConfig{Bind: netip.AddrPortFrom(sender, 0)})}
			all = append(all, l)
		}
		for range 500 {
			i := rng.IntN(len(all))
			send := func() {
				for _, l := range []*changingLine{all[i], all[i^1], all[rng.IntN(len(all))]} {
					l.send(len(l.inbox), 100)
				}
			}
			all[i].change(h, rng.IntN(5), send)
		}
		all = slices.DeleteFunc(all, func(l *changingLine) bool { return l.inbox == nil })
		groups := map[netip.AddrPort]bool{}
		var channels [][]ListenConfig
		for _, l := range all {
			l.receiveAll(l.inbox[0])
			l.inbox[0].Close()
			groups[l.config.Addr] = true
			channels = append(channels, []ListenConfig{l.config})
		}
		for n := range 3 * groupsOfUnit / 2 {
			if group := k.line(n).Addr; JoinedHere("lo", group.Addr()) != groups[group] {
				t.Errorf("%v is in use: %v, but its membership says otherwise", group, groups[group])
			}
		}
		for _, l := range all {
			l.send(1, 100)
		}
		for i, in := range openAll(t, backend, channels...) {
			all[i].receiveAll(in)
		}
	})
}

// change removes the line for the choice 0, opens and drops a successor for 1, and else opens and keeps one.
func (l *changingLine) change(h *Hub, choice int, send func()) {
	send()
	leaving, staying := l.inbox, []*Inbox(nil)
	if choice == 0 && leaving != nil {
		l.receiveAll(leaving[0]) // A late datagram would go to a neighbour that accepts every sender.
	}
	if choice > 0 {
		staying = []*Inbox{openOn(l.t, h, l.inbox, l.config)}
		send()
	}
	if choice == 1 {
		leaving, staying = staying, leaving
	}
	h.Remove(leaving)
	l.inbox = staying
	send()
	for _, in := range leaving {
		l.handOver(in)
		in.Close()
	}
}

func TestALineOpensWhenItsInterfaceAppears(t *testing.T) {
	onBothBackends(t, func(t *testing.T, backend Backend) {
		a, b := groupLine(1), groupLine(2)
		b.Interface = "vb"
		in := openOn(t, &Hub{Backend: backend}, nil, a, b)
		if in.LineErr(0) != nil || !errors.Is(in.LineErr(1), ErrInterface) || !in.Idle() {
			t.Fatalf("the lines have the errors %v and %v", in.LineErr(0), in.LineErr(1))
		}
		s := &numberedStream{t: t, out: dial(t, a.Addr, SendConfig{})}
		s.send(3, 100)
		s.receiveAll(in)
		cable(t)
		defer ip(t, "link del va")
		out := must[*Conn](t)(Dial(SendConfig{Addr: b.Addr, Interface: "va"}))
		defer out.Close()
		eventually(t, "line B", func() bool {
			_, _ = out.Send([][]byte{{1}})
			return in.Pop() != nil && in.LineErr(1) == nil
		})
		if got := in.Line(1).Backend; got != backend {
			t.Errorf("line B uses %v", got)
		}
	})
}

func TestALineOpensWhenItsPortIsFree(t *testing.T) {
	line := ListenConfig{Addr: netip.MustParseAddrPort("127.0.0.1:" + envtest.ReservePort(t))}
	other := must[*Conn](t)(Listen(line))
	in := openOn(t, new(Hub), nil, line)
	if err := in.LineErr(0); !errors.Is(err, unix.EADDRINUSE) {
		t.Errorf("the line has the error %v", err)
	}
	other.Close()
	eventually(t, "the line", func() bool { return in.LineErr(0) == nil })
	s := &numberedStream{t: t, out: dial(t, line.Addr, SendConfig{})}
	s.send(1, 100)
	s.receiveAll(in)
}

// A drop becomes a doubt of each channel that it may have hit, so a line must count exactly those of its own time.
func TestALineCountsOnlyTheDropsOfItsOwnTime(t *testing.T) {
	onBothBackends(t, func(t *testing.T, backend Backend) {
		h, line := &Hub{Backend: backend}, groupLine(1)
		line.RecvBuffer = 64 << 10
		s := &numberedStream{t: t, out: dial(t, line.Addr, SendConfig{})}
		var old []*Inbox
		for range 2 {
			in := openOn(t, h, old, line)
			h.Remove(old)
			old = []*Inbox{in}
			h.pumps[0].locked(func() { s.send(5000, 1400) })
			eventually(t, "each datagram is received or counted", func() bool {
				info := in.Line(0)
				return info.KernelDropped > 0 && info.SharedDropped == info.KernelDropped && info.Received+info.KernelDropped == 5000
			})
		}
	})
}

func TestTooManySendersCloseNoSocketThatWorks(t *testing.T) {
	onBothBackends(t, func(t *testing.T, backend Backend) {
		h, line := &Hub{Backend: backend}, groupLine(1)
		in := openOn(t, h, nil, line)
		for host := range byte(250) {
			line.Senders = append(line.Senders, netip.AddrFrom4([4]byte{127, 0, 0, 1 + host}))
		}
		_, err := h.Open([][]ListenConfig{{line}}, []*Inbox{in})
		for _, err := range []error{err, line.CheckHost()} {
			if err == nil || !strings.Contains(err.Error(), "igmp_max_msf") {
				t.Errorf("the error does not name the limit: %v", err)
			}
		}
		s := &numberedStream{t: t, out: dial(t, line.Addr, SendConfig{})}
		s.send(3, 100)
		s.receiveAll(in)
	})
}
