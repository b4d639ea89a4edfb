package impair

import (
	"github.com/moldtape/moldtape/moldcast"
)

// Action is what a Fault does to a packet.
type Action uint8

// The actions. N is that of the Fault.
const (
	Drop     Action = iota // The packet is lost.
	Repeat                 // A copy follows after N later packets.
	Hold                   // The packet is sent after N later ones.
	Truncate               // A copy without its last N bytes precedes the packet.
)

// A Fault applies its Action to each packet that contains any of its Messages.
type Fault struct {
	Action   Action
	Messages moldcast.Range
	N        int // 0..MaxDepth
}

// A Script lists faults at fixed sequence numbers, for a test that needs a certain gap or repeat instead of a random one. A
// fault acts on whole packets. So it hits exactly its messages only if the sender ends its packets at NextCut.
type Script []Fault

// NextCut returns the lowest number above q at which a fault begins or ends. Without
// one, it returns the highest number.
func (s Script) NextCut(q moldcast.Seq) moldcast.Seq {
	next := ^moldcast.Seq(0)
	for _, f := range s {
		if f.Messages.First > q {
			next = min(next, f.Messages.First)
		} else if f.Messages.Next > q {
			next = min(next, f.Messages.Next)
		}
	}
	return next
}

// apply adds the scripted faults of a packet with these messages to its fate, which has the random faults that were drawn for it.
func (s Script) apply(fate Fate, messages moldcast.Range) Fate {
	if fate.Lost != NotLost {
		return fate
	}
	for _, f := range s {
		if f.Messages.Intersect(messages).Empty() {
			continue
		}
		switch f.Action {
		case Drop:
			return Fate{Lost: Scripted}
		case Repeat:
			fate.Duplicate = true
			fate.DuplicateLag = f.N
		case Hold:
			fate.Reorder = f.N
		case Truncate:
			fate.Truncated = f.N
		}
	}
	return fate
}
