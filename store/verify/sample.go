package verify

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/judge"
	"github.com/moldtape/moldtape/store/listing"
	"github.com/moldtape/moldtape/store/span"
)

// A sample picks the few packets of a recording that package judge needs for the verdict on a day. In a bucket, each
// node's copy has a sample of its own, because each node has its own clock.
//
// The time between two packets of a recording is proved, because the sequence numbers would reveal a loss. So of billions of
// packets, only those next to a border matter: the open, the close, the ends of the date, or a stop of the capture. The borders
// divide time into intervals, and the sample keeps the outermost packets of each:
//
//	       open                 close
//	x . . x | x . . . . . . . x | x . . x       x is kept
//
// It does so for each clock, because a copied or fetched packet has the time of another site or of the venue. The index shows
// where the messages enter the next interval, so all other blocks stay unread.
//
// A packet has one of three origins. It was received from a line (the venue's multicast feed) and timed by our clock (judge.Us).
// Or it was copied from another archive or a file, with the time of that site (judge.Peer if the site has no name). Or it was
// fetched by a retransmission request, so that only the time within its messages (judge.Venue) may be exact.
type sample struct {
	whole *store.View  // in a bucket, the copies of all nodes together
	view  *store.View  // the copy of this node
	node  string       // the name of this node, which tells its clocks from those of other nodes
	next  moldcast.Seq // one past the last message that any node knows

	borders []moldcast.Stamp // in order, with the lowest and the highest Stamp

	listing.OtherTimes                // the sets Copied, Imported and Invented: messages that our capture has not timed
	sources            []*sourceTimes // one for each clock of another site
	venue              venueTimes

	outermost map[packetClass]*extremes
	fetched   extremes       // the answers to requests, whose times may be estimates
	repeated  []judge.Period // in which only repetitions of the end may have arrived
	awaited   []judge.Period // in which heartbeats with the number 1 kept arriving
}

// sourceTimes is what another site has observed by one clock. It merges all witnesses (the notes about that site) with this
// clock.
type sourceTimes struct {
	store.Witness
	clock judge.Clock
	timed moldcast.Set // the copied messages whose times come from this clock
}

// A packetClass has the packets that prove the same thing for a verdict, so only its outermost ones are kept.
type packetClass struct {
	interval                             int
	clock                                judge.Clock
	isCopied, hasMessages, isLast, isEnd bool // isLast: it follows the last message; isEnd: it is an End of Session
}

// extremes are the outermost packets of a class, both by time and by sequence number. The two orders differ if a time is wrong.
type extremes struct{ earliest, latest, lowest, highest judge.Packet }

func (e *extremes) add(p judge.Packet) {
	if e.earliest.Time == 0 { // It is the first packet.
		*e = extremes{p, p, p, p}
	}
	if byTime(p, e.earliest) < 0 {
		e.earliest = p
	}
	if byTime(p, e.latest) > 0 {
		e.latest = p
	}
	if p.First < e.lowest.First {
		e.lowest = p
	}
	if p.Next >= e.highest.Next {
		e.highest = p
	}
}

func byTime(a, b judge.Packet) int {
	return cmp.Or(cmp.Compare(a.Time, b.Time), cmp.Compare(a.First, b.First))
}

// read fills the sample. The borders may be in any order.
func (s *sample) read(ctx context.Context, borders []moldcast.Stamp) error {
	s.outermost = map[packetClass]*extremes{}
	s.borders = append([]moldcast.Stamp{math.MinInt64, store.Forever}, borders...)
	slices.Sort(s.borders)
	s.findOtherClocks()
	if err := s.readMessages(ctx); err != nil {
		return err
	}
	return s.readControls(ctx)
}

func (s *sample) clockOf(owner judge.Owner) judge.Clock {
	return judge.Clock{Node: s.node, Owner: owner}
}

func (s *sample) findOtherClocks() {
	s.OtherTimes = listing.OtherTimesOf(s.view)
	for _, w := range store.Witnesses(s.view) {
		source := s.sourceWith(clockOf(s.node, w))
		source.Include(w)
		for _, r := range w.Timed {
			source.timed.Add(r)
		}
	}
}

// sourceWith adds the entry of a clock if it is new.
func (s *sample) sourceWith(clock judge.Clock) *sourceTimes {
	for _, source := range s.sources {
		if source.clock == clock {
			return source
		}
	}
	s.sources = append(s.sources, &sourceTimes{clock: clock})
	return s.sources[len(s.sources)-1]
}

// clockOfCopy returns the clock that has timed some copied messages.
func (s *sample) clockOfCopy(seqs moldcast.Range) judge.Clock {
	for _, source := range s.sources {
		if source.timed.Overlaps(seqs) {
			return source.clock
		}
	}
	return s.clockOf(judge.Peer)
}

// intervalOf returns the index of the last border at or before a time.
func (s *sample) intervalOf(at moldcast.Stamp) int {
	i, _ := slices.BinarySearch(s.borders, min(at, store.Forever-1)+1) // the first border after at; min avoids an overflow
	return i - 1
}

func (s *sample) add(p judge.Packet) {
	class := packetClass{
		interval: s.intervalOf(p.Time), clock: p.Clock,
		isCopied: p.IsCopied, hasMessages: p.First < p.Next, isLast: p.First == s.next, isEnd: p.IsEnd,
	}
	if s.outermost[class] == nil {
		s.outermost[class] = new(extremes)
	}
	s.outermost[class].add(p)
}

// addReceived adds a packet that has arrived on a line, here or at the site from which it was copied. A packet whose time an
// import has invented proves nothing, and is skipped.
func (s *sample) addReceived(seen store.Observation) {
	switch {
	case s.Invented.Contains(seen.Next - 1):
	case s.IsImported(seen), s.Copied.Overlaps(seen.Seqs()):
		seen.File = 0 // The number of our file says nothing about the capture that has received the packet.
		s.add(judge.Packet{Observation: seen, Clock: s.clockOfCopy(seen.Seqs()), IsCopied: true})
	default:
		s.add(judge.Packet{Observation: seen, Clock: s.clockOf(judge.Us)})
	}
}

// readMessages reads both ends of each run of messages that lie in one interval.
func (s *sample) readMessages(ctx context.Context) error {
	first, head := s.view.Bounds()
	for rest := (moldcast.Range{First: first, Next: head}); !rest.Empty(); {
		last, err := s.readBeginning(ctx, rest)
		if err != nil || last.Next == 0 { // Without such a packet, all the rest has been read.
			return err
		}
		run := moldcast.Range{First: last.Next, Next: head}
		interval := s.intervalOf(last.Time)
		// The run ends at the first message whose time lies after or before its interval.
		for _, outside := range []store.Times{{From: s.borders[interval+1], To: store.Forever}, {To: s.borders[interval]}} {
			end, err := span.FirstWithin(s.view, run, outside.From, outside.To)
			if err != nil {
				return err
			}
			run.Next = cmp.Or(end, run.Next)
		}
		if err := s.readEnd(ctx, run); err != nil {
			return err
		}
		rest.First = run.Next
	}
	return nil
}

// readBeginning reads until a block has a packet of a line. It returns the last packet of that block, or else the zero value.
func (s *sample) readBeginning(ctx context.Context, r moldcast.Range) (last store.Observation, _ error) {
	for block, err := range s.view.Cursor(r.First).HeldBelow(ctx, r.Next) {
		if err != nil {
			return last, err
		}
		if s.addBlock(block) {
			return observationOf(&block[len(block)-1]), nil
		}
	}
	return last, nil
}

// readEnd reads backwards in growing steps, until a block has a packet of a line.
func (s *sample) readEnd(ctx context.Context, r moldcast.Range) error {
	for size, isDone := uint64(256), false; !isDone && !r.Empty(); size = max(size, 4*size) {
		from := r.Next - moldcast.Seq(min(size, r.Len()))
		for block, err := range s.view.Scan(from).HeldBelow(ctx, r.Next) {
			if err != nil {
				return err
			}
			isDone = s.addBlock(block) || isDone
		}
		r.Next = from
	}
	return nil
}

func observationOf(p *moldcast.Piece) store.Observation {
	return store.Observation{First: p.First, Next: p.Range().Next, Time: p.Time}
}

// addBlock reports whether the block has a packet that no repair has supplied.
func (s *sample) addBlock(block []moldcast.Piece) (hasReceived bool) {
	s.venue.detect(s.view, block)
	for i := range block {
		p := &block[i]
		seen := observationOf(p)
		switch {
		case p.Flags&moldcast.Repaired != 0:
			s.addFetched(*p)
			continue
		case !s.Invented.Contains(p.First):
			s.venue.compare(p)
			s.addReceived(seen)
		case s.venue.timeOf(new(p.Msgs).Next(), p) == p.Time: // The import has taken this time from the message itself.
			s.add(judge.Packet{Observation: seen, Clock: s.clockOf(judge.Us)})
		}
		// Our own packets next to a stop are needed, even if another archive has supplied some beyond them.
		hasReceived = hasReceived || !s.Copied.Contains(p.First) || s.Imported.Contains(p.First)
	}
	return hasReceived
}

// addFetched adds a packet that a request has fetched. It uses the venue's times within the messages, because the time in the
// packet's header may be that of the retransmission.
func (s *sample) addFetched(p moldcast.Piece) {
	if p.Time != p.Arrival { // If they are equal, no neighbour was there for an estimate, and the time is only that of the repair.
		s.fetched.add(judge.Packet{Observation: observationOf(&p), Clock: s.clockOf(judge.Peer), IsFetched: true})
	}
	for q := p.First; s.venue.isTimed && p.Msgs.Len() > 0; q++ {
		if at := s.venue.timeOf(p.Msgs.Next(), &p); 0 < at && at <= p.Arrival {
			s.add(judge.Packet{First: q, Next: q + 1, Time: at, Clock: s.clockOf(judge.Venue), IsFetched: true})
		}
	}
}

// readControls adds the heartbeats and ends of our lines, and the packets that other sites have seen.
func (s *sample) readControls(ctx context.Context) error {
	end, hasEnded := s.whole.Ended()
	last, _ := s.whole.Cursor(s.next - 1).Next() // A missing message ends no session.
	hasEndMessage := hasEnded && feed.EndsSession(s.view.Feed().Name, last.Msgs)
	withEnd := func(seen store.Observation) store.Observation {
		seen.IsEnd = seen.IsEnd || hasEndMessage && seen.First == end // A feed that ends with a message then sends heartbeats as its end.
		return seen
	}
	idle, err := s.view.ReadObservations(ctx, s.next, func(seen store.Observation) { s.addReceived(withEnd(seen)) })
	always := store.Times{To: store.Forever}
	ofLines := store.Witness{Repeated: idle.Repeated.Within(always), Awaited: idle.Awaited.Within(always)}
	s.addIdle(ofLines, s.clockOf(judge.Us))
	if s.HasImported() { // Some of them may be from a file.
		s.addIdle(ofLines, s.clockOf(judge.Peer))
	}
	for _, source := range s.sources {
		for _, seen := range source.Packets {
			s.add(judge.Packet{Observation: withEnd(seen), Clock: source.clock, IsCopied: true})
		}
		s.addIdle(source.Witness, source.clock)
		// A source lists the repetitions of an end, but not those of a heartbeat. So without an end, its running times count instead.
		if !hasEnded {
			s.repeated = append(s.repeated, periodsOf(source.Watched, source.clock)...)
		}
	}
	return err
}

func (s *sample) addIdle(w store.Witness, clock judge.Clock) {
	s.repeated = append(s.repeated, periodsOf(w.Repeated, clock)...)
	s.awaited = append(s.awaited, periodsOf(w.Awaited, clock)...)
}

// list returns the kept packets in the order of time, each with the number of the file that has it.
func (s *sample) list() (packets []judge.Packet) {
	var measured store.Times
	for class, e := range s.outermost {
		if class.clock.Owner != judge.Venue || !s.venue.isReplay {
			packets = append(packets, e.earliest, e.latest, e.lowest, e.highest)
			measured.Add(e.earliest.Time, e.latest.Time)
		}
	}
	// A fetched packet may have an estimated time, which proves nothing. But an estimate always lies between two measured
	// times. So if the earliest or the latest fetched packet lies beyond all our measured times, another node has measured
	// its time. Any other fetched packet may be an estimate between that one and our packets.
	if earliest, latest := s.fetched.earliest, s.fetched.latest; earliest.Time != 0 && s.Invented.Len() == 0 {
		if earliest.Time < cmp.Or(measured.From, store.Forever) {
			packets = append(packets, earliest)
		}
		if latest.Time > measured.To {
			packets = append(packets, latest)
		}
	}
	files := slices.Collect(s.view.Files())
	for i, p := range packets {
		switch {
		case !p.IsCopied:
			packets[i].File = listing.FileOf(p.Observation, files)
		case p.File == 0:
			packets[i].File = s.sourceWith(p.Clock).fileOf(p.First)
		}
	}
	slices.SortFunc(packets, byTime)
	return slices.Compact(packets)
}

// fileOf returns Observation.File for a copied message. A source lists few packets, so this is the file of the last one up to that message.
func (s *sourceTimes) fileOf(q moldcast.Seq) (file uint64) {
	for _, p := range s.Packets {
		if p.First <= q {
			file = max(file, p.File)
		}
	}
	return file
}

// venueTimes reads the venue's own times from the messages of a recording.
type venueTimes struct {
	protocol *fields.Protocol
	calendar fields.Calendar

	isDetected, isTimed bool

	// isReplay says that no received packet is within a second of its venue's time. A replay may
	// have any speed, so no offset could correct these times.
	isReplay bool
	offsets  []time.Duration // the venue's time minus ours; at most one
}

// detect finds the protocol of the messages from the first block that it gets, and ignores later calls.
func (v *venueTimes) detect(view *store.View, block []moldcast.Piece) {
	if !v.isDetected {
		v.isDetected = true
		v.protocol, v.calendar = fields.Detect(view.Feed(), block)
		v.isTimed = v.protocol != nil && v.protocol.Timed
	}
}

// timeOf returns the time within a message of p, or 0.
func (v *venueTimes) timeOf(message []byte, p *moldcast.Piece) moldcast.Stamp {
	if !v.isTimed {
		return 0
	}
	if at, ok := v.protocol.Time(message, p.Time, &v.calendar); ok {
		return at
	}
	return 0
}

// compare measures how far the venue's clock is ahead of ours, on a packet of a line. The first plausible result is kept.
func (v *venueTimes) compare(p *moldcast.Piece) {
	if len(v.offsets) > 0 {
		return
	}
	ahead := time.Duration(v.timeOf(new(p.Msgs).Next(), p) - p.Time)
	v.isReplay = ahead.Abs() > moldcast.ClockSkew
	if !v.isReplay {
		v.offsets = append(v.offsets, ahead)
	}
}
