package capfile

import (
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A guess reads a flow with one of feed.FramingSpecs. Those are too lax to be chosen
// for an archive, so a survey only names the ones that fit.
type guess struct {
	framing feed.Framing
	next    moldcast.Seq // follows the last valid packet

	valid     int64
	numbered  int64 // valid packets that use sequence numbers
	continued int64 // those of them that begin at next
}

func newGuesses() (guesses []guess) {
	for _, framing := range feed.FramingSpecs {
		guesses = append(guesses, guess{framing: framing})
	}
	return guesses
}

func (g *guess) add(datagram []byte, p *feed.Packet) {
	if g.framing.Parse(datagram, p) != nil {
		return
	}
	g.valid++
	if p.Kind != moldcast.Data {
		return
	}
	g.numbered++
	if p.First == g.next {
		g.continued++
	}
	g.next = p.First + moldcast.Seq(p.Msgs.Len())
}

// Fits returns the framings of feed.FramingSpecs that can read a flow which is no stream.
// It omits those that accept nearly any datagram, unless no other one fits and their numbers count up.
func (f *Flow) Fits() []feed.Framing {
	var strict, lax []feed.Framing
	for _, g := range f.guesses {
		switch {
		case g.valid == 0, mostly(f.Datagrams-f.faulty-g.valid, g.valid):
		case !g.framing.Properties().AcceptsAny:
			strict = append(strict, g.framing)
		case 3*g.continued > g.numbered: // A mirror port may deliver each packet twice.
			lax = append(lax, g.framing)
		}
	}
	if len(strict) > 0 {
		return strict
	}
	return lax
}
