package arbiter_test

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/btree"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/support/measure"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

type (
	Seq   = moldcast.Seq
	Range = moldcast.Range
)

const (
	latency   = 100 * time.Microsecond
	perAnswer = 40
	epoch     = moldcast.Stamp(1_700_000_000 * time.Second)
)

var day, _ = moldcast.ParseSession("DAY")

// A message is one letter, which stands for the content of a take, and its sequence.
func messages(letter byte, r Range) moldcast.Messages {
	b := make([]byte, 0, 11*r.Len())
	for q := r.First; q < r.Next; q++ {
		b = binary.BigEndian.AppendUint64(append(b, 0, 9, letter), uint64(feed.OnWire(q)))
	}
	return moldcast.MessagesOf(b, int(r.Len()))
}

// padded returns the same messages, each longer by so many bytes.
func padded(m moldcast.Messages, padding int) moldcast.Messages {
	if padding == 0 {
		return m
	}
	var b []byte
	n := m.Len()
	for m.Len() > 0 {
		message := m.Next()
		b = binary.BigEndian.AppendUint16(b, uint16(len(message)+padding))
		b = append(append(b, message...), make([]byte, padding)...)
	}
	return moldcast.MessagesOf(b, n)
}

// A world is an arbiter with an archive, a network and servers, in injected time.
type world struct {
	t       testing.TB
	cfg     arbiter.Config
	arbiter *arbiter.Arbiter // nil while the node is down
	random  *rand.Rand
	log     *strings.Builder // or nil

	now, wake   moldcast.Instant
	clockOffset time.Duration // of the times in the current file
	events      *btree.BTreeG[event]
	serial      int

	takes     []*take
	offered   [256]*moldcast.Set // by letter
	full      bool               // the archive refuses messages
	slow      bool               // the disk has not answered yet
	servers   []server
	peer      *take   // if set, it is the server
	declared  []Range // the open discontinuities of each server
	padding   int     // of each message
	resends   Seq     // if not 0, a server sends all packets of so many messages that a request touches
	perRead   Seq     // if not 0, a stream delivers so many messages at a time
	onRequest func()  // if set, it precedes each answer
	restart   Seq     // if not 0, each server holds the next letter from this message on
	requests  int     // without checks
	datagrams int     // with checks

	loss, repeat, late, requestLoss float64

	serverTime moldcast.Stamp // if not 0, the servers say that they have received their messages then

	isServerDead bool // no server answers, whatever it holds

	distance time.Duration    // is added to the round trip of the servers
	ignores  func(Range) bool // if set, the servers ignore these requests
	drops    []drop           // requests that will be lost, each one once
}

// A drop names a request by its source and its first message.
type drop struct {
	source int
	first  Seq
}

// isDropped reports whether r is one of w.drops, and removes it from them.
func (w *world) isDropped(r fill.Request) bool {
	i := slices.Index(w.drops, drop{r.Source, r.First})
	if i >= 0 {
		w.drops = slices.Delete(w.drops, i, i+1)
	}
	return i >= 0
}

type event struct {
	at     moldcast.Instant
	serial int
	run    func()
}

// A server is a source of repairs. It holds nothing while its letter is 0.
type server struct {
	letter byte
	held   Range
}

func newWorld(t testing.TB, cfg arbiter.Config, seed uint64) *world {
	w := &world{t: t, cfg: cfg, random: envtest.Rand(seed, 1), now: 1, servers: make([]server, len(cfg.Gap.Sources))}
	w.events = btree.NewG(8, func(a, b event) bool { return a.at < b.at || a.at == b.at && a.serial < b.serial })
	w.start()
	return w
}

func (w *world) start() { w.arbiter = arbiter.New(w.cfg, w) }

func (w *world) stop() {
	w.arbiter.Close(w.now)
	w.arbiter = nil
}

// kill loses the packets that wait in the arbiter.
func (w *world) kill() { w.arbiter = nil }

func (w *world) logf(format string, args ...any) {
	if w.log != nil {
		fmt.Fprintf(w.log, "%v: %s\n", w.now.Sub(1).Round(100*time.Microsecond), fmt.Sprintf(format, args...))
	}
}

func (w *world) after(d time.Duration, run func()) {
	w.serial++
	w.events.ReplaceOrInsert(event{w.now.Add(d), w.serial, run})
}

// wait lets time pass. It polls the arbiter only when its contract demands it.
func (w *world) wait(d time.Duration) {
	for end := w.now.Add(d); ; {
		w.poll()
		e, ok := w.events.Min()
		switch {
		case ok && e.at <= min(w.wake, end):
			w.events.DeleteMin()
			w.now = max(w.now, e.at)
			e.run()
		case w.wake <= end:
			w.now = max(w.now+1, w.wake)
		default:
			w.now = end
			return
		}
	}
}

func (w *world) poll() {
	if w.wake = moldcast.Never; w.arbiter == nil {
		return
	}
	var requests []fill.Request
	requests, w.wake = w.arbiter.Poll(w.now)
	for _, r := range requests {
		if r.Empty() || r.First == 0 || r.Len() > moldcast.MaxCount && !w.cfg.Gap.Sources[r.Source].Reports {
			w.t.Fatalf("the request %+v is not valid", r)
		}
		if !r.Check {
			w.requests++
		}
		w.datagrams++
		w.logf("%s %v from %d", map[bool]string{false: "request", true: "check"}[r.Check], r.Range, r.Source)
		isIgnored := w.isDropped(r) || w.ignores != nil && w.ignores(r.Range)
		if a := w.arbiter; w.random.Float64() >= w.requestLoss && !isIgnored {
			w.after(2*latency+w.distance, func() { w.answer(a, r) })
		}
	}
}

func (w *world) answer(a *arbiter.Arbiter, r fill.Request) {
	if w.onRequest != nil {
		w.onRequest()
	}
	if w.peer != nil {
		w.serveFromPeer(r)
	}
	s, stream := w.servers[r.Source], w.cfg.Gap.Sources[r.Source].Reports
	if a != w.arbiter {
		return
	}
	if w.isServerDead {
		s = server{}
	}
	if w.resends != 0 {
		w.resend(r, s)
		return
	}
	if part := r.Intersect(s.held); s.letter != 0 && !part.Empty() && (stream || part.First == r.First) {
		if !stream {
			part.Next = min(part.Next, part.First+Seq(min(perAnswer, 1400/(11+w.padding))))
		}
		p := r.Answer()
		p.Time = w.serverTime
		for _, discontinuity := range w.declared {
			switch shared := discontinuity.Intersect(part); {
			case shared.Len() < 2:
			case stream:
				p.Unchecked = p.Unchecked.Span(discontinuity)
			default:
				part.Next = shared.First + 1
			}
		}
		p.Session, p.Stamp = r.Session, epoch+moldcast.Stamp(w.now)
		p.Sender = netip.AddrPortFrom(r.Sender, 5001)
		var packets []fill.Answer
		for !part.Empty() {
			letter, next := s.letter, part.Next
			if part.First < w.restart {
				next = min(next, w.restart)
			} else if w.restart != 0 {
				letter++
			}
			if w.perRead != 0 {
				next = min(next, part.First+w.perRead)
			}
			p.First, p.Msgs = part.First, padded(messages(letter, Range{First: part.First, Next: next}), w.padding)
			packets = append(packets, p)
			part.First = next
		}
		w.deliverInReads(packets)
	}
	if stream && s.letter != 0 && r.Intersect(s.held) != r.Range {
		a.Finish(w.now, r, gap.Lacking)
	} else if stream {
		a.Finish(w.now, r, gap.Failed)
	}
}

// deliverInReads delivers one answer, which the arbiter may stop after each read.
func (w *world) deliverInReads(packets []fill.Answer) {
	size := len(packets)
	if w.perRead != 0 {
		size = 1
	}
	for read := range slices.Chunk(packets, size) {
		if w.arbiter.Deliver(w.now, read) != fill.Continue {
			return
		}
	}
}

// resend answers like a server that keeps a ring of packets.
func (w *world) resend(r fill.Request, s server) {
	for q := r.First - (r.First-1)%w.resends; q < r.Next && s.held.Contains(q); q += w.resends {
		p := fill.Answer{Source: r.Source, Packet: packet(0, 1, s.letter, Range{First: q, Next: q + w.resends})}
		if w.random.Float64() >= w.requestLoss {
			w.arbiter.Deliver(w.now, []fill.Answer{p})
		}
	}
}

func packet(line int, host byte, letter byte, r Range) (p merge.Packet) {
	p.Session, p.First, p.Msgs = day, r.First, messages(letter, r)
	p.Line, p.Sender = line, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, host}), 5000)
	if r.Empty() {
		p.Kind = moldcast.Heartbeat
	}
	return p
}

func (w *world) offer(p merge.Packet) {
	p.Msgs = padded(p.Msgs, w.padding)
	if w.cfg.Feed.Dated() {
		w.noteOffered(&p)
		p.Session = moldcast.Session{}
	}
	if w.cfg.Feed.RollsOver && p.First != 0 {
		p.First = feed.OnWire(p.First)
	}
	if p.Stamp = epoch + moldcast.Stamp(w.now); w.arbiter != nil {
		w.arbiter.Offer(w.now, &p)
	}
}

func (w *world) offerFromFile(p merge.Packet, untimed, answer bool) {
	p.Origin = &merge.Origin{Untimed: untimed}
	p.Stamp = epoch
	if !untimed {
		p.Stamp += moldcast.Stamp(w.now) + moldcast.Stamp(w.clockOffset)
	}
	if answer {
		w.arbiter.OfferAnswer(w.now, &p)
	} else {
		w.arbiter.Offer(w.now, &p)
	}
}

// send passes a packet through a line that loses, repeats and delays.
func (w *world) send(p merge.Packet) {
	for copies := 1; copies > 0 && w.random.Float64() >= w.loss; copies-- {
		delay := latency
		if w.random.Float64() < w.late {
			delay += time.Duration(w.random.Int64N(int64(4 * time.Millisecond)))
		}
		if w.after(delay, func() { w.offer(p) }); w.random.Float64() < w.repeat {
			copies++
		}
	}
}

func (w *world) Load(id arbiter.ID) (stored []arbiter.Stored, err error) {
	if w.slow {
		return nil, arbiter.ErrPending
	}
	if w.cfg.Offline { // A file may continue any take.
		for _, t := range w.takes {
			stored = append(stored, t.reopen())
		}
		return stored, nil
	}
	for _, t := range slices.Backward(w.takes) {
		if t.unit == id.Unit && t.current && (t.name == id.Session || w.cfg.Feed.Dated()) {
			return []arbiter.Stored{t.reopen()}, nil
		}
	}
	return nil, nil
}

func (t *take) reopen() arbiter.Stored {
	h := moldcast.Held{First: t.first, HighWaterMark: max(t.held.Bounds().Next, t.end, t.first), HeadTime: t.time, Ended: t.end != 0, End: t.end}
	timeAtEdge := map[Seq]moldcast.Stamp{} // The neighbour of a hole is the first or last message of a piece.
	for _, p := range slices.Backward(t.pieces) {
		timeAtEdge[p.First] = p.time
		timeAtEdge[p.Next-1] = p.time
	}
	for _, r := range t.held.Missing(Range{First: h.First, Next: h.HighWaterMark}) {
		h.Holes = append(h.Holes, moldcast.Hole{Range: r, Before: timeAtEdge[r.First-1], After: timeAtEdge[r.Next]})
	}
	if !t.cfg.Offline {
		t.ringFrom = t.held.Bounds().Next
	}
	h.Discontinuities = slices.Clone(t.discontinuities)
	t.closed = false
	stored := arbiter.Stored{Writer: t, Session: t.name, Held: h, Senders: t.senders, StaleSenders: t.staleSenders, SeqRegressions: t.seqRegressions}
	stored.IdleUntil = continuity.IdleUntil(h, slices.Values(t.heartbeats))
	if len(t.times) > 0 {
		stored.History = merge.History{From: slices.Min(slices.Collect(maps.Values(t.times))), To: t.time, Holds: t.holds}
	}
	return stored
}

func (t *take) holds(p *merge.Packet) bool {
	return t.times[p.First] == p.Stamp && t.Compare(p.First, p.Msgs) == merge.Same
}

func (w *world) Create(id arbiter.ID, cause string) (merge.TakeWriter, error) {
	if cause != "" {
		w.logf("new take: %s", cause)
	}
	t := &take{world: w, name: id.Session, unit: id.Unit, letters: map[byte]*moldcast.Set{}, strays: map[byte]*moldcast.Set{}, times: map[Seq]moldcast.Stamp{}}
	w.takes = append(w.takes, t)
	return t, nil
}

// A take is a recording in memory.
type take struct {
	*world
	name            moldcast.Session
	unit            uint32
	unsequenced     int
	held            moldcast.Set
	letters, strays map[byte]*moldcast.Set
	times           map[Seq]moldcast.Stamp // of the packets of files, by their first message
	first, end      Seq
	time            moldcast.Stamp
	current, closed bool
	discontinuities []moldcast.Doubt // the open ones
	pieces          []piece
	heartbeats      []moldcast.ControlPacket
	senders         []netip.Addr
	staleSenders    []moldcast.StaleSender
	seqRegressions  []moldcast.SeqRegression
	ringFrom        Seq // older messages were stored before the last start
}

type piece struct {
	Range
	time moldcast.Stamp
}

// OpenDiscontinuity merges conflicts, as the archive does.
func (t *take) OpenDiscontinuity(d moldcast.Doubt) {
	for i, old := range t.discontinuities {
		if old == d || old.Reason == moldcast.Conflict && d.Reason == moldcast.Conflict {
			t.discontinuities[i].Range = Range{First: min(old.Range.First, d.Range.First), Next: max(old.Range.Next, d.Range.Next)}
			return
		}
	}
	t.discontinuities = append(t.discontinuities, d)
}

func (t *take) EndDiscontinuity(d moldcast.Doubt) {
	t.logf("proved %v", d)
	t.discontinuities = slices.DeleteFunc(t.discontinuities, func(open moldcast.Doubt) bool { return open == d })
}

func (t *take) AddSender(addr netip.Addr) { t.senders = append(t.senders, addr) }

func (t *take) AddStaleSender(site moldcast.StaleSender) {
	if !slices.Contains(t.staleSenders, site) {
		t.staleSenders = append(t.staleSenders, site)
	}
}

func (t *take) AddSeqRegression(d moldcast.SeqRegression) {
	t.seqRegressions = append(t.seqRegressions, d)
}

func (*take) AddLineStats(measure.Second) {}
func (*take) SetPeriod(moldcast.Period)   {}

func (t *take) Refuse(p *merge.Packet) {
	if t.cfg.Offline {
		t.logf("refused %v", p.Range())
	}
}

func (t *take) Append(p moldcast.Piece) (stored int, err error) {
	if t.full {
		return 0, errors.New("full")
	}
	if t.closed || Seq(binary.BigEndian.Uint64(p.Msgs.Framed()[3:])) != feed.OnWire(p.First) && t.cfg.Feed.Counts != feed.CountsArrivals {
		t.t.Fatalf("%v is stored under wrong numbers, or after Close", p.Range())
	}
	letter := p.Msgs.Framed()[2]
	for rest := p.Range(); !rest.Empty(); {
		part, held := t.held.Cut(rest)
		if rest.First = part.Next; !held {
			t.held.Add(part)
			t.pieces = append(t.pieces, piece{part, p.Time})
			t.letters[letter] = cmp.Or(t.letters[letter], new(moldcast.Set))
			t.letters[letter].Add(part)
			stored += int(part.Len())
		}
	}
	if t.cfg.Offline && stored > 0 {
		t.times[p.First] = p.Time
	}
	if t.time = max(t.time, p.Time); p.Flags&moldcast.Repaired != 0 {
		t.logf("repaired %v with the time %v", p.Range(), time.Duration(p.Time-epoch).Round(100*time.Microsecond))
	}
	return stored, nil
}

func (t *take) count(first Seq, m moldcast.Messages) (same, different int) {
	for q := first; m.Len() > 0; q++ {
		if set := t.letters[m.Next()[0]]; set != nil && set.Contains(q) {
			same++
		} else if t.held.Contains(q) {
			different++
		}
	}
	return same, different
}

func (t *take) CompareRecent(first Seq, m moldcast.Messages) (same, different int) {
	const ring = 2000
	if first+ring < t.held.Bounds().Next || first < t.ringFrom {
		return 0, 0
	}
	return t.count(first, m)
}

func (t *take) Compare(first Seq, m moldcast.Messages) merge.Match {
	if t.slow {
		return merge.Pending
	}
	return merge.MatchOf(t.count(first, m))
}

func (t *take) AddControl(m moldcast.ControlPacket) {
	switch m.Kind {
	case moldcast.End:
		t.end = m.Next
	case moldcast.Unsequenced:
		t.unsequenced++
	case moldcast.Stray:
		letter := m.Datagram[moldcast.LengthSize]
		t.strays[letter] = cmp.Or(t.strays[letter], new(moldcast.Set))
		t.strays[letter].Add(new(m.Piece()).Range())
	default:
		t.heartbeats = append(t.heartbeats, m)
	}
}

func (t *take) Room(Seq) bool                       { return !t.full }
func (t *take) Start(first Seq)                     { t.first = first }
func (t *take) Withdraw()                           { t.end = 0 }
func (t *take) Lose(r Range, _ moldcast.HoleReason) { t.logf("lost %v", r) }
func (t *take) SetCurrent(current bool)             { t.current = current }
func (t *take) Close(_, _ *merge.Take)              { t.closed = true }

// String lists the ranges of each letter.
func (t *take) String() string {
	var parts []string
	for _, letter := range slices.Sorted(maps.Keys(t.letters)) {
		if ranges := t.letters[letter].Ranges(); len(ranges) > 0 {
			parts = append(parts, fmt.Sprintf("%c%v", letter, ranges))
		}
	}
	for _, letter := range slices.Sorted(maps.Keys(t.strays)) {
		parts = append(parts, fmt.Sprintf("strays=%c%v", letter, t.strays[letter].Ranges()))
	}
	if t.unsequenced > 0 {
		parts = append(parts, fmt.Sprint("unsequenced=", t.unsequenced))
	}
	if t.end != 0 {
		parts = append(parts, "ended")
	}
	if t.current {
		parts = append(parts, "current")
	}
	return strings.Join(parts, " ")
}

// settleStrays forgets the strays that a take holds. A capture ends their doubt.
func (w *world) settleStrays() {
	for _, t := range w.takes {
		for letter, strays := range t.strays {
			for _, holder := range w.takes {
				for _, r := range cmp.Or(holder.letters[letter], new(moldcast.Set)).Ranges() {
					strays.Remove(r)
				}
			}
			if strays.Count() == 0 {
				delete(t.strays, letter)
			}
		}
	}
}

// acceptTestSender also forgets the strays of a test sender, whose doubt only a person can end.
func (w *world) acceptTestSender() {
	w.settleStrays()
	for _, t := range w.takes {
		delete(t.strays, 'x')
	}
}
