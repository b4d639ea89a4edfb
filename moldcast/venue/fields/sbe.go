package fields

import (
	"cmp"
	"math"

	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// This file cuts what a recording stores into messages of SBE (Simple Binary Encoding), and decodes each by its schema. SBE
// defines the message, but each venue wraps it in its own way, which a framing describes:
//
//	packet header │ prefix │ SBE header │ block │ groups and data │ prefix │ SBE header ...
//
// The SBE header names the schema, its version and the template (the type of the message), and gives the size of the block,
// which holds the fields at fixed offsets. A layout lists such fields, and a slot is the place of one. An entry pairs
// them with bytes, and reads a slot of size 0 as 0.

// A framing says where the SBE messages are in a stored message.
type framing struct {
	packet *layout // the header of the packet, if whole packets are stored
	prefix int     // the number of bytes before each SBE header
	length slot    // the length of a message with its prefix; if the venue sends none, a message ends with its last field
	header header  // the usual one, for messages that no schema describes
	source string  // where the venue publishes its schema

	omitted  int  // the bytes of a message that its length does not count
	shortest int  // A stored message with fewer bytes has no SBE message.
	flags    slot // of the packet; the lowest bit says that its messages are compressed
}

// A header is that of an SBE message.
type header struct {
	*layout                              // has the fields that are printed
	blockSize, template, schema, version *slot
}

// newHeader finds the standard fields in the layout of an SBE header. Only the schema and the version are printed.
func newHeader(l *layout) header {
	h := header{
		blockSize: l.slot("blockLength"), template: l.slot("templateId"),
		schema: l.slot("schemaId"), version: l.slot("version"),
	}
	h.layout = &layout{size: l.size, slots: []slot{*h.schema, *h.version}, partCounts: partCountsOf(l)}
	h.slots[0].name = "schema"
	h.slots[1].name = "version"
	h.index(nil)
	return h
}

// The byte orders for headerOf.
const bigEndianFields, littleEndianFields = true, false

// headerOf returns the layout of some consecutive fields.
func headerOf(bigEndian bool, fields ...field) *layout {
	p := Protocol{bigEndian: bigEndian}
	return p.compile(message{fields: fields})
}

var (
	packetSeq   = field{"packet_seq", 4, unsigned}
	sendingTime = field{"sending_time", 8, instant}

	standardHeader = newHeader(headerOf(littleEndianFields,
		field{"blockLength", 2, unsigned}, field{"templateId", 2, unsigned}, field{"schemaId", 2, unsigned}, field{"version", 2, unsigned}))
	memxHeader = newHeader(headerOf(bigEndianFields,
		field{"blockLength", 2, unsigned}, field{"templateId", 1, unsigned}, field{"schemaId", 1, unsigned}, field{"version", 2, unsigned}))

	// See: CME Group Client Systems Wiki, "MDP 3.0 - Packet and Message Headers".
	cmeFraming = &framing{
		packet: headerOf(littleEndianFields, packetSeq, sendingTime), prefix: 2, length: slot{size: 2}, header: standardHeader,
		source: "CME publishes it as templates_FixBinary.xml in the folder SBEFix of its file server",
	}
	// See: MEMOIR Depth Feed 1.3.
	memxFraming = &framing{
		packet: headerOf(littleEndianFields), header: memxHeader,
		source: "MEMX publishes it with the specification of each MEMOIR feed",
	}
	// See: B3 Binary UMDF Messaging Guidelines 1.8.
	b3Framing = &framing{
		packet: headerOf(littleEndianFields,
			field{"packet_channel", 1, unsigned}, field{"packet_reserved", 1, unsigned}, field{"packet_version", 2, unsigned},
			packetSeq, sendingTime),
		prefix: 4, length: slot{size: 2}, header: standardHeader,
		source: "B3 publishes it with the specification of Binary UMDF",
	}
	// See: Euronext Optiq MDG Client Specifications, "Market Data Packet Header".
	optiqFraming = &framing{
		packet: headerOf(littleEndianFields, sendingTime, packetSeq, field{"packet_flags", 2, unsigned}, field{"packet_channel", 2, unsigned}),
		prefix: 2, length: slot{size: 2}, flags: slot{offset: 12, size: 2}, header: standardHeader,
		source: "Euronext publishes it as the SBE template of MDG; packets that are compressed with LZ4 are not supported",
	}
	// bareFraming has nothing around its messages.
	bareFraming = framingOf(feed.Envelope{})
)

// areB3 reports whether the first datagram has B3's encoding type before its SBE header.
func areB3(datagrams [][]byte) bool {
	const encodingAt, encoding = 18, 0xEB50
	if len(datagrams) == 0 {
		return false
	}
	first := entry{block: datagrams[0]}
	return first.number(&slot{offset: encodingAt, size: 2}) == encoding
}

func newSBE(f *framing, schemas []*Schema) *Protocol {
	p := &Protocol{
		Name: "SBE", typeBase: 10, symbolSize: maxBlock, KeyName: "security id",
		undecoded: headerOf(littleEndianFields), framing: f, schemas: schemas,
	}
	for _, s := range schemas {
		p.all = append(p.all, s.all...)
	}
	return p
}

// split calls visit for each SBE message within the stored message m, which it changes. Leftover bytes that are no whole
// message are visited too, so that they are shown. If visit shortens m.Data, the next message begins there.
func (f *framing) split(m *Message, visit func(*Message)) {
	rest := m.Data
	m.Packet = nil
	if len(rest) < f.shortest {
		return
	}
	if len(rest) >= f.packet.size {
		m.Packet = rest[:f.packet.size]
		rest = rest[f.packet.size:]
	}
	isOnlyHeader := len(m.Data) > 0 && len(m.Packet) == len(m.Data) // An empty message is still visited once.
	for more := !isOnlyHeader; more; more = len(rest) > 0 {
		m.Data = rest[:f.firstLength(m.Packet, rest)]
		visit(m)
		rest = rest[len(m.Data):]
	}
}

func (f *framing) isCompressed(packet []byte) bool {
	e := entry{block: packet}
	return e.number(&f.flags)&1 != 0
}

// claimedLength returns the length that the first message states, or 0 if the framing has no such field.
func (f *framing) claimedLength(messages []byte) int {
	first := entry{block: messages}
	return int(first.number(&f.length)) + f.omitted
}

// firstLength returns the length of the first message. If that is not stated, impossible or hidden by compression, all the
// bytes count as one message.
func (f *framing) firstLength(packet, messages []byte) int {
	n := f.claimedLength(messages)
	if n <= f.prefix || f.isCompressed(packet) {
		return len(messages)
	}
	return min(n, len(messages))
}

// schemaOf returns the schema with the id of a message and the nearest version, preferably one that has
// its template. If there is none, it returns one without messages.
func (p *Protocol) schemaOf(msg []byte) (best *Schema) {
	best = &Schema{header: p.framing.header}
	least := uint64(math.MaxUint64)
	e := entry{block: msg}
	for _, s := range p.schemas {
		version := e.number(s.header.version)
		distance := max(version, uint64(s.Version)) - min(version, uint64(s.Version))
		if s.templates[e.number(s.header.template)] == nil {
			distance += math.MaxUint32 // more than any difference of versions
		}
		if e.number(s.header.schema) == uint64(s.ID) && distance < least {
			best = s
			least = distance
		}
	}
	return best
}

// decodeSBE decodes the first SBE message in m.Data into d. If the framing has no lengths and another message follows, it
// shortens m.Data to the first one, so that split continues there.
func (p *Protocol) decodeSBE(d *decoded, m *Message) {
	// The walker consumes the bytes, and fails if they run out. Its budget stops a damaged message that claims huge groups.
	w := walker{rest: m.Data, budget: budgetPerByte * len(m.Data)}
	w.take(uint64(p.framing.prefix))
	s := p.schemaOf(w.rest)
	h := entry{layout: s.header.layout, block: w.take(uint64(s.header.size))}
	*d = decoded{code: noCode, headers: append(d.headers[:0], entry{layout: p.framing.packet, block: m.Packet}, h)}
	if p.framing.isCompressed(m.Packet) {
		d.headers[1].block = nil
		d.fail(p, compressed)
		return
	}
	if w.failed {
		d.fail(p, tooShort)
		return
	}
	d.code = h.number(s.header.template)
	w.version = h.number(s.header.version)
	l := s.templates[d.code]
	d.root = w.entry(cmp.Or(l, p.undecoded), h.number(s.header.blockSize))
	d.rest = w.rest
	d.claimedLength = p.framing.claimedLength(m.Data)
	w.countParts(&h, d.root.layout)
	switch {
	case l == nil: // No schema has the template.
		d.fail(p, unknown)
	case w.surplus > 0: // The message counts more groups or data fields than its schema has.
		d.fail(p, unknownGroup)
	case w.failed:
		d.fail(p, tooShort)
	case p.framing.length.size == 0 && p.beginsMessage(d.rest): // The framing has no lengths.
		m.Data = m.Data[:len(m.Data)-len(d.rest)]
		d.rest = nil
	}
}

// beginsMessage reports whether b begins with the header of a known schema. If the framing has no lengths, such a header is
// the only way to tell a further message from fields that a newer version has appended.
func (p *Protocol) beginsMessage(b []byte) bool {
	b = b[min(p.framing.prefix, len(b)):]
	s := p.schemaOf(b)
	isKnownSchema := s.templates != nil
	return isKnownSchema && len(b) >= s.header.size
}
