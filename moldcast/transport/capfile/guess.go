package capfile

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
)

// This file finds the feed of a flow that fits none of the framings which the Survey tries by itself.
//
// Parsing alone is too weak for the framings of feed.FramingSpecs: that of B3 parses every packet of HKEX. So a framing is evident
// only if its packets have the right structure to the last byte, and one more thing agrees: they have the venue's signature, their
// send time is near the arrival, or their numbers continue each other. An import then reads the flow with it. A framing that merely
// fits is only suggested to the user, even if no other one does.

const (
	// A short file may have more gaps than steps of one. So a few gaps count as steps up, unless the send times are wrong.
	maxCountedGaps = 8
	maxCountedGap  = 1 << 23 // messages; a counter in the other byte order has steps of 1 << 24

	maxSendDelay = 24 * time.Hour // allows for a clock in any zone
)

// A guess collects the evidence for one framing that the Survey does not try on the flow anyway.
type guess struct {
	framing   feed.Framing
	signature func(datagram []byte) bool // may be nil
	loop      feed.LoopDetector          // detects a group that repeats snapshots or definitions
	last      map[sequence]timedRange    // the last packet of each series of numbers; at most maxSessions

	valid            int64
	timely, untimely int64 // valid packets with a send time, by its distance from their arrival
	numbered         int64 // valid packets that use sequence numbers
	continued, gaps  int64 // numbered packets that continue the previous one, or leave a gap after it
}

// A timedRange has the numbers of a packet, and its arrival.
type timedRange struct {
	numbers moldcast.Range
	at      moldcast.Stamp
}

func newGuesses(tried []feed.Framing) (guesses []guess) {
	for _, framing := range slices.Concat(feed.Detectable, feed.FramingSpecs) {
		if !slices.Contains(tried, framing) {
			guesses = append(guesses, guess{framing: framing, signature: signatures[framing.Properties().Name], loop: feed.NewLoopDetector(framing)})
		}
	}
	return guesses
}

// add counts the evidence of one datagram. If it does not parse, the capturing host may have merged several packets into it,
// so its parts are tried. p is scratch space.
func (g *guess) add(datagram []byte, at moldcast.Stamp, p *feed.Packet) {
	if g.framing.Parse(datagram, p) != nil || !Plausible(g.framing, p.Session) {
		for _, part := range Split(g.framing, datagram, p) {
			g.add(part, at, p)
		}
		return
	}
	if g.signature != nil && !g.signature(datagram) {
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

// addNumbers compares the numbers of a packet with those of the previous one in its series.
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
	case !isKnown, first < next: // The first packet of a series shows nothing, and neither does a repeat.
	case first == next:
		g.continued++
	case first-next < maxCountedGap:
		g.gaps++
	}
}

// weight rates the evidence besides the numbers. Of several framings that fit, the heaviest one is right.
func (g *guess) weight() int {
	const ofTimes = 4 // more than all checks of the structure
	if g.timely > g.untimely {
		return ofTimes + g.checks()
	}
	return g.checks()
}

// checks counts the things that must add up in each datagram, such as its size and its number of messages.
func (g *guess) checks() int {
	if spec, isSpec := g.framing.(*feed.FramingSpec); isSpec && g.signature == nil {
		return spec.Checks()
	}
	return 2
}

// isEvident reports whether more than the structure shows that a framing which fits is right.
func (g *guess) isEvident() bool {
	return g.signature != nil || g.timely > g.untimely || g.continued > 0 && 3*g.continued >= g.numbered-1
}

// countsUp reports whether the sequence numbers rise as those of a feed do. A third of the packets suffices, because a
// mirror port may deliver each packet twice.
func (g *guess) countsUp() bool {
	stepsUp := g.continued
	if !g.hasWrongTimes() {
		stepsUp += min(g.gaps, maxCountedGaps)
	}
	return stepsUp > 0 && 3*stepsUp >= g.numbered-1
}

// fits reports whether the framing may be that of a flow with so many whole datagrams.
func (g *guess) fits(datagrams int64) bool {
	if g.valid == 0 || exceedsTolerance(datagrams-g.valid, g.valid) {
		return false
	}
	cannotCount := g.numbered < 2 || g.loop.IsLoop()
	return g.countsUp() || cannotCount && !g.hasWrongTimes()
}

func (g *guess) hasWrongTimes() bool { return g.untimely > g.timely }

// weighGuesses sets f.Fits to the fitting framings with the highest weight, f.Evident and f.CountsUp.
func (f *Flow) weighGuesses() {
	heaviest := 0
	undamaged := f.Datagrams - f.faulty
	for _, g := range f.guesses {
		weight := g.weight()
		if weight < heaviest || !g.fits(undamaged) {
			continue
		}
		if weight > heaviest {
			heaviest = weight
			f.Fits, f.CountsUp = nil, false
		}
		f.Fits = append(f.Fits, g.framing)
		f.Evident = nil
		if len(f.Fits) == 1 && g.isEvident() {
			f.Evident = g.framing
		}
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
