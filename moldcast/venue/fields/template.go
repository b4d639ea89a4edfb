package fields

import (
	"bytes"
	"fmt"
	"math"
)

// A Block describes the fixed fields of a message in SBE (Simple Binary Encoding), or of an entry of one of its repeating
// groups, in one version of its schema. It serves code that reads a few fields of very many messages, such as CME's
// books. That code looks up each Field by name once, and then reads it straight from the bytes of each message.
//
// The schema is compiled beforehand: a layout lists the fields of a block, and a slot has the offset, size and type of one field.
// An entry joins the bytes of a block with their version, because an older version may lack a field.
type Block struct {
	layout  *layout
	version uint64
}

// Template returns the block of the message that begins with this SBE header, if a schema has it.
func (p *Protocol) Template(header []byte) (_ Block, exists bool) {
	s := p.schemaOf(header)
	h := entry{block: header}
	l := s.templates[h.number(s.header.template)]
	return Block{l, h.number(s.header.version)}, l != nil
}

// SchemaNames returns the ids and versions of the protocol's schemas, in any order.
func (p *Protocol) SchemaNames() map[string]bool {
	names := map[string]bool{}
	for _, s := range p.schemas {
		names[fmt.Sprint(s.ID, ".", s.Version)] = true
	}
	return names
}

// Name returns the name in the schema.
func (b Block) Name() string { return b.layout.name }

// MinSize returns the bytes that the block has in any version.
func (b Block) MinSize() int { return b.layout.required }

// Field returns the field with a name. If there is none, the result is always null.
func (b Block) Field(name string) Field { return Field{b.layout.slot(name), b.version} }

// A Group is a repeating group. Width and Count are the fields of its header that give the size and the number of its entries.
type Group struct {
	Block
	HeaderSize   int
	Width, Count Field
}

// Groups returns the repeating groups that follow the block.
func (b Block) Groups() (groups []Group) {
	for _, p := range b.layout.parts {
		if p.group != nil && p.since <= b.version { // Skip data of variable length, and groups that a later version has added.
			groups = append(groups, Group{Block{p.group, b.version}, p.header.size, Field{slot: p.length}, Field{slot: p.count}})
		}
	}
	return groups
}

// A Field reads one value from the bytes of a Block. Any bytes are safe.
type Field struct {
	slot    *slot
	version uint64
}

// Lookup returns an integer, or false if it is null.
func (f Field) Lookup(block []byte) (_ int64, exists bool) {
	e := entry{block: block, version: f.version}
	raw := e.raw(f.slot)
	n := f.slot.number(raw)
	if len(raw) == 0 || f.slot.nullable && n == f.slot.null {
		return 0, false
	}
	return int64(n), true
}

// Int returns an integer, or 0 if it is null.
func (f Field) Int(block []byte) int64 {
	n, _ := f.Lookup(block)
	return n
}

// Billionths is Lookup for a decimal number with up to nine decimals. It returns 1.5 as 1,500,000,000.
func (f Field) Billionths(block []byte) (_ int64, exists bool) {
	e := entry{block: block, version: f.version}
	n, exists := f.Lookup(block)
	exponent := e.scaleOf(f.slot, 0) // 0 for a plain integer
	return n * int64(math.Pow10(9+exponent)), exists
}

// Text returns a text without its padding.
func (f Field) Text(block []byte) string {
	e := entry{block: block, version: f.version}
	return string(bytes.TrimRight(e.raw(f.slot), f.slot.padding))
}
