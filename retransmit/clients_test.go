package retransmit

import (
	"testing"

	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// The list also shows the last request of a client, and when the next one is
// permitted.
func TestEachClientHasItsOwnCounters(t *testing.T) {
	v := newMemView(100, 1000, func(int) int { return 40 })
	s := run(t, Config{Sessions: memSessions{s1: v}, Clock: &testClock{},
		Admit: admit.Config{Client: 4}})
	in := []mcast.Datagram{
		ask(host(1), s1, 500, 3), ask(host(1), s1, 110, 2), ask(host(1), s1, 5, 1), ask(host(1), s1, 900, 1), ask(host(1), s1, 800, 1),
		ask(host(2), session("S2"), 1, 1), {Src: host(2), Data: []byte{1}},
		ask(mustAddr("8.8.8.8:9"), s1, 100, 1), ask(mustAddr("239.1.1.1:9"), s1, 100, 1),
	}
	s.send(in...)
	top, forgotten := s.Clients(10)
	if len(top) != 4 || forgotten != 0 {
		t.Fatalf("%+v", top)
	}
	one := top[0]
	if one.Addr != host(1).Addr() || one.Requests != 5 || one.Answered != 3 || one.Refused[BelowFirst.String()] != 1 || one.Refused[ClientRate.String()] != 1 ||
		len(one.Refused) != 2 || *one.Session != s1 || one.FirstSeq != 800 || one.LastSeq != 800 || one.LowestSeq != 5 {
		t.Errorf("%+v", one)
	}
	if one.AgainSeconds != 0.25 {
		t.Errorf("the next request is permitted after %v s", one.AgainSeconds)
	}
	two := top[1]
	if two.Refused[UnknownSession.String()] != 1 || two.Refused[Malformed.String()] != 1 || two.AgainSeconds != 0 {
		t.Errorf("%+v", two)
	}
	if top[2].Refused[NotAllowed.String()] != 1 || top[2].Allowed || !two.Allowed {
		t.Errorf("%+v", top[2])
	}
	st := s.Stats()
	var sum uint64
	for _, c := range top {
		sum += c.Answered
		for _, n := range c.Refused {
			sum += n
		}
	}
	if sum != st.Requests {
		t.Errorf("%d of %d", sum, st.Requests)
	}
	if got, _ := s.Clients(1); len(got) != 1 {
		t.Error(len(got))
	}
}

func TestOnlyTheNewestClientsKeepTheirCounters(t *testing.T) {
	r := run(t, Config{Sessions: memSessions{}})
	for i := range maxClients + 10 {
		r.send(ask(host(i), s1, 1, 1))
	}
	list, forgotten := r.Clients(1 << 20)
	if len(list) != maxClients || forgotten != 10 || list[0].Addr != host(10).Addr() {
		t.Errorf("%d clients, %d forgotten, first %+v", len(list), forgotten, list[0])
	}
}

func TestReportListsTheMostActiveClientsOfAllServers(t *testing.T) {
	a, b := run(t, Config{Sessions: memSessions{}}), run(t, Config{Sessions: memSessions{}})
	for i := range reportedClients {
		a.send(ask(host(i), s1, 1, 1))
	}
	b.send(mcast.Datagram{Src: client1, Data: []byte{1}}, mcast.Datagram{Src: client1, Data: []byte{2}})
	r := Servers{a.Server, b.Server}.Report()
	if r.Requests != reportedClients+2 || r.Refused["malformed"] != 2 || len(r.Refused) != int(Reasons) || len(r.Top) != reportedClients {
		t.Fatalf("%+v", r)
	}
	if top := r.Top[0]; top.Addr != client1.Addr() || top.Requests != 2 || top.Session != nil {
		t.Errorf("%+v", top)
	}
}
