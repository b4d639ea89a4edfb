package mcast

import (
	"bytes"
	"encoding/binary"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// A slow feed must not fill the ring with nearly empty blocks while the process is paused.
func TestRingHoldsASlowFeedDuringAPause(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	ip(t, "link set lo up")
	in := open(t, RingBackend, groupLine(0))
	s := &numberedStream{t: t, out: dial(t, groupLine(0).Addr, SendConfig{})}
	sizes := []int{60, 1400, 60, 9000, 60, 1400, 60, moldcast.MaxDatagram}
	paused := &in.lines[0].origin.(*binding).pump.mu
	paused.Lock()
	for n := range 3 * MinRingSize / blockSize {
		s.send(1, sizes[n%len(sizes)])
		time.Sleep(time.Millisecond) // This is the rate of the feed.
	}
	paused.Unlock()
	if dropped := in.Counters().KernelDropped; dropped > 0 {
		t.Fatalf("%d of %d datagrams were dropped", dropped, s.sent)
	}
	s.receiveAll(in)
}

// A datagram is delivered without waiting for the kernel to finish its block.
func TestRingDeliversFromAnUnfinishedBlock(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	readsOpenBlocks = true
	ip(t, "link set lo up")
	in := open(t, RingBackend, groupLine(0))
	s := &numberedStream{t: t, out: dial(t, groupLine(0).Addr, SendConfig{})}
	p := in.lines[0].origin.(*binding).pump
	const datagrams = 20
	for range datagrams {
		s.send(1, 60)
		s.receiveAll(in)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.rings[0].next >= datagrams {
		t.Errorf("%d datagrams have needed %d blocks", datagrams, p.rings[0].next)
	}
}

func TestOutsideAMD64ARingReadsOnlyFinishedBlocks(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	readsOpenBlocks = false
	ip(t, "link set lo up")
	passive := groupLine(0)
	passive.Tap = true
	if got := open(t, Auto, groupLine(1)).Line(0).Backend; got != UDPBackend {
		t.Errorf("an ordinary line gets %v", got)
	}
	in := open(t, Auto, passive)
	s := &numberedStream{t: t, out: dial(t, passive.Addr, SendConfig{})}
	witness := open(t, UDPBackend, groupLine(0)) // The kernel serves a socket after the ring.
	p := in.lines[0].origin.(*binding).pump
	for range 20 {
		s.send(1, 60)
		pop(t, witness)
		if in.Idle() {
			t.Fatal("the inbox is idle, so a stop would lose the datagram")
		}
		s.receiveAll(in)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.rings[0].next < s.sent {
		t.Errorf("%d datagrams were read from %d finished blocks", s.sent, p.rings[0].next)
	}
}

// Several processors write to a block while it is read. No datagram may be read too early.
func TestRingNeverDeliversAnIncompleteDatagram(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	ip(t, "link set lo up")
	in := open(t, RingBackend, groupLine(0))
	const senders = 2
	each := envtest.Size(5000, 1000)
	size := func(n int) int { return 4 + n*7919%30_000 }
	var done atomic.Int32
	for range senders {
		out := dial(t, groupLine(0).Addr, SendConfig{})
		go func() {
			defer done.Add(1)
			for n := range each {
				_, _ = out.Send([][]byte{numbered(n, size(n))})
			}
		}()
	}
	for done.Load() < senders || !in.Idle() {
		for !in.Idle() { // Idle reads the ring at once.
			d := in.Pop()
			n := int(binary.BigEndian.Uint32(d.Data))
			if !bytes.Equal(d.Data, numbered(n, size(n))) {
				t.Fatalf("datagram %d is wrong", n)
			}
		}
	}
	eventually(t, "each datagram is received or counted as dropped", func() bool {
		c := in.Counters()
		return c.Received+c.KernelDropped == uint64(senders*each)
	})
}
