package repair

import (
	"bytes"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/compare"
)

// neighbours are the messages with which the answers of a venue's server are compared. Its
// address may also send another channel or day, so each answer must repeat one of them.
type neighbours struct {
	stored *store.View
	bounds moldcast.Range // of the stored and the accepted messages

	// accepted holds those next to a missing message, because the filler stores them later.
	accepted map[moldcast.Seq][]byte
}

func neighboursIn(stored *store.View) *neighbours {
	n := &neighbours{stored: stored, accepted: map[moldcast.Seq][]byte{}}
	if held := stored.Coverage(); len(held) > 0 {
		n.bounds = moldcast.Range{First: held[0].First, Next: held[len(held)-1].Next}
	}
	return n
}

// accept adds a piece that has just been removed from missing.
func (n *neighbours) accept(p moldcast.Piece, missing *moldcast.Set) {
	r := p.Range()
	n.bounds = n.bounds.Span(r)
	isAtGap := func(q moldcast.Seq) bool { return missing.Contains(q-1) || missing.Contains(q+1) }
	for _, q := range [...]moldcast.Seq{r.First - 1, r.Next} {
		if !isAtGap(q) {
			delete(n.accepted, q)
		}
	}
	for q := r.First; q < r.Next; q++ {
		if message := p.Msgs.Next(); isAtGap(q) {
			n.accepted[q] = bytes.Clone(message)
		}
	}
}

// compare judges the packets of one answer together.
func (n *neighbours) compare(answers []arbiter.Answer) (arbiter.Match, error) {
	var same, different int
	for _, p := range answers {
		c, err := compare.Messages(n.stored, p.First, p.Msgs, true)
		if err != nil {
			return arbiter.Unknown, err
		}
		same += c.Same
		different += c.Different
		for q := p.First; p.Msgs.Len() > 0; q++ {
			theirs := p.Msgs.Next()
			ours, isAccepted := n.accepted[q]
			if isAccepted && bytes.Equal(ours, theirs) {
				same++
			} else if isAccepted {
				different++
			}
		}
	}
	return arbiter.MatchOf(same, different), nil
}
