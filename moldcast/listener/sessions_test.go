package listener

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
)

// A phase sends one packet a second of a session, from the second from up to before the second to.
type phase struct {
	session  moldcast.Session
	from, to int
	kind     moldcast.Kind
	next     moldcast.Seq // the number in its first packet; each packet with messages has 10 of them
}

func (p phase) send(ctx context.Context, line mcast.Socket, plan *feedPlan) {
	for pause := time.Duration(p.from) * time.Second; p.from < p.to && mcast.Sleep(ctx, pause) == nil; p.from++ {
		packet := moldcast.AppendHeader(nil, p.session, p.next, 0)
		switch p.kind {
		case moldcast.End:
			packet = moldcast.AppendHeader(nil, p.session, p.next, moldcast.EndCount)
		case moldcast.Data:
			packet = plan.packet(p.session, moldcast.Range{First: p.next, Next: p.next + 10})
			p.next += 10
		}
		must(line.Send([][]byte{packet}))
		pause = time.Second
	}
}

func TestOtherSessionsOnTheLines(t *testing.T) {
	const data, beat, end, forever = moldcast.Data, moldcast.Heartbeat, moldcast.End, 1000
	oldSite := phase{yesterday, 0, forever, beat, 501}
	morning := phase{day, 0, 10, data, 1}
	afternoon := []phase{{day, 40, 50, data, 101}, {day, 50, forever, end, 201}}
	slowSuccessor := []phase{morning}
	for second := 12; second < 400; second += 2 {
		slowSuccessor = append(slowSuccessor, phase{tomorrow, second, second + 1, beat, 1})
	}
	for _, c := range []struct {
		name    string
		cfg     Config
		phases  []phase
		isDead  bool   // the request server
		want    string // the delivered messages of each session
		wantErr error
		names   string // the words that the error has
	}{
		{name: "messages of a new session follow", phases: []phase{morning, {tomorrow, 10, forever, data, 1}},
			want: "map[D:100]", wantErr: ErrReplaced, names: "DAY TOMORROW 100"},
		{name: "yesterday's end is repeated before the open", phases: append([]phase{{yesterday, 0, 30, end, 501}, {day, 30, 40, data, 1}}, afternoon...),
			want: "map[D:200]"},
		{name: "the same, with requests from the beginning", cfg: Config{From: 1},
			phases: append([]phase{{yesterday, 0, forever, end, 501}, {day, 30, 40, data, 1}}, afternoon...), want: "map[D:200]"},
		{name: "only yesterday's end arrives", cfg: Config{Timeout: time.Minute}, phases: []phase{{yesterday, 0, forever, end, 501}},
			want: "map[]", wantErr: ErrTimeout, names: "End"},
		{name: "only its heartbeats follow", phases: []phase{morning, {tomorrow, 60, forever, beat, 1}},
			want: "map[D:100]", wantErr: ErrReplaced, names: "TOMORROW"},
		{name: "its heartbeats are 2 s apart", phases: slowSuccessor, want: "map[D:100]", wantErr: ErrReplaced, names: "TOMORROW"},
		{name: "it follows a named session", cfg: Config{Session: "DAY"}, phases: []phase{morning, {tomorrow, 0, 10, beat, 1}, {tomorrow, 10, 12, data, 1}},
			want: "map[D:100]", wantErr: ErrReplaced, names: "TOMORROW"},
		{name: "it overlaps the old one", phases: []phase{morning, {tomorrow, 2, forever, data, 1}},
			want: "map[D:100]", wantErr: ErrReplaced, names: "TOMORROW"},
		{name: "it overlaps a named session", cfg: Config{Session: "DAY"}, phases: []phase{morning, {tomorrow, 2, forever, data, 1}},
			want: "map[D:100]", wantErr: ErrReplaced, names: "TOMORROW"},
		{name: "it overlaps the old one, and is then idle", phases: []phase{morning, {tomorrow, 2, 4, data, 1}, {tomorrow, 4, forever, beat, 21}},
			want: "map[D:100]", wantErr: ErrReplaced, names: "TOMORROW"},
		{name: "copies of the old one arrive late", cfg: Config{Session: "DAY"},
			phases: []phase{morning, {day, 5, 15, data, 1}, {tomorrow, 10, 11, data, 1}, {tomorrow, 11, 30, beat, 11}},
			want:   "map[D:100]", wantErr: ErrReplaced, names: "TOMORROW"},
		{name: "the sender restarts without messages", cfg: Config{Timeout: 3 * time.Second}, phases: []phase{morning, {day, 10, forever, beat, 1}},
			want: "map[D:100]", wantErr: ErrTimeout, names: "DAY restarted"},
		{name: "the old site still sends heartbeats", phases: []phase{morning, {day, 10, forever, beat, 101}, {tomorrow, 20, 22, data, 1}},
			want: "map[D:100]", wantErr: ErrReplaced, names: "TOMORROW"},
		{name: "the last messages are still repaired", phases: []phase{morning, {day, 10, 11, beat, 151}, {tomorrow, 11, forever, data, 1}},
			want: "map[D:150]", wantErr: ErrReplaced, names: "150"},
		{name: "a short timeout names it too", cfg: Config{Timeout: 2 * time.Second}, phases: []phase{morning, {tomorrow, 10, forever, data, 1}},
			want: "map[D:100]", wantErr: ErrTimeout, names: "TOMORROW"},
		{name: "a named session never begins", cfg: Config{Session: "DAY", Timeout: time.Minute}, phases: []phase{{tomorrow, 0, forever, data, 1}},
			want: "map[]", wantErr: ErrTimeout, names: "DAY TOMORROW"},
		{name: "the old session has ended", phases: []phase{morning, {day, 10, 11, end, 101}, {tomorrow, 10, forever, data, 1}}, want: "map[D:100]"},

		{name: "an outage beside yesterday's heartbeats", phases: append(afternoon, morning, oldSite), want: "map[D:200]"},
		{name: "an outage of a named session beside another", cfg: Config{Session: "DAY"},
			phases: append(afternoon, morning, phase{tomorrow, 0, forever, data, 1}), want: "map[D:200]"},
		{name: "the heartbeats of a standby appear during a failover", want: "map[D:200]",
			phases: []phase{morning, {tomorrow, 11, forever, beat, 1}, {day, 16, 26, data, 101}, {day, 26, 27, end, 201}}},
		{name: "an outage of two sessions", want: "map[D:200]", phases: append(afternoon, morning, phase{tomorrow, 2, 10, data, 1}, phase{tomorrow, 39, 60, data, 381})},
		{name: "a pause beside another session", want: "map[D:200]",
			phases: append(afternoon, morning, phase{day, 10, 40, beat, 101}, phase{tomorrow, 2, forever, data, 1})},
		{name: "a pause of a named session", cfg: Config{Session: "DAY"}, want: "map[D:200]",
			phases: append(afternoon, morning, phase{day, 10, 40, beat, 101}, phase{tomorrow, 12, forever, data, 1})},

		{name: "yesterday's heartbeats before the open", phases: append(afternoon, oldSite, phase{day, 0, 40, beat, 1}), want: "map[D:200]"},
		{name: "yesterday's ends before the open", want: "map[D:200]",
			phases: append(afternoon, phase{yesterday, 0, forever, end, 501}, phase{day, 0, 40, beat, 1})},
		{name: "yesterday's heartbeats stop", phases: []phase{{yesterday, 0, 5, beat, 501}, {day, 1, 30, beat, 201}, {day, 30, 31, end, 201}},
			want: "map[]", wantErr: ErrAmbiguous, names: "YESTERDAY DAY"},
		{name: "today's heartbeats pause before the open", want: "map[D:200]",
			phases: append(afternoon, phase{yesterday, 0, forever, end, 501}, phase{day, 0, 20, beat, 1})},
		{name: "yesterday's heartbeats alone, until the open", phases: append(afternoon, oldSite),
			want: "map[Y:500]", wantErr: ErrReplaced, names: "YESTERDAY DAY"},
		{name: "yesterday's heartbeats alone, and then today's", phases: []phase{oldSite, {day, 3, forever, beat, 201}},
			want: "map[Y:500]", wantErr: ErrAmbiguous, names: "YESTERDAY DAY"},
		{name: "two idle sessions", phases: []phase{oldSite, {day, 0, forever, beat, 201}}, want: "map[]", wantErr: ErrAmbiguous, names: "YESTERDAY DAY"},
		{name: "one idle session", phases: []phase{{day, 0, 30, beat, 201}, {day, 30, 31, end, 201}}, want: "map[D:200]"},
		{name: "one idle session and a dead server", cfg: Config{Timeout: 3 * time.Second}, isDead: true, phases: []phase{{day, 0, forever, beat, 201}},
			want: "map[]", wantErr: ErrTimeout, names: "DAY 1..200"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				delivered, err := playPhases(t, c.cfg, c.phases, c.isDead)
				if got := fmt.Sprint(delivered); got != c.want {
					t.Errorf("delivered %s, want %s", got, c.want)
				}
				if !errors.Is(err, c.wantErr) {
					t.Fatalf("Run returns %v, want %v", err, c.wantErr)
				}
				for name := range strings.FieldsSeq(c.names) {
					if !strings.Contains(err.Error(), name) {
						t.Errorf("the error does not name %s: %v", name, err)
					}
				}
			})
		})
	}
}

// playPhases returns the result of a Listener with From 1, and the number of its messages by the first letter of their session.
func playPhases(t *testing.T, cfg Config, phases []phase, isServerDead bool) (map[string]int, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	var senders sync.WaitGroup
	defer senders.Wait()
	defer cancel()
	r := &feedRun{size: 12, server: healthyServer, head: 201, random: envtest.Rand(0, 0)}
	r.network = mcasttest.NewNetwork(mcasttest.Config{})
	if isServerDead {
		r.server = deadServer
	}
	server := must(r.network.Listen(mcast.ListenConfig{Addr: venue}))
	defer server.Close()
	senders.Go(func() { r.serve(server) })
	inbox := mcast.NewInbox()
	inbox.Attach(must(r.network.Listen(mcast.ListenConfig{Addr: group})), 0)
	delivered := map[string]int{}
	cfg.From = 1
	cfg.OnMessage = func(m Message) error {
		delivered[string(m.Data[8])]++
		return nil
	}
	cfg.Advanced.Receiver = receiver.Config{Servers: []receiver.Server{{Addr: mcast.At(venue)}}, Requests: must(r.network.Listen(mcast.ListenConfig{}))}
	l := must(newListener(cfg, inbox))
	line := must(r.network.Dial(mcast.SendConfig{Addr: group, Bind: netip.AddrPortFrom(venue.Addr(), 5000)}))
	for i, p := range phases {
		senders.Go(func() {
			time.Sleep(time.Duration(i) * time.Millisecond) // The phases of one second send in their order.
			p.send(ctx, line, &r.feedPlan)
		})
	}
	return delivered, l.Run(ctx)
}
