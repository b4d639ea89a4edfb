package recovery

import (
	"slices"

	"github.com/moldtape/moldtape/moldcast/venue/book"
)

// This file encodes books as a refresh, NYSE's snapshot for handlers that join late. A client sends its request to the
// request server, and the answer comes on a multicast refresh group. Each packet is about one symbol: a refresh header,
// then the symbol's mapping and status, then its open orders. A mapping request gets only the mappings from index to
// symbol.
//
// See: Pillar Equities Common Client Specification 2.4p, sections 5.1.3 to 5.1.9, and Integrated Feed 2.5g, section 8.

// The types of a NYSERefreshRequest.
const (
	NYSEMapping = 13
	NYSERefresh = 15
)

const (
	// The types of the messages in an answer, and the sizes of two.
	nyseSymbolMapping, nyseRefreshHeader, nyseOrderRefresh = 3, 35, 106
	nyseFullHeaderSize, nyseOrderRefreshSize               = 16, 43

	// The delivery flags, which give the place of a packet in its answer.
	nyseFlagOnly, nyseFlagFirst, nyseFlagPart, nyseFlagLast = 17, 18, 19, 20
)

// NYSERefreshRequest requests the state or the mapping of one symbol, or of all.
type NYSERefreshRequest struct {
	Type   uint16
	Symbol uint32      // its index; 0 means all
	Base   NYSERequest // the source ID and the channel, in the form in which the response repeats them; it has no range
}

// Append implements Message.
func (m NYSERefreshRequest) Append(dst []byte) []byte {
	end := len(dst) + nyseHeader + nyseSizes[m.Type]
	dst = m.Base.Header.begin(dst, nyseFlagOriginal, m.Type)
	dst = le.AppendUint32(dst, m.Symbol)
	dst = appendText(dst, m.Base.SourceID, nyseIDSize, 0)
	dst = append(dst, m.Base.Channel.Product, m.Base.Channel.Channel)
	return append(dst, make([]byte, end-len(dst))...) // A mapping request has one more field, which stays 0.
}

// flag returns the delivery flag of a packet in the answer to m. NYSE's document gives nyseFlagFirst and nyseFlagLast to all
// packets of the first and the last symbol. But one known client accepts each flag only once, so only the first and the last
// packet get them.
func (m NYSERefreshRequest) flag(isFirst, isLast bool) byte {
	isOneSymbol := m.Symbol != 0
	switch {
	case isOneSymbol && isFirst && isLast:
		return nyseFlagOnly
	case isOneSymbol:
		return nyseFlagPart
	case isLast:
		return nyseFlagLast
	case isFirst:
		return nyseFlagFirst
	}
	return nyseFlagPart
}

// A NYSEPacket is a packet of the refresh group that has no number yet.
type NYSEPacket struct {
	Flag, Count byte
	Messages    []byte
}

// Append appends the datagram.
func (p NYSEPacket) Append(dst []byte, h NYSEHeader) []byte {
	return append(h.append(dst, p.Flag, p.Count, len(p.Messages)), p.Messages...)
}

// A NYSERefresher answers requests from one image: all books as of one sequence number. The image has notices for each symbol,
// which are the recorded messages with its mapping and status.
type NYSERefresher struct {
	image  *book.Image
	orders [][]uint32 // for each symbol, indexes of image.Orders
	room   int        // for the messages of a packet
}

// NewNYSERefresher returns a NYSERefresher whose datagrams have at most size bytes.
func NewNYSERefresher(image *book.Image, size int) *NYSERefresher {
	orders := make([][]uint32, len(image.Symbols))
	for i := range image.Orders {
		symbol := image.Orders[i].Symbol
		orders[symbol] = append(orders[symbol], uint32(i))
	}
	return &NYSERefresher{image: image, orders: orders, room: size - nyseHeader - nyseFullHeaderSize}
}

// Answer passes each packet of the answer to emit. There is none if no symbol matches.
func (r *NYSERefresher) Answer(request NYSERefreshRequest, emit func(NYSEPacket)) {
	var symbols []int
	for i := range r.image.Symbols {
		if request.Symbol == 0 || request.Symbol == r.image.Symbols[i].Key {
			symbols = append(symbols, i)
		}
	}
	emitPart := func(packets []NYSEPacket, begins, ends bool) {
		for i, p := range packets {
			p.Flag = request.flag(begins && i == 0, ends && i == len(packets)-1)
			emit(p)
		}
	}
	if request.Type == NYSEMapping {
		const begins, ends = true, true // The mappings are the whole answer.
		emitPart(r.mappings(symbols), begins, ends)
		return
	}
	for i, symbol := range symbols {
		emitPart(r.refresh(symbol), i == 0, i == len(symbols)-1)
	}
}

// packer returns a packer, which fills one packet after the other with messages. It appends them to packets.
func (r *NYSERefresher) packer(packets *[]NYSEPacket) *packer {
	return &packer{room: r.room, emit: func(count byte, body []byte) {
		*packets = append(*packets, NYSEPacket{Count: count, Messages: slices.Clone(body)})
	}}
}

func (r *NYSERefresher) mappings(symbols []int) (packets []NYSEPacket) {
	p := r.packer(&packets)
	for _, symbol := range symbols {
		for _, notice := range r.image.Symbols[symbol].Notices {
			if le.Uint16(notice[2:]) == nyseSymbolMapping { // A message begins with its size and its type, of 2 bytes each.
				p.add(notice)
			}
		}
	}
	p.flush()
	return packets
}

// refresh returns the packets of one symbol. There is at least one.
func (r *NYSERefresher) refresh(index int) (packets []NYSEPacket) {
	symbol := &r.image.Symbols[index]
	p := r.packer(&packets)
	for _, notice := range symbol.Notices {
		p.add(notice)
	}
	var m []byte
	for _, order := range r.orders[index] {
		m = appendNYSERefreshOrder(m[:0], &r.image.Orders[order], symbol)
		p.add(m)
	}
	p.flush()
	if packets == nil {
		packets = []NYSEPacket{{}}
	}
	// Each packet begins with a refresh header, which says which packet of how many it is. The first header also has the last
	// sequence numbers that the image includes: of the feed, and of the symbol.
	numbers := le.AppendUint32(nil, LastOnWire(r.image.Next))
	numbers = le.AppendUint32(numbers, symbol.Number)
	for i := range packets {
		header := le.AppendUint16(nil, uint16(8+len(numbers))) // the size, which includes these four fields of 2 bytes
		header = le.AppendUint16(header, nyseRefreshHeader)
		header = le.AppendUint16(header, uint16(i+1))
		header = le.AppendUint16(header, uint16(len(packets)))
		packets[i].Messages = slices.Concat(header, numbers, packets[i].Messages)
		packets[i].Count++
		numbers = nil
	}
	return packets
}

func appendNYSERefreshOrder(dst []byte, o *book.Order, symbol *book.Symbol) []byte {
	dst = le.AppendUint16(dst, nyseOrderRefreshSize)
	dst = le.AppendUint16(dst, nyseOrderRefresh)
	dst = le.AppendUint32(dst, uint32(o.Time/second))
	return appendNYSEOrderFields(dst, o, symbol)
}

// appendNYSEOrder appends an Add Order of the live feed, which lacks the seconds.
func appendNYSEOrder(dst []byte, o *book.Order, symbol *book.Symbol) []byte {
	const size, addOrder = nyseOrderRefreshSize - 4, 100
	return appendNYSEOrderFields(le.AppendUint16(le.AppendUint16(dst, size), addOrder), o, symbol)
}

func appendNYSEOrderFields(dst []byte, o *book.Order, symbol *book.Symbol) []byte {
	dst = le.AppendUint32(dst, uint32(o.Time%second))
	dst = le.AppendUint32(dst, symbol.Key) // its index
	dst = le.AppendUint32(dst, o.Number)   // the symbol's sequence number
	dst = le.AppendUint64(dst, o.ID)
	dst = le.AppendUint32(dst, uint32(o.Price/symbol.Unit)) // in the symbol's own scale
	dst = le.AppendUint32(dst, o.Size)
	dst = append(dst, sideCodes[o.Side])
	dst = appendText(dst, firmOf(o), 5, ' ')
	return append(dst, 0) // reserved
}
