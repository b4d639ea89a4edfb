package record

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// An Answer collects the messages for one reply to a retransmission request. The request names a first message and a count,
// and the reply must fit into one datagram.
//
// A reader sets First and Next to that message, sets the limits, and passes the stored packets to Add in order until it
// returns false. The messages are consecutive, so the Answer ends before a hole.
type Answer struct {
	Framed      []byte       // the messages are appended to it
	First, Next moldcast.Seq // the range of the collected messages
	Count, Size int          // how many more messages and bytes may be added
}

// Add appends what fits of p from Next on, and reports whether the following packet may
// fit. The first message is added even if it is too large.
func (a *Answer) Add(p moldcast.Piece) bool {
	if followsHole := p.First > a.Next; followsHole {
		return false
	}
	msgs := Clip(p, ledger.Onward(a.Next)).Msgs // the messages of p from a.Next on
	left := msgs.Len()
	if left > a.Count || len(msgs.Framed()) > a.Size {
		msgs, _ = msgs.Split(a.atLeast(msgs.Fit(a.Count, a.Size)))
	}
	a.take(msgs, left)
	return a.Count > 0
}

// atLeast returns how many messages are added if n of them fit.
func (a *Answer) atLeast(n int) int {
	if isEmpty := a.Next == a.First; isEmpty {
		return max(n, 1)
	}
	return n
}

// take appends the leading ones of so many offered messages. Nothing may follow unless they are all.
func (a *Answer) take(msgs moldcast.Messages, offered int) {
	a.Framed = append(a.Framed, msgs.Framed()...)
	a.Next += moldcast.Seq(msgs.Len())
	a.Count -= msgs.Len()
	a.Size -= len(msgs.Framed())
	if msgs.Len() < offered || a.Size < moldcast.LengthSize { // Not even an empty message fits.
		a.Count = 0
	}
}
