package mcast

import (
	"bytes"
	"testing"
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
