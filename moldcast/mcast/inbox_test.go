package mcast

import (
	"testing"
	"time"
)

func openAll(t testing.TB, backend Backend, channels ...[]ListenConfig) []*Inbox {
	t.Helper()
	inboxes := must[[]*Inbox](t)(OpenInboxes(channels, backend))
	for _, in := range inboxes {
		t.Cleanup(func() { in.Close() })
	}
	return inboxes
}

func open(t testing.TB, backend Backend, lines ...ListenConfig) *Inbox {
	t.Helper()
	return openAll(t, backend, lines)[0]
}

// pop waits for the next datagram.
func pop(t testing.TB, in *Inbox) *Datagram {
	in.Wait(30 * time.Second)
	d := in.Pop()
	if d == nil {
		t.Fatalf("no datagram arrived: %+v, %v", in.Counters(), in.Err())
	}
	return d
}

// eventually polls until done reports true.
func eventually(t testing.TB, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timeout: %s", what)
		}
	}
}
