package e2e

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// switchedServer is a request server that answers only while enabled is set. It counts the
// requests for each first sequence.
type switchedServer struct {
	conn    *net.UDPConn
	enabled atomic.Bool
	mu      sync.Mutex
	asked   map[moldcast.Seq]int
}

func newSwitchedServer(t *testing.T) *switchedServer {
	t.Helper()
	m := &switchedServer{asked: map[moldcast.Seq]int{}}
	m.conn = ServeAnswers(t, func(q moldcast.Request) []byte {
		m.mu.Lock()
		m.asked[q.First]++
		m.mu.Unlock()
		if !m.enabled.Load() {
			return nil
		}
		return Packet(q.First, min(q.Range().Next, q.First+25))
	})
	return m
}

func (m *switchedServer) count(q moldcast.Seq) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.asked[q]
}

// all returns the total number of received requests.
func (m *switchedServer) all() (n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, k := range m.asked {
		n += k
	}
	return n
}

// isRightBeginning reports whether an answer has only the first messages of a range. A server
// sends what it holds at that moment, and a client then requests again. The node may hold
// only one message, because it checks a new source with a request for a single one.
func isRightBeginning(answer []byte, r moldcast.Range) bool {
	for next := r.First + 1; next < r.Next; next++ {
		if bytes.Equal(answer, Packet(r.First, next)) {
			return true
		}
	}
	return false
}

// Many clients request the messages of a recorded hole. The node sends at most one request
// in 50 ms to the sender. It stores the answer and then serves the clients. The same
// applies to the messages before a late join.
func TestClientsShareOneRequestForMissingMessages(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	src := newSwitchedServer(t)
	node := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--request-server", src.conn.LocalAddr().String(), "--start", "live", "--gap-timeout", "100ms",
		"--retransmit-listen", "127.0.0.1:0", "--http", "127.0.0.1:0")
	ready := node.Event("ready")
	line, addr, http := DialLines(t, ready)[0], ready["retransmit"].(string), ready["http"].(string)
	for q := moldcast.Seq(1000); q < 1200; q += 10 {
		if q != 1100 {
			_, _ = line.Write(Packet(q, q+10))
		}
	}
	WaitStatus(t, http, func(s map[string]any) bool { return Number(t, s, "messages_lost") == 10 })

	for _, want := range []moldcast.Range{{First: 1100, Next: 1110}, {First: 980, Next: 990}} {
		src.enabled.Store(false)
		WaitStatus(t, http, func(s map[string]any) bool { return src.all() >= Number(t, s, "naks_sent") }) // The server has read all earlier requests.
		before, began := src.count(want.First), time.Now()
		var clients sync.WaitGroup
		var missing atomic.Int64
		clients.Go(func() { <-time.After(400 * time.Millisecond); src.enabled.Store(true) })
		const hosts = 12
		missing.Store(hosts)
		for h := range byte(hosts) {
			c := DialFrom(t, 10+h, addr)
			clients.Go(func() {
				b := make([]byte, moldcast.MaxDatagram)
				for end := time.Now().Add(Hang); time.Now().Before(end); {
					_, _ = c.Write(Request(want.First, uint16(want.Len())))
					_ = c.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
					n, err := c.Read(b)
					if err != nil {
						continue
					}
					if isRightBeginning(b[:n], want) {
						continue
					}
					if bytes.Equal(b[:n], Packet(want.First, want.Next)) {
						missing.Add(-1)
					} else {
						t.Errorf("%v is answered by %x", want, b[:n])
					}
					return
				}
			})
		}
		clients.Wait()
		took, asked := time.Since(began), src.count(want.First)-before
		if missing.Load() > 0 {
			t.Errorf("%v: %d clients have no answer", want, missing.Load())
		}
		// The node also repeats requests on its own.
		if most := int(took/(50*time.Millisecond)) + 3; asked > most {
			t.Errorf("%v: requested %d times in %v, for %d clients", want, asked, took, hosts)
		}
		t.Logf("%v: requested %d times in %v, for %d clients", want, asked, took, hosts)
	}
	// The messages in between were fetched too.
	WaitStatus(t, http, func(s map[string]any) bool { return Number(t, s, "messages") == 220 })
	st := Status(t, http)
	requests := st["requests"].(map[string]any)
	if Number(t, requests, "wanted") == 0 || Number(t, requests, "arrived") == 0 {
		t.Errorf("requests %v", requests)
	}
	node.Signal(syscall.SIGTERM)
	stopped := node.Event("stopped")
	node.Exit(0)
	if Number(t, stopped, "holes") != 0 || Number(t, stopped, "conflicts") != 0 {
		t.Errorf("stopped %v", stopped)
	}
	if got := Exported(t, dir, "default/E2E"); !bytes.Equal(got, BinaryFile(980, 1200)) {
		t.Error("the export differs from what was published")
	}
}

// One client floods the request port. Another client is still answered, the answers stay
// within the budget, and the capture loses nothing. The status names the flooding client.
func TestFloodingClientIsLimitedAndHarmsNoOther(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	d := time.Duration(envtest.Size(20, 1)) * time.Second
	dir := t.TempDir()
	const perClient = 2000
	node := Start(t, dir, "capture", "--line", "127.0.0.1:0", "--retransmit-listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--set", "rate_per_client="+fmt.Sprint(perClient))
	ready := node.Event("ready")
	line, addr, http := DialLines(t, ready)[0], ready["retransmit"].(string), ready["http"].(string)
	const before = 2000
	next := moldcast.Seq(1)
	// There is no request server, so the packets in flight must fit into the smallest socket buffer.
	publish := func() {
		_, _ = line.Write(Packet(next, next+10))
		if next += 10; next%1000 == 1 {
			for end := time.Now().Add(Hang); ; <-time.After(5 * time.Millisecond) {
				_, s, err := Get(http, "/status")
				if err == nil && s["channels"].([]any)[0].(map[string]any)["messages"].(float64) >= float64(next-1) {
					return
				} else if time.Now().After(end) {
					t.Errorf("%d were published: %v, %v", next-1, s, err)
					return
				}
			}
		}
	}
	for next <= before {
		publish()
	}
	WaitStatus(t, http, func(s map[string]any) bool { return Number(t, s, "messages") == before })

	stop := make(chan struct{})
	var all sync.WaitGroup
	var flooded atomic.Int64
	flood := DialFrom(t, 2, addr)
	began := time.Now()
	all.Go(func() {
		pace := Pacer{Rate: 100_000}
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			default:
			}
			if _, err := flood.Write(Request(moldcast.Seq(1+n%before), 20)); err == nil {
				flooded.Add(1)
			}
			if n%200 == 0 {
				pace.Wait(moldcast.Seq(n))
			}
		}
	})
	all.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(2 * time.Millisecond):
				publish()
			}
		}
	})
	victim := DialFrom(t, 3, addr)
	asked, first := 0, 0
	b := make([]byte, moldcast.MaxDatagram)
	var st map[string]any
	refused := func() bool { // On a busy machine the flood may need longer to exceed its budget.
		st = Status(t, http)
		clients, _ := st["requests"].(map[string]any)["top_clients"].([]any)
		if len(clients) < 2 {
			return false
		}
		top := clients[0].(map[string]any)
		reasons, _ := top["refused"].(map[string]any)
		n, _ := reasons["client_rate"].(float64)
		return top["client"] == "127.0.0.2" && n > 0
	}
	for time.Since(began) < d || time.Since(began) < Hang && !refused() {
		q := moldcast.Seq(1 + asked*37%(before-10))
		answered := false
		for try, end := 0, time.Now().Add(Hang); !answered; try++ {
			if time.Now().After(end) {
				t.Fatalf("request %d was not answered, after %d other requests", q, asked)
			}
			_, _ = victim.Write(Request(q, 5))
			_ = victim.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
			for {
				n, err := victim.Read(b)
				if err != nil {
					break
				}
				if answered = bytes.Equal(b[:n], Packet(q, q+5)); answered { // Otherwise it is a late answer to a retry.
					break
				}
			}
			if answered && try == 0 {
				first++
			}
		}
		asked++
	}
	took := time.Since(began)
	clients := Run(t, dir, 0, "status", "--clients", http)
	close(stop)
	all.Wait()
	t.Logf("the flood sent %d requests in %v; another client sent %d, and %d were answered at once\n%s", flooded.Load(), took, asked, first, clients)

	requests := st["requests"].(map[string]any)
	most := perClient * (took.Seconds() + 0.25) * 2 // This includes a margin, because the node reads its clock later.
	if out := Number(t, requests, "answered"); float64(out) > most+perClient {
		t.Errorf("%d answers were sent in %v, but the budget is %v", out, took, most)
	}
	top := requests["top_clients"].([]any)[0].(map[string]any)
	if top["client"] != "127.0.0.2" || Number(t, top["refused"].(map[string]any), "client_rate") == 0 || top["session"] != "E2E" || Number(t, top, "lowest_seq") != 1 {
		t.Errorf("the most active client is %v", top)
	}
	if !strings.Contains(clients, "127.0.0.2") || !strings.Contains(clients, "127.0.0.3") || !strings.Contains(clients, "client_rate") {
		t.Errorf("status --clients:\n%s", clients)
	}
	node.Signal(syscall.SIGTERM)
	stopped := node.Event("stopped")
	node.Exit(0)
	if Number(t, stopped, "messages") != int(next-1) || Number(t, stopped, "queue_dropped") != 0 || Number(t, stopped, "kernel_dropped") != 0 {
		t.Errorf("published %d: %v", next-1, stopped)
	}
}

// A channel with its own request port answers there only for its own sessions.
func TestRequestPortOfAChannelServesOnlyThatChannel(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	const file = "archive: a\nhttp: 127.0.0.1:0\nretransmit_listen: 127.0.0.1:0\ndefaults: {start: beginning}\nchannels:\n" +
		"  - {name: x, lines: ['127.0.0.1:0'], retransmit_listen: '127.0.0.1:0'}\n  - {name: y, lines: ['127.0.0.1:0'], retransmit_listen: '127.0.0.1:0'}\n"
	if err := os.WriteFile(filepath.Join(dir, "node.yaml"), []byte(file), 0o644); err != nil {
		t.Fatal(err)
	}
	node := Start(t, dir, "capture", "--config", "node.yaml")
	ready := node.Event("ready")
	other := moldcast.Session{'O', 'T', 'H', 'E', 'R', ' ', ' ', ' ', ' ', ' '}
	ports := []string{}
	for i, c := range ready["channels"].([]any) {
		c := c.(map[string]any)
		line := Dial(t, c["lines"].([]any)[0].(string))
		ports = append(ports, c["retransmit"].(string))
		for q := moldcast.Seq(1); q < 100; q++ {
			b := Packet(q, q+1)
			if i == 1 {
				copy(b, other[:])
			}
			_, _ = line.Write(b)
		}
	}
	http := ready["http"].(string)
	for end := time.Now().Add(Hang); ; <-time.After(5 * time.Millisecond) {
		done := 0
		for _, c := range Status(t, http)["channels"].([]any) {
			done += Number(t, c.(map[string]any), "messages")
		}
		if done == 198 {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("%d messages", done)
		}
	}
	x, y := moldcast.Request{Session: Session, First: 7, Count: 3}, moldcast.Request{Session: other, First: 7, Count: 3}
	for port, answers := range map[string]map[moldcast.Request]bool{
		ports[0]: {x: true, y: false}, ports[1]: {x: false, y: true}, ready["retransmit"].(string): {x: true, y: true},
	} {
		for r, is := range answers {
			sentinel := r
			if !is {
				sentinel = x
				if r == x {
					sentinel = y
				}
			}
			if got := NewAsker(t, port).Ask(r, sentinel); (got != nil) != is {
				t.Errorf("%v of %v: %x", port, r, got)
			}
		}
	}
	node.Signal(syscall.SIGTERM)
	node.Event("stopped")
	node.Exit(0)
}
