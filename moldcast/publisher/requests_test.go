package publisher

import (
	"bytes"
	"fmt"
	"log"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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

var testNetwork = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}

// ended returns a Publisher whose ring holds the messages 101 to 900.
func ended(t *testing.T, rates admit.Config) *Publisher {
	p := must(newPublisher(Config{Session: "NET", Allow: testNetwork, Ring: 800, MTU: 148, Log: slog.New(slog.DiscardHandler), Advanced: Advanced{Rates: rates}}))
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

// receive lets p answer some requests, and reports whether it has answered any.
func receive(p *Publisher, requests []mcast.Datagram) bool {
	s := &script{requests: requests}
	p.requests = s
	p.answerRequests()
	return s.answer != nil
}

// A request is too late exactly if it is admitted, and its first message was sent but is not resent.
func TestOnlyRequestsForExpiredMessagesAreTooLate(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 40 {
		messages := random.IntN(30_000)
		p := must(newPublisher(Config{
			Session: "NET", Allow: testNetwork, Ring: 1 + random.IntN(30_000), FullPackets: true, Log: slog.New(slog.DiscardHandler),
			Advanced: Advanced{RingBytes: 64 << (10 + random.IntN(3))}, // Either limit of the ring may apply first.
		}))
		p.out = newRecorder()
		must(0, p.Run(t.Context(), &numbers{n: messages}))
		oldest := int(p.sender.Kept().First)
		var want uint64
		for _, q := range []int{1, oldest - 1, oldest, messages, messages + 1, 1 + random.IntN(40_000)} {
			first, count := moldcast.Seq(q), uint16(1+random.IntN(100))
			receive(p, request("10.0.0.1:9", moldcast.Session{}, first, count))
			receive(p, request("192.0.2.1:9", testSession, first, count))
			isAnswered := receive(p, request("10.0.0.1:9", testSession, first, count))
			if wasSent := 1 <= q && q <= messages; wasSent && !isAnswered {
				want++
			}
			if got := p.Summary().TooLate; got != want {
				t.Fatalf("after a request for %d, with %v kept: %d were too late, want %d", q, p.sender.Kept(), got, want)
			}
		}
	}
}

func TestLateRequestsAreLoggedRarelyWithTheDefaults(t *testing.T) {
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged) // slog.Default writes to it.
	synctest.Test(t, func(t *testing.T) {
		p := must(newPublisher(Config{Session: "NET"}))
		p.out = newRecorder()
		must(0, p.Run(t.Context(), &numbers{n: 70_000}))
		flood := slices.Repeat(request("127.0.0.1:9", testSession, 3763, 10), 1000)
		for range 2 {
			time.Sleep(10 * time.Second)
			if allocs := testing.AllocsPerRun(1, func() { receive(p, flood) }); allocs > 10*mcast.BatchSize {
				t.Errorf("%v allocations", allocs)
			}
		}
		lines := strings.Split(strings.TrimSpace(logged.String()), "\n")
		if total := p.Summary().TooLate; len(lines) != 2 || total != 4000 {
			t.Fatalf("%d requests were too late, and the log is:\n%s", total, &logged)
		}
		oldest := fmt.Sprint("oldest_kept=", 70_001-moldcast.DefaultRing)
		for _, want := range []string{"too late", "from=127.0.0.1", "requested=3763..3772", oldest, "total=2001", "Config.Ring", "Config.Rate"} {
			if !strings.Contains(lines[1], want) {
				t.Errorf("the warning lacks %q: %s", want, lines[1])
			}
		}
	})
}
