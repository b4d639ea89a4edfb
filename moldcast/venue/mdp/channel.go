package mdp

import (
	"bytes"
	"cmp"
	"encoding/gob"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
)

// MaxInstruments bounds the memory of a Channel.
const MaxInstruments = 1 << 18

// The errors of Apply. They continue the words "message N".
var (
	ErrUnknown   = errors.New("has a template that the schema lacks")
	errMalformed = errors.New("is not valid MDP 3.0")
	errFull      = fmt.Errorf("exceeds the limit of %d instruments", MaxInstruments)
)

// A Listener receives the effects of a message.
type Listener interface {
	// Changed is called at the end of an event, for each instrument whose book may have changed.
	Changed(*Instrument)
	// Traded is called at once.
	Traded(*Instrument, Trade)
	// Renamed is called when a definition changes Instrument.Name.
	Renamed(i *Instrument, former string)
	// Misfit is called when a message contradicts the known levels.
	Misfit(*Instrument)
}

// A Trade is the sum of the fills at one price in one event.
type Trade struct {
	Price     int64 // as in Level
	Size, ID  uint64
	Aggressor int64 // 1 buys, 2 sells, and 0 is none

	Cancels bool // It cancels the earlier trade with this ID.
	Stands  bool // It is a valid trade. An adjusted trade both cancels and stands.
}

// A Channel keeps the price levels of all instruments of one incremental feed of CME. It has one owner, who passes each
// message to Apply and reports missing ones with Lose. Changes reach the Listener only at the end of an event (one action
// of the matching engine), because the states within an event have never existed at the venue.
//
// A lost packet need not spoil every book. Each entry of a message has a RptSeq, which counts the entries of its
// instrument. After a loss, each book is in doubt until its next entry:
//
//	A has RptSeq 7, B has 20    a packet is lost
//	A gets RptSeq 8             A has missed nothing, and keeps its levels
//	B gets RptSeq 22            B's levels become unknown, until messages state them again
type Channel struct {
	state
	define   func(id int32) Definition // see NewChannel
	listener Listener
	byID     map[int32]*Instrument
	byName   map[string]*Instrument
}

// state is what Save stores.
type state struct {
	Instruments []*Instrument
	Pending     []int32 // the ids of the instruments that have changed in the current event
	IsInEvent   bool
	HasImplied  bool           // Some instrument has had an implied level: one that CME derives from orders in related instruments.
	Time        moldcast.Stamp // of the last event

	Losses int    // calls of Lose since the last reset; each instrument notes the count at its last entry
	Loss   string // describes the last one

	HasBegun   bool // A message was applied.
	JoinedLate bool // Messages were lost before the first one, and no reset has followed.

	Products map[Product]Status // the trading statuses that were stated for whole groups of instruments
	Statuses uint64             // counts the statuses, to give each its Order
	// LostStatus is the unknown status since the last loss. It overrides all earlier ones, because RptSeq does not show the
	// loss of a status.
	LostStatus Status
}

// NewChannel returns a Channel before packet 1. It calls define for an instrument whose first entry precedes its definition.
func NewChannel(define func(id int32) Definition, l Listener) *Channel {
	return &Channel{
		Products: map[Product]Status{}, define: define, listener: l, byID: map[int32]*Instrument{}, byName: map[string]*Instrument{},
	}
}

// Lose reports that messages are missing. Each book is then in doubt, until its RptSeq shows whether it lacks any.
func (c *Channel) Lose(reason string) {
	c.Losses++
	c.Loss = reason
	c.JoinedLate = c.JoinedLate || !c.HasBegun
	c.Statuses++
	c.LostStatus = Status{Order: c.Statuses}
	clear(c.Products)
}

// Apply applies the next message. After an error, the caller must call Lose.
func (c *Channel) Apply(m *Message) error {
	if len(c.Instruments) >= MaxInstruments || len(c.Products) >= MaxInstruments {
		return errFull
	}
	c.HasBegun = true
	c.Time = max(c.Time, m.Time)
	switch m.kind {
	case unknown:
		return ErrUnknown
	case malformed:
		return errMalformed
	case reset:
		c.reset()
	case definition:
		c.applyDefinition(m)
	case status:
		c.applyStatus(m)
	default:
		for entry := range slices.Chunk(m.entries, m.width) {
			c.applyEntry(m, entry)
		}
	}
	c.IsInEvent = m.LeavesEventOpen(c.IsInEvent)
	if !c.IsInEvent {
		c.endEvent(m)
	}
	return nil
}

func (c *Channel) endEvent(m *Message) {
	for _, id := range c.Pending {
		i := c.byID[id]
		i.IsPending = false
		if !i.isSorted() { // Within an event, the prices may be out of order.
			c.misfit(i, m)
		}
		c.listener.Changed(i)
	}
	c.Pending = c.Pending[:0]
}

func (c *Channel) markChanged(i *Instrument) {
	if !i.IsPending {
		i.IsPending = true
		c.Pending = append(c.Pending, i.ID)
	}
}

// misfit handles a message that contradicts the known levels, which can then no longer be trusted.
func (c *Channel) misfit(i *Instrument, m *Message) {
	i.distrust(fmt.Sprintf("message %d does not fit the book; its depth may not be %d", m.Seq, i.Depth))
	c.listener.Misfit(i)
}

// reset empties all books. The venue then sends them again, from RptSeq 1.
func (c *Channel) reset() {
	c.Losses = 0
	c.JoinedLate = false
	for _, i := range c.Instruments {
		i.BeforeGap = nil
		i.RptSeq = 0
		i.Losses = 0
		i.empty()
		c.markChanged(i)
	}
}

// instrument adds the instrument if it is new.
func (c *Channel) instrument(id int32, define func(int32) Definition) *Instrument {
	i := c.byID[id]
	if i == nil {
		i = &Instrument{Definition: define(id)}
		i.empty()
		c.Instruments = append(c.Instruments, i)
		c.name(i)
		c.markChanged(i)
	}
	return i
}

// name gives an instrument its symbol as its Name. If another one has that name, it gets its id instead.
func (c *Channel) name(i *Instrument) {
	delete(c.byName, i.Name)
	i.Name = i.Symbol
	if c.byName[i.Name] != nil {
		i.Name = nameOf(i.ID)
	}
	c.index(i)
}

// index makes an instrument known by its id, its name, and its id as a text.
func (c *Channel) index(i *Instrument) {
	c.byID[i.ID] = i
	c.byName[i.Name] = i
	c.byName[nameOf(i.ID)] = i
}

// Named returns the instrument with a name or a security id, or nil.
func (c *Channel) Named(name string) *Instrument { return c.byName[name] }

func (c *Channel) applyDefinition(m *Message) {
	d := m.Definition()
	i := c.instrument(d.ID, func(int32) Definition { return d })
	former := *i
	i.Definition = d
	i.HasOwnDefinition = true
	if i.Depth != former.Depth || i.ImpliedDepth != former.ImpliedDepth {
		i.distrust(fmt.Sprintf("message %d has changed the depth", m.Seq))
	}
	c.name(i)
	if i.Name != former.Name {
		c.listener.Renamed(i, former.Name)
	}
	i.Status = c.nextStatus(i.Status, m.int("MDSecurityTradingStatus"))
	c.markChanged(i)
}

func (c *Channel) applyEntry(m *Message, entry []byte) {
	f := &m.template.entry
	rptSeq := uint32(f.rptSeq.Int(entry))
	if rptSeq == 0 { // Entries about single orders have no RptSeq, and change no level.
		return
	}
	i := c.instrument(int32(f.id.Int(entry)), c.define)
	c.checkRptSeq(i, m, rptSeq)
	switch {
	case m.kind == levels:
		c.applyLevel(i, m, entry)
	case m.kind == trades && m.flags&resent == 0: // During its own recovery, the venue repeats old trades with the flag resent.
		action := f.action.Int(entry)
		price, _ := f.price.Billionths(entry)
		id := max(f.tradeID.Int(entry), f.formerTradeID.Int(entry)) // Older schemas name the field differently.
		c.listener.Traded(i, Trade{
			Price: price, Size: uint64(max(f.size.Int(entry), 0)), ID: uint64(id),
			Aggressor: f.aggressor.Int(entry), Cancels: action != actionNew, Stands: action != actionDelete,
		})
	}
}

// checkRptSeq applies the rule for late joins and losses: the levels stay known only if RptSeq rises by exactly 1.
func (c *Channel) checkRptSeq(i *Instrument, m *Message, rptSeq uint32) {
	followsLoss := i.Losses != c.Losses
	skips := rptSeq != i.RptSeq+1
	// The entries before the first one were sent before the recording began, unless only a hole can explain them.
	precedeRecording := i.RptSeq == 0 && (c.JoinedLate || !followsLoss)
	if skips && !precedeRecording {
		c.keepBeforeGap(i, rptSeq)
	}
	if precedeRecording && i.FirstRptSeq == 0 {
		i.FirstRptSeq = rptSeq
	}
	i.RptSeq = rptSeq - 1 // If this is the instrument's very first entry, markUnknown leaves its book known and empty.
	switch {
	case skips && followsLoss:
		i.markUnknown(c.Loss)
	case skips:
		i.markUnknown(fmt.Sprintf("message %d does not continue the instrument's RptSeq", m.Seq))
	}
	if skips || followsLoss {
		c.markChanged(i)
	}
	i.RptSeq = rptSeq
	i.FirstRptSeq = cmp.Or(i.FirstRptSeq, 1)
	i.Losses = c.Losses
	i.Time = c.Time
}

// keepBeforeGap saves the book of an instrument whose entries continue with rptSeq after a gap.
func (c *Channel) keepBeforeGap(i *Instrument, rptSeq uint32) {
	switch {
	case rptSeq <= i.RptSeq: // A reset was lost, so the earlier numbers now stand for other books.
		i.BeforeGap = new(State)
	case c.unknownLevels(i) == "":
		i.BeforeGap = new(i.State.clone())
	}
}

func (c *Channel) applyLevel(i *Instrument, m *Message, entry []byte) {
	const emptyBook = 'J'
	f := &m.template.entry
	c.markChanged(i)
	entryType := byte(f.side.Int(entry))
	if entryType == emptyBook {
		i.empty()
	}
	side := strings.IndexByte(Sides, entryType)
	if side < 0 { // The entry is not about a level.
		return
	}
	if side >= firstImplied {
		i.HasImplied = true
		c.HasImplied = true
	}
	var level Level
	if price, exists := f.price.Billionths(entry); exists {
		level = Level{Price: price, Size: uint64(max(f.size.Int(entry), 0)), Orders: int32(f.orders.Int(entry))}
	}
	if !i.Lists[side].apply(f.action.Int(entry), uint(f.level.Int(entry)-1), level) {
		c.misfit(i, m)
	}
}

// Fault returns why the levels of an instrument may differ from the venue's, or "".
func (c *Channel) Fault(i *Instrument) string {
	if i.Losses != c.Losses {
		return c.Loss
	}
	return c.unknownLevels(i)
}

// unknownLevels returns which levels of an instrument are unknown at its last entry and why, or "".
func (c *Channel) unknownLevels(i *Instrument) string {
	// Most instruments never get implied levels, so those would stay unknown for ever.
	usesImplied := i.HasImplied || i.MayBeImplied && c.HasImplied
	switch {
	case slices.ContainsFunc(i.Lists[:firstImplied], List.hasUnknown):
		return "some levels are unknown, because " + i.Cause
	case usesImplied && slices.ContainsFunc(i.Lists[firstImplied:], List.hasUnknown):
		return "only implied levels are unknown, because " + i.Cause
	}
	return ""
}

type saved struct {
	State   *state
	Schemas map[string]bool
}

// Save returns the state of the channel, which was read with these schemas.
func (c *Channel) Save(schemas map[string]bool) []byte {
	var b bytes.Buffer
	_ = gob.NewEncoder(&b).Encode(saved{&c.state, schemas}) // A buffer takes everything.
	return b.Bytes()
}

// Load restores the result of Save into a new Channel. It fails if that state was built with other schemas, or with other
// results of define.
func (c *Channel) Load(content []byte, schemas map[string]bool) (ok bool) {
	found := saved{State: &c.state}
	if err := gob.NewDecoder(bytes.NewReader(content)).Decode(&found); err != nil {
		return false
	}
	for _, i := range c.Instruments {
		if !i.HasOwnDefinition && i.Terms != c.define(i.ID).Terms {
			return false
		}
		c.index(i)
	}
	return maps.Equal(found.Schemas, schemas)
}
