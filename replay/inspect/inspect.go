// Package inspect looks into the messages of a recording. It prints them, finds their
// bursts, and compares the venue's clock with their arrival times.
package inspect

import (
	"io"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/feed"
	"github.com/moldtape/moldtape/moldcast/fields"
	"github.com/moldtape/moldtape/store"
)

// samplePlaces is the number of places at which a recording is sampled. Each costs a block.
const samplePlaces = 3

// A sample has some packets from the beginning, the middle and the end of a recording.
type sample [samplePlaces][]moldcast.Piece

func sampleOf(v *store.View) (s sample, err error) {
	first, head := v.Bounds()
	length := moldcast.Range{First: first, Next: head}.Len()
	step := moldcast.Seq(length-min(length, fields.SampleSize)) / (samplePlaces - 1)
	for i := range s {
		c := v.Cursor(first + moldcast.Seq(i)*step)
		for messages := 0; messages < fields.SampleSize; {
			p, err := c.NextHeld()
			if err == io.EOF {
				break
			} else if err != nil {
				return s, err
			}
			s[i] = append(s[i], p)
			messages += p.Msgs.Len()
		}
	}
	return s, nil
}

// protocol returns nil if package fields has no table for the messages.
func (s sample) protocol(f moldcast.Feed) *fields.Protocol {
	var messages [][]byte
	for _, pieces := range s {
		for _, p := range pieces {
			if id, isIEX := feed.IEXProtocolID(f, p.Header); isIEX && id != 0 {
				return fields.OfIEX(id)
			}
			for p.Msgs.Len() > 0 {
				messages = append(messages, p.Msgs.Next())
			}
		}
	}
	if f.Name == moldcast.DefaultFeed && fields.AreITCH(messages) {
		return fields.ITCH
	}
	return nil
}
