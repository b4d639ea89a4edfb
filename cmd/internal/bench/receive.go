package bench

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// This file is the part "receive" of the benchmark. It sends bursts of multicast over the loopback interface, and measures
// the CPU time that receiving one datagram costs: with a UDP socket, with a packet ring, and with a tap, which is a ring
// that joins no group.

// All multicast traffic goes to this group on this interface. Each measurement uses a free port.
var group, loopback = netip.AddrFrom4([4]byte{239, 255, 0, 1}), "lo"

// A method is a way to receive.
type method struct {
	name    string
	backend mcast.Backend
	tap     bool
}

var methods = []method{
	{name: "udp", backend: mcast.UDPBackend},
	{name: "ring", backend: mcast.RingBackend},
	{name: "tap", backend: mcast.RingBackend, tap: true},
}

// receive measures both receive methods and a tap, with small and with full datagrams.
func (r *run) receive(ctx context.Context) error {
	for _, m := range methods {
		for _, size := range []int{200, 1400} {
			err := r.receiveWith(ctx, m, size)
			if errors.Is(err, mcast.ErrNoRing) { // No packet ring can be opened here.
				r.report.Skipped = append(r.report.Skipped, Skipped{r.part, m.name, err.Error()})
				break
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// receiveWith sends bursts for Options.Time, but at least one, and reports the median cost of a datagram of size bytes.
func (r *run) receiveWith(ctx context.Context, m method, size int) error {
	// A tap cannot choose a free port. This socket reserves one, and receives no multicast.
	reserved, err := mcast.Listen(mcast.ListenConfig{Addr: netip.MustParseAddrPort("127.0.0.1:0")})
	if err != nil {
		return err
	}
	defer reserved.Close()
	line := mcast.ListenConfig{Addr: netip.AddrPortFrom(group, reserved.LocalAddr().Port()), Interface: loopback, Tap: m.tap}
	inboxes, err := mcast.OpenInboxes([][]mcast.ListenConfig{{line}}, m.backend)
	if err != nil {
		return err
	}
	in := inboxes[0]
	defer in.Close()
	out, err := mcast.Dial(mcast.SendConfig{Addr: in.Line(0).Addr, Interface: loopback})
	if err != nil {
		return err
	}
	defer out.Close()
	batch := slices.Repeat([][]byte{make([]byte, size)}, mcast.BatchSize)
	var costs []float64
	for start := time.Now(); len(costs) == 0 || time.Since(start) < r.Time && ctx.Err() == nil; {
		cost, err := receiveBurst(in, out, batch)
		if err != nil {
			return err
		}
		costs = append(costs, cost)
	}
	what, c := fmt.Sprintf("%v, %d bytes", m.name, size), in.Counters()
	r.add(what, Quantile(costs, 0.5), "µs of CPU time per datagram")
	if lost := c.KernelDropped + c.QueueDropped; lost > 0 {
		r.add(what+", lost", 100*float64(lost)/float64(c.Received+c.KernelDropped), "% of the datagrams")
	}
	return nil
}

// receiveBurst sends a burst and receives it. It returns the CPU time per
// received datagram in µs, without that of the sender.
func receiveBurst(in *mcast.Inbox, out *mcast.Conn, batch [][]byte) (float64, error) {
	const batches = 16
	runtime.LockOSThread() // The thread's clock must count only the sender.
	start, sendStart := processCPU(), threadCPU()
	var err error
	for i := 0; i < batches && err == nil; i++ {
		_, err = out.Send(batch)
	}
	sending := threadCPU() - sendStart
	runtime.UnlockOSThread()
	if err != nil {
		return 0, fmt.Errorf("cannot send on %s: %w", loopback, err)
	}
	// The loop ends when all have arrived, or when a wait yields nothing. The first wait is long. After the first datagram, a
	// short silence means that the rest is lost.
	received, silence := 0, 10*time.Second
	for before := -1; before < received && received < batches*len(batch); silence = 50 * time.Millisecond {
		before = received
		in.Wait(silence)
		for in.Pop() != nil {
			received++
		}
	}
	if received == 0 {
		return 0, fmt.Errorf("no datagram to %v arrives on %s; check the firewall", in.Line(0).Addr, loopback)
	}
	return (processCPU() - start - sending).Seconds() * 1e6 / float64(received), in.Err()
}
