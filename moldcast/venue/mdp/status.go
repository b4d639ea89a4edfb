package mdp

import (
	"cmp"
	"slices"
)

// A Status is the trading status of an instrument or a Product. CME may state it for one instrument, for an asset or for a
// whole group, and the newest of those statements applies. So each Status has its place in their order.
type Status struct {
	Code  uint8  // SecurityTradingStatus; 0 if it is unknown
	Order uint64 // is higher for a later message
}

// A Channel has the books of one feed of CME. It keeps the Status of an instrument in that Instrument, and those of assets and
// groups in c.Products. c.Statuses counts all stated ones, and so gives each its Order. markChanged notes an instrument for
// the Channel's listener, which learns of the change at the end of the current event.

// ReadyToTrade is the Code of an open market.
const ReadyToTrade = 17

// isHalted says for each code that states a status whether it stops trading. The other codes, such as 103 (no change),
// leave the status as it is.
var isHalted = map[uint8]bool{
	2: true, 4: true, 15: true, 18: true, 21: true, 24: true, 26: true, // such as halt (2), close (4) and pre-open (21)
	ReadyToTrade: false, 25: false, 201: false, 202: false,
}

// nextStatus returns the Status for a code, with an Order above all earlier ones. It returns old if the code states no status.
func (c *Channel) nextStatus(old Status, code int64) Status {
	if _, isStated := isHalted[uint8(code)]; !isStated {
		return old
	}
	c.Statuses++
	return Status{uint8(code), c.Statuses}
}

// applyStatus applies a SecurityStatus message. Without a SecurityID, it is about an asset or a whole group.
func (c *Channel) applyStatus(m *Message) {
	code := m.int("SecurityTradingStatus")
	if id := m.int("SecurityID"); id != 0 {
		i := c.instrument(int32(id), c.define) // This adds the instrument if it is new.
		i.Status = c.nextStatus(i.Status, code)
		c.markChanged(i)
		return
	}
	p := m.product()
	c.Products[p] = c.nextStatus(c.Products[p], code)
	for _, i := range c.Instruments {
		if i.Product.Group == p.Group {
			c.markChanged(i)
		}
	}
}

// statusOf returns the Code that was stated last for an instrument, its asset or its group. It returns 0 if messages were lost
// since, because c.LostStatus then has the highest Order.
func (c *Channel) statusOf(i *Instrument) uint8 {
	stated := []Status{c.LostStatus, i.Status, c.Products[i.Product], c.Products[Product{Group: i.Product.Group}]}
	return slices.MaxFunc(stated, func(a, b Status) int { return cmp.Compare(a.Order, b.Order) }).Code
}

// IsHalted reports whether an instrument does not trade. Its status may be unknown, because only a definition names its
// group. A crossed book, whose best bid reaches its best offer, is then taken to hold orders that wait for the open,
// unless some groups have a known status and all of those are open.
func (c *Channel) IsHalted(i *Instrument, isCrossed bool) bool {
	code := c.statusOf(i)
	if code != 0 || !isCrossed {
		return isHalted[code]
	}
	for _, s := range c.Products {
		if isHalted[s.Code] {
			return true
		}
	}
	return len(c.Products) == 0
}
