package merge

import (
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
)

// This file decides when skipped messages become a gap, and are requested. Until then they "settle": they may only be
// reordered, or arrive on another line. A request that is too early wastes a venue's quota, and one that is too late
// delays the repair.
//
// A timer alone cannot decide, because the copy of another line may wait in the kernel or in a queue while the timer runs.
// So the wait ends early when all lines have passed the messages, and is extended while a line has not reached them.
//
// A line is one of the redundant copies of the feed, and a take is the recording that they are merged into. A sender follows
// the take while its packets continue it. Take.lineWaits is empty unless several lines carry the same numbers.
//
// t.Gaps is the schedule of requests. It keeps the settling ranges with their timers, and calls awaits when a timer ends.
// t.channel has the current time and the settings that all takes of the channel share.

// A skipped message may be out of order for this long, with one line or with several.
const settleOneLine, settleLines = time.Millisecond, 5 * time.Millisecond

// A lineWait counts the settle times that a take has waited for one line since that line's last packet. The count is
// limited, so a dead line delays the repairs only once. It counts rounds instead of time, so that a suspension of this
// process uses up only one round.
type lineWait struct {
	rounds int
	at     moldcast.Instant // of the newest round
}

// lasts reports whether the line is still worth waiting for.
func (p lineWait) lasts() bool { return p.rounds < gap.MaxSettleRounds }

// SettleTime is how long a skipped message may be out of order.
func (t *Take) SettleTime() time.Duration {
	if t.Followers() > 1 || t.expectsLine() {
		return settleLines
	}
	return settleOneLine
}

// expectsLine reports whether one of several lines may be about to follow t. At the start of a
// session and after each pause, the fastest line is alone for a moment.
func (t *Take) expectsLine() bool {
	for line, p := range t.lineWaits {
		if p.lasts() && !t.FollowedOn(line) {
			return true
		}
	}
	return false
}

// awaits reports whether r should settle for another round, because a line has not reached its end. It counts that round
// against the line.
func (t *Take) awaits(r moldcast.Range) (awaited bool) {
	for line := range t.lineWaits {
		hasPassed := slices.ContainsFunc(t.senders, func(snd *Sender) bool {
			return snd.Line == line && t.FollowedBy(snd) && snd.hasReached(r.Next)
		})
		p := &t.lineWaits[line]
		if hasPassed || !p.lasts() {
			continue
		}
		awaited = true
		if now := t.channel.Now; now.Sub(p.at) >= settleLines { // Several ranges that wait at once use only one round.
			*p = lineWait{rounds: p.rounds + 1, at: now}
		}
	}
	return awaited
}

// settle turns the ranges that all live senders have passed into gaps.
func (t *Take) settle() {
	// A sender has passed a number once it has sent two packets above it. But a line may reorder by more than that, so a
	// venue's feed, whose requests cost quota, waits for the whole settle time.
	waitsInFull := len(t.lineWaits) > 0 && t.channel.Venue()
	if waitsInFull || t.expectsLine() {
		return
	}
	passed := t.HighWaterMark // one past the highest message that is known to exist
	for _, snd := range t.senders {
		if t.FollowedBy(snd) {
			passed = min(passed, snd.passed)
		}
	}
	t.Gaps.Settle(t.channel.Now, passed)
}

// addBelow lists a range as missing that lies before the first packet of a line, as after a late join. A short range
// settles first, because a slower line may still deliver it.
func (t *Take) addBelow(h moldcast.Hole) {
	if h.Range.Empty() || h.Range.First == 0 { // Sequence numbers begin at 1.
		return
	}
	h.Skew = t.channel.Skew
	if len(t.lineWaits) == 0 || h.Range.Len() > MaxBack {
		t.Gaps.AddOld(t.channel.Now, h) // It is a gap at once.
		return
	}
	t.Gaps.Add(t.channel.Now, h, settleLines)
}
