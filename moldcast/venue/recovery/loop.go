package recovery

import (
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// CME's snapshot and definition loops. See: schema Mdp3 1.13. Each round of these has one packet
// and one invented future, because some handlers never start with a loop of no instruments.

const (
	cmePriceBook, cmeOrderBook, cmeFuture = 52, 53, 54
	cmeLoopSchema, cmeLoopVersion         = 1, 13

	cmeSecurityID = 1
	cmeSymbol     = "MOLDTAPE"
	cmeOpen       = 17 // a trading status
	cmeNullPrice  = math.MaxInt64
)

// CMEEmptySnapshot returns a round of the snapshot loop. It includes the incremental packets
// up to last, whose time is t.
func CMEEmptySnapshot(last uint32, t moldcast.Stamp) []byte {
	prices := cmeBookBlock(59, last)
	le.PutUint64(prices[16:], uint64(t)) // of the last event
	le.PutUint64(prices[24:], uint64(t)) // of the definition
	le.PutUint16(prices[32:], uint16(t/moldcast.Stamp(24*time.Hour)))
	prices[34] = cmeOpen
	le.PutUint64(prices[35:], cmeNullPrice) // the high limit
	le.PutUint64(prices[43:], cmeNullPrice) // the low limit
	le.PutUint64(prices[51:], cmeNullPrice) // the largest variation

	orders := cmeBookBlock(28, last)
	le.PutUint32(orders[12:], 1) // chunks
	le.PutUint32(orders[16:], 1) // this chunk
	le.PutUint64(orders[20:], uint64(t))

	packet := appendCMEHeader(nil, 1, t)
	packet = appendCMEMessage(packet, cmeTemplate{cmePriceBook, cmeLoopSchema, cmeLoopVersion}, prices, []byte{22, 0, 0})
	return appendCMEMessage(packet, cmeTemplate{cmeOrderBook, cmeLoopSchema, cmeLoopVersion}, orders, []byte{29, 0, 0})
}

func cmeBookBlock(size int, last uint32) []byte {
	block := make([]byte, size)
	le.PutUint32(block, last)
	le.PutUint32(block[4:], 1) // instruments in the loop
	le.PutUint32(block[8:], cmeSecurityID)
	return block
}

// CMEDefinition returns a round of the definition loop of a channel.
func CMEDefinition(channel uint32, t moldcast.Stamp) []byte {
	block := make([]byte, 224)
	le.PutUint32(block[1:], 1) // definitions in the loop
	block[5] = 'A'             // It is added.
	le.PutUint64(block[6:], uint64(t))
	block[14] = cmeOpen
	le.PutUint16(block[15:], uint16(channel))
	copy(block[35:], cmeSymbol)
	le.PutUint32(block[55:], cmeSecurityID)
	emptyGroups := []byte{9, 0, 0, 4, 0, 0, 4, 0, 0, 5, 0, 0}
	return appendCMEMessage(appendCMEHeader(nil, 1, t), cmeTemplate{cmeFuture, cmeLoopSchema, cmeLoopVersion}, block, emptyGroups)
}
