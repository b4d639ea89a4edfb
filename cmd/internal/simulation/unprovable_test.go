package simulation

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A blindSpot is a run of packets of one unit that a site has not received, between two that it has.
type blindSpot struct {
	before, after *packet
	length        time.Duration // from before to after
}

// endsWithMessageOne reports whether the site has received the beginning of a new take right after b.
func (b blindSpot) endsWithMessageOne() bool { return b.after.first() == 1 }

func (p *packet) first() int { return p.next - len(p.messages) }

// unprovable lists what no packet can show. A complete date may lack the messages of such a blind spot.
// Each one has a change of the take in it. The texts are those of the manual.
var unprovable = []struct {
	text    string
	applies func(blindSpot) bool
}{
	{
		"Nothing was lost just before a reset, and the sender did not restart unseen at the expected number.",
		func(b blindSpot) bool {
			const justBefore = 4 * time.Second
			if b.endsWithMessageOne() {
				return b.length <= justBefore
			}
			return b.after.first() == b.before.next
		},
	},
}

// wrongTimes is the last item of that list; see timeError.
const wrongTimes = "The times are right."

// timeError is how far the time of an arrival may be from the true time of sending, unless the site can measure that.
// A complete date may lack the messages that were sent so near to its open or its close.
func (s *site) timeError(l *ledger, day int) time.Duration {
	own := s.clockError + s.longestLag
	peer := s.peer()
	switch {
	case peer == nil:
		return own
	case l == s.inArchive && s.clockError == 0 && s.canCompareClock(peer, day):
		return own + peer.longestLag + moldcast.ClockSkew
	}
	return max(own, peer.clockError+peer.longestLag)
}

// canCompareClock reports whether the clock of the peer has had one error for a whole day,
// and both sites have stored a common message of each take that the peer has received on it.
func (s *site) canCompareClock(peer *site, day int) bool {
	isOurs := map[*packet]bool{}
	for _, r := range s.receipts {
		isOurs[r.packet] = isOurs[r.packet] || r.isStored
	}
	clockErrors := map[time.Duration]bool{}
	hasCommon := map[*take]bool{}
	for _, r := range peer.receipts {
		if dayOf(r.sent) == day {
			clockErrors[r.ahead] = true
			isCommon := r.isStored && isOurs[r.packet] && len(r.messages) > 0
			hasCommon[r.take] = hasCommon[r.take] || isCommon
		}
	}
	return len(clockErrors) == 1 && !slices.Contains(slices.Collect(maps.Values(hasCommon)), false)
}

// isUnprovable reports whether no packet could show a site that it lacks p. The packets of its peer may stand in for its own.
func (w *plant) isUnprovable(s *site, p *packet) bool {
	if _, isMissed := s.blindSpotOf(p); !isMissed {
		return false
	}
	for _, witness := range w.sites {
		b, isMissed := witness.blindSpotOf(p)
		if !isMissed || b.before == nil || b.after == nil || b.before.take == b.after.take {
			continue
		}
		b.length = w.script.wall(b.after.sent).Sub(w.script.wall(b.before.sent))
		for _, item := range unprovable {
			if item.applies(b) {
				w.outcome.counts["unprovable: "+item.text]++
				return true
			}
		}
	}
	return false
}

// blindSpotOf returns false if the site has received p. A side of the result is nil if the site has received nothing there.
func (s *site) blindSpotOf(p *packet) (b blindSpot, isMissed bool) {
	for _, r := range s.receipts {
		switch {
		case r.packet == p:
			return b, false
		case r.take.unit != p.take.unit:
		case r.serial < p.serial && (b.before == nil || r.serial > b.before.serial):
			b.before = r.packet
		case r.serial > p.serial && (b.after == nil || r.serial < b.after.serial):
			b.after = r.packet
		}
	}
	return b, true
}

// hasUnprovedTime reports whether the packets of all sites leave a part of the hours of a day without a proof.
// Such a day must be unverified, even if it has all messages.
func (w *plant) hasUnprovedTime(day int) bool {
	morning := moment(day) * dayLength
	earlier := map[int]*packet{} // by unit
	for _, p := range w.venue.packets {
		before := earlier[p.take.unit]
		earlier[p.take.unit] = p
		if before == nil || before.sent < morning+opens || before.sent >= morning+closes {
			continue
		}
		if isUnconfirmedReset(before, p) || w.isEndInOutage(p) {
			return true
		}
	}
	return false
}

// isUnconfirmedReset reports whether a take begins without a link to the one before it, and has no message on that day.
// Its heartbeats could then be those of a standby, while the messages of the earlier take are lost.
func isUnconfirmedReset(before, after *packet) bool {
	isLinked := len(before.messages) == 0 && before.sender == after.sender
	hasMessage := len(after.take.messages) > 0 && dayOf(after.take.messages[0].packet.sent) == dayOf(after.sent)
	return before.take != after.take && !isLinked && !hasMessage
}

// isEndInOutage reports whether p ends its take, and no site has received a packet near that time.
// A repeated end does not show when the take has ended, or that no other one has followed.
func (w *plant) isEndInOutage(p *packet) bool {
	const threeHeartbeats = 3 * time.Second
	isNear := func(r *receipt) bool { return r.take == p.take && (r.sent-p.sent).Abs() <= threeHeartbeats }
	hasWitness := slices.ContainsFunc(w.sites, func(s *site) bool { return slices.ContainsFunc(s.receipts, isNear) })
	return p.sent == p.take.endedAt && !hasWitness
}

func TestManualListsWhatNoPacketCanShow(t *testing.T) {
	manual, err := os.ReadFile("../../manual/10-compliance.md")
	must(err)
	texts := []string{wrongTimes}
	for _, item := range unprovable {
		texts = append(texts, item.text)
	}
	for _, text := range texts {
		if !strings.Contains(string(manual), "| "+text) {
			t.Errorf("the oracle allows an exception that the manual does not list: %s", text)
		}
	}
}
