package receiver_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/receivertest"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// The peer is compared before its first messages are stored. The line continues meanwhile, and nothing that the stream delivers is requested.
func TestLateStartFetchesTheBeginningFromAPeer(t *testing.T) {
	p := &receivertest.Peer{First: 1, Head: 10003}
	virtual(t, true, nil, func(l *late) {
		st := l.whole(time.Minute)
		l.exactly(1)
		if st.Streamed < 10000 || st.MessagesRecovered != 10000 || st.GapsOpened != st.GapsRecovered || st.MessagesLost != 0 || len(st.Recovering) != 0 {
			t.Errorf("%+v, recovering %v", st.Counters, st.Recovering)
		}
		if got := p.Logins(); len(got) != 3 || got[2] != 1 {
			t.Errorf("logins at %v", got)
		}
	}, p)
}

func TestRecoveryRequestsNothingThatIsStreamed(t *testing.T) {
	p := &receivertest.Peer{First: 1, Head: 10003, Slow: 100 * time.Millisecond}
	virtual(t, true, nil, func(l *late) {
		before := l.until("streaming", time.Minute, func(st status) bool { return len(st.Recovering) == 1 && st.Recovering[0].Messages > 0 })
		if r := before.Recovering; len(r) != 1 || r[0].Session != day || r[0].Peer != "0" || r[0].LastSeq != 10001 || r[0].Messages == 0 {
			t.Fatalf("recovering %+v", before.Recovering)
		}
		time.Sleep(20 * time.Second)
		after := l.status()
		if after.NaksSent != before.NaksSent || after.Streamed < before.Streamed+500 || after.MessagesLost != 0 {
			t.Errorf("before %+v, after %+v", before.Counters, after.Counters)
		}
		// A gap that the threshold leaves to requests is requested meanwhile.
		l.head += 20
		l.send(3)
		time.Sleep(time.Second)
		if st := l.status(); st.NaksSent == after.NaksSent {
			t.Errorf("a short gap was not requested: %+v", st.Counters)
		}
	}, p)
}

// The next connection fetches only what is still missing.
func TestRecoveryResumesAfterACutAtAnyByte(t *testing.T) {
	step := envtest.Size(1, 11)
	for cut := 1; cut < 33+60*17; cut += step {
		p := &receivertest.Peer{First: 9941, Head: 10003, Cuts: []int{cut}}
		virtual(t, false, func(c *receiver.Config) { c.Arbiter.Gap.Threshold = 20; c.Arbiter.From = 0 }, func(l *late) {
			l.head = 10063
			p.Change(func() { p.Head = 10063 })
			l.send(3)
			l.whole(time.Minute)
			l.exactly(10001)
			if st := l.status(); st.Conflicts != 0 || st.MessagesLost != 0 {
				t.Errorf("cut at %d: %+v", cut, st.Counters)
			}
		}, p)
	}
}

// Requests take over, and then the next peer.
func TestSilentPeerDoesNotDelayRecovery(t *testing.T) {
	mute := &receivertest.Peer{First: 1, Head: 10003, Mute: 500}
	virtual(t, true, nil, func(l *late) {
		time.Sleep(4 * time.Second)
		before := l.status().NaksSent
		time.Sleep(4 * time.Second)
		if st := l.status(); st.NaksSent == before {
			t.Errorf("nothing is requested: %+v", st.Counters)
		}
		mute.Change(func() { mute.Mute = 0 })
		l.whole(time.Minute)
		l.exactly(1)
	}, mute)

	mute, other := &receivertest.Peer{First: 1, Head: 10003, Mute: 500}, &receivertest.Peer{First: 1, Head: 10003}
	virtual(t, false, nil, func(l *late) {
		l.whole(time.Minute)
		l.exactly(1)
		if len(other.Logins()) == 0 {
			t.Error("the other peer was not asked")
		}
	}, mute, other)
}

func TestRecoverySkipsAnOpenGapOfThePeer(t *testing.T) {
	p := &receivertest.Peer{First: 1, Head: 1 << 40}
	p.Open.Add(moldcast.Range{First: 10030, Next: 10060})
	virtual(t, true, func(c *receiver.Config) { c.Arbiter.From = 0; c.Arbiter.Gap.Timeout = time.Hour }, func(l *late) {
		l.head = 16000
		l.send(2)
		l.until("the rest", 5*time.Second, func(st status) bool { return st.MessagesRecovered == 16000-10003-30 })
		l.exactly(10001, moldcast.Range{First: 10030, Next: 10060})
		if n := len(p.Logins()); n > 5 {
			t.Errorf("%d logins", n)
		}
		p.Change(func() { p.Open.Clear() })
		l.whole(time.Minute)
		l.exactly(10001)
	}, p)
}

// A range that no peer has becomes a hole after the timeout. It is still fetched if a
// peer gets it later.
func TestPeersFillEachOthersHoles(t *testing.T) {
	hole := func(first, next moldcast.Seq) *receivertest.Peer {
		p := &receivertest.Peer{First: 1, Head: 10003}
		p.Holes.Add(moldcast.Range{First: first, Next: next})
		return p
	}
	a, b := hole(2000, 2100), hole(5000, 5100)
	virtual(t, false, nil, func(l *late) {
		l.whole(time.Minute)
		l.exactly(1)
	}, a, b)

	a = hole(2000, 2100)
	a.Holes.Add(moldcast.Range{First: 1, Next: 11})
	virtual(t, false, nil, func(l *late) {
		st := l.until("lost", time.Minute, func(st status) bool { return st.MessagesLost == 110 })
		l.exactly(1, moldcast.Range{First: 2000, Next: 2100}, moldcast.Range{First: 1, Next: 11})
		if got := fmt.Sprint(st.lost); got != "[1..10 2000..2099]" {
			t.Errorf("lost %s", got)
		}
		if n := len(a.Logins()); n > 30 {
			t.Errorf("%d logins", n)
		}
		a.Change(func() { a.Holes.Clear() })
		l.whole(2 * time.Minute)
		l.exactly(1)
	}, a)
}

// Nothing is stored from a peer with another take. If no message precedes the gap,
// one after it is compared.
func TestRecoveryChecksAPeerFirst(t *testing.T) {
	lying, good := &receivertest.Peer{First: 1, Head: 20000, Lies: true}, &receivertest.Peer{First: 1, Head: 20000}
	virtual(t, false, nil, func(l *late) {
		st := l.whole(time.Minute)
		l.exactly(1)
		if st.Conflicts == 0 || st.MessagesLost != 0 {
			t.Errorf("%+v", st.Counters)
		}
	}, lying, good)

	// A peer that is still behind cannot be checked, but it is used.
	short := &receivertest.Peer{First: 1, Head: 10001}
	virtual(t, false, nil, func(l *late) {
		l.whole(time.Minute)
		l.exactly(1)
	}, short)
}

// A bad peer holds other messages, or does not use the protocol at all.
func TestBadPeersChangeNothing(t *testing.T) {
	for _, c := range []struct {
		name string
		bad  *receivertest.Peer
		says func(status) bool
	}{
		{"lying", &receivertest.Peer{First: 1, Head: 20000, Lies: true}, func(st status) bool { return st.Conflicts > 0 }},
		{"garbage", &receivertest.Peer{First: 1, Head: 20000, Garbage: true}, func(st status) bool { return st.Conflicts == 0 }},
		{"rejecting", &receivertest.Peer{Rejects: true}, func(st status) bool { return st.Conflicts == 0 }},
		{"refusing", &receivertest.Peer{Cuts: []int{-1, -1, -1, -1, -1, -1, -1, -1}}, func(st status) bool { return st.Conflicts == 0 }},
		{"behind", &receivertest.Peer{First: 1, Head: 9000}, func(st status) bool { return st.Conflicts == 0 }},
		{"empty", &receivertest.Peer{First: 15000, Head: 15000, Ended: true}, func(st status) bool { return st.Conflicts == 0 }},
	} {
		t.Run(c.name, func(t *testing.T) {
			good := &receivertest.Peer{First: 1, Head: 20000}
			virtual(t, false, startLive, func(l *late) {
				l.head += 5000 // a gap in the middle
				l.send(2)
				st := l.whole(time.Minute)
				l.exactly(10001)
				if !c.says(st) {
					t.Errorf("%+v", st.Counters)
				}
			}, c.bad, good)
		})
	}
}

// Short gaps that are close together share one login.
func TestPeersRepairEveryGapWithoutRequestServers(t *testing.T) {
	p := &receivertest.Peer{First: 1, Head: 1 << 40, Slow: 2 * time.Millisecond}
	virtual(t, false, startLive, func(l *late) {
		for range 20 {
			l.head += 3
			l.send(5)
		}
		st := l.whole(time.Minute)
		l.exactly(10001)
		if st.MessagesLost != 0 || st.NaksSent != 0 {
			t.Errorf("%+v", st.Counters)
		}
		if n := len(p.Logins()); n > 3 {
			t.Errorf("%d logins for 20 gaps", n)
		}
	}, p)
}

// Even a short gap is fetched from a peer before it counts as lost.
func TestPeersRepairWhatRequestsDoNot(t *testing.T) {
	p := &receivertest.Peer{First: 1, Head: 1 << 40}
	virtual(t, true, startLive, func(l *late) {
		l.head += 3
		l.send(5)
		time.Sleep(10 * time.Millisecond)
		if n := l.status().Streamed; n != 0 {
			t.Errorf("%d messages of a short gap were streamed at once", n)
		}
		st := l.whole(3 * time.Second)
		l.exactly(10001)
		if st.MessagesLost != 0 || st.NaksSent == 0 {
			t.Errorf("%+v", st.Counters)
		}
	}, p)
}

func TestRecoveryFetchesLiveGapsFirst(t *testing.T) {
	p := &receivertest.Peer{First: 1, Head: 1 << 40, Slow: 10 * time.Millisecond}
	virtual(t, true, nil, func(l *late) {
		l.until("streaming", time.Minute, func(st status) bool { return st.Streamed > 100 })
		from := l.head
		l.head += 2000
		l.send(2)
		l.until("filled", 20*time.Second, func(st status) bool {
			return slices.ContainsFunc(st.held, func(r moldcast.Range) bool { return r.First <= from && r.Next >= from+2000 })
		})
		if st := l.status(); st.held[0].Next > 5000 {
			t.Errorf("the beginning went on meanwhile up to %d", st.held[0].Next)
		}
		l.whole(10 * time.Minute)
		l.exactly(1)
	}, p)
}

// After a restart of the sender, no message of the old take enters the new one.
func TestRecoveryEndsWithTheTake(t *testing.T) {
	p := &receivertest.Peer{First: 1, Head: 10003, Slow: 100 * time.Millisecond}
	virtual(t, true, nil, func(l *late) {
		l.until("streaming", time.Minute, func(st status) bool { return st.Streamed > 0 })
		for q := moldcast.Seq(1); q < 10_100; q += 200 {
			l.offer(packet("other ", q, q+100))
		}
		time.Sleep(time.Minute)
		for take, prefix := range []string{"", "other "} {
			for q, m := range l.messages(take) {
				if m != prefix+receivertest.Body(q) {
					t.Fatalf("message %d of take %d is %q", q, take+1, m)
				}
			}
		}
	}, p)
}
