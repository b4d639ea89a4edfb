package listener

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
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

var (
	yesterday = must(moldcast.ParseSession("YESTERDAY"))
	tomorrow  = must(moldcast.ParseSession("TOMORROW"))
)

// A serverKind says how the request server of a feed behaves.
type serverKind string

const (
	noServer      serverKind = "none"
	healthyServer serverKind = "healthy"
	lossyServer   serverKind = "lossy"     // It loses a tenth of its answers.
	shortServer   serverKind = "short"     // It lacks the first half of what was sent before the listener joined.
	holeyServer   serverKind = "holey"     // It works, but lacks all that the lines have lost.
	slowServer    serverKind = "slow"      // It answers one request in 20 ms, and keeps only the newest 50,000 messages.
	deadServer    serverKind = "dead"      // It never answers.
	dyingServer   serverKind = "dying"     // It stops for good, a moment after the listener has joined.
	pausingServer serverKind = "restarted" // It is down for 4 s, a moment after the listener has joined.
)

// A feedPlan describes a feed, and the listener that joins it.
type feedPlan struct {
	distance  int // the messages that were sent before the listener joined
	packets   int
	perPacket int           // messages
	size      int           // of a message, in bytes
	every     time.Duration // between two packets
	loss      float64       // the chance that a line begins to lose packets
	burst     int           // the most packets that it then loses
	lagOfB    time.Duration // negative without line B
	lifeOfA   int           // the packets after which line A dies; 0 is never
	server    serverKind
	latency   time.Duration

	hasOldSite   bool // Yesterday's heartbeats still arrive, and the server holds that session.
	hasSuccessor bool // Another session follows, and there is no End of Session.

	isUnordered, isNamed bool
	buffer, recent       int
	limit                int // replaces the buffer and its reserve, unless it is 0
}

func oneOf[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

func drawPlan(random *rand.Rand) feedPlan {
	p := feedPlan{
		distance: oneOf(random, 0, 0, 1+random.IntN(100), random.IntN(20_000), random.IntN(envtest.Size(400_000, 30_000))),
		packets:  200 + random.IntN(3000), perPacket: oneOf(random, 1, 2, 30), size: oneOf(random, 12, 40),
		every: oneOf(random, 20*time.Microsecond, time.Millisecond, 10*time.Millisecond),
		loss:  oneOf(random, 0, 0.002, 0.03), burst: oneOf(random, 1, 3, 40),
		lagOfB:  oneOf(random, -1, -1, 0, 3*time.Millisecond),
		server:  oneOf(random, noServer, healthyServer, healthyServer, lossyServer, shortServer, holeyServer, deadServer, dyingServer, pausingServer),
		latency: oneOf(random, 50*time.Microsecond, time.Millisecond, 20*time.Millisecond),

		hasOldSite: random.IntN(3) == 0, hasSuccessor: random.IntN(4) == 0, isUnordered: random.IntN(4) == 0, isNamed: random.IntN(4) == 0,
		buffer: oneOf(random, 2000, 64<<10, 0), recent: oneOf(random, 1<<12, 1<<16),
	}
	if random.IntN(8) == 0 { // No answer has room for two messages, so answers cannot overlap.
		p.size = 900
		p.perPacket = 1
		p.distance /= 20
	}
	if p.server == noServer || p.server == deadServer {
		p.limit = oneOf(random, 10_000, 200_000, 0)
	}
	return p
}

func (p *feedPlan) message(s moldcast.Session, q moldcast.Seq) []byte {
	m := binary.BigEndian.AppendUint64(make([]byte, 0, p.size), uint64(q))
	return append(m, s[0])[:p.size]
}

func (p *feedPlan) packet(s moldcast.Session, r moldcast.Range) []byte {
	b := moldcast.AppendHeader(nil, s, r.First, uint16(r.Len()))
	for q := r.First; q < r.Next; q++ {
		b = moldcast.AppendMessage(b, p.message(s, q))
	}
	return b
}

// A feedRun plays a feedPlan in virtual time.
type feedRun struct {
	feedPlan
	t       *testing.T
	network *mcasttest.Network
	began   time.Time // of today's packets

	mu       sync.Mutex
	random   *rand.Rand
	answered time.Time    // when the server last accepted a request
	head     moldcast.Seq // one past the highest message that was sent
	onLines  moldcast.Set
	supplied moldcast.Set // what has reached the listener's sockets so far, from a line or the server

	delivered, lost moldcast.Set
}

// supply notes messages when their packet has crossed the network.
func (r *feedRun) supply(messages moldcast.Range) {
	time.AfterFunc(r.latency+time.Microsecond, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.supplied.Add(messages)
	})
}

func (r *feedRun) dial(host string, port uint16, to netip.AddrPort) mcast.Socket {
	return must(r.network.Dial(mcast.SendConfig{Addr: to, Bind: netip.AddrPortFrom(netip.MustParseAddr(host), port)}))
}

// serverHolds reports whether the server has a message of today. The caller holds r.mu.
func (r *feedRun) serverHolds(q moldcast.Seq) bool {
	switch r.server {
	case noServer, deadServer:
		return false
	case shortServer:
		return q > moldcast.Seq(r.distance/2) && q < r.head
	case slowServer:
		return q+50_000 >= r.head && q < r.head
	case holeyServer:
		return q <= moldcast.Seq(r.distance) || r.onLines.Contains(q)
	}
	return q < r.head
}

func (r *feedRun) answer(request moldcast.Request) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	sinceJoin := time.Since(r.began)
	isDown := sinceJoin > 200*time.Millisecond && (r.server == dyingServer || r.server == pausingServer && sinceJoin < 4200*time.Millisecond)
	if isDown || r.server == deadServer || r.server == lossyServer && r.random.IntN(10) == 0 {
		return nil
	}
	if r.server == slowServer && time.Since(r.answered) < 20*time.Millisecond {
		return nil
	}
	r.answered = time.Now()
	holds := r.serverHolds
	if request.Session != day {
		holds = func(q moldcast.Seq) bool { return q <= 500 }
	}
	part := moldcast.Range{First: request.First, Next: request.First}
	for part.Next < request.Range().Next && int(part.Len()+1)*(r.size+2) <= 1400 && holds(part.Next) {
		part.Next++
	}
	if part.Empty() {
		return nil
	}
	if request.Session == day && !r.mayOutrunServer() {
		r.supply(part)
	}
	return r.packet(request.Session, part)
}

func (r *feedRun) serve(server mcast.Socket) {
	for d := make([]mcast.Datagram, 1); ; {
		if _, err := server.ReadBatch(d); err != nil {
			return
		}
		if answer := r.answer(must(moldcast.ParseRequest(d[0].Data))); answer != nil {
			_, _ = server.WriteBatch([]mcast.Datagram{{Data: answer, Dst: d[0].Src}})
		}
	}
}

// repeat sends a packet every second.
func repeat(ctx context.Context, line mcast.Socket, packet []byte) {
	for {
		must(line.Send([][]byte{packet}))
		if mcast.Sleep(ctx, time.Second) != nil {
			return
		}
	}
}

// sendLine sends today's session on a line, and then what follows it. The first packet is never lost.
func (r *feedRun) sendLine(ctx context.Context, line mcast.Socket, life int, random *rand.Rand) {
	next, losing := moldcast.Seq(r.distance+1), 0
	for n := range r.packets {
		if n == life && life > 0 {
			return
		}
		messages := moldcast.Range{First: next, Next: next + moldcast.Seq(r.perPacket)}
		next = messages.Next
		if losing == 0 && n > 0 && random.Float64() < r.loss {
			losing = 1 + random.IntN(r.burst)
		}
		r.mu.Lock()
		r.head = max(r.head, next)
		if losing == 0 {
			r.onLines.Add(messages)
			r.supply(messages)
			must(line.Send([][]byte{r.packet(day, messages)}))
		} else {
			losing--
		}
		r.mu.Unlock()
		time.Sleep(r.every)
	}
	if !r.hasSuccessor {
		repeat(ctx, line, moldcast.AppendHeader(nil, day, next, moldcast.EndCount))
		return
	}
	must(line.Send([][]byte{moldcast.AppendHeader(nil, day, next, 0), r.packet(tomorrow, moldcast.Only(1))}))
	repeat(ctx, line, moldcast.AppendHeader(nil, tomorrow, 2, 0))
}

func (r *feedRun) pass(set *moldcast.Set, messages moldcast.Range) {
	isRepeated := r.delivered.Overlaps(messages) || r.lost.Overlaps(messages)
	if passed := r.delivered.Count() + r.lost.Count(); isRepeated || !r.isUnordered && uint64(messages.First) != passed+1 {
		r.t.Errorf("%v is passed after %d messages", messages, passed)
	}
	set.Add(messages)
}

func (r *feedRun) open() *Listener {
	cfg := Config{From: 1, Unordered: r.isUnordered, BufferBytes: r.buffer}
	cfg.OnMessage = func(m Message) error {
		if !bytes.Equal(m.Data, r.message(day, moldcast.Seq(m.Seq))) {
			return fmt.Errorf("message %d is %x", m.Seq, m.Data)
		}
		r.pass(&r.delivered, moldcast.Only(moldcast.Seq(m.Seq)))
		return nil
	}
	cfg.OnLoss = func(l Loss) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		messages := moldcast.Range{First: moldcast.Seq(l.First), Next: moldcast.Seq(l.Last + 1)}
		r.pass(&r.lost, messages)
		if r.wasInTime(messages) {
			return fmt.Errorf("%w, although some of them have arrived", l)
		}
		return nil
	}
	if r.isNamed {
		cfg.Session = day.String()
	}
	inbox := mcast.NewInbox()
	inbox.Attach(must(r.network.Listen(mcast.ListenConfig{Addr: group})), 0)
	if r.lagOfB >= 0 {
		cfg.GroupB = groupB.String()
		inbox.Attach(must(r.network.Listen(mcast.ListenConfig{Addr: groupB})), 1)
	}
	if r.server != noServer {
		cfg.Advanced.Receiver.Servers = []receiver.Server{{Addr: mcast.At(venue)}}
		cfg.Advanced.Receiver.Requests = must(r.network.Listen(mcast.ListenConfig{}))
	}
	l := must(newListener(cfg, inbox))
	l.bufferLimit = cmp.Or(r.limit, l.bufferLimit)
	l.recent = r.recent
	return l
}

// wasInTime reports whether any of some messages has reached the listener before it had to give them up. A slower line is too
// late if it lags by more than a small buffer holds. A slow server may have a lead for a moment, and then forget what was dropped.
func (r *feedRun) wasInTime(messages moldcast.Range) bool {
	return r.supplied.Overlaps(messages) && !r.mayOutrunB() && r.server != slowServer
}

func (r *feedRun) mayOutrunB() bool {
	inFlight := (int(r.lagOfB/r.every) + r.burst + 2) * (pieceCost + r.perPacket*(r.size+2))
	return r.lagOfB >= 0 && r.limit > 0 && inFlight >= r.limit
}

// mayOutrunServer reports whether a small buffer may be full before the server has supplied all that it holds. The loss may then
// include those messages, even if their answers have arrived.
func (r *feedRun) mayOutrunServer() bool {
	return r.limit > 0 && slices.Contains([]serverKind{shortServer, slowServer, pausingServer}, r.server)
}

// play runs the feed, and returns the listener and the result of its Run.
func (r *feedRun) play() (*Listener, error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), 10*time.Minute)
	var senders sync.WaitGroup
	defer senders.Wait()
	defer cancel()
	server := must(r.network.Listen(mcast.ListenConfig{Addr: venue}))
	defer server.Close()
	senders.Go(func() { r.serve(server) })
	l := r.open()
	lines := []mcast.Socket{r.dial("10.1.0.1", 5000, group)}
	if r.lagOfB >= 0 {
		lines = append(lines, r.dial("10.1.0.1", 5001, groupB))
	}
	lead := time.Duration(0)
	if r.hasOldSite {
		lead = 1200 * time.Millisecond // Two of its heartbeats arrive first.
		senders.Go(func() { repeat(ctx, r.dial("10.9.0.1", 5000, group), moldcast.AppendHeader(nil, yesterday, 501, 0)) })
	}
	r.began = time.Now().Add(lead)
	for number, line := range lines {
		random := rand.New(rand.NewPCG(r.random.Uint64(), 0))
		senders.Go(func() {
			time.Sleep(lead + time.Duration(number)*r.lagOfB)
			r.sendLine(ctx, line, []int{r.lifeOfA, 0}[number], random)
		})
	}
	return l, l.Run(ctx)
}

// check compares the result with what the lines and the server could supply.
func (r *feedRun) check(l *Listener, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := r.t
	isReplaced := errors.Is(err, ErrReplaced) && strings.Contains(err.Error(), "TOMORROW") && l.Summary().Successor == "TOMORROW"
	lacksProof := r.server == dyingServer && err == ErrUnverified // The server has died between the repair and its proof.
	if r.hasSuccessor != isReplaced || !isReplaced && !lacksProof && err != nil {
		t.Errorf("Run returns %v", err)
	}
	var unavailable moldcast.Set
	for q := moldcast.Seq(1); q < r.head; q++ {
		isHeld := r.serverHolds(q) && (r.server != dyingServer || r.supplied.Contains(q))
		if !r.onLines.Contains(q) && !isHeld {
			unavailable.Add(moldcast.Only(q))
		}
	}
	s := l.Summary()
	if s.Session != "DAY" || s.Delivered != r.delivered.Count() || s.Lost != r.lost.Count() || s.Delivered+s.Lost != uint64(r.head-1) {
		t.Errorf("of %d messages, %d are delivered and %d lost", r.head-1, r.delivered.Count(), r.lost.Count())
	}
	if lacking := uint64(r.head-1) - r.onLines.Count(); !r.mayOutrunB() && s.Lost > lacking {
		t.Errorf("%d messages are lost, but the lines have lost only %d", s.Lost, lacking)
	}
	if !r.mayOutrunB() && !r.mayOutrunServer() && !slices.Equal(r.lost.Ranges(), unavailable.Ranges()) {
		t.Errorf("lost are %.20v, want %.20v", r.lost.Ranges(), unavailable.Ranges())
	}
	// An answer repeats one message. Each gap, and each part that is requested in parallel, ends with a shorter answer.
	// If an answer has room for only one message, the repeated message needs a request of its own.
	needed := 2 * s.Recovered
	if perAnswer := uint64(1400/(r.size+2) - 1); perAnswer > 0 {
		needed = s.Recovered / perAnswer
	}
	if most := needed*5/4 + 4*s.Gaps + 200; r.server == healthyServer && s.NAKSent > most {
		t.Errorf("%d requests, want at most %d", s.NAKSent, most)
	}
}

func playPlan(t *testing.T, plan feedPlan, random *rand.Rand) (s Summary) {
	synctest.Test(t, func(t *testing.T) {
		r := &feedRun{feedPlan: plan, t: t, random: random, network: mcasttest.NewNetwork(mcasttest.Config{Latency: plan.latency})}
		l, err := r.play()
		time.Sleep(time.Second) // The last packets cross the network.
		r.check(l, err)
		s = l.Summary()
		if t.Failed() {
			t.Logf("%+v\n%+v", plan, s)
		}
	})
	return s
}

// The distance of the join, the rate, the losses, the server, the buffer and the other sessions are random.
func TestLostIsExactlyWhatNothingHasSupplied(t *testing.T) {
	envtest.NotWithRace(t)
	for seed := range uint64(envtest.Size(300, 16)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := envtest.Rand(seed, 1)
			playPlan(t, drawPlan(random), random)
		})
	}
}

// The search for the oldest message takes many round trips, and must not run out of time.
func TestTheOldestMessageOfADistantServerIsFetched(t *testing.T) {
	plan := feedPlan{
		distance: 77, packets: 1343, perPacket: 30, size: 40, every: time.Millisecond, lagOfB: -1,
		server: shortServer, latency: 20 * time.Millisecond, buffer: 64 << 10, recent: 1 << 16,
	}
	playPlan(t, plan, envtest.Rand(0, 1)) // Nothing in this plan is random.
}

// The buffer holds 2.5 s of the feed, as the smallest one does at 25 MB/s.
func TestAFullBufferMakesNoLossLarger(t *testing.T) {
	for seed := range uint64(envtest.Size(80, 3)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := envtest.Rand(seed, 2)
			plan := drawPlan(random)
			if seed%4 == 0 {
				plan.server = slowServer
				plan.distance = 20_000 + random.IntN(20_000)
			}
			plan.packets = 4000
			plan.perPacket = 30
			plan.size = 12
			plan.every = 2500 * time.Microsecond
			plan.limit = 1000 * (pieceCost + plan.perPacket*(plan.size+2))
			playPlan(t, plan, random)
		})
	}
}

// The live messages are far more than the buffer holds, and than the listener remembers.
func TestALongCatchUpDropsLiveMessagesAndFetchesThemAgain(t *testing.T) {
	for name, plan := range map[string]feedPlan{
		"a distant server":       {server: healthyServer, latency: 50 * time.Millisecond},
		"a server that restarts": {server: pausingServer, latency: 5 * time.Millisecond},
	} {
		plan.distance = 400_000
		plan.packets = 5000
		plan.every = 5 * time.Millisecond
		plan.perPacket = 30
		plan.size = 12
		plan.lagOfB = -1
		plan.limit = 260_000
		plan.recent = 1 << 12
		if s := playPlan(t, plan, envtest.Rand(0, 1)); s.BufferDropped == 0 {
			t.Errorf("%s: nothing was dropped: %+v", name, s)
		}
	}
}

// The gap has expired when the server answers for the first time. The idle feed gives no other occasion to report it.
func TestAServerThatReturnsStillFillsAnExpiredGap(t *testing.T) {
	sources := receiver.Config{Arbiter: fromOne, Servers: []receiver.Server{{Addr: mcast.At(venue)}}}
	listen(t, mcasttest.Config{}, sources, Config{}, func(t *testing.T, r *rig) {
		r.low.Store(1 << 40)
		r.head.Store(20_001)
		for second := range 30 {
			must(r.line.Send([][]byte{moldcast.AppendHeader(nil, day, 20_001, 0)}))
			time.Sleep(time.Second)
			if second == 14 {
				r.low.Store(1)
			}
		}
		r.end(t, "<nil>", "[1..20000]")
	})
}

// At the full size, the repair lasts longer than a gap may wait, and needs thousands of proofs.
func TestAVeryLateJoinWithALossyServerIsComplete(t *testing.T) {
	for _, plan := range []feedPlan{
		{distance: envtest.Size(2_000_000, 10_000), size: 120},
		{distance: envtest.Size(2_000_000, 10_000), size: 120, isUnordered: true},
		{distance: envtest.Size(100_000, 1000), size: 900},
	} {
		plan.packets = 1000
		plan.perPacket = 1
		plan.every = time.Millisecond
		plan.lagOfB = -1
		plan.server = lossyServer
		plan.latency = 50 * time.Microsecond
		plan.recent = 1 << 12
		playPlan(t, plan, envtest.Rand(0, 1))
	}
}
