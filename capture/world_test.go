package capture

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/receivertest"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/impair"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/mcasttest"
	"github.com/moldtape/moldtape/store"
)

// A scenario describes the faults of a channel's lines, request servers, peer,
// sockets and clock. It runs on a network in memory, in virtual time. Times are
// fractions of the run, from the first message (0) to the last one (1).
type scenario struct {
	name     string
	lines    []link
	servers  []serving
	peer     bool     // the recovery stream of a peer has everything
	sessions int      // one after the other; default 1
	steps    []step   // of the wall clock
	deaf     []window // reads of the lines fail, and their packets are lost
	refused  []window // the system refuses half of the requests
	dies     float64  // when the socket of the first line fails permanently; 0 is never
	slow     int      // multiplies the time between messages
	tune     func(*Config)

	lost     func(*world) moldcast.Range // the messages that no source holds; may be nil
	mayDoubt bool                        // no source holds both sides of some border
	reason   string                      // why it is degraded now and then, besides gaps
	check    func(*testing.T, *world)
	may
}

// may holds the limits of a scenario's costs, with a small margin.
type may struct {
	requests float64       // for each answer that is needed
	surplus  float64       // needless messages for each needed one
	after    time.Duration // until all is repaired, from the last message
}

type window struct{ from, to float64 }

// link is one line, from the sender to the socket.
type link struct {
	Impair impair.Config
	pack   int           // messages of a packet; 0: 1 to 12
	delay  time.Duration // behind the schedule
	down   []window
}

// serving is a request server.
type serving struct {
	deaf, mute, twice float64       // shares of lost requests, lost answers and duplicated answers
	ring              moldcast.Seq  // the number of newest messages that it holds; 0 is all
	silent            []window      // it does nothing
	restart           float64       // from then on it has only what is sent later; 0: never
	think             time.Duration // before an answer
	lacks             []window      // messages, by their share of a session
}

type step struct {
	at float64
	by time.Duration
}

const (
	linkDelay  = 200 * time.Microsecond
	between    = 250 * time.Microsecond // messages
	mostAnswer = 20                     // messages of an answer
)

// world is a running scenario.
type world struct {
	scenario
	t       *testing.T
	seed    uint64
	n       moldcast.Seq // messages of each session
	clock   *steppedClock
	net     *mcasttest.Network
	archive *testArchive
	ch      *Channel
	ports   []*port // of the lines, and of the answers

	stop chan struct{} // the senders have nothing more to do
	busy sync.WaitGroup

	mu   sync.Mutex
	head map[moldcast.Session]moldcast.Seq  // one past the last that was sent
	low  moldcast.Seq                       // the first that a restarted server has of the first session
	seen map[moldcast.Session]*moldcast.Set // what the lines delivered
	late []uint64                           // packets that came out of order, by line

	most struct { // seen by the sampler
		gaps    int
		reasons map[string]bool
	}
	answered  atomic.Uint64 // messages that answers delivered
	datagrams atomic.Uint64 // that the channel's sockets delivered
	messages  atomic.Uint64 // in them

	status   Status
	repaired time.Duration // after the last message
}

// steppedClock is the system's clock with steps in its wall time.
type steppedClock struct {
	*mcast.SystemClock
	off atomic.Int64
}

func (c *steppedClock) Wall() moldcast.Stamp {
	return c.SystemClock.Wall() + moldcast.Stamp(c.off.Load())
}

func sessionOf(i int) moldcast.Session {
	s := sess
	if i > 0 {
		s[4] = byte('0' + i)
	}
	return s
}

func packetOf(s moldcast.Session, first, next moldcast.Seq) []byte {
	b := packet(first, next)
	copy(b, s[:])
	return b
}

func (w *world) gap() time.Duration { return between * time.Duration(w.slow) }

// length returns the duration of the run.
func (w *world) length() time.Duration {
	return w.gap() * time.Duration(w.n) * time.Duration(w.sessions)
}

func (w *world) share() float64 { return float64(w.clock.Now()) / float64(w.length()) }

func (w *world) in(ws []window) bool {
	at := w.share()
	for _, x := range ws {
		if at >= x.from && at < x.to {
			return true
		}
	}
	return false
}

// messagesOf returns the messages of a session within a window.
func (w *world) messagesOf(x window) moldcast.Range {
	at := func(f float64) moldcast.Seq { return 1 + moldcast.Seq(f*float64(w.n)) }
	return moldcast.Range{First: at(x.from), Next: at(x.to)}
}

// until sleeps until a time from the start.
func (w *world) until(d time.Duration) { time.Sleep(d - time.Duration(w.clock.Now())) }

// newWorld opens the channel and the servers of x. It must run in virtual time.
func (x scenario) newWorld(t *testing.T, seed uint64, n moldcast.Seq) *world {
	x.sessions, x.slow = max(x.sessions, 1), max(x.slow, 1)
	w := &world{
		scenario: x, t: t, seed: seed, n: n, archive: newArchive(t), stop: make(chan struct{}),
		clock: &steppedClock{SystemClock: mcast.NewClock()},
		head:  map[moldcast.Session]moldcast.Seq{}, seen: map[moldcast.Session]*moldcast.Set{},
	}
	w.most.reasons = map[string]bool{}
	w.open()
	return w
}

// run plays x with n messages of each session.
func (x scenario) run(t *testing.T, seed uint64, n moldcast.Seq) {
	synctest.Test(t, func(t *testing.T) {
		w := x.newWorld(t, seed, n)
		for i, l := range w.lines {
			w.busy.Go(func() { w.send(i, l) })
		}
		w.busy.Go(func() {
			for _, s := range w.steps {
				w.until(time.Duration(s.at * float64(w.length())))
				w.clock.off.Add(int64(s.by))
			}
		})
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		ran := make(chan struct{})
		go func() {
			defer close(ran)
			var err error
			if w.status, err = w.ch.Run(ctx, w.archive.Archive); err != nil && (w.dies == 0 || !errors.Is(err, errDead)) {
				t.Error(err)
			}
		}()
		if w.dies > 0 {
			<-ran
		} else {
			w.watch()
		}
		// The senders stop first. A datagram that arrives while the channel closes its
		// sockets would be counted by its port, but not by the channel.
		close(w.stop)
		w.busy.Wait()
		cancel()
		<-ran
		if w.dies > 0 {
			w.failed()
		} else {
			w.verdict()
		}
		time.Sleep(time.Second) // the peer notices
	})
}

// open makes the channel, over sockets of the network.
func (w *world) open() {
	t := w.t
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	var err error
	w.net = mcasttest.NewNetwork(mcasttest.Config{Latency: linkDelay, Clock: w.clock})
	cfg := Config{Channel: "test", Receiver: receiver.Config{
		Clock: w.clock, Arbiter: arbiter.Config{From: 1, Gap: gap.Config{Timeout: time.Minute, Seed: w.seed}},
	}}
	for i := range w.lines {
		cfg.Lines = append(cfg.Lines, Line{Addr: group(i)})
	}
	for i, s := range w.servers {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 9, 0, byte(i + 1)}), 26401)
		cfg.Receiver.Servers = append(cfg.Receiver.Servers, receiver.Server{Addr: mcast.At(at)})
		e, err := w.net.Listen(mcast.ListenConfig{Addr: at})
		must(err)
		w.busy.Go(func() { w.serve(i, s, e) })
		go func() { <-w.stop; e.Close() }()
	}
	if w.peer {
		cfg.Receiver.Peers = receivertest.Peers(&receivertest.Peer{First: 1, Head: w.n + 1, Ended: true})
		cfg.Receiver.Arbiter.Gap.Threshold = 500
	}
	if w.tune != nil {
		w.tune(&cfg)
	}
	inbox := mcast.NewInbox()
	for i, l := range cfg.Lines {
		e, err := w.net.Listen(mcast.ListenConfig{Addr: l.Addr})
		must(err)
		p := &port{Endpoint: e, w: w, line: i}
		w.ports = append(w.ports, p)
		inbox.Attach(p, i)
	}
	if len(w.servers) > 0 {
		e, err := w.net.Listen(mcast.ListenConfig{})
		must(err)
		p := &port{Endpoint: e, w: w, line: -1, rng: rand.New(rand.NewPCG(w.seed, 3))}
		w.ports = append(w.ports, p)
		cfg.Receiver.Requests = p
	}
	w.ch, err = New(cfg, inbox)
	must(err)
}

func group(line int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{239, 255, 0, byte(line + 1)}), 26400)
}

// send is the sender of one line.
func (w *world) send(line int, l link) {
	rng := rand.New(rand.NewPCG(w.seed, uint64(line)))
	l.Impair.Seed = w.seed*16 + 8 + uint64(line)
	m := impair.New(l.Impair)
	out, err := w.net.Dial(mcast.SendConfig{Addr: group(line)})
	if err != nil {
		w.t.Error(err)
		return
	}
	defer out.Close()
	emit := func(b []byte) { _, _ = out.Send([][]byte{b}) }
	at := l.delay
	for i := range w.sessions {
		s := sessionOf(i)
		for q := moldcast.Seq(1); q <= w.n; {
			pack := moldcast.Seq(l.pack)
			if pack == 0 {
				pack = moldcast.Seq(1 + rng.IntN(12))
			}
			next := min(q+pack, w.n+1)
			at += w.gap() * time.Duration(next-q)
			w.until(at)
			w.mu.Lock()
			w.head[s] = max(w.head[s], next)
			w.mu.Unlock()
			if !w.in(l.down) {
				m.Offer(0, packetOf(s, q, next), emit)
			}
			q = next
		}
		m.Flush(emit)
		emit(moldcast.AppendHeader(nil, s, w.n+1, moldcast.EndCount))
	}
	w.mu.Lock()
	w.late = append(w.late, m.Counters().Reordered)
	w.mu.Unlock()
	for {
		for i := range w.sessions {
			if !w.in(l.down) {
				emit(moldcast.AppendHeader(nil, sessionOf(i), w.n+1, moldcast.EndCount))
			}
		}
		select {
		case <-w.stop:
			return
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// serve answers requests.
func (w *world) serve(i int, x serving, e *mcasttest.Endpoint) {
	rng := rand.New(rand.NewPCG(w.seed, uint64(100+i)))
	low := map[moldcast.Session]moldcast.Seq{} // of its ring, since it was restarted
	if x.restart > 0 {
		w.busy.Go(func() {
			w.until(time.Duration(x.restart * float64(w.length())))
			w.mu.Lock()
			defer w.mu.Unlock()
			maps.Copy(low, w.head)
			w.low = low[sess]
		})
	}
	ds := make([]mcast.Datagram, mcast.BatchSize)
	for {
		n, err := e.ReadBatch(ds)
		if err != nil {
			return
		}
		time.Sleep(x.think)
		for _, d := range ds[:n] {
			r, err := moldcast.ParseRequest(d.Data)
			if err != nil {
				w.t.Errorf("request %x: %v", d.Data, err)
				continue
			}
			w.mu.Lock()
			head, first := w.head[r.Session], max(low[r.Session], 1)
			w.mu.Unlock()
			if x.ring > 0 && head > x.ring {
				first = max(first, head-x.ring)
			}
			requestArrives, answerArrives, twice := rng.Float64() >= x.deaf, rng.Float64() >= x.mute, rng.Float64() < x.twice
			if w.in(x.silent) || !requestArrives || !answerArrives || r.First < first || r.First >= head {
				continue
			}
			next, lacking := min(r.Range().Next, head, r.First+mostAnswer), false
			for _, l := range x.lacks {
				l := w.messagesOf(l)
				lacking = lacking || l.Contains(r.First)
				if l.First > r.First {
					next = min(next, l.First)
				}
			}
			if lacking {
				continue
			}
			b := packetOf(r.Session, r.First, next)
			for range 1 + map[bool]int{true: 1}[twice] {
				_, _ = e.WriteBatch([]mcast.Datagram{{Data: b, Dst: d.Src}})
			}
		}
	}
}

var errDead = os.NewSyscallError("recvmmsg", syscall.EBADF)

// port is a socket of the channel. It fails as the scenario says, and counts the
// datagrams that it delivers.
type port struct {
	*mcasttest.Endpoint
	w          *world
	line       int // -1: of answers
	rng        *rand.Rand
	gone       atomic.Uint64
	readErrors atomic.Uint64
	refusals   atomic.Uint64
}

func (p *port) Counters() mcast.Counters {
	c := p.Endpoint.Counters()
	c.KernelDropped += p.gone.Load()
	c.ReadErrors += p.readErrors.Load()
	return c
}

// ReadBatch survives errors as a socket must: with a pause, and a count.
func (p *port) ReadBatch(ds []mcast.Datagram) (int, error) {
	for {
		n, err := p.Endpoint.ReadBatch(ds)
		if err != nil {
			return 0, err
		}
		if p.line == 0 && p.w.dies > 0 && p.w.share() >= p.w.dies {
			return 0, errDead
		}
		if p.line >= 0 && p.w.in(p.w.deaf) {
			p.readErrors.Add(1)
			p.gone.Add(uint64(n))
			time.Sleep(10 * time.Millisecond)
			continue
		}
		for i := range ds[:n] {
			p.note(ds[i].Data)
		}
		return n, nil
	}
}

func (p *port) note(b []byte) {
	w := p.w
	w.datagrams.Add(1)
	m, err := moldcast.Parse(b)
	if err != nil {
		w.t.Errorf("datagram %x: %v", b, err)
		return
	}
	if m.Kind != moldcast.Data {
		return
	}
	n := uint64(m.Msgs.Len())
	w.messages.Add(n)
	if p.line < 0 {
		w.answered.Add(n)
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	set := w.seen[m.Session]
	if set == nil {
		set = &moldcast.Set{}
		w.seen[m.Session] = set
	}
	set.Add(m.Range())
}

// WriteBatch skips what is refused, as a socket must.
func (p *port) WriteBatch(ds []mcast.Datagram) (sent int, first error) {
	for i := range ds {
		if p.w.in(p.w.refused) && p.rng.Float64() < 0.5 {
			p.refusals.Add(1)
			if first == nil {
				first = syscall.ENOBUFS
			}
			continue
		}
		n, err := p.Endpoint.WriteBatch(ds[i : i+1])
		sent += n
		if err != nil {
			return sent, err
		}
	}
	return sent, first
}

// watch polls the channel until all sessions have ended and every repairable gap
// is repaired.
func (w *world) watch() {
	holes := 0
	if w.lost != nil {
		holes = 1
	}
	for limit := w.length() + w.after; ; {
		st, err := w.ch.Status(context.Background())
		if err != nil {
			w.t.Error(err)
			return
		}
		if st.Open != nil {
			w.most.gaps = max(w.most.gaps, st.Open.Gaps)
		}
		for _, r := range st.Reasons {
			w.most.reasons[r.Reason] = true
		}
		done := 0
		for _, s := range st.Sessions {
			isProved := s.Verdict != store.Unverified || w.mayDoubt
			if s.HeadSeq == w.n+1 && s.Holes == holes && isProved {
				done++
			}
		}
		now := time.Duration(w.clock.Now())
		w.repaired = now - w.length()
		if done == w.sessions && now >= w.length() && st.Open == nil {
			return
		}
		if now > limit {
			w.t.Errorf("not repaired %v after the last message, of which %v may pass: %+v, open %+v", w.repaired, w.after, st.Sessions, st.Open)
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// failed checks a channel whose socket has failed. It must return the error, and
// keep the messages that it stored before.
func (w *world) failed() {
	msgs := w.archive.messages(w.archive.take(1))
	n := moldcast.Seq(len(msgs))
	if st := w.status; st.State != StateFailed || !strings.Contains(st.Error, errDead.Error()) || !strings.Contains(st.Error, group(0).String()) || st.Messages != uint64(n) {
		w.t.Errorf("status %+v", st)
	}
	if least := moldcast.Seq(w.dies * float64(w.n) * 0.9); n < least || n == w.n || w.archive.take(1).Activity().Local {
		w.t.Errorf("the recording is %+v", w.archive.take(1).Info())
	}
	for q := range n {
		if msgs[q+1] != body(q+1) {
			w.t.Fatalf("message %d of %d is %q", q+1, n, msgs[q+1])
		}
	}
}

// verdict checks the rules of all scenarios, and the limits of this one.
func (w *world) verdict() {
	t, st := w.t, w.status
	var cannot moldcast.Set
	if w.lost != nil {
		cannot.Add(w.lost(w))
	}
	// What is stored is what was published.
	if len(w.archive.Resident().Views()) != w.sessions {
		t.Errorf("%d takes were recorded, want %d", len(w.archive.Resident().Views()), w.sessions)
	}
	n := st.Counters
	var stored, missing, needed uint64
	for i := range w.sessions {
		view, err := w.archive.LoadOne(store.Ref{Channel: "test", Session: sessionOf(i), Take: 1}, store.FilesOnly)
		if err != nil || view.Activity().Local {
			t.Fatalf("session %d is missing or still open: %v", i, err)
		}
		msgs := w.archive.messages(view)
		for q := moldcast.Seq(1); q <= w.n; q++ {
			if got, ok := msgs[q]; ok != !cannot.Contains(q) || ok && got != body(q) {
				t.Fatalf("message %d of session %d is %q, %v; cannot be had: %v; holes %v; %+v", q, i, got, ok, cannot.Ranges(), view.Holes(), n)
			}
		}
		if want := uint64(w.n) - cannot.Count(); uint64(len(msgs)) != want {
			t.Errorf("%d messages of session %d are stored, want %d", len(msgs), i, want)
		}
		stored += uint64(len(msgs))
		seen := w.seen[sessionOf(i)]
		if seen == nil {
			seen = &moldcast.Set{}
		}
		for _, r := range seen.Missing(moldcast.Range{First: 1, Next: w.n + 1}) {
			missing += r.Len()
			needed += (r.Len() + mostAnswer - 1) / mostAnswer
		}
		if end, ok := view.Ended(); !ok || end != w.n+1 {
			t.Errorf("session %d ends at %d, %v", i, end, ok)
		}
		if doubts := view.Info().Doubts; len(doubts) > 0 && !w.mayDoubt {
			t.Errorf("session %d has the doubts %v", i, doubts)
		}
	}
	// Every datagram and message is in one counter. Only the messages of an answer
	// that arrives before its server is checked are in none.
	if got := n.Packets + n.Malformed + n.Implausible + n.WrongSession; got != w.datagrams.Load() {
		t.Errorf("%d datagrams counted, %d came: %+v", got, w.datagrams.Load(), n)
	}
	got := n.Messages + n.Duplicates + n.Conflicts + n.QueueDropped
	if came := w.messages.Load() + n.Streamed; n.Malformed+n.Implausible+n.WrongSession == 0 && (got > came || got < came-w.answered.Load()) && !w.peer {
		t.Errorf("%d messages counted, %d came: %+v", got, came, n)
	}
	if n.Early+n.Late > n.Messages || n.Messages != stored {
		t.Errorf("verdicts do not add up to %d stored: %+v", stored, n)
	}
	if lost := cannot.Count(); n.MessagesLost != lost || n.Conflicts+n.QueueDropped+n.Malformed+n.WrongSession != 0 {
		t.Errorf("want %d messages lost, and nothing in conflict or dropped: %+v", lost, n)
	}
	for r := range w.most.reasons {
		if r != ReasonGap && r != w.reason {
			t.Errorf("it was degraded: %s", r)
		}
	}
	if w.reason != "" && !w.most.reasons[w.reason] {
		t.Errorf("it was never degraded for the reason %s", w.reason)
	}
	// Check the costs. A packet that is late on all lines is requested, and arrives twice.
	late := slices.Min(w.late)
	needed += late
	asks := uint64(w.requests*float64(needed)) + 5 + w.badLuck(needed)
	asks += 2 * uint64(len(w.steps)) // A loss at a step of the clock seems to follow a pause, so both of its sides are checked.
	surplus := w.answered.Load() + n.Streamed + cannot.Count() - missing
	extra := 2*needed + uint64(w.surplus*float64(missing+7*late)) + mostAnswer // Each answer may repeat two neighbours.
	t.Logf("%d messages missing, in %d answers; %d requests of %d, %d messages for nothing of %d, repaired after %v of %v; %d gaps at once",
		missing, needed, n.NaksSent, asks, surplus, extra, w.repaired.Truncate(time.Millisecond), w.after, w.most.gaps)
	if n.NaksSent > asks || surplus > extra {
		t.Errorf("it cost too much")
	}
	if w.check != nil {
		w.check(t, w)
	}
}

// badLuck returns three standard deviations of the tries that so many answers need from a server that
// loses requests or answers at random. That matters if the lines lose little.
func (w *world) badLuck(answers uint64) (tries uint64) {
	for _, s := range w.servers {
		success := (1 - s.deaf) * (1 - s.mute)
		if success > 0 {
			deviation := math.Sqrt(float64(answers)*(1-success)) / success
			tries = max(tries, uint64(3*deviation))
		}
	}
	return tries
}

// scenarioSize returns the number of messages in a session, and the number of
// seeds.
func scenarioSize() (n moldcast.Seq, seeds int) {
	if envtest.Exploring() {
		return 20_000, 3
	}
	return 12_000, 1
}

func TestCaptureIsCorrectInEveryScenario(t *testing.T) {
	t.Parallel()
	n, seeds := scenarioSize()
	selects := envtest.Sampler(4)
	for _, x := range scenarios() {
		isQuick := selects()
		for seed := range seeds {
			t.Run(fmt.Sprintf("%s/%d", x.name, seed+1), func(t *testing.T) {
				if !isQuick {
					envtest.LongOnly(t)
				}
				x.run(t, envtest.Seed()+uint64(seed+1), n)
			})
		}
	}
}
