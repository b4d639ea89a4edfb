package capfile

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// The framings of feed.FramingSpecs also parse the datagrams of other feeds: B3 reads all of Euronext.
// So such a framing is guessed only if the numbers that it finds count up. One packet, an idle group
// or a loop cannot show that, and needs the right send time instead, if the framing has one.

const (
	// A short file may have more gaps than steps of one. So a few gaps count as steps up, if there is other evidence.
	maxCountedGaps = 8
	maxCountedGap  = 1 << 23 // messages; a counter in the other byte order has steps of 1 << 24

	maxSendDelay = 24 * time.Hour // allows for a clock in any zone
)

// A guess reads a flow with a framing that the survey does not try.
type guess struct {
	framing feed.Framing
	loop    feed.LoopDetector
	last    map[sequence]timedRange // has at most maxSessions

	valid            int64
	timely, untimely int64 // valid packets with a send time, by its distance from their arrival
	numbered         int64 // valid packets that use sequence numbers
	continued, gaps  int64 // those of them that continue the last one, or leave a gap
}

// A timedRange has the numbers of a packet, and its arrival.
type timedRange struct {
	numbers moldcast.Range
	at      moldcast.Stamp
}

func newGuesses(tried []feed.Framing) (guesses []guess) {
	for _, framing := range slices.Concat(feed.Detectable, feed.FramingSpecs) {
		if !slices.Contains(tried, framing) {
			guesses = append(guesses, guess{framing: framing, loop: feed.NewLoopDetector(framing)})
		}
	}
	return guesses
}

func (g *guess) add(datagram []byte, at moldcast.Stamp, p *feed.Packet) {
	if g.framing.Parse(datagram, p) != nil || !Plausible(g.framing, p.Session) {
		for _, part := range Split(g.framing, datagram, p) {
			g.add(part, at, p)
		}
		return
	}
	g.valid++
	g.loop.Add(p)
	switch sent, hasTime := feed.SpecTime(g.framing, datagram); {
	case !hasTime:
	case apart(sent, at) < maxSendDelay:
		g.timely++
	default:
		g.untimely++
	}
	if p.Kind == moldcast.Data {
		g.addNumbers(sequence{p.Session, p.Unit}, timedRange{p.Range(), at})
	}
}

func (g *guess) addNumbers(id sequence, later timedRange) {
	if g.last == nil || len(g.last) == maxSessions {
		g.last = map[sequence]timedRange{}
	}
	earlier, isKnown := g.last[id]
	g.last[id] = later
	g.numbered++
	isReversed := later.at < earlier.at && later.numbers.First < earlier.numbers.First
	if isReversed { // The files may come in any order.
		earlier, later = later, earlier
	}
	switch first, next := later.numbers.First, earlier.numbers.Next; {
	case !isKnown, first < next:
	case first == next:
		g.continued++
	case first-next < maxCountedGap:
		g.gaps++
	}
}

// weight is the evidence besides the numbers. Of several framings that fit, the heaviest one is right.
func (g *guess) weight() (weight int) {
	if g.timely > g.untimely {
		weight += 2
	}
	if g.checksLengths() {
		weight++
	}
	return weight
}

func (g *guess) checksLengths() bool { return !g.framing.Properties().AcceptsAny }

// countsUp needs only a third of the steps, because a mirror port may deliver each packet twice.
func (g *guess) countsUp() bool {
	stepsUp := g.continued
	if g.weight() > 0 {
		stepsUp += min(g.gaps, maxCountedGaps)
	}
	return stepsUp > 0 && 3*stepsUp >= g.numbered-1
}

// fits reports whether the framing may be that of a flow with so many whole datagrams.
func (g *guess) fits(datagrams int64) bool {
	if g.valid == 0 || mostly(datagrams-g.valid, g.valid) {
		return false
	}
	isIdle := g.checksLengths() && g.numbered < 2
	cannotCount := g.valid == 1 || isIdle || g.loop.IsLoop()
	hasWrongTimes := g.untimely > g.timely
	return g.countsUp() || cannotCount && !hasWrongTimes
}

// weighGuesses sets Fits and CountsUp.
func (f *Flow) weighGuesses() {
	heaviest := 0
	for _, g := range f.guesses {
		weight := g.weight()
		if weight < heaviest || !g.fits(f.Datagrams-f.faulty) {
			continue
		}
		if weight > heaviest {
			heaviest = weight
			f.Fits, f.CountsUp = nil, false
		}
		f.Fits = append(f.Fits, g.framing)
		f.CountsUp = f.CountsUp || g.countsUp()
	}
}

// isRequest reports whether a datagram requests a retransmission. Only MoldUDP64 and IEX-TP do that over UDP.
func isRequest(datagram []byte) bool {
	if r, err := moldcast.ParseRequest(datagram); err == nil {
		return Plausible(feed.MoldUDP64{}, r.Session)
	}
	return new(recovery.IEXRequest).Parse(datagram) == nil
}
