package recovery

import (
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// This file has what the encoders of snapshots share: glimpse.go for Nasdaq, spin.go for Cboe and refresh.go for NYSE. Each
// turns an image, which has all order books as of one sequence number, into the messages of its venue.

// priceUnit is what the number 1 means in a price of Nasdaq's ITCH, and in the long messages of Cboe's PITCH.
const priceUnit = book.Dollar / 10_000

const second = moldcast.Stamp(time.Second)

var sideCodes = [...]byte{book.Bid: 'B', book.Ask: 'S'}

// AppendOrder appends the message with which the live feed adds an open order. The protocol must show single orders.
func AppendOrder(dst []byte, p *fields.Protocol, o *book.Order, symbol *book.Symbol) []byte {
	return orderEncoders[p](dst, o, symbol)
}

var orderEncoders = map[*fields.Protocol]func([]byte, *book.Order, *book.Symbol) []byte{
	fields.ITCH: appendITCHOrder, fields.PITCH: appendCboeOrder, fields.Pillar: appendNYSEOrder,
	fields.XDP: appendNYSEOrder, fields.DEEPPlus: appendIEXOrder,
}

// appendIEXOrder appends an Add Order of DEEP+ 1.04.
func appendIEXOrder(dst []byte, o *book.Order, symbol *book.Symbol) []byte {
	dst = append(dst, 'a', [...]byte{book.Bid: '8', book.Ask: '5'}[o.Side])
	dst = le.AppendUint64(dst, uint64(o.Time))
	dst = appendText(dst, symbol.Name, 8, ' ')
	dst = le.AppendUint64(dst, o.ID)
	dst = le.AppendUint32(dst, o.Size)
	return le.AppendUint64(dst, uint64(o.Price/priceUnit))
}

// LastOnWire returns the 32-bit number of the message before next, or 0 if there is none.
func LastOnWire(next moldcast.Seq) uint32 {
	if next <= 1 {
		return 0
	}
	return uint32(feed.OnWire(next - 1))
}

// timeOfDay returns the local time in New York.
func timeOfDay(t moldcast.Stamp) time.Duration {
	local := t.Time().In(fields.NewYork())
	hours, minutes, seconds := local.Clock()
	return time.Duration((hours*60+minutes)*60+seconds)*time.Second + time.Duration(local.Nanosecond())
}

// firmOf returns the firm that has placed an order, or "" for an anonymous one.
func firmOf(o *book.Order) string { return strings.TrimRight(string(o.Firm[:]), "\x00") }

// A packer fills the bodies of packets with messages.
type packer struct {
	room int                           // in bytes; a longer message is alone in its packet
	emit func(count byte, body []byte) // must not keep the body

	count byte
	body  []byte
}

// add appends a message, and corrects its length, which is the first byte at Cboe and NYSE. An image keeps recorded messages
// without the fields that a newer version has appended, so the length within such a message may be too high.
func (p *packer) add(message []byte) {
	if len(p.body)+len(message) > p.room {
		p.flush()
	}
	p.body = append(p.body, byte(len(message)))
	p.body = append(p.body, message[1:]...)
	p.count++
}

func (p *packer) flush() {
	if p.count > 0 {
		p.emit(p.count, p.body)
	}
	p.count = 0
	p.body = p.body[:0]
}
