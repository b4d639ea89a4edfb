package recovery

import (
	"strings"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// priceUnit is the price of 1 in ITCH and in the long messages of PITCH.
const priceUnit = book.Dollar / 10_000

const second = moldcast.Stamp(time.Second)

var sideCodes = [...]byte{book.Bid: 'B', book.Ask: 'S'}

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

// firmOf returns "" for an anonymous order.
func firmOf(o *book.Order) string { return strings.TrimRight(string(o.Firm[:]), "\x00") }

// A packer fills the bodies of packets with messages.
type packer struct {
	room int                           // in bytes; a longer message is alone in its packet
	emit func(count byte, body []byte) // must not keep the body

	count byte
	body  []byte
}

// add appends a message, and sets its length, which is the first byte at Cboe and NYSE. The length may be too high in a
// message that an image has kept, because the image drops the fields that a newer version has appended.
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
