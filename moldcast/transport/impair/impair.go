// Package impair loses, repeats, reorders and delays packets as a network does.
// It owns no clock, socket or goroutine. The fate of a packet depends only on the
// configuration, on its messages, and on the number of packets before it.
package impair

import (
	"cmp"
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Limits of a Config, and of the packets that are delayed at one time.
const (
	DefaultDepth    = 8
	MaxDepth        = 1 << 16
	MaxBurst        = 1 << 20
	MaxJitter       = 10 * time.Second
	MaxDelayed      = 1 << 16
	MaxDelayedBytes = 64 << 20
)

// Config describes a Line. Probabilities are 0..1 for each packet.
type Config struct {
	Loss      float64
	DropEvery int           // every N-th packet is lost; 0: none
	BurstLoss float64       // that a burst begins; with this as P and BurstLen as L, the share lost is PL/(1+P(L-1))
	BurstLen  int           // packets lost in a burst
	Duplicate float64       // a second copy is sent, which is never reordered
	Reorder   float64       // the packet waits for 1..Depth later packets
	Depth     int           // 0: DefaultDepth
	Jitter    time.Duration // each copy is delayed by up to this, uniformly
	Seed      uint64
	Script    Script // faults at fixed sequence numbers, besides the random ones
}

// Harmless reports whether all packets pass unchanged.
func (c Config) Harmless() bool {
	disturbs := c.Duplicate != 0 || c.Reorder != 0 || c.Jitter != 0
	return !c.Loses() && !disturbs && len(c.Script) == 0
}

// Loses reports whether a packet may be lost.
func (c Config) Loses() bool {
	drops := slices.ContainsFunc(c.Script, func(f Fault) bool { return f.Action == Drop })
	return drops || c.Loss != 0 || c.DropEvery != 0 || c.BurstLoss != 0
}

// Cause is the reason why a packet is lost.
type Cause uint8

// Causes of loss.
const (
	NotLost  Cause = iota
	Alone          // Loss or DropEvery
	InBurst        // BurstLoss
	Scripted       // a Drop in the Script
)

// Fate describes what happens to one packet. It is zero for an unchanged packet.
type Fate struct {
	Lost                  Cause
	Duplicate             bool
	Reorder               int // later packets that it waits for
	DuplicateLag          int // later packets that its copy waits for
	Truncated             int // If not 0, a copy that lacks so many bytes is sent before the packet.
	Delay, DuplicateDelay time.Duration
}

// Counters count the packets of a Line.
type Counters struct {
	Offered, Lost, Duplicated, Reordered, Delayed uint64
	Early                                         uint64 // sent early, because too many were delayed
}

// Line impairs one stream of packets. It is not safe for concurrent use. Its
// methods pass outgoing packets to emit, which must not keep them.
type Line struct {
	cfg                Config
	random             *rand.PCG
	burst              int   // packets that the current burst still loses
	reordered, delayed queue // packets that wait for later packets, and those that wait for a time
	count              Counters
}

// New returns a Line. The values must be in the ranges that Config.UnmarshalText accepts.
func New(c Config) *Line {
	c.Depth = cmp.Or(c.Depth, DefaultDepth)
	const secondSeed = 0x6d6f6c6474617065 // arbitrary: "moldtape" in ASCII
	return &Line{cfg: c, random: rand.NewPCG(c.Seed, secondSeed), reordered: newQueue(), delayed: newQueue()}
}

// Derive returns the n-th of many independent seeds. It is splitmix64 (Steele,
// Lea, Flood: Fast Splittable Pseudorandom Number Generators, 2014).
func Derive(seed, n uint64) uint64 {
	z := seed + (n+1)*0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// chance returns true with the probability p. It makes a number in [0, 1) from 53 random bits.
func (l *Line) chance(p float64) bool { return float64(l.random.Uint64()>>11)/(1<<53) < p }

// below returns a random number from 0 to n-1. It always uses exactly one number of the generator, which draw relies on.
func below[T ~int | ~int64](l *Line, n T) T {
	high, _ := bits.Mul64(l.random.Uint64(), uint64(n))
	return T(high)
}

// draw chooses the random fate of the next packet. It always uses seven random numbers, so that one setting never changes
// the effect of another.
func (l *Line) draw() (f Fate) {
	c := &l.cfg
	lose := l.chance(c.Loss)
	burst := l.chance(c.BurstLoss)
	duplicate := l.chance(c.Duplicate)
	reorder := l.chance(c.Reorder)
	depth := 1 + below(l, c.Depth)
	delay := below(l, c.Jitter+1)
	secondDelay := below(l, c.Jitter+1)
	switch {
	case l.burst > 0 || burst:
		if l.burst == 0 {
			l.burst = c.BurstLen
		}
		l.burst--
		return Fate{Lost: InBurst}
	case lose || c.DropEvery > 0 && l.count.Offered%uint64(c.DropEvery) == 0:
		return Fate{Lost: Alone}
	}
	f.Delay = delay
	if duplicate {
		f.Duplicate, f.DuplicateDelay = true, secondDelay
	}
	if reorder {
		f.Reorder = depth
	}
	return f
}

// Offer puts a packet on the line. The time matters only with Jitter.
func (l *Line) Offer(now moldcast.Instant, packet []byte, emit func([]byte)) Fate {
	return l.OfferMessages(now, moldcast.Range{}, packet, emit)
}

// OfferMessages is Offer for a packet whose messages are known, so that the Script applies.
func (l *Line) OfferMessages(now moldcast.Instant, messages moldcast.Range, packet []byte, emit func([]byte)) Fate {
	l.count.Offered++
	f := l.cfg.Script.apply(l.draw(), messages)
	number := int64(l.count.Offered)
	if f.Truncated > 0 {
		emit(packet[:max(0, len(packet)-f.Truncated)])
	}
	switch {
	case f.Lost != NotLost:
		l.count.Lost++
	case f.Reorder > 0:
		l.count.Reordered++
		l.reordered.push(packet, number+int64(f.Reorder), f.Delay)
	default:
		l.send(now, packet, f.Delay, emit)
	}
	if f.Duplicate {
		l.count.Duplicated++
		if f.DuplicateLag > 0 {
			l.reordered.push(packet, number+int64(f.DuplicateLag), f.DuplicateDelay)
		} else {
			l.send(now, packet, f.DuplicateDelay, emit)
		}
	}
	l.release(now, number, emit)
	return f
}

// release sends the reordered packets that have waited for the packet with this number, or for an earlier one.
func (l *Line) release(now moldcast.Instant, number int64, emit func([]byte)) {
	for l.reordered.due(number) {
		p := l.reordered.pop()
		l.send(now, p.data, p.delay, emit)
	}
}

// send emits a packet, or holds it for its delay. If too many are held, those that are due first leave early.
func (l *Line) send(now moldcast.Instant, packet []byte, delay time.Duration, emit func([]byte)) {
	if delay == 0 {
		emit(packet)
		return
	}
	l.count.Delayed++
	l.delayed.push(packet, int64(now)+int64(delay), 0)
	for l.delayed.Len() > MaxDelayed || l.delayed.bytes > MaxDelayedBytes {
		l.count.Early++
		emit(l.delayed.pop().data)
	}
}

// Deadline is the time at which a delayed packet is due, or moldcast.Never.
func (l *Line) Deadline() moldcast.Instant {
	if first, ok := l.delayed.Min(); ok {
		return moldcast.Instant(first.until)
	}
	return moldcast.Never
}

// Poll emits the delayed packets that are due.
func (l *Line) Poll(now moldcast.Instant, emit func([]byte)) {
	for l.delayed.due(int64(now)) {
		emit(l.delayed.pop().data)
	}
}

// Settle releases the packets that wait for later ones. Their delay still applies.
func (l *Line) Settle(now moldcast.Instant, emit func([]byte)) { l.release(now, math.MaxInt64, emit) }

// Flush emits all waiting packets.
func (l *Line) Flush(emit func([]byte)) {
	l.Settle(0, emit)
	l.Poll(moldcast.Never, emit)
}

// Waiting is the number of packets that are held back.
func (l *Line) Waiting() int { return l.reordered.Len() + l.delayed.Len() }

// Counters returns the totals.
func (l *Line) Counters() Counters { return l.count }
