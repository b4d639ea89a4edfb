package retransmit

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/envtest"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
)

type joinedView struct{ *memView }

func (joinedView) Unchecked() moldcast.Range { return moldcast.Range{First: 50, Next: 60} }

func TestOnlyASocketThatHasAskedGetsJoinsWithTheirMessages(t *testing.T) {
	conn, view := newTestConn(), joinedView{newMemView(1, 100, func(int) int { return 42 })}
	s, _ := New(Config{Conn: conn, Sessions: memSessions{s1: view}})
	server := running{s, conn, serving(s.Run)}
	defer server.stop()
	asker, other := mustAddr("127.0.0.1:5001"), mustAddr("127.0.0.1:5002")
	for i, c := range []struct {
		request  mcast.Datagram
		declares bool
	}{
		{ask(asker, s1, 55, 1), false},
		{ask(asker, s1, 1, moldcast.AskCount), true},
		{ask(asker, s1, 56, 1), true},
		{ask(asker, s1, 40, 60), true},
		{ask(asker, s1, 2, 90), true}, // The client may have compared the other side.
		{ask(asker, s1, 60, 5), true},
		{ask(other, s1, 56, 1), false},
	} {
		server.send(c.request)
		datagram := (<-conn.out).Data
		packet, joins := moldcast.CutUnchecked(datagram)
		if _, err := moldcast.Parse(packet); err != nil || joins.Empty() == c.declares || len(datagram) > payload1500 {
			t.Errorf("answer %d has %d bytes and declares %v: %v", i, len(datagram), joins, err)
		}
	}
}

func TestAnAnswerThatHidesADoubtIsLogged(t *testing.T) {
	for _, c := range []struct {
		first moldcast.Seq
		count uint16
		warns bool
	}{{55, 1, true}, {60, 1, true}, {55, moldcast.AskCount, false}} {
		var log strings.Builder
		conn, view := newTestConn(), joinedView{newMemView(1, 100, func(int) int { return 42 })}
		s, _ := New(Config{Conn: conn, Sessions: memSessions{s1: view}, Log: slog.New(slog.NewTextHandler(&log, nil))})
		server := running{s, conn, serving(s.Run)}
		server.send(ask(client1, s1, c.first, c.count))
		<-conn.out
		server.stop()
		if strings.Contains(log.String(), "unchecked=50..59") != c.warns {
			t.Errorf("%+v: the log is %q", c, log.String())
		}
	}
}

func TestOnlyOurTimeToLiveAsksForJoins(t *testing.T) {
	conn, view := newTestConn(), joinedView{newMemView(1, 100, func(int) int { return 42 })}
	s, _ := New(Config{Conn: conn, Sessions: memSessions{s1: view}})
	server := running{s, conn, serving(s.Run)}
	defer server.stop()
	for _, initial := range []uint8{32, 64, 128, moldcast.AskTTL, 255} {
		for routers := range uint8(31) {
			request := ask(client1, s1, 55, uint16(initial)<<8|uint16(routers)) // No request repeats another.
			request.TTL = initial - routers
			server.send(request)
			_, joins := moldcast.CutUnchecked((<-conn.out).Data)
			if isOurs := initial == moldcast.AskTTL; joins.Empty() == isOurs {
				t.Errorf("the answer to the time to live %d after %d routers declares %v", initial, routers, joins)
			}
		}
	}
}

// A server that has just restarted knows no client, and either of them may die after one answer.
func TestFirstAnswerToOurClientHasTheDoubt(t *testing.T) {
	conn, err := Listen(mustAddr("127.0.0.1:0"), nil)
	if err != nil {
		t.Fatal(err)
	}
	view := joinedView{newMemView(1, 100, func(int) int { return 42 })}
	server, _ := New(Config{Conn: conn, Sessions: memSessions{s1: view}})
	defer server.Start()()

	inbox := mcast.NewInbox()
	defer inbox.Close()
	client, err := receiver.OpenSources(receiver.Config{Servers: []receiver.Server{{Addr: conn.LocalAddr()}}}, inbox)
	if err != nil {
		t.Fatal(err)
	}
	client.Send(0, []arbiter.Request{{Session: s1, Range: moldcast.Range{First: 55, Next: 56}}})
	var answer *mcast.Datagram
	envtest.Eventually(t, "the answer arrives", func() bool {
		answer = inbox.Pop()
		return answer != nil
	})
	if _, joins := moldcast.CutUnchecked(answer.Data); joins != view.Unchecked() {
		t.Errorf("the answer declares %v", joins)
	}
}
