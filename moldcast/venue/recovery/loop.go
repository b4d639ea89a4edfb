package recovery

import (
	"bytes"
	"cmp"
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
)

// This file encodes books as CME's snapshot and definition loops. CME answers no request for a snapshot. It repeats all
// books on one multicast group and all instrument definitions on another, and a handler that joins late reads one round of
// each. The messages are written at fixed offsets, in the templates of the recording's version.
//
// See: the schemas Mdp3 1.6, 1.8 and 1.13. Version 9 has new templates with the same offsets, whose prices have 9 decimals
// instead of 7.

// cmeLoopTemplates has the ids of the templates (types of messages) in one version of the schema.
type cmeLoopTemplates struct {
	priceBook, orderBook, future uint16
	futureSize                   int   // of the fixed fields of a future's definition
	priceUnit                    int64 // in billionths
}

const (
	cmeLoopSchema   = 1
	cmeOrdersSince  = 7    // the first version with books by order
	cmeLoopDatagram = 1420 // the most bytes of a packet
	cmeNullPrice    = math.MaxInt64
)

// CMEPlaceholder returns a made-up instrument for a loop whose books cannot be built. Some handlers never start with a loop
// of no instruments.
func CMEPlaceholder() mdp.Snapshot {
	s := mdp.Snapshot{Definition: mdp.Undefined(1, 0), Status: mdp.ReadyToTrade, IsWhole: true}
	s.Symbol = "MOLDTAPE"
	return s
}

// A CMERound is one round of the loops of a channel.
type CMERound struct {
	Version     uint16 // of the recording's schema
	Channel     uint32
	Last        uint32         // the last incremental packet that the books include
	Time        moldcast.Stamp // of that packet
	Instruments []mdp.Snapshot
}

func (r *CMERound) templates() cmeLoopTemplates {
	if r.Version < 9 {
		return cmeLoopTemplates{priceBook: 38, orderBook: 44, future: 27, futureSize: 216, priceUnit: 100}
	}
	return cmeLoopTemplates{priceBook: 52, orderBook: 53, future: 54, futureSize: 224, priceUnit: 1}
}

// Prices returns the packets with the price books. They leave out the unknown levels.
func (r *CMERound) Prices() [][]byte { return r.packets(r.priceBook) }

// Orders is Prices with an empty book of single orders after each price book. A handler of single orders needs both to start,
// but a handler of prices may fail on the book of orders.
func (r *CMERound) Orders() [][]byte {
	if r.Version < cmeOrdersSince {
		return r.Prices()
	}
	return r.packets(func(s *mdp.Snapshot) []byte { return append(r.priceBook(s), r.orderBook(s)...) })
}

// Definitions returns the packets of the definition loop.
func (r *CMERound) Definitions() [][]byte { return r.packets(r.definition) }

// packets encodes each instrument, and fills packets that are numbered from 1. No instrument is split over two.
func (r *CMERound) packets(encode func(*mdp.Snapshot) []byte) (packets [][]byte) {
	for i := range r.Instruments {
		messages := encode(&r.Instruments[i])
		if i == 0 || len(packets[len(packets)-1])+len(messages) > cmeLoopDatagram {
			packets = append(packets, appendCMEHeader(nil, uint32(len(packets)+1), r.Time))
		}
		last := &packets[len(packets)-1]
		*last = append(*last, messages...)
	}
	return packets
}

func (r *CMERound) message(template uint16, block, groups []byte) []byte {
	return appendCMEMessage(nil, cmeTemplate{template, cmeLoopSchema, r.Version}, block, groups)
}

// bookBlock returns a block with the three fields that begin both kinds of snapshot: Last, the number of instruments, and
// the id.
func (r *CMERound) bookBlock(size int, s *mdp.Snapshot) []byte {
	block := make([]byte, size)
	le.PutUint32(block, r.Last)
	le.PutUint32(block[4:], uint32(len(r.Instruments)))
	le.PutUint32(block[8:], uint32(s.ID))
	return block
}

func (r *CMERound) priceBook(s *mdp.Snapshot) []byte {
	block := r.bookBlock(59, s)
	le.PutUint32(block[12:], s.RptSeq) // the number of the instrument's last update
	le.PutUint64(block[16:], r.eventTime(s))
	le.PutUint64(block[24:], r.eventTime(s)) // stands in for the time of the definition
	le.PutUint16(block[32:], cmeTradeDate(r.Time))
	block[34] = cmeStatus(s)
	le.PutUint64(block[35:], cmeNullPrice) // the high limit
	le.PutUint64(block[43:], cmeNullPrice) // the low limit
	le.PutUint64(block[51:], cmeNullPrice) // the largest variation

	group := []byte{22, 0, 0} // its header: the width of an entry as a u16, and their count
	for side, list := range s.Lists {
		for i, level := range list {
			if level.Size > 0 && level.Size < math.MaxInt32 { // 0 is an empty or unknown level, and MaxInt32 is null on the wire.
				group[2]++
				group = r.appendLevel(group, level, byte(i+1), mdp.Sides[side])
			}
		}
	}
	return r.message(r.templates().priceBook, block, group)
}

func (r *CMERound) appendLevel(dst []byte, level mdp.Level, number, entryType byte) []byte {
	dst = le.AppendUint64(dst, uint64(level.Price/r.templates().priceUnit))
	dst = le.AppendUint32(dst, uint32(level.Size))
	dst = le.AppendUint32(dst, uint32(cmp.Or(level.Orders, math.MaxInt32))) // null if they are not counted
	return append(dst, number, 0xFF, 0xFF, 0xFF, 0x80, entryType)           // The date and both flags of a settlement are null.
}

func (r *CMERound) orderBook(s *mdp.Snapshot) []byte {
	block := r.bookBlock(28, s)
	le.PutUint32(block[12:], 1) // chunks
	le.PutUint32(block[16:], 1) // this chunk
	le.PutUint64(block[20:], r.eventTime(s))
	return r.message(r.templates().orderBook, block, []byte{29, 0, 0}) // a group without entries, each of which would have 29 bytes
}

func (r *CMERound) eventTime(s *mdp.Snapshot) uint64 { return uint64(cmp.Or(s.Time, r.Time)) }

// cmeStatus returns the trading status, or the null value if it is unknown.
func cmeStatus(s *mdp.Snapshot) byte { return cmp.Or(s.Status, math.MaxUint8) }

// cmeTradeDate returns days since 1970. The next date begins at 17:00 in New York.
func cmeTradeDate(t moldcast.Stamp) uint16 {
	const day, ahead = 24 * 60 * 60, 7 * time.Hour
	local := t.Time().Add(ahead).In(fields.NewYork())
	_, offset := local.Zone()
	return uint16((local.Unix() + int64(offset)) / day)
}

// definition returns the recorded definition of an instrument, or a made-up one, with the number of definitions in this
// round.
func (r *CMERound) definition(s *mdp.Snapshot) []byte {
	const totalAt = cmeMessageHeader + 1 // in each template
	message := bytes.Clone(s.Message)
	if len(message) < totalAt+4 { // No usable definition was recorded.
		message = r.future(s)
	}
	le.PutUint32(message[totalAt:], uint32(len(r.Instruments)))
	return message
}

// future stands for a definition that was not recorded. It has only what a book needs.
func (r *CMERound) future(s *mdp.Snapshot) []byte {
	t := r.templates()
	block := make([]byte, t.futureSize)
	block[5] = 'A' // the action "add"
	le.PutUint64(block[6:], uint64(r.Time))
	block[14] = cmeStatus(s)
	le.PutUint16(block[15:], uint16(r.Channel))
	copy(block[35:], s.Symbol)
	le.PutUint32(block[55:], uint32(s.ID))
	le.PutUint64(block[99:], uint64(s.DisplayFactor/t.priceUnit))
	groups := []byte{
		9, 0, 0, // events
		4, 0, 2, 'G', 'B', 'X', byte(s.Depth), 'G', 'B', 'I', byte(s.ImpliedDepth), // the depths of the direct and the implied levels
		4, 0, 0, // attributes
		5, 0, 0, // lot types
	}
	return r.message(t.future, block, groups)
}
