package book

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/moldcast/venue/mdp"
)

// CME does not fit the adapters of the stock exchanges: it sends numbered price levels instead of orders, and one message
// may change many instruments. Package mdp follows those levels. This file copies its results into ordinary Books and
// Events, so that callers need not know the difference.
//
// CME numbers packets, so a recording stores a whole packet as one message. The SBE messages within it are called parts
// here. The Decoder yields a Message with its own time for each part, and ApplyPart applies it.
//
// A Decoder keeps the parts in d.parts, and the time of the newest one in d.latest. Books holds the Book of each symbol, and
// counts bad messages in Checks. A book with a Fault is degraded: its levels cannot be trusted.

var cmeVenue = &venue{clock: lastEvent}

// MaxAhead is the number of messages that a caller may decode before it applies the first one. It must be 256, because
// partDecoder.index has one byte.
const MaxAhead = 256

// IsPart reports whether m needs ApplyPart instead of Apply or Queue.
func (m *Message) IsPart() bool { return m.op == opPart || m.op == opLastPart }

// IsLast reports whether m is the last Message with its sequence number. Only the parts of a packet share one.
func (m *Message) IsLast() bool { return m.op != opPart }

// A partDecoder keeps the content of the last MaxAhead parts, which would not fit into a Message. The Message has only the
// index into ring, in its first byte of data.
type partDecoder struct {
	parser *mdp.Parser
	ring   [MaxAhead]mdp.Message
	index  uint8 // of the newest part in ring

	packet Message        // what all its parts have in common
	sent   moldcast.Stamp // the send time of the packet

	// An event of CME is a series of parts that take effect together. It may span several packets.
	isInEvent bool         // the newest part has not ended its event
	boundary  moldcast.Seq // the last packet that has begun between two events
}

func (d *Decoder) beginPacket(m *Message, data []byte, p *moldcast.Piece) {
	d.parts.parser.Begin(data)
	d.parts.packet = *m
	d.parts.sent = feed.SendTime(feed.CMEName, p.Msgs, p.Header)
	d.parts.boundary = d.BetweenEvents(m.Seq)
	d.DecodeMore(m)
}

// DecodeMore stores the next part of the packet in m. Call it after Decode until a message IsLast.
func (d *Decoder) DecodeMore(m *Message) {
	const maxDelay = 2 * second // from an event to its packet
	p := d.parts
	p.index = uint8((int(p.index) + 1) % MaxAhead)
	part := &p.ring[p.index]
	p.parser.Next(part)
	part.Seq = p.packet.Seq
	p.isInEvent = part.LeavesEventOpen(p.isInEvent)
	// A heartbeat or a definition has no time of the matching engine. It gets one well before the packet's, so that it is
	// not later than the next event.
	assumed := max(d.latest, p.sent-maxDelay)
	d.latest = cmp.Or(part.Time, assumed)

	*m = p.packet
	m.Time = d.latest
	m.data[0] = p.index
	m.op = opLastPart
	if p.parser.HasMore() {
		m.op = opPart
	} else if endsEvent := !part.LeavesEventOpen(true); endsEvent && part.Time != 0 {
		// Decoding needs no earlier packet any more. p.isInEvent cannot show that, because an opening has long runs of statuses
		// within its event, and those begin none.
		d.hasHistory = true
	}
}

// BetweenEvents returns the sequence of the next packet, or an earlier one if an event of CME continues there.
func (d *Decoder) BetweenEvents(next moldcast.Seq) moldcast.Seq {
	if d.parts.isInEvent {
		return d.parts.boundary
	}
	return next
}

// cmeBooks implements mdp.Listener for Books. It mirrors each mdp.Instrument in a Book.
type cmeBooks struct {
	*Books
	channel *mdp.Channel
	lane    *lane                     // holds the current Event; one serves all books, because they are changed one at a time
	bookOf  map[*mdp.Instrument]*Book // has nil for an instrument that Config.Keep excludes
	levels  []Level                   // the buffer of knownLevels

	// These belong to the current call of ApplyPart.
	message *Message
	report  func(*Event)
}

func newCMEBooks(bs *Books) *cmeBooks {
	c := &cmeBooks{Books: bs, lane: &bs.lanes[0], bookOf: map[*mdp.Instrument]*Book{}}
	c.channel = mdp.NewChannel(c.definitionOf, c)
	if bs.cfg.IsRestart {
		c.channel.Lose(bs.day.fault) // What came before the restart is unknown.
	}
	if keep := bs.cfg.Keep; keep != nil { // A caller may select an instrument by its security id, too.
		bs.cfg.Keep = func(symbol string) bool { return keep(symbol) || keep(bs.SecurityID(symbol)) }
	}
	return c
}

func (c *cmeBooks) definitionOf(id int32) mdp.Definition {
	if d, exists := c.cfg.Definition(id); exists {
		return d
	}
	return mdp.Undefined(id, c.cfg.Depth)
}

// SecurityID returns CME's number for a symbol, or "" if there is none.
func (bs *Books) SecurityID(symbol string) string {
	if i := bs.instrument(symbol); i != nil {
		return strconv.Itoa(int(i.ID))
	}
	return ""
}

func (bs *Books) instrument(name string) *mdp.Instrument {
	if bs.cme == nil {
		return nil
	}
	return bs.cme.channel.Named(name)
}

// ApplyPart applies a message of d that IsPart, and passes each of its events to report.
func (bs *Books) ApplyPart(m *Message, d *Decoder, report func(*Event)) {
	bs.cme.message = m
	bs.cme.report = report
	err := bs.cme.channel.Apply(&d.parts.ring[m.data[0]])
	switch err {
	case nil:
		return
	case mdp.ErrUnknown:
		bs.Checks.UnknownTypes++
	default:
		bs.Checks.Malformed++
	}
	bs.event = Event{}
	bs.degradeAll("message %d %v", m.Seq, err)
	report(&bs.event)
}

func (c *cmeBooks) book(i *mdp.Instrument) *Book {
	b, isKnown := c.bookOf[i]
	if !isKnown {
		b = c.open(printable([]byte(i.Name)))
		c.bookOf[i] = b
	}
	return b
}

// change calls apply for a book, and reports the effect as an Event. It does nothing if b is nil, as it is for an
// instrument that Config.Keep excludes.
func (c *cmeBooks) change(b *Book, apply func(*Book)) {
	if b == nil {
		return
	}
	l := c.lane
	c.Before(b) // the caller's callback, which sees the book before it changes
	l.event = Event{Message: c.message, Changes: l.event.Changes[:0]}
	// touch notes the best prices and the status, and finish marks the event if they have changed. collect adds the lane's
	// counts to those of Books.
	l.touch(b)
	apply(b)
	l.finish(b)
	c.collect(l)
	c.report(&l.event)
}

// Changed implements mdp.Listener. It copies the levels and the status of an instrument into its book.
func (c *cmeBooks) Changed(i *mdp.Instrument) {
	const firstImplied = 2        // i.Lists has the bids, the offers, the implied bids and the implied offers.
	c.day.mayHaveWholeBook = true // The book may become trusted again, so the next loss must visit all books.
	c.change(c.book(i), func(b *Book) {
		for side := range Ask + 1 {
			levels := c.knownLevels(i, i.Lists[side])
			c.lane.event.Changes = b.appendChanges(c.lane.event.Changes, side, levels)
			b.sides[side].assign(levels)
			b.unknown[side] = appendUnknown(b.unknown[side][:0], i.Lists[side])
			b.Implied.sides[side].assign(c.knownLevels(i, i.Lists[firstImplied+side]))
		}
		b.Fault = c.channel.Fault(i)
		b.halts = 0
		if c.channel.IsHalted(i, b.crossed()) {
			b.halts = tradingHalt
		}
	})
}

// knownLevels returns the known levels of a list, the best one last. They are valid until the next call.
func (c *cmeBooks) knownLevels(i *mdp.Instrument, list mdp.List) []Level {
	c.levels = c.levels[:0]
	for _, level := range slices.Backward(list) {
		if level.Size > 0 {
			c.levels = append(c.levels, Level{Price(i.Quoted(level.Price)), level.Size})
		}
	}
	return c.levels
}

func appendUnknown(indexes []byte, list mdp.List) []byte {
	for i, level := range list {
		if level.IsUnknown {
			indexes = append(indexes, byte(i))
		}
	}
	return indexes
}

// Ranked returns the best n levels of a side, each at the index that it has at the venue. Top leaves out a level whose content
// is unknown, so Ranked inserts a zero Level at each index in b.unknown.
func (b *Book) Ranked(side Side, n int) []Level {
	levels := b.Top(side, n)
	for _, i := range b.unknown[side] {
		if int(i) < len(levels) {
			levels = slices.Insert(levels, int(i), Level{})
		}
	}
	if n == allLevels {
		return levels
	}
	return levels[:min(n, len(levels))]
}

// appendChanges appends the changes that turn a side into these levels. It reads only ladder.top, which holds
// the whole side, because CME's books are shallow.
func (l *Levels) appendChanges(changes []Change, side Side, levels []Level) []Change {
	before := l.sides[side].top
	for _, old := range before {
		if !slices.ContainsFunc(levels, func(level Level) bool { return level.Price == old.Price }) {
			changes = append(changes, Change{side, Level{Price: old.Price}})
		}
	}
	for _, level := range levels {
		if !slices.Contains(before, level) {
			changes = append(changes, Change{side, level})
		}
	}
	return changes
}

// assign replaces the levels of a side that is so shallow that d.top holds all of them.
func (d *ladder) assign(levels []Level) {
	d.replace(0, append(d.top[:0], levels...))
	d.count = int32(len(levels))
}

var cmeAggressors = map[int64]Direction{1: Buy, 2: Sell}

// Traded implements mdp.Listener. An adjusted trade becomes two: a broken one, and its replacement.
func (c *cmeBooks) Traded(i *mdp.Instrument, from mdp.Trade) {
	t := Trade{Price: Price(i.Quoted(from.Price)), Size: from.Size, ID: from.ID, Aggressor: cmeAggressors[from.Aggressor]}
	report := func(b *Book) { c.lane.event.Trade = b.addTrade(b.stamped(t)) }
	if from.Cancels {
		t.Kind = Broken
		// Before version 7 of the schema, all trades have the ID 0, so a break of that ID would break them all. The
		// instrument's own sequence number takes its place.
		t.ID = cmp.Or(t.ID, uint64(i.RptSeq))
		c.change(c.book(i), report)
	}
	if from.Stands {
		c.change(c.book(i), func(b *Book) {
			t.Kind = Regular
			// A trade without an aggressor is of an auction if the book is halted, and otherwise of implied orders.
			if t.Aggressor == "" && b.halts != 0 {
				t.Kind = Auction
			}
			report(b)
		})
	}
}

// Renamed implements mdp.Listener. The book of the former name is emptied and degraded.
func (c *cmeBooks) Renamed(i *mdp.Instrument, former string) {
	delete(c.bookOf, i)
	c.change(c.bySymbol[former], func(b *Book) {
		c.lane.clear(b)
		b.Implied = Levels{}
		b.Fault = fmt.Sprintf("message %d has given the instrument the symbol %q", b.Seq, i.Name)
	})
}

// Misfit implements mdp.Listener. It counts a message that contradicts the known levels.
func (c *cmeBooks) Misfit(i *mdp.Instrument) {
	if c.book(i) != nil {
		c.Checks.BadOrders++
	}
}

// AssumedDepth returns the depth of a CME book if neither a definition nor Config.Depth gives it, and else 0.
func (bs *Books) AssumedDepth(b *Book) int {
	i := bs.instrument(b.Symbol)
	if lacksDefinition := i != nil && i.Definition.Message == nil; lacksDefinition && bs.cfg.Depth == 0 {
		return i.Depth
	}
	return 0
}

// PriceOf returns the price of a level, or NoPrice. Only at CME is 0 a price.
func (bs *Books) PriceOf(level Level) Price {
	if level.Size == 0 || level.Price == 0 && bs.cme == nil {
		return NoPrice
	}
	return level.Price
}
