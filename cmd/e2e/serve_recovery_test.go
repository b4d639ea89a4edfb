package e2e

import (
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// throttle is a TCP proxy whose target can change. It limits the bytes per second from the
// target, and stalls when its allowance is used up.
type throttle struct {
	t    *testing.T
	l    net.Listener
	rate int

	mu      sync.Mutex
	to      string
	left    int // the remaining allowance, in bytes
	allowed sync.Cond
}

// unlimited is an allowance that no test uses up.
const unlimited = 1 << 40

// oneStep is an allowance, in bytes, that is a small part of a recovery.
const oneStep = 150_000

func newThrottle(t *testing.T, rate int) *throttle {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n := &throttle{t: t, l: l, rate: rate, left: unlimited}
	n.allowed.L = &n.mu
	var all sync.WaitGroup
	t.Cleanup(func() { l.Close(); n.allow(unlimited); all.Wait() })
	all.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			all.Go(func() { n.forward(in) })
		}
	})
	return n
}

func (n *throttle) forward(in net.Conn) {
	defer in.Close()
	to := n.target()
	out, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	defer out.Close()
	go func() {
		defer out.Close()
		b := make([]byte, 4096)
		for {
			k, err := in.Read(b)
			if err != nil {
				return
			}
			if _, err := out.Write(b[:k]); err != nil {
				return
			}
		}
	}()
	b := make([]byte, 16<<10)
	for {
		k, err := out.Read(b)
		if err != nil {
			return
		}
		n.take(k)
		if n.target() != to {
			return // The buffered bytes of a killed target could complete the transfer.
		}
		if _, err := in.Write(b[:k]); err != nil {
			return
		}
		<-time.After(time.Duration(float64(k) / float64(n.rate) * 1e9))
	}
}

// allow sets the allowance. The proxy may exceed it slightly.
func (n *throttle) allow(bytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.left = bytes
	n.allowed.Broadcast()
}

// advanceUntil waits for a state that needs bytes from the target. It renews the allowance
// in small steps, because no fixed one is certain to reach that state: all connections
// share it, also dead ones and those that repair live gaps.
func (n *throttle) advanceUntil(what string, ok func() bool) {
	n.t.Helper()
	envtest.Eventually(n.t, what, func() bool {
		if ok() {
			return true
		}
		n.renew()
		return false
	})
}

func (n *throttle) renew() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.left == 0 {
		n.left = oneStep
		n.allowed.Broadcast()
	}
}

func (n *throttle) take(bytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for n.left == 0 {
		n.allowed.Wait()
	}
	n.left = max(0, n.left-bytes)
}

func (n *throttle) target() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.to
}

func (n *throttle) set(to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.to = to
}

// feedNodes sends one stream on both lines of every node.
type feedNodes struct {
	mu    sync.Mutex
	lines map[string][]*net.UDPConn
	next  moldcast.Seq
	end   bool
}

func (f *feedNodes) run(src *Source, stop <-chan struct{}) {
	p := Pacer{Rate: 15_000}
	f.next = 1
	for {
		select {
		case <-stop:
			return
		default:
		}
		f.mu.Lock()
		b := moldcast.AppendHeader(nil, Session, f.next, moldcast.EndCount)
		if !f.end {
			b = Packet(f.next, f.next+10)
			f.next += 10
			src.Published(f.next)
		}
		for _, lines := range f.lines {
			for _, l := range lines {
				_, _ = l.Write(b) // The write fails while no capture runs.
			}
		}
		ended := f.end
		next := f.next
		f.mu.Unlock()
		if ended {
			<-time.After(50 * time.Millisecond)
			continue
		}
		p.Wait(next)
	}
}

func (f *feedNodes) head() moldcast.Seq {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.next
}

// A node starts after the sender has dropped the beginning of the session. It fetches the
// beginning from a peer over a slow connection. During the transfer, first the node and
// then the peer are killed, while both lines continue. The node ends with the complete
// session. So does the peer, which fetches its own gap from the node.
func TestLateNodeAndItsPeerCompleteEachOther(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dirs := map[string]string{"early": t.TempDir(), "late": t.TempDir()}
	src := NewSource(t, 2000, 0)
	feed := &feedNodes{lines: map[string][]*net.UDPConn{}}
	rate := 200_000
	toEarly, toLate := newThrottle(t, rate), newThrottle(t, rate)
	lines := map[string][]any{}
	start := func(name string, peer, of *throttle) (*Process, string) {
		args := []string{"capture", "--request-server", src.Addr(), "--recovery-listen", "127.0.0.1:0", "--recovery", peer.l.Addr().String(),
			"--set", "recovery_threshold=1000", "--gap-timeout", "1h", "--http", "127.0.0.1:0", "--sync", "20ms", "--log-level", "warn"}
		if lines[name] == nil {
			lines[name] = []any{"127.0.0.1:" + envtest.ReservePort(t), "127.0.0.2:" + envtest.ReservePort(t)}
		}
		for _, l := range lines[name] {
			args = append(args, "--line", l.(string))
		}
		p := Start(t, dirs[name], args...)
		ready := p.Event("ready")
		of.set(ready["recovery"].(string))
		var conns []*net.UDPConn
		for _, l := range lines[name] {
			conns = append(conns, Dial(t, l.(string)))
		}
		feed.mu.Lock()
		feed.lines[name] = conns
		feed.mu.Unlock()
		return p, ready["http"].(string)
	}
	early, earlyHTTP := start("early", toLate, toEarly)
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() { defer close(stopped); feed.run(src, stop) }()
	defer func() { close(stop); <-stopped }()
	channel := func(http string) map[string]any {
		return Status(t, http)["channels"].([]any)[0].(map[string]any)
	}
	// recovering returns how many messages are left to recover, and how many the stream has delivered.
	recovering := func(http string) (left, got int) {
		for _, r := range channel(http)["recovering"].([]any) {
			r := r.(map[string]any)
			return Number(t, r, "last_seq") - Number(t, r, "first_seq") + 1, Number(t, r, "messages")
		}
		return 0, 0
	}
	wait := func(what string, ok func() bool) {
		t.Helper()
		for end := time.Now().Add(Hang); !ok(); <-time.After(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("timeout while waiting until %s: early %v", what, channel(earlyHTTP))
			}
		}
	}
	wait("enough is sent", func() bool { return feed.head() > 30_000 })
	toEarly.allow(oneStep) // The transfer stalls until the kill.
	late, lateHTTP := start("late", toEarly, toLate)
	middle := func() bool {
		left, got := recovering(lateHTTP)
		return got > 1000 && left > 5000
	}
	toEarly.advanceUntil("the recovery is under way", middle)
	late.Signal(syscall.SIGKILL)
	late.Exit(-1)
	toEarly.allow(oneStep)
	late, lateHTTP = start("late", toEarly, toLate)

	toEarly.advanceUntil("the recovery is under way again", middle)
	// If both nodes lack the same messages, neither can prove the discontinuity of the other.
	afterDowntime := int(feed.head())
	wait("the early node has synced what the late one has missed", func() bool {
		session := channel(earlyHTTP)["sessions"].([]any)[0].(map[string]any)
		return Number(t, session, "durable_seq") > afterDowntime
	})
	early.Signal(syscall.SIGKILL)
	early.Exit(-1)
	toEarly.allow(unlimited)
	from := feed.head()
	wait("sent more", func() bool { return feed.head() > from+5000 })
	early, earlyHTTP = start("early", toLate, toEarly)

	whole := func(http string) bool {
		for _, s := range channel(http)["sessions"].([]any) {
			s := s.(map[string]any)
			return Number(t, s, "first_seq") == 1 && Number(t, s, "next_seq")+5000 > int(feed.head())
		}
		return false
	}
	wait("the late node whole", func() bool { return whole(lateHTTP) })
	wait("the early node whole", func() bool { return whole(earlyHTTP) })
	feed.mu.Lock()
	feed.end = true
	feed.mu.Unlock()
	ended := func(http string) bool {
		s := channel(http)["sessions"].([]any)
		return len(s) == 1 && s[0].(map[string]any)["state"] == "ended" && Number(t, s[0].(map[string]any), "durable_seq") == int(feed.head())
	}
	wait("both ended", func() bool { return ended(lateHTTP) && ended(earlyHTTP) })
	// A check that the stalled proxy has delayed leaves a discontinuity, whose proof comes later.
	proved := func(http string) bool {
		return channel(http)["sessions"].([]any)[0].(map[string]any)["verdict"] == "complete"
	}
	wait("both have proved their joins", func() bool { return proved(lateHTTP) && proved(earlyHTTP) })
	var roots []string
	for name, p := range map[string]*Process{"early": early, "late": late} {
		p.Signal(syscall.SIGTERM)
		s := p.Event("stopped")
		p.Exit(0)
		if Number(t, s, "messages_lost") != 0 || Number(t, s, "holes") != 0 || Number(t, s, "messages_streamed") == 0 || Number(t, s, "conflicts") != 0 {
			t.Errorf("%s: %v", name, s)
		}
		Run(t, dirs[name], 0, "verify")
		roots = append(roots, Run(t, dirs[name], 0, "verify", "--hash"))
	}
	if roots[0] != roots[1] || roots[0] == "" {
		t.Errorf("the archives differ:\n%s\n%s", roots[0], roots[1])
	}
}
