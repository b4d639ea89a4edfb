package fields

import (
	"bytes"
	"math"
	"slices"
	"strings"
)

// This file decodes a message by its layout. It extracts no value, but only finds the bytes of each block, so that a caller
// can read just the fields that it needs. The terms are:
//
//	layout  the description of a message type, compiled from a table or from a schema of SBE (Simple Binary Encoding)
//	slot    one field of a layout, with its offset (value.go)
//	part    a repeating group or a field of variable length, which only SBE has
//	entry   a layout together with the bytes of one message, or of one element of a group

// A layout describes a message, or an entry of a repeating group. It has a block of fields
// at fixed offsets. In SBE, parts of variable size follow the block.
type layout struct {
	name  string
	code  uint64 // the type of the message
	size  int    // of the block, with its padding
	slots []slot
	parts []part
	taken names // the names that its slots and groups use, in a schema

	partCounts [2]*slot // of a header of SBE 2.0: the numbers of groups and of data fields

	// The rest is set by index.
	required       int     // the least size of the block in any version
	end            int     // of the last field
	weight         int     // roughly the length of its printed line; see walker.budget
	keys           []key   // its fields that stand for a symbol
	key            key     // the first one; it reads as 0 if there is none
	symbol, suffix *slot   // MEMX splits a symbol such as "BRK A" into these two fields.
	decimals       *slot   // of the symbol's prices
	limited        []*slot // the slots that can have only certain values; see isPossible
}

// A key is a field whose number stands for a symbol, such as a locate code or an order id. Keys of different kinds may have
// the same numbers, so each kind has its own space.
type key struct {
	slot
	space int
}

// A part is a repeating group, or a field of variable length.
type part struct {
	since  uint64  // the first version that has it
	header *layout // precedes the part, and has the fields length and count
	length *slot   // of each entry's block, or of the field
	count  *slot   // of the entries of a group
	group  *layout // nil for a field
}

// slot returns the field with a name in any case. It has the size 0 if there is none.
func (l *layout) slot(name string) *slot {
	return l.find(func(s slot) bool { return strings.EqualFold(s.name, name) })
}

func (l *layout) find(matches func(slot) bool) *slot {
	i := slices.IndexFunc(l.slots, matches)
	if i < 0 {
		return &slot{}
	}
	return &l.slots[i]
}

// index finds the fields that have a special meaning. The slots must not move afterwards.
func (l *layout) index(keys []string) {
	l.symbol = l.slot("symbol")
	l.suffix = l.slot("SymbolSfx")
	l.decimals = l.slot("price_decimals")
	const leastWeight = 32
	l.weight = leastWeight + maxName*len(l.parts)
	for i := range l.slots {
		s := &l.slots[i]
		l.weight += leastWeight + len(s.name) + s.size + len(s.constant) + s.namesLength
		s.label = " " + s.name + "="
		s.jsonLabel = `,"` + s.name + `":`
		l.end = max(l.end, s.offset+s.reach)
		if space := slices.Index(keys, strings.ToLower(s.name)); space >= 0 {
			l.keys = append(l.keys, key{*s, space})
			l.key = l.keys[0]
		}
		if s.limit != (limit{}) {
			l.limited = append(l.limited, s)
		}
		if isInAllVersions := s.since == 0; isInAllVersions {
			l.required = max(l.required, s.offset+s.reach)
		}
	}
}

// An entry is a layout with its bytes.
type entry struct {
	*layout
	block    []byte
	version  uint64      // of the schema with which it was sent
	contents []content   // one for each part
	match    symbolMatch // whether its own key is of a wanted symbol; set by a Selector
}

// A content holds the bytes of one part.
type content struct {
	entries []entry // of a group
	data    []byte  // of a field
}

// The reasons why a message is not decoded.
const (
	unknown      = "unknown"
	tooShort     = "too_short"
	compressed   = "compressed"
	unknownGroup = "unknown_group" // or data field; the places of the later fields are then unknown
)

// noCode is the type of a message that ends before its type.
const noCode = math.MaxUint64

// A decoded message refers to the bytes of the message.
type decoded struct {
	code    uint64
	problem string  // empty if the fields can be read
	headers []entry // of the packet and of the message; only SBE has them
	root    entry
	rest    []byte // the bytes after the last part

	claimedLength int // the length that the framing around the message states
}

// decode overwrites d.
func (p *Protocol) decode(d *decoded, m *Message) {
	if p.framing != nil {
		p.decodeSBE(d, m)
		return
	}
	d.code = p.codeOf(m.Data)
	d.problem = ""
	d.root.block = m.Data
	d.root.version = 1 // In a table, the optional fields at the end have since 1, so only the length decides about them.
	d.root.layout = p.layoutOf(d.code)
	switch {
	case d.root.layout == nil:
		d.fail(p, unknown)
	case len(m.Data) < d.root.required:
		d.fail(p, tooShort)
	case p.isDialect || !d.root.isPossible(): // The type is known, but the feed uses another layout for it.
		d.fail(p, unknown)
	}
}

// fail leaves only the fields that every message of the protocol has.
func (d *decoded) fail(p *Protocol, problem string) {
	d.problem = problem
	d.root.layout = p.undecoded
	d.root.contents = nil
}

// isPossible reports whether each field has a value that the protocol allows.
func (e *entry) isPossible() bool {
	for _, s := range e.limited {
		if !s.allows(e.raw(s)) {
			return false
		}
	}
	return true
}

func (s *slot) allows(raw []byte) bool {
	if s.pattern != nil {
		return s.pattern.Match(bytes.TrimRight(raw, s.padding))
	}
	return number(raw, s.bigEndian) <= s.most
}

// raw returns the bytes of a field, or nil if the entry does not have it.
func (e *entry) raw(s *slot) []byte {
	end := s.offset + s.size
	switch {
	case end > len(e.block) || s.since > e.version:
		return nil
	case s.constant != nil:
		return s.constant
	case s.isVariable:
		return e.contents[s.part].data
	}
	return e.block[s.offset:end]
}

// number returns 0 if the entry does not have the field.
func (e *entry) number(s *slot) uint64 { return s.number(e.raw(s)) }

// A walker finds the entries of an SBE message.
type walker struct {
	rest    []byte
	version uint64
	// budget limits the total weight of all entries. An entry may have no bytes, so without it a short, damaged message
	// could claim billions of them.
	budget  int
	failed  bool
	surplus int // the most parts that a header has counted beyond those of its layout
}

// budgetPerByte is the budget of a walker for each byte of its message. It is far more than the messages of a venue need.
const budgetPerByte = 256

func (w *walker) take(n uint64) (taken []byte) {
	if n > uint64(len(w.rest)) {
		w.failed = true
		return nil
	}
	taken = w.rest[:n:n]
	w.rest = w.rest[n:]
	return taken
}

func (w *walker) entry(l *layout, blockSize uint64) entry {
	e := entry{layout: l, block: w.take(blockSize), version: w.version, contents: make([]content, len(l.parts))}
	w.budget -= l.weight
	if len(e.block) < l.required || w.budget < 0 {
		w.failed = true
	}
	for i := range l.parts {
		if l.parts[i].since <= w.version {
			e.contents[i] = w.content(&l.parts[i])
		}
	}
	return e
}

func (w *walker) content(p *part) (c content) {
	header := entry{layout: p.header, block: w.take(uint64(p.header.size)), version: w.version}
	length := header.number(p.length)
	if p.group == nil {
		return content{data: w.take(length)}
	}
	w.countParts(&header, p.group)
	for n := header.number(p.count); n > 0 && !w.failed; n-- {
		c.entries = append(c.entries, w.entry(p.group, length))
	}
	return c
}

// countParts notes if a header counts more parts than the layout knows, because the later fields cannot be found then.
// Only SBE 2.0 has these counts. Otherwise they read as 0.
func (w *walker) countParts(header *entry, l *layout) {
	sent := header.number(header.partCounts[0]) + header.number(header.partCounts[1])
	w.surplus = max(w.surplus, int(sent)-len(l.parts))
}

func partCountsOf(header *layout) [2]*slot {
	return [2]*slot{header.slot("numGroups"), header.slot("numVarDataFields")}
}
