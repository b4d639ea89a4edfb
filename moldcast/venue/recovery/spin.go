package recovery

import (
	"time"

	"github.com/moldtape/moldtape/moldcast/venue/book"
)

// This file encodes books as a spin, Cboe's snapshot for handlers that join late. The Spin Server regularly offers an image
// (the books as of one sequence number) over TCP, and the client requests one. The spin has the status of each symbol, an
// Add Order for each open order, and Spin Finished.
//
// See: Cboe US Equities/Options Multicast Depth of Book 2.41.66, pages 12 to 15 and 61 to 70. The frames and the login are
// those of the Gap Request Proxy in cboe.go.

// The types of a CboeSpinRequest.
const (
	CboeOrders      = 0x81
	CboeDefinitions = 0x84 // of options
)

const (
	// The types of messages. That of a response is one above that of its request.
	cboeImageAvailable, cboeSpinFinished, cboeDefinitionsFinished = 0x80, 0x83, 0x86
	cboeSpinResponse, cboeDefinitionResponse                      = CboeOrders + 1, CboeDefinitions + 1
	cboeTime, cboeAddLong, cboeAddExpanded                        = 0x20, 0x21, 0x2F

	cboeNumberSize = 6    // of a message with only its length, its type and a u32
	cboeDisplayed  = 1    // a flag of an order
	cboeMaxBlock   = 1400 // the most bytes of a frame; one known client fails at 1,500
)

// CboeSpinning refuses a CboeSpinRequest while another spin is running.
const CboeSpinning CboeStatus = 'S'

// CboeSpinRequest requests the image that ends with the message Last, or the definitions.
type CboeSpinRequest struct {
	Type byte
	Last uint32
}

// Append implements Message.
func (m CboeSpinRequest) Append(dst []byte) []byte {
	return le.AppendUint32(beginCboe(dst, m.Type), m.Last)
}

// AppendResponse appends the frame that accepts or refuses m. The count is that of the orders that follow.
func (m CboeSpinRequest) AppendResponse(dst []byte, count int, status CboeStatus) []byte {
	dst = le.AppendUint32(beginCboe(dst, m.Type+1), m.Last)
	dst = le.AppendUint32(dst, uint32(count))
	return append(dst, byte(status))
}

// AppendImageAvailable appends the frame that offers the image up to the message last.
func AppendImageAvailable(dst []byte, last uint32) []byte {
	return le.AppendUint32(beginCboe(dst, cboeImageAvailable), last)
}

// AppendNoDefinitions appends the whole answer to a request for definitions. Equities have none.
func AppendNoDefinitions(dst []byte) []byte {
	dst = CboeSpinRequest{Type: CboeDefinitions}.AppendResponse(dst, 0, CboeAccepted)
	return beginCboe(dst, cboeDefinitionsFinished)
}

// Spin passes each frame of a spin to emit, which must not keep it. The first is the response.
func Spin(image *book.Image, emit func(frame []byte)) {
	last := LastOnWire(image.Next)
	block := CboeSpinRequest{CboeOrders, last}.AppendResponse(nil, len(image.Orders), CboeAccepted)
	emit(block)
	s := spinWriter{second: -1} // No Time message was written yet.
	s.blocks.room = cboeMaxBlock - cboeHeader
	s.blocks.emit = func(count byte, body []byte) {
		block = appendCboeHeader(block[:0], count, len(body))
		block = append(block, body...)
		emit(block)
	}
	for _, symbol := range image.Symbols {
		for _, notice := range symbol.Notices { // the recorded messages with its status
			s.blocks.add(notice)
		}
	}
	for i := range image.Orders {
		order := &image.Orders[i]
		s.addOrder(order, &image.Symbols[order.Symbol])
	}
	if image.Time != 0 { // The feed's next messages count from this second.
		s.setSecond(timeOfDay(image.Time))
	}
	s.blocks.add(le.AppendUint32([]byte{cboeNumberSize, cboeSpinFinished}, last))
	s.blocks.flush()
}

// A spinWriter packs the orders of a spin. An order has only nanoseconds, so a Time message precedes it if its second
// differs from the last one.
type spinWriter struct {
	blocks  packer
	second  time.Duration // of the last Time, since midnight
	message []byte
}

func (s *spinWriter) setSecond(t time.Duration) {
	if t.Truncate(time.Second) == s.second {
		return
	}
	s.second = t.Truncate(time.Second)
	s.blocks.add(le.AppendUint32([]byte{cboeNumberSize, cboeTime}, uint32(t/time.Second)))
}

func (s *spinWriter) addOrder(o *book.Order, symbol *book.Symbol) {
	s.setSecond(timeOfDay(o.Time))
	s.message = appendCboeOrder(s.message[:0], o, symbol)
	s.blocks.add(s.message)
}

// appendCboeOrder appends an Add Order, which counts from the second of o.Time.
func appendCboeOrder(dst []byte, o *book.Order, symbol *book.Symbol) []byte {
	firm := firmOf(o)
	layout := cboeLongOrder
	if firm != "" || len(symbol.Name) > layout.symbolSize {
		layout = cboeExpandedOrder
	}
	start := len(dst)
	dst = append(dst, 0, layout.kind)
	dst = le.AppendUint32(dst, uint32(o.Time%second))
	dst = le.AppendUint64(dst, o.ID)
	dst = append(dst, sideCodes[o.Side])
	dst = le.AppendUint32(dst, o.Size)
	dst = appendText(dst, symbol.Name, layout.symbolSize, ' ')
	dst = le.AppendUint64(dst, uint64(o.Price/priceUnit))
	dst = append(dst, cboeDisplayed)
	dst = appendText(dst, firm, layout.firmSize, ' ')
	dst[start] = byte(len(dst) - start)
	return dst
}

// A cboeOrderLayout is a form of Add Order. Only the expanded one has room for a firm or a long symbol.
type cboeOrderLayout struct {
	kind                 byte
	symbolSize, firmSize int
}

var (
	cboeLongOrder     = cboeOrderLayout{kind: cboeAddLong, symbolSize: 6}
	cboeExpandedOrder = cboeOrderLayout{kind: cboeAddExpanded, symbolSize: 8, firmSize: 5} // The fifth byte is the customer indicator.
)
