package arbiter

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast"
)

// A line that keeps contradicting the others is barred: its packets are only compared.
// That ends the mixing, although nobody knows which line is right.

// conduct is what a take knows about the conflicts of a sender.
type conduct struct {
	strikes int // conflicting packets minus equal ones, from 0 to confirmPackets
	barred  bool

	// A barred line may be the fastest. One of its messages then waits for the other lines.
	ahead      moldcast.Seq
	aheadBytes []byte
}

// note counts the result of a comparison.
func (c *conduct) note(m Match) {
	if m == Different {
		c.strikes = min(c.strikes+1, confirmPackets)
	} else if m == Same && c.strikes > 0 {
		c.strikes--
	}
}

// bars decides whether snd is barred. It is used again when its strikes are back at 0,
// or when no other line is left.
func (t *Take) bars(snd *sender) bool {
	c := &snd.conduct
	guilty := c.strikes == confirmPackets || c.barred && c.strikes > 0
	c.barred = guilty && !t.arbiter.cfg.Offline && t.usesOtherLine(snd.line)
	return c.barred
}

func (t *Take) usesOtherLine(line int) bool {
	return slices.ContainsFunc(t.session.senders, func(o *sender) bool {
		return o.line != line && t.followedBy(o) && !o.conduct.barred
	})
}

// ignore counts a packet of a barred sender, which has the given match with stored messages.
func (t *Take) ignore(snd *sender, p *Packet, match Match) {
	a, c := t.arbiter, &snd.conduct
	snd.active = a.now
	snd.high = max(snd.high, p.Range().Next)
	snd.suspect = moldcast.Conflict
	snd.stretch = stretch{}
	if match == Different {
		a.Counters.Packets++
		a.Counters.Conflicts += uint64(p.Msgs.Len())
	} else {
		a.Counters.Implausible++
	}
	if c.ahead != 0 && c.ahead < t.head {
		c.note(MatchOf(t.rec.CompareRecent(c.ahead, moldcast.MessagesOf(c.aheadBytes, 1))))
		c.ahead = 0
	}
	if p.Kind == moldcast.Data && p.First >= t.head && (c.ahead == 0 || p.First < c.ahead) {
		first, _ := p.Msgs.Split(1)
		c.ahead = p.First
		c.aheadBytes = append(c.aheadBytes[:0], first.Framed()...)
	}
}

// Contradicts reports whether a line carries other messages than a line that the current
// take uses. The line is then barred, or is recorded as another take.
func (a *Arbiter) Contradicts(line int) bool {
	for _, s := range a.sessions {
		for _, snd := range s.senders {
			live := snd.line == line && snd.take != nil && a.recent(snd.active)
			if live && (snd.conduct.barred || snd.take.runsBeside(s.current)) && s.current.usesOtherLine(line) {
				return true
			}
		}
	}
	return false
}

// runsBeside reports whether t and another take were both received for longer than a heartbeat interval.
func (t *Take) runsBeside(o *Take) bool {
	return t != o && min(t.active, o.active).Sub(max(t.began, o.began)) > t.arbiter.cfg.Heartbeat
}
