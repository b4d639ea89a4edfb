package publisher

import (
	"math"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// script is a Socket that receives some datagrams once, and keeps the last answer.
type script struct {
	mcast.Socket
	requests []mcast.Datagram
	answer   []byte
}

func (s *script) ReadBatch(ds []mcast.Datagram) (int, error) {
	if len(s.requests) == 0 {
		return 0, net.ErrClosed
	}
	n := copy(ds, s.requests)
	s.requests = s.requests[n:]
	return n, nil
}

func (s *script) WriteBatch(ds []mcast.Datagram) (int, error) {
	for _, d := range ds {
		s.answer = d.Data
	}
	return len(ds), nil
}

// ended returns a Publisher whose ring holds the messages 101 to 900.
func ended(t *testing.T, rates admit.Config) *Publisher {
	p := must(newPublisher(Config{Session: "NET", Ring: 800, MTU: 148, Advanced: Advanced{Rates: rates}}))
	p.out = newRecorder()
	must(0, p.Run(t.Context(), &numbers{n: 900}))
	return p
}

func request(from string, session moldcast.Session, first moldcast.Seq, count uint16) []mcast.Datagram {
	return []mcast.Datagram{{Src: netip.MustParseAddrPort(from), Data: moldcast.AppendHeader(nil, session, first, count)}}
}

func TestOnlyAllowedRequestsForTheRingAreAnswered(t *testing.T) {
	p := ended(t, admit.Config{})
	for name, c := range map[string]struct {
		request []mcast.Datagram
		want    string
	}{
		"in the ring":     {request("10.0.0.1:9", testSession, 101, 3), "101..103"},
		"up to the MTU":   {request("10.0.0.1:9", testSession, 101, 65535), "101..120"},
		"up to the head":  {request("10.0.0.1:9", testSession, 899, 10), "899..900"},
		"below the ring":  {request("10.0.0.1:9", testSession, 100, 3), ""},
		"above the head":  {request("10.0.0.1:9", testSession, math.MaxUint64, 3), ""},
		"malformed":       {request("10.0.0.1:9", testSession, 101, 0), ""},
		"another session": {request("10.0.0.1:9", moldcast.Session{}, 101, 3), ""},
		"public address":  {request("192.0.2.1:9", testSession, 101, 3), ""},
	} {
		s := &script{requests: c.request}
		p.requests = s
		p.answerRequests()
		got := ""
		if s.answer != nil {
			answer := must(moldcast.Parse(s.answer))
			got = answer.Range().String()
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestAFloodOfRequestsIsLimitedAndDoesNotAllocate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := ended(t, admit.Config{Client: 20_000})
		flood := slices.Repeat(request("10.0.0.1:9", testSession, 101, 3), 10_000)
		allocs := testing.AllocsPerRun(1, func() {
			p.requests = &script{requests: flood}
			p.answerRequests()
		})
		// The buffers of one batch are allocated once.
		if s := p.Summary(); s.Answered != s.Requests/2 || allocs > 10*mcast.BatchSize {
			t.Errorf("%v allocations; %+v", allocs, s)
		}
	})
}
