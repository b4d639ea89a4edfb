package fields

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A Selector selects messages by type and symbol, for the flags --type and --symbol. It belongs to one goroutine.
//
// Many messages have no symbol, but a key: a locate code, a symbol index, a security id, or the id of an order or a trade.
// A message with a symbol ties its keys to that symbol, which is then their meaning. A message with a known key passes that
// meaning on to its other keys. So a Selector must see the messages in order. In Cboe's PITCH:
//
//	add_order       order=7 symbol=AAPL   order 7 now stands for AAPL
//	order_executed  order=7 trade_id=9    is about AAPL, and so is trade 9
//	trade_break     trade_id=9            is about AAPL
//
// The Protocol decodes each message into entries: its root, and each element of its repeating groups. An entry says where its
// symbol and its keys lie. A meaning is a symbol with its decimals, and an unknown key has noMeaning, whose symbol is empty.
type Selector struct {
	Undecoded uint64 // messages of any type that are unknown or too short
	Undecided uint64 // messages that were left out, but may be of a selected symbol
	Rekeyed   bool   // the key of a selected symbol has changed

	protocol *Protocol
	codes    []uint64 // of the types; empty selects all

	leastMatch symbolMatch     // the match of every message: selectedSymbol if no symbol is given, else noSymbol
	symbols    map[string]bool // in upper case
	ids        map[uint64]bool // the symbols that are security ids
	keyless    map[string]bool // the symbols whose key is not known yet
	keys       [2]meanings     // what is known about the keys, for each kind of key

	decoded decoded // the current message

	packet    feed.Packet // the current one, if the recording is a loop: whole datagrams with repeated snapshots
	packetKey uint64      // the key in the header of that packet, or 0
}

// NewSelector returns an error if the types or symbols do not fit the protocol, which may be nil.
// A type is a name, or a letter or number as the venue writes it. Symbols match in any case.
func NewSelector(p *Protocol, types, symbols []string) (*Selector, error) {
	if p == nil && len(types)+len(symbols) > 0 {
		return nil, errors.New("--symbol and --type: want a recording of ITCH 5.0, IEX, Cboe PITCH or NYSE Pillar, or one of SBE with --schema FILE")
	}
	s := &Selector{
		protocol: cmp.Or(p, withoutFields), leastMatch: selectedSymbol, symbols: map[string]bool{}, ids: map[uint64]bool{},
		keyless: map[string]bool{},
	}
	s.keys[0].all = map[uint64]*meaning{}
	s.keys[1].all = map[uint64]*meaning{}
	for _, name := range types {
		code, err := p.parseType(name)
		if err != nil {
			return nil, fmt.Errorf("--type: %w", err)
		}
		s.codes = append(s.codes, code)
	}
	for _, name := range symbols {
		if len(name) > p.symbolSize {
			return nil, fmt.Errorf("--symbol: %s has more than %d characters", name, p.symbolSize)
		}
		if p.lacksInstruments() {
			return nil, fmt.Errorf("--symbol: no field of the schema names an instrument; want one of %s", strings.Join(keyNames, ", "))
		}
		s.addSymbol(strings.ToUpper(name))
	}
	return s, nil
}

// withoutFields stands in for an unknown protocol. All its messages are of one empty type.
var withoutFields = newProtocol(Protocol{}, nil, []message{{}})

// parseType returns the code of a type. If the venue writes types as numbers (typeBase is not 0), it accepts any number, so
// that undecoded messages can be selected.
func (p *Protocol) parseType(name string) (uint64, error) {
	var known []string
	for _, l := range p.all {
		code := string(p.appendCode(nil, l.code))
		if name == code || strings.EqualFold(name, l.name) {
			return l.code, nil
		}
		known = append(known, code+" "+l.name)
	}
	code, err := strconv.ParseUint(strings.TrimPrefix(name, "0x"), p.typeBase, 16)
	if p.typeBase == 0 || err != nil {
		want := cmp.Or(strings.Join(known, ", "), "a number, or a name together with --schema FILE")
		return 0, fmt.Errorf("want a type of %s, not %q: %s", p.Name, name, want)
	}
	return code, nil
}

func (s *Selector) addSymbol(name string) {
	s.leastMatch = noSymbol
	s.symbols[name] = true
	s.ids[idOfText([]byte(name))] = name != "" // A key that is a text is compared by its hash.
	isSBE := s.protocol.framing != nil
	if id, err := parseID(name); isSBE && err == nil { // The user has given a security id.
		s.ids[id] = true
	} else if s.protocol.hasDailyKeys() {
		s.keyless[name] = true
	}
}

// hasDailyKeys reports whether a key stands for its symbol all day, as a locate code does.
func (p *Protocol) hasDailyKeys() bool { return p.KeyName != "" }

// hasTransientKeys reports whether keys come and go, as order ids do. endsKey is the type of message that ends one.
func (p *Protocol) hasTransientKeys() bool { return p.endsKey != "" }

// Keyless returns the selected symbols for which no message has given a key yet. Such a key
// holds all day, so Learn may be called for any messages, also for those after the range.
func (s *Selector) Keyless() []string { return slices.Sorted(maps.Keys(s.keyless)) }

// NeedsHistory reports whether Learn must be called for all messages before the range that is shown. Earlier messages give the
// decimals of prices (hasScales), and the symbols of the open orders.
func (s *Selector) NeedsHistory() bool {
	p := s.protocol
	return p.hasScales || p.hasTransientKeys() && len(s.symbols) > 0
}

// Learn notes the keys of a stored message that is outside of the range.
func (s *Selector) Learn(stored []byte) {
	undecoded := s.Undecoded
	undecided := s.Undecided
	s.Select(&Message{Data: stored}, func(*Message) {})
	s.Undecoded = undecoded
	s.Undecided = undecided
}

// Select calls visit if a stored message is selected. If that is a packet with several SBE
// messages, it calls visit for each selected one. It changes m, and passes it to visit.
func (s *Selector) Select(m *Message, visit func(*Message)) {
	if s.protocol.loop != nil {
		s.selectInLoop(m, visit)
		return
	}
	if s.protocol.framing == nil { // not SBE
		s.visitIfSelected(m, visit)
		return
	}
	s.protocol.framing.split(m, func(m *Message) { s.visitIfSelected(m, visit) })
}

// A symbolMatch says whether an entry (a message, or an element of its groups) is about a selected symbol. A message has
// the greatest match of its entries.
type symbolMatch uint8

const (
	noSymbol      symbolMatch = iota // It is about no single instrument.
	otherSymbol                      // Its symbol is not selected.
	unknownSymbol                    // Its key has no meaning yet, or it cannot be decoded.
	selectedSymbol
)

func (s *Selector) visitIfSelected(m *Message, visit func(*Message)) {
	d := &s.decoded
	s.protocol.decode(d, m)
	v := s.leastMatch
	// Without --symbol, the keys matter only if prices need the decimals of their symbol.
	if v != selectedSymbol || s.protocol.hasScales {
		var ofRoot symbolMatch
		ofRoot, m.meaning = s.examine(&d.root)
		v = max(v, ofRoot)
	}
	if d.problem != "" {
		s.Undecoded++
		v = max(v, unknownSymbol)
	}
	switch {
	case len(s.codes) > 0 && !slices.Contains(s.codes, d.code): // Its type is not selected.
	case v == selectedSymbol:
		visit(m)
	case v == unknownSymbol:
		s.Undecided++
	}
}

// examine learns the keys of an entry and of its groups. It returns their greatest match, and the meaning of the entry's
// first key.
func (s *Selector) examine(e *entry) (symbolMatch, *meaning) {
	id := cmp.Or(e.id(&e.key.slot), s.packetKey)
	known := s.keys[e.key.space].get(id) // A space is a kind of key.
	m := known
	symbol := s.symbolIn(e)
	namesNewSymbol := len(symbol) > 0 && string(symbol) != m.symbol
	hasDecimals := e.decimals.size > 0
	if namesNewSymbol || hasDecimals {
		m = &meaning{symbol: string(symbol), decimals: int(e.number(e.decimals)), hasDecimals: hasDecimals}
		m.selected = s.symbols[strings.ToUpper(m.symbol)]
	}
	if m != known || s.protocol.hasTransientKeys() { // A known transient key may end here, or bring a second key.
		s.bind(e, known, m)
	}
	e.match = s.matchOf(id, m)
	v := e.match
	for _, c := range e.contents {
		for i := range c.entries {
			ofEntry, _ := s.examine(&c.entries[i])
			v = max(v, ofEntry)
		}
	}
	return v, m
}

func (s *Selector) matchOf(id uint64, m *meaning) symbolMatch {
	// If each selected symbol has its key for the day, then an unknown key is of another symbol.
	allKeysAreKnown := s.protocol.hasDailyKeys() && len(s.keyless) == 0
	switch {
	case m.selected || s.ids[id]:
		return selectedSymbol
	case id == 0: // ITCH has this locate code in messages about the whole market.
		return noSymbol
	case m.symbol != "" || allKeysAreKnown:
		return otherSymbol
	}
	return unknownSymbol
}

// symbolIn returns the symbol that an entry names, if any. MEMX has BRK A in two fields, which are joined.
func (s *Selector) symbolIn(e *entry) []byte {
	symbol := bytes.TrimRight(e.raw(e.symbol), e.symbol.padding)
	if e.suffix.size == 0 {
		return symbol
	}
	return bytes.TrimRight(slices.Concat(symbol, []byte(" "), e.raw(e.suffix)), e.suffix.padding)
}

// bind lets the keys of an entry stand for m, or forgets them if the message ends their use. known is what the first key
// has stood for until now.
func (s *Selector) bind(e *entry, known, m *meaning) {
	for i := range e.keys {
		id := e.id(&e.keys[i].slot)
		space := &s.keys[e.keys[i].space]
		if id == 0 || e.name == s.protocol.endsKey {
			space.forget(id)
			continue
		}
		space.set(id, m)
		s.noteKey(known, m)
	}
}

// noteKey updates keyless and Rekeyed after a key has changed its meaning from known to m.
func (s *Selector) noteKey(known, m *meaning) {
	if !s.protocol.hasDailyKeys() || m.symbol == known.symbol {
		return
	}
	name := strings.ToUpper(m.symbol)
	isFirstUse := known == noMeaning && s.keyless[name]
	if known.selected || m.selected && !isFirstUse {
		s.Rekeyed = true
	}
	delete(s.keyless, name)
}
