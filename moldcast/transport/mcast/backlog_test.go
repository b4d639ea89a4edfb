package mcast

import (
	"bytes"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/net/bpf"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// A pump drops nothing for a receiver that works, and waits only briefly for one that has stalled.
func TestBacklogWaitsInTheKernelUntilItsReceiverStalls(t *testing.T) {
	onBothBackends(t, func(t *testing.T, b Backend) {
		inboxes := openAll(t, b, []ListenConfig{groupLine(0)}, []ListenConfig{groupLine(1)})
		slow, other := inboxes[0], inboxes[1]
		out := dial(t, groupLine(0).Addr, SendConfig{})
		const size = 32_000
		sent := 0
		fill := func() {
			for isHeld := false; !isHeld; sent++ {
				slow.KeepAlive()
				must[int](t)(out.Send([][]byte{numbered(sent, size)}))
				isHeld = !slow.lines[0].origin.collect() && slow.Counters().Received <= uint64(sent)
				if c := slow.Counters(); c.QueueDropped+c.KernelDropped > 0 || c.Queued*size > 2*MinRingSize {
					t.Fatalf("after %d datagrams: %+v", sent, c)
				}
			}
		}
		fill()
		for n := range sent {
			slow.KeepAlive()
			if !bytes.Equal(pop(t, slow).Data, numbered(n, size)) {
				t.Fatalf("datagram %d is wrong", n)
			}
		}
		fill()
		must[int](t)(dial(t, groupLine(1).Addr, SendConfig{}).Send([][]byte{nil}))
		pop(t, other)
	})
}

type urgentIfLong struct{}

func (urgentIfLong) IsUrgent(datagram []byte) bool { return len(datagram) > 0 }

// An urgent datagram wakes its receiver at once, and any other within the delay. Those cost one wake-up for each delay.
func TestWakeUpsFollowUrgentDatagramsAndTheDelay(t *testing.T) {
	const delay, step, steps = 20 * time.Millisecond, 2 * time.Millisecond, 500
	random := envtest.Rand(8, 2)
	w := waker{delay: delay}
	var lines []*line
	for range 200 {
		lines = append(lines, NewInbox().addLine(0, ListenConfig{Urgency: urgentIfLong{}}))
	}
	due := map[*line]time.Time{}
	wakeUps, allowed := 0, len(lines)*int(steps*step/delay+1)
	for i := range steps {
		now := time.Unix(1, 0).Add(time.Duration(i) * step)
		for range 400 {
			l := lines[random.IntN(len(lines))]
			var data []byte
			if random.IntN(1000) == 0 {
				data = []byte{1}
				due[l] = now
				allowed++
			} else if due[l].IsZero() {
				due[l] = now.Add(delay)
			}
			l.push(arrival{}, data, false)
			w.note(l, data)
		}
		w.publish()
		w.wakeDelayed(now)
		for _, l := range lines {
			if len(l.inbox.wake) > 0 {
				<-l.inbox.wake
				wakeUps++
				delete(due, l)
				for l.inbox.Pop() != nil {
				}
			}
			if at, waits := due[l]; waits && !now.Before(at) {
				t.Fatalf("step %d: a datagram still waits", i)
			}
		}
	}
	if wakeUps > allowed {
		t.Errorf("%d wake-ups, want at most %d", wakeUps, allowed)
	}
}

func TestDelayedDatagramWakesItsReceiverAlthoughNoneFollows(t *testing.T) {
	onBothBackends(t, func(t *testing.T, b Backend) {
		line := groupLine(1)
		line.Delay, line.Urgency = 20*time.Millisecond, urgentIfLong{}
		in, out := open(t, b, line), dial(t, line.Addr, SendConfig{})
		for range 5 {
			must[int](t)(out.Send([][]byte{nil}))
			eventually(t, "a wake-up", func() bool { return len(in.wake) > 0 })
			<-in.wake
			pop(t, in)
		}
	})
}

func TestFilterAcceptsExactlyItsGroups(t *testing.T) {
	random := envtest.Rand(8, 2)
	for range 100 {
		addresses := 1 + random.Uint32N(300)
		pick := func() destination { return destination{239<<24 | random.Uint32N(addresses), random.Uint32N(3)} }
		groups := make([]destination, 1+random.IntN(256))
		for i := range groups {
			groups[i] = pick()
		}
		filter := must[*bpf.VM](t)(bpf.NewVM(append(loadDestination(0), acceptOnly(groups)...)))
		for range 300 {
			to := pick()
			header := newFrameHeader(nil, loopback, netip.AddrPortFrom(packedAddr(to.addr).addr(), uint16(to.port)), 0)
			if kept := must[int](t)(filter.Run(header[etherHeader:])); kept > 0 != slices.Contains(groups, to) {
				t.Fatalf("%v of %v: %d bytes are kept", to, groups, kept)
			}
		}
	}
}
