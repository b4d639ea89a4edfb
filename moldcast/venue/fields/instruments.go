package fields

import (
	"bytes"
	"hash/crc64"
	"slices"
	"strconv"
	"strings"
)

// To select messages by symbol, a Selector must know which field holds the symbol, and which the key: the id that stands
// for the symbol in other messages. An SBE schema does not mark them, so they are recognised by name. These are the names
// that venues use, the preferred one first.
var (
	symbolNames = []string{"symbol", "instrumentSymbol", "securitySymbol", "ticker", "mnemonic", "instrumentName"}
	keyNames    = slices.Concat([]string{
		"securityId", "instrumentId", "symbolIndex", "symbolId", "instrumentIndex", "orderBookId", "tokenId", "contractId", "productId",
	}, symbolNames)
)

// findInstruments sets the key and the symbol of all layouts (message types and groups) of a schema, and reports whether
// any has a key. In a schema without an id, the symbol itself is the key.
func findInstruments(layouts []*layout) bool {
	symbol, _ := preferredField(layouts, symbolNames)
	id, exists := preferredField(layouts, keyNames)
	for _, l := range layouts {
		l.symbol = l.find(symbol)
		l.key = key{slot: *l.find(id)}
		l.keys = []key{l.key}
	}
	return exists
}

// preferredField returns a test that matches the slot (field) with the first of the names that any layout has.
// Only one name is used for the whole schema: if it has both securityId and productId, those are different numbers,
// which must not be mixed.
func preferredField(layouts []*layout, names []string) (matches func(slot) bool, exists bool) {
	i := slices.IndexFunc(names, func(name string) bool {
		return slices.ContainsFunc(layouts, func(l *layout) bool { return slices.ContainsFunc(l.slots, isMember(name)) })
	})
	return isMember(names[max(i, 0)]), i >= 0 // If no name exists, the test for the first one matches nothing.
}

// isMember returns a test for the name of a slot. Within a composite type, only the innermost name counts.
func isMember(name string) func(slot) bool {
	name = plainName(name)
	return func(s slot) bool { return s.member == name }
}

// plainName removes case and underscores, so that SecurityID equals security_id.
func plainName(name string) string { return strings.ToLower(strings.ReplaceAll(name, "_", "")) }

// lacksInstruments reports whether p has schemas, but none with a key, so that it cannot select by symbol.
func (p *Protocol) lacksInstruments() bool {
	return len(p.schemas) > 0 && !slices.ContainsFunc(p.schemas, func(s *Schema) bool { return s.hasInstruments })
}

// id returns the value of a key, or 0 if the entry does not have it.
func (e *entry) id(s *slot) uint64 {
	if s.kind == text {
		return idOfText(bytes.TrimRight(e.raw(s), s.padding))
	}
	return e.number(s)
}

// idOfText turns a key that is a text into a number. The hash ignores the case, and is 0 for an empty text.
func idOfText(b []byte) uint64 { return crc64.Checksum(bytes.ToUpper(b), crc64.MakeTable(crc64.ECMA)) }

// parseID reads a signed or an unsigned number.
func parseID(digits string) (uint64, error) {
	id, err := strconv.ParseInt(digits, 10, 64)
	if err != nil {
		return strconv.ParseUint(digits, 10, 64)
	}
	return uint64(id), nil
}
