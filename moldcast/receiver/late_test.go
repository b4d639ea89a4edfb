package receiver_test

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/receivertest"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
)

var day, _ = moldcast.ParseSession("DAY")

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// packet returns the messages [first, next) of a peer, each after a prefix.
func packet(prefix string, first, next moldcast.Seq) []byte {
	b := moldcast.AppendHeader(nil, day, first, uint16(next-first))
	for q := first; q < next; q++ {
		b = moldcast.AppendMessage(b, []byte(prefix+receivertest.Body(q)))
	}
	return b
}

// A take is a recording in memory.
type take struct {
	messages   map[moldcast.Seq]string
	first      moldcast.Seq
	held, lost moldcast.Set
}

func (t *take) Append(p moldcast.Piece) (stored int, err error) {
	t.held.Add(p.Range())
	for q := p.First; p.Msgs.Len() > 0; q++ {
		data := p.Msgs.Next()
		if _, known := t.messages[q]; !known {
			t.messages[q] = string(data)
			stored++
		}
	}
	return stored, nil
}

func (t *take) CompareRecent(first moldcast.Seq, m moldcast.Messages) (same, different int) {
	for q := first; m.Len() > 0; q++ {
		stored, known := t.messages[q]
		if equal := stored == string(m.Next()); known && equal {
			same++
		} else if known {
			different++
		}
	}
	return same, different
}

func (t *take) Compare(first moldcast.Seq, m moldcast.Messages) merge.Match {
	return merge.MatchOf(t.CompareRecent(first, m))
}

func (t *take) Start(first moldcast.Seq)                     { t.first = first }
func (t *take) Lose(r moldcast.Range, _ moldcast.HoleReason) { t.lost.Add(r) }
func (*take) Room(moldcast.Seq) bool                         { return true }
func (*take) AddControl(moldcast.ControlPacket)              {}
func (*take) Withdraw()                                      {}
func (*take) OpenDiscontinuity(moldcast.Doubt)               {}
func (*take) EndDiscontinuity(moldcast.Doubt)                {}
func (*take) AddSender(netip.Addr)                           {}
func (*take) AddSeqRegression(moldcast.SeqRegression)        {}
func (*take) AddStaleSender(moldcast.StaleSender)            {}
func (*take) AddLineStats(measure.Second)                    {}
func (*take) Refuse(*merge.Packet)                           {}
func (*take) SetCurrent(bool)                                {}
func (*take) SetPeriod(moldcast.Period)                      {}
func (*take) Close(_, _ *merge.Take)                         {}

// late is a receiver and its sink, in virtual time. The test plays its only line.
// It has received nothing below 10001.
type late struct {
	t        *testing.T
	receiver *receiver.Receiver
	line     mcast.Socket
	head     moldcast.Seq
	takes    []*take // The goroutine of the receiver owns them.
}

func (*late) Load(arbiter.ID) ([]arbiter.Stored, error) { return nil, nil }

func (l *late) Create(arbiter.ID, string) (merge.TakeWriter, error) {
	t := &take{messages: map[moldcast.Seq]string{}}
	l.takes = append(l.takes, t)
	return t, nil
}

// virtual runs fn with a late receiver in a synctest bubble, which fails if the stop leaves
// anything running. With servers, the receiver has a request server that never answers.
func virtual(t *testing.T, servers bool, tune func(*receiver.Config), fn func(l *late), peers ...*receivertest.Peer) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := mcasttest.NewNetwork(mcasttest.Config{})
		cfg := receiver.Config{
			Arbiter:  arbiter.Config{From: 1, Gap: gap.Config{Threshold: 1000, Seed: 12}},
			Peers:    receivertest.Peers(peers...),
			Requests: must(network.Listen(mcast.ListenConfig{})),
		}
		if servers {
			cfg.Servers = []receiver.Server{{Addr: mcast.At(netip.MustParseAddrPort("127.0.0.1:9"))}}
		}
		if tune != nil {
			tune(&cfg)
		}
		group := netip.MustParseAddrPort("239.255.0.1:26400")
		inbox := mcast.NewInbox()
		defer inbox.Close()
		inbox.Attach(must(network.Listen(mcast.ListenConfig{Addr: group})), 0)
		l := &late{t: t, head: 10001, line: must(network.Dial(mcast.SendConfig{Addr: group}))}
		l.receiver = must(receiver.New(cfg, inbox, l))

		var running sync.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		running.Go(func() {
			if err := l.receiver.Run(ctx, func(moldcast.Instant) error { return nil }); err != nil {
				t.Error(err)
			}
		})
		l.send(2)
		fn(l)
	})
}

func startLive(c *receiver.Config) { c.Arbiter.From = 0 }

// send plays n more messages on the line, a packet each.
func (l *late) send(n int) {
	for range n {
		l.offer(packet("", l.head, l.head+1))
		l.head++
	}
}

func (l *late) offer(b []byte) {
	must(l.line.Send([][]byte{b}))
	synctest.Wait()
}

// A status describes the receiver and its first take.
type status struct {
	merge.Counters
	Recovering []receiver.Recovering
	first      moldcast.Seq
	held, lost []moldcast.Range
}

func (l *late) status() (st status) {
	l.receiver.Do(l.t.Context(), func() {
		t := l.takes[0]
		st = status{l.receiver.Counters(), l.receiver.Recovering(), t.first, slices.Clone(t.held.Ranges()), slices.Clone(t.lost.Ranges())}
	})
	return st
}

// messages returns a copy of the messages of a take, counted from 0.
func (l *late) messages(take int) (messages map[moldcast.Seq]string) {
	l.receiver.Do(l.t.Context(), func() { messages = maps.Clone(l.takes[take].messages) })
	return messages
}

// until waits, in virtual time, while the line goes on.
func (l *late) until(what string, limit time.Duration, ok func(status) bool) status {
	l.t.Helper()
	for end := time.Now().Add(limit); ; {
		st := l.status()
		if ok(st) {
			return st
		}
		if time.Now().After(end) {
			l.t.Fatalf("not %s after %v: %+v, recovering %+v", what, limit, st.Counters, st.Recovering)
		}
		time.Sleep(50 * time.Millisecond)
		l.send(1)
	}
}

func (l *late) whole(limit time.Duration) status {
	l.t.Helper()
	return l.until("whole", limit, func(st status) bool {
		return st.held[0] == moldcast.Range{First: st.first, Next: l.head}
	})
}

// exactly checks that [first, head) is stored exactly once, except the holes.
func (l *late) exactly(first moldcast.Seq, holes ...moldcast.Range) {
	l.t.Helper()
	msgs := l.messages(0)
	want := uint64(l.head - first)
	for _, h := range holes {
		want -= h.Len()
	}
	if counted := l.status().Messages; uint64(len(msgs)) != want || counted != want {
		l.t.Errorf("%d messages stored, %d counted; want %d: %v", len(msgs), counted, want, l.status().held)
	}
	for q, m := range msgs {
		if m != receivertest.Body(q) {
			l.t.Fatalf("message %d is %q", q, m)
		}
	}
}
