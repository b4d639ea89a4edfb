package record

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store/internal/ledger"
)

// An Answer collects consecutive messages up to a count and a size.
type Answer struct {
	Framed      []byte       // the messages are appended to it
	First, Next moldcast.Seq // of those that it has
	Count, Size int          // what is left of the limits
}

// Add appends what fits of p from Next on, and reports whether the following packet may
// fit. The first message is added even if it is too large.
func (a *Answer) Add(p moldcast.Piece) bool {
	if p.First > a.Next {
		return false
	}
	msgs := Clip(p, ledger.Onward(a.Next)).Msgs
	if msgs.Len() > a.Count || len(msgs.Framed()) > a.Size {
		n := msgs.Fit(a.Count, a.Size)
		if a.Next == a.First {
			n = max(n, 1)
		}
		msgs, _ = msgs.Split(n)
		a.Count = n
	}
	a.Framed = append(a.Framed, msgs.Framed()...)
	a.Next += moldcast.Seq(msgs.Len())
	a.Count -= msgs.Len()
	a.Size -= len(msgs.Framed())
	if a.Size < moldcast.LengthSize {
		a.Count = 0
	}
	return a.Count > 0
}
