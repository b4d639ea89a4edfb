package books

import (
	"cmp"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// This file lets a Reader begin in the middle of a feed whose messages do not carry their full time.
//
// At Cboe and NYSE, a message has only an offset within a second, and an earlier message has announced that second. At CME,
// some messages have no time, and belong to an event that an earlier packet has begun. So a decoder must first be shown
// some of the messages before its start.
//
// rec.view has the stored messages, and its cursors skip holes (NextHeld). rec.cfg is the configuration from which each decoder
// of the recording is made, and calibrate completes it. A decoder NeedsHistory until it has seen a second or the end of an event.

// These say over how many messages a decoder searches for the second or the event.
const (
	nearEvent  = 1 << 4  // the first attempt at CME
	nearSecond = 1 << 10 // the first attempt elsewhere
	farSecond  = 1 << 22 // the limit, which is more than a channel sends in a second
)

// calibrate reads up to the first message whose second is known, and keeps what that shows about the venue's clock compared
// with the times of the packets. The messages before it get their times from that comparison.
func (rec *Recording) calibrate() {
	rec.cfg = rec.readToSecond(0).Config()
	// After missing messages, the decoder must estimate the second from a packet's time, and the next announced second
	// bounds that estimate. NYSE needs no such bound, because its packets carry a send time, which is the same on each
	// line.
	if rec.cfg.Protocol == fields.PITCH {
		rec.cfg.NextSecond = func(q moldcast.Seq) moldcast.Stamp { return cmp.Or(rec.readToSecond(q).Second(), store.Forever) }
	}
}

// readToSecond returns a decoder that has read from q to the first message whose second is known.
func (rec *Recording) readToSecond(q moldcast.Seq) *book.Decoder {
	d := book.NewDecoder(rec.cfg)
	c := rec.view.Scan(q)
	for left := farSecond; d.NeedsHistory() && left > 0; {
		p, err := c.NextHeld()
		if err != nil {
			break // A reader reports the error.
		}
		decodeBelow(d, &p, p.Range().Next)
		left -= p.Msgs.Len()
	}
	return d
}

// decoderAt returns a decoder for the messages from q on. It goes back eight times as far in each attempt, until the
// decoder has seen what it needs.
func (rec *Recording) decoderAt(q moldcast.Seq) *book.Decoder {
	d := book.NewDecoder(rec.cfg)
	back := moldcast.Seq(nearSecond)
	if rec.cfg.IsCME() {
		back = nearEvent
	}
	for ; d.NeedsHistory() && back <= farSecond; back *= 8 {
		d = book.NewDecoder(rec.cfg)
		// The scan begins back messages before q, but not below message 1.
		for c := rec.view.Scan(q - min(back, q-1)); c.Seq() < q; {
			p, err := c.NextHeld()
			if err != nil {
				break // Without the second, the decoder estimates it.
			}
			decodeBelow(d, &p, q)
		}
	}
	return d
}

// decodeBelow decodes the messages of a packet that are below end, only for their effect on the decoder.
func decodeBelow(d *book.Decoder, p *moldcast.Piece, end moldcast.Seq) {
	var m book.Message
	msgs := p.Msgs
	for seq := p.First; seq < min(end, p.Range().Next); seq++ {
		d.Decode(&m, msgs.Next(), seq, p)
		for !m.IsLast() {
			d.DecodeMore(&m)
		}
	}
}
