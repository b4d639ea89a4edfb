package conformance

import (
	"math/rand/v2"
	"slices"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
	"github.com/moldtape/moldtape/replay/books"
	"github.com/moldtape/moldtape/store"
)

// This file generates the price levels of CME for a conformance test without a recording.
//
// See: CME's schema Mdp3 1.9, template 46 (MDIncrementalRefreshBook).

const (
	firstBusyID, busyInstruments = 101, 4
	firstQuietID                 = 1001
)

// The values of MDUpdateAction.
const (
	insertLevel = iota
	changeLevel
	deleteLevel
)

// A bookSide is the bids (0) or the offers (1) of an instrument.
type bookSide struct{ id, side int }

// A levelUpdate is one entry of a message.
type levelUpdate struct {
	bookSide
	action   byte
	index    int // of the level, from 0
	distance int // from the middle price, in ticks
}

// A levelFlow is a channel whose packets have two updates each. One changes a busy instrument at random.
//
// A test may see only the final books, and later updates soon overwrite a fault in a busy book. So the other update gives a
// quiet instrument a new best level. Once its book is nearly full, that instrument never changes again, and the next one follows.
// So the final books show if a handler skips or repeats any packet.
type levelFlow struct {
	random    *rand.Rand
	rptSeqs   map[int]uint32     // by instrument: the number of its last update
	distances map[bookSide][]int // of the levels of the busy instruments, the best one first
}

func newLevelFlow(seed uint64) *levelFlow {
	return &levelFlow{random: rand.New(rand.NewPCG(seed, 0)), rptSeqs: map[int]uint32{}, distances: map[bookSide][]int{}}
}

// packet returns the packet q, which is one whole event. It must be called for each number in turn, from 1 on.
func (f *levelFlow) packet(q moldcast.Seq, at moldcast.Stamp) []byte {
	b := le.AppendUint64(le.AppendUint32(nil, uint32(q)), uint64(at))
	b = append(b, 96, 0, 11, 0, 46, 0, 1, 0, 9, 0) // size, block length, template, schema, version
	b = le.AppendUint64(b, uint64(at))
	b = append(b, 0x80, 0, 0, 32, 0, 2) // end of event, padding, and a group with two entries
	b = f.appendEntry(b, f.busyUpdate())
	b = f.appendEntry(b, quietUpdate(int(q-1)))
	return append(b, 24, 0, 0, 0, 0, 0, 0, 0) // an empty group of orders
}

// quietUpdate returns the update with the index n.
func quietUpdate(n int) levelUpdate {
	const perSide = mdp.UsualDepth - 1 // A side keeps room for one more level, or a repeated one could vanish at its end.
	fullSides, levels := n/perSide, n%perSide
	return levelUpdate{bookSide: bookSide{firstQuietID + fullSides/2, fullSides % 2}, action: insertLevel, distance: perSide - levels}
}

// busyUpdate uses only as many prices as a side has levels, so that no level is pushed out of sight.
func (f *levelFlow) busyUpdate() levelUpdate {
	side := bookSide{firstBusyID + f.random.IntN(busyInstruments), f.random.IntN(2)}
	distance := 1 + f.random.IntN(mdp.UsualDepth)
	index, exists := slices.BinarySearch(f.distances[side], distance)
	u := levelUpdate{bookSide: side, action: changeLevel, index: index, distance: distance}
	switch {
	case !exists:
		u.action = insertLevel
		f.distances[side] = slices.Insert(f.distances[side], index, distance)
	case f.random.IntN(3) == 0:
		u.action = deleteLevel
		f.distances[side] = slices.Delete(f.distances[side], index, index+1)
	}
	return u
}

func (f *levelFlow) appendEntry(b []byte, u levelUpdate) []byte {
	const middle, tick int64 = 5000e9, 25e7 // in billionths
	sign := int64(2*u.side - 1)
	f.rptSeqs[u.id]++
	b = le.AppendUint64(b, uint64(middle+sign*tick*int64(u.distance)))
	b = le.AppendUint32(b, 1+f.random.Uint32N(99)) // the size
	b = le.AppendUint32(b, uint32(u.id))
	b = le.AppendUint32(b, f.rptSeqs[u.id])
	b = le.AppendUint32(b, 1) // the number of orders
	return append(b, byte(1+u.index), u.action, mdp.Sides[u.side], 0, 0, 0, 0, 0)
}

// levelFlowSchema describes the packets of a levelFlow, so that their snapshot loop needs no file from the venue.
const levelFlowSchema = `<messageSchema id="1" version="9">
  <types>
    <composite name="messageHeader">
      <type name="blockLength" primitiveType="uint16"/><type name="templateId" primitiveType="uint16"/>
      <type name="schemaId" primitiveType="uint16"/><type name="version" primitiveType="uint16"/>
    </composite>
    <composite name="groupSizeEncoding">
      <type name="blockLength" primitiveType="uint16"/><type name="numInGroup" primitiveType="uint8"/>
    </composite>
    <composite name="price">
      <type name="mantissa" primitiveType="int64"/><type name="exponent" primitiveType="int8" presence="constant">-9</type>
    </composite>
  </types>
  <message name="MDIncrementalRefreshBook46" id="46">
    <field name="TransactTime" type="uint64"/><field name="MatchEventIndicator" type="uint8"/>
    <group name="NoMDEntries">
      <field name="MDEntryPx" type="price"/><field name="MDEntrySize" type="int32"/><field name="SecurityID" type="int32"/>
      <field name="RptSeq" type="uint32"/><field name="NumberOfOrders" type="int32"/><field name="MDPriceLevel" type="uint8"/>
      <field name="MDUpdateAction" type="uint8"/><field name="MDEntryType" type="char"/>
    </group>
  </message>
</messageSchema>`

func levelFlowSettings(*store.View) (books.Settings, error) {
	schema, err := fields.ParseSchema([]byte(levelFlowSchema))
	return books.Settings{Schemas: []*fields.Schema{schema}, Depth: mdp.UsualDepth}, err
}
