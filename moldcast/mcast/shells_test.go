package mcast

import (
	"context"
	"encoding/binary"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/moldtape/moldtape/moldcast"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var testSession = moldcast.Session{'N', 'E', 'T', ' ', ' ', ' ', ' ', ' ', ' ', ' '}

func message(buf []byte, i int) []byte {
	m := buf[:8+i%23]
	clear(m)
	binary.BigEndian.PutUint64(m, uint64(i))
	return m
}

// check fails unless the messages come in order, each once and whole.
type check struct {
	t     testing.TB
	first moldcast.Seq
	n     int
	next  moldcast.Seq
	lost  []moldcast.Range
	end   moldcast.Seq
	wrong bool // said already
}

func (c *check) config() moldcast.ReceiverConfig {
	return moldcast.ReceiverConfig{
		Ordered: true,
		From:    c.first,
		OnMessage: func(seq moldcast.Seq, data []byte) {
			var buf [64]byte
			want := message(buf[:], int(seq-c.first))
			if !c.wrong && (seq < c.next || string(data) != string(want)) {
				c.wrong = true
				c.t.Errorf("message %d after %d is %x, want %x", seq, c.next-1, data, want)
			}
			c.next = seq + 1
			c.n++
		},
		OnLost: func(r moldcast.Range) { c.lost = append(c.lost, r) },
		OnEnd:  func(end moldcast.Seq) { c.end = end },
	}
}

func must[T any](t testing.TB) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// buffers are n empty datagrams to read into.
func buffers(n, size int) []Datagram {
	ds := make([]Datagram, n)
	for i := range ds {
		ds[i].Data = make([]byte, 0, size)
	}
	return ds
}

// TestSubscriberStops: a context that ends is no error, and what was received
// stays.
func TestSubscriberStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := must[*Network](t)(NewNetwork(NetworkConfig{}))
		group := netip.MustParseAddrPort("239.255.1.1:26400")
		out := must[*Endpoint](t)(network.Dial(SendConfig{Addr: group}))
		got := &check{t: t, first: 1}
		idle := 0
		sub := must[*Subscriber](t)(NewSubscriber(SubscriberConfig{
			Receiver: got.config(), Lines: []Socket{must[*Endpoint](t)(network.Listen(ListenConfig{Addr: group}))},
			OnIdle: func() { idle++ },
		}))
		var buf [64]byte
		b := moldcast.AppendMessage(moldcast.AppendHeader(nil, testSession, 1, 1), message(buf[:], 0))
		must[int](t)(out.Send([][]byte{b, moldcast.AppendHeader(nil, testSession, 2, 0), {}, b[:25], make([]byte, 3000)}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := sub.Run(ctx); err != nil {
			t.Error(err)
		}
		if st := sub.Stats(); got.n != 1 || st.Malformed != 3 || idle == 0 || sub.Stamp() == 0 {
			t.Errorf("%d messages, idle %d times, %+v", got.n, idle, st)
		}
		out.Close()
	})
}
