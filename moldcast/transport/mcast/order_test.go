package mcast_test

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func groupLine(n int) mcast.ListenConfig {
	return mcast.ListenConfig{Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{239, 77, 0, byte(n)}), 5000)}
}

func TestInboxWaitsAndPopsInOrderOfArrival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := mcasttest.NewNetwork(mcasttest.Config{Latency: time.Millisecond})
		in := mcast.NewInbox()
		defer in.Close()
		for line := range 2 {
			in.Attach(must(network.Listen(groupLine(line))), line)
		}
		out := must(network.Listen(mcast.ListenConfig{}))
		waits := func(want time.Duration) {
			t.Helper()
			start := time.Now()
			if in.Wait(time.Second); time.Since(start) != want {
				t.Errorf("waited %v, want %v", time.Since(start), want)
			}
		}
		in.Kick()
		waits(0)
		waits(time.Second)
		time.AfterFunc(time.Millisecond, in.Kick)
		waits(time.Millisecond)
		order := []int{1, 1, 0, 1, 0, 0, 1}
		for _, line := range order {
			must(out.WriteBatch([]mcast.Datagram{{Dst: groupLine(line).Addr}}))
			time.Sleep(2 * time.Millisecond)
		}
		for _, line := range order {
			waits(0)
			if d := in.Pop(); d.Line != line || d.Src != out.LocalAddr() {
				t.Errorf("got %+v, want line %d", d, line)
			}
		}
		waits(time.Second)
	})
}
