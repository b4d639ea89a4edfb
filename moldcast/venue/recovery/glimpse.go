package recovery

import (
	"encoding/binary"
	"fmt"

	"github.com/moldtape/moldtape/moldcast/venue/book"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// This file encodes books as a snapshot of GLIMPSE, Nasdaq's service for handlers that join late. A snapshot consists of
// ordinary ITCH messages: the system events, the directory, the state of each symbol, and an Add Order for each open order.
// A last message G has the sequence number at which the handler continues in the live feed.
//
// See: GLIMPSE 5.0, sections 1 to 1.8. Package soup has its login and its frames. All integers are big-endian.

// itchDirectory is the type of Stock Directory, the message that introduces a symbol.
const itchDirectory = 'R'

var be = binary.BigEndian

// SplitSoup cuts a stream of SoupBinTCP into frames.
func SplitSoup(data []byte, atEOF bool) (int, []byte, error) {
	if len(data) < 2 {
		return frame(data, 2, atEOF)
	}
	return frame(data, 2+int(be.Uint16(data)), atEOF)
}

// Glimpse passes each message of a snapshot to emit, which must not keep it. The image has all books as of one sequence
// number, and the notices of a symbol are the newest recorded messages that describe it.
func Glimpse(image *book.Image, emit func(message []byte)) {
	for _, event := range image.Events {
		emit(event)
	}
	var others [][]byte // They follow the whole directory.
	for _, symbol := range image.Symbols {
		for _, notice := range symbol.Notices {
			if notice[0] == itchDirectory {
				emit(notice)
			} else {
				others = append(others, notice)
			}
		}
	}
	for _, notice := range others {
		emit(notice)
	}
	var m []byte
	for i := range image.Orders {
		order := &image.Orders[i]
		m = appendITCHOrder(m[:0], order, &image.Symbols[order.Symbol])
		emit(m)
	}
	emit(fmt.Appendf(nil, "G%20d", uint64(image.Next)))
}

// appendITCHOrder appends an Add Order: of type A, or F if the order names its firm.
func appendITCHOrder(dst []byte, o *book.Order, symbol *book.Symbol) []byte {
	start := len(dst)
	dst = append(dst, 'A')
	dst = be.AppendUint16(dst, uint16(symbol.Key)) // the stock locate
	dst = append(dst, make([]byte, 2+6)...)        // the tracking number and the time
	fields.PutITCHTime(dst[start:], timeOfDay(o.Time))
	dst = be.AppendUint64(dst, o.ID)
	dst = append(dst, sideCodes[o.Side])
	dst = be.AppendUint32(dst, o.Size)
	dst = appendText(dst, symbol.Name, 8, ' ')
	dst = be.AppendUint32(dst, uint32(o.Price/priceUnit))
	if firm := firmOf(o); firm != "" {
		dst[start] = 'F'
		dst = appendText(dst, firm, 4, ' ')
	}
	return dst
}
