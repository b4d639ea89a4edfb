package retransmit

import (
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/mcast"
)

type testWindow map[moldcast.Session]uint64

func (w testWindow) Window(s moldcast.Session) uint64 { return w[s] }

// A repeated request is answered, because the sender has evidently not answered it.
func TestBeyondWindowLeavesTheFirstRequestToTheSender(t *testing.T) {
	v := newMemView(1, 1000, func(int) int { return 40 })
	s2 := session("S2")
	clock := &testClock{}
	s := run(t, Config{Source: memSource{s1: v, s2: v}, Clock: clock, Duty: BeyondWindow, Windows: testWindow{s1: 101}})
	step := func(want string, in ...mcast.Datagram) {
		t.Helper()
		clock.now.Add(1e6)
		s.send(in...)
		if got := counted(s.Stats()); got != want {
			t.Errorf("%s, want %s", got, want)
		}
		checkConserved(t, s.Stats())
	}
	step("requests=1 within_window=1", ask(host(1), s1, 900, 1))
	step("requests=2 answered=1 messages=1 bytes=62 within_window=1", ask(host(1), s1, 899, 1))
	step("requests=3 answered=2 messages=2 bytes=124 within_window=1", ask(host(1), s1, 900, 1))                // again
	step("requests=4 answered=2 messages=2 bytes=124 within_window=2", ask(host(2), s1, 900, 1))                // the first request of another client
	step("requests=5 answered=3 messages=3 bytes=186 within_window=2", ask(host(2), s2, 900, 1))                // the window is unknown
	step("requests=6 answered=3 messages=3 bytes=186 beyond_head=1 within_window=2", ask(host(2), s1, 5000, 1)) // there is nothing to leave
	clock.now.Add(int64(dutyTime))
	step("requests=7 answered=3 messages=3 bytes=186 beyond_head=1 within_window=3", ask(host(2), s1, 900, 1)) // long ago
}

// A retry is answered, however many other requests were received in between.
func TestDutyAnswersEveryRetry(t *testing.T) {
	const n = 10_000
	conn, clock := newTestConn(), &testClock{}
	conn.out = nil
	r := run(t, Config{Conn: conn, Source: memSource{s1: newMemView(1, n, mixed)}, Clock: clock, Duty: BeyondWindow, Windows: testWindow{s1: n}})
	var answered [2]uint64
	for round := range answered {
		for i := range n {
			r.send(ask(host(i%61), s1, moldcast.Seq(1+i), 1))
		}
		clock.now.Add(1e9)
		answered[round] = r.Stats().Answered
	}
	if answered[0] > n-1000 || answered[1]-answered[0] != n {
		t.Errorf("answers after each round: %v", answered)
	}
}
