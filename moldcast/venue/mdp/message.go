// Package mdp follows the price levels of a channel of CME MDP 3.0. The venue's schema gives the
// place of each field. See: CME Group Client Systems Wiki, "MDP 3.0 - Market by Price".
//
// CME addresses a level by its number, and shows only the best ones. So after a late join or a
// loss, each level is unknown until a message states it, and a book can become whole again.
//
// The package is pure. Any bytes are safe to pass as a packet.
package mdp

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
)

// The sizes of the headers in bytes. feed.CME describes their fields.
const packetHeader, messageHeader = 12, 10

var le = binary.LittleEndian

// A kind is what a template means for the books.
type kind uint8

const (
	other   kind = iota // It changes no book, but its entries may still raise RptSeq, the counter of an instrument's updates.
	unknown             // No schema has the template.
	malformed
	heartbeat
	definition

	// The remaining kinds come from the matching engine, so their TransactTimes are in order.
	reset
	status

	// The remaining kinds are also part of an event: one action of the matching engine, which may span messages.
	levels
	trades
)

func (k kind) isFromEngine() bool { return k >= reset }
func (k kind) isInEvent() bool    { return k >= levels }

// kinds has the names of the templates, without their numbers.
var kinds = map[string]kind{
	"AdminHeartbeat": heartbeat, "ChannelReset": reset, "SecurityStatus": status,
	"MDIncrementalRefreshBook": levels, "MDIncrementalRefreshBookLongQty": levels,
	"MDIncrementalRefreshTrade": trades, "MDIncrementalRefreshTradeSummary": trades, "MDIncrementalRefreshTradeSummaryLongQty": trades,
}

// A template is one type of message in CME's schema. It holds the fields that most messages need, so that they are looked
// up by name only once.
type template struct {
	fields.Block
	kind        kind
	time, flags fields.Field
	groups      []fields.Group // the repeating groups up to the one that the books need; none if they need none
	entry       entryFields    // of the last group
}

type entryFields struct {
	id, rptSeq, price, size, orders, level, action, side fields.Field
	aggressor, tradeID, formerTradeID                    fields.Field
	feedType, depth                                      fields.Field
}

func newTemplate(b fields.Block) *template {
	t := &template{Block: b, time: b.Field("TransactTime"), flags: b.Field("MatchEventIndicator")}
	t.kind = kinds[strings.TrimRight(b.Name(), "0123456789")]
	needed := "NoMDEntries"
	if strings.HasPrefix(b.Name(), "MDInstrumentDefinition") {
		t.kind = definition
		needed = "NoMDFeedTypes"
	}
	groups := b.Groups()
	at := slices.IndexFunc(groups, func(g fields.Group) bool { return g.Name() == needed })
	if at < 0 {
		return t
	}
	t.groups = groups[:at+1]
	field := groups[at].Field
	t.entry = entryFields{
		id: field("SecurityID"), rptSeq: field("RptSeq"), price: field("MDEntryPx"), size: field("MDEntrySize"),
		orders: field("NumberOfOrders"), level: field("MDPriceLevel"), action: field("MDUpdateAction"), side: field("MDEntryType"),
		aggressor: field("AggressorSide"), tradeID: field("MDTradeEntryID"), formerTradeID: field("TradeID"),
		feedType: field("MDFeedType"), depth: field("MarketDepth"),
	}
	return t
}

// A Message is one of the SBE messages of a packet. It has its own copy of the bytes.
type Message struct {
	Seq  moldcast.Seq   // of its packet; the caller sets it
	Time moldcast.Stamp // of the matching engine, or 0 if the message has another source

	kind                  kind
	flags                 int64 // MatchEventIndicator
	template              *template
	whole, block, entries []byte // all its bytes, its fixed fields, and the entries of the group that the books need
	width                 int    // of an entry; never 0
}

// The bits of MatchEventIndicator.
const (
	resent     = 1 << 5
	endOfEvent = 1 << 7
)

// LeavesEventOpen reports whether an event is incomplete after the message. The books
// within an event have never existed at the venue.
func (m *Message) LeavesEventOpen(wasOpen bool) bool {
	endsEvent := m.flags&endOfEvent != 0 || m.kind == heartbeat
	return !endsEvent && (wasOpen || m.kind.isInEvent())
}

// A Parser cuts packets into messages. It belongs to one goroutine.
type Parser struct {
	protocol  *fields.Protocol
	templates map[uint64]*template // by number, schema and version
	rest      []byte
}

// NewParser returns a Parser that uses the schemas of a protocol.
func NewParser(p *fields.Protocol) *Parser {
	return &Parser{protocol: p, templates: map[uint64]*template{}}
}

// Begin takes the next packet, which must not change while HasMore is true.
func (p *Parser) Begin(packet []byte) { p.rest = packet[min(packetHeader, len(packet)):] }

// HasMore reports whether the packet has another message.
func (p *Parser) HasMore() bool { return len(p.rest) > 0 }

// Next overwrites m with the next message, and reuses its memory. A damaged or unknown message is no error here. It gets a
// kind for which Channel.Apply returns one.
func (p *Parser) Next(m *Message) {
	var header [messageHeader]byte
	copy(header[:], p.rest)
	size := int(le.Uint16(header[:]))
	blockEnd := messageHeader + int(le.Uint16(header[2:]))
	*m = Message{kind: malformed, whole: m.whole[:0], width: 1}
	if size < blockEnd || size > len(p.rest) {
		p.rest = nil
		return
	}
	m.whole = append(m.whole, p.rest[:size]...)
	p.rest = p.rest[size:]
	m.block = m.whole[messageHeader:blockEnd]
	m.template = p.templateOf(m.whole[2:])
	if m.template == nil {
		m.kind = unknown
		return
	}
	if len(m.block) < m.template.MinSize() || !m.findEntries(m.whole[blockEnd:]) {
		return // m stays malformed.
	}
	m.kind = m.template.kind
	m.flags = m.template.flags.Int(m.block)
	if m.kind.isFromEngine() {
		m.Time = moldcast.Stamp(max(0, m.template.time.Int(m.block)))
	}
}

// templateOf returns nil if no schema has the template.
func (p *Parser) templateOf(header []byte) *template {
	const maxTemplates = 1024      // Damaged packets could otherwise fill the cache with any number of versions.
	key := le.Uint64(header) >> 16 // template, schema and version, without the length of the block
	if t := p.templates[key]; t != nil {
		return t
	}
	block, exists := p.protocol.Template(header)
	if !exists {
		return nil
	}
	if len(p.templates) == maxTemplates {
		clear(p.templates)
	}
	p.templates[key] = newTemplate(block)
	return p.templates[key]
}

// findEntries sets m.entries and m.width from the last of the template's groups, and reports whether all of them are complete.
// CME has no group within another, so their sizes are simple products.
func (m *Message) findEntries(rest []byte) bool {
	for _, g := range m.template.groups {
		count := int(uint16(g.Count.Int(rest)))
		m.width = max(int(uint16(g.Width.Int(rest))), 1)
		size := count * m.width
		if g.HeaderSize+size > len(rest) || size < count*g.MinSize() {
			return false
		}
		m.entries = rest[g.HeaderSize:][:size]
		rest = rest[g.HeaderSize+size:]
	}
	return true
}

func (m *Message) int(field string) int64   { return m.template.Field(field).Int(m.block) }
func (m *Message) text(field string) string { return m.template.Field(field).Text(m.block) }

// Version returns the version of the schema in the first message of a packet.
func Version(packet []byte) uint16 {
	var headers [packetHeader + messageHeader]byte
	copy(headers[:], packet)
	return le.Uint16(headers[len(headers)-2:])
}
