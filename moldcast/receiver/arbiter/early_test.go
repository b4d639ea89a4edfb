package arbiter_test

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// A lossyVenue sends one packet a second over lines that lose some, and remembers which messages have arrived.
type lossyVenue struct {
	*venue
	lossRate float64
	arrived  map[byte]*moldcast.Set // by letter
	onLine   [2]moldcast.Set        // the numbers that have arrived on each line
	isShown  bool                   // A line has delivered a number twice.

	fillsUnseen bool // see fillsHoleOfA
}

// sendPacket sends so many messages, or a heartbeat. mark may set the flags of the packet.
func (v *lossyVenue) sendPacket(n Seq, mark func(*merge.Packet)) {
	p := packet(0, v.host, v.letter, Range{First: v.next, Next: v.next + n})
	mark(&p)
	v.next += n
	v.serve()
	for line := range v.cut {
		v.cut[line] = v.random.Float64() < v.lossRate
		if !v.cut[line] {
			v.isShown = v.isShown || slices.ContainsFunc(v.onLine[line].Ranges(), p.Range().Overlaps)
			v.fillsUnseen = v.fillsUnseen || v.fillsHoleOfA(line, p.Range())
			v.onLine[line].Add(p.Range())
			v.arrived[v.letter].Add(p.Range())
		}
	}
	v.note("%c %v, lost on the lines %v", v.letter, p.Range(), v.cut)
	v.deliver(p)
}

// fillsHoleOfA reports whether messages of b have the next number of their line, and lie in a hole of a. A slow line would deliver
// the lost messages of a in just that way, so no packet shows their take.
func (v *lossyVenue) fillsHoleOfA(line int, r Range) bool {
	a := v.arrived['a']
	isInHole := r.First < a.Bounds().Next && !a.Contains(r.First)
	return v.letter == 'b' && isInHole && r.First == v.onLine[line].Bounds().Next
}

// sendTake begins at 1, is idle for some seconds, and then sends so many packets with messages.
func (v *lossyVenue) sendTake(letter byte, packets int) {
	v.letter = letter
	v.next = 1
	v.arrived[letter] = new(moldcast.Set)
	if v.cfg.Feed.Name == "nyse-pillar" {
		v.sendPacket(1, func(p *merge.Packet) { p.Reset = true })
	}
	for range oneOf(v.world, 0, 1, 4) {
		if v.countsHeartbeats() {
			v.sendPacket(1, func(p *merge.Packet) { p.Repeatable = true })
		} else {
			v.sendPacket(0, func(*merge.Packet) {})
		}
		v.wait(time.Second)
	}
	for range packets {
		v.sendPacket(Seq(1+v.random.IntN(v.size)), func(*merge.Packet) {})
		v.wait(time.Second)
	}
	v.wait(time.Second)
}

// hasDiscarded reports whether a message has arrived, and is neither in a take nor a stray.
func (v *lossyVenue) hasDiscarded() bool {
	for letter, arrived := range v.arrived {
		discarded := arrived.Clone()
		for _, t := range v.takes {
			for _, kept := range []*moldcast.Set{t.letters[letter], t.strays[letter]} {
				for _, r := range cmp.Or(kept, new(moldcast.Set)).Ranges() {
					discarded.Remove(r)
				}
			}
		}
		if discarded.Count() > 0 {
			return true
		}
	}
	return false
}

// The sender restarts after a few packets, so that the loss of a few more can hide the step back. If one line has delivered
// a number with both contents, the restart must be noticed. With a lag of seconds, the first conflict may count as damage.
func TestEarlyRestartUnderLossDiscardsNothingAndHidesNoMix(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(10_000, 500)) {
		v := lossyVenue{venue: newVenue(t, seed), arrived: map[byte]*moldcast.Set{}}
		if v.cfg.Offline || slices.Max(v.lags) >= time.Second {
			continue
		}
		v.lossRate = oneOf(v.world, 0, 0.1, 0.4)
		v.size = min(v.size, 3)
		if v.countsHeartbeats() {
			v.size = 1
		}
		v.sendTake('a', oneOf(v.world, 0, 1, 2, 5, 20))
		v.sendTake('b', 40)
		v.setCut(false)
		v.finish()

		hasDiscarded := v.hasDiscarded()
		v.settleStrays()
		hidesMix := slices.ContainsFunc(v.takes, func(t *take) bool { return t.isMixed() && t.looksSound() && len(t.strays) == 0 })
		if hasDiscarded || hidesMix && v.isShown && !v.fillsUnseen {
			v.fail(seed)
		}
	}
}
