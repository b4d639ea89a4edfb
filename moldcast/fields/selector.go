package fields

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// maxKeys bounds the memory of a Selector to about 200 MB. Then it forgets the keys of a space.
const maxKeys = 1 << 21

// A Selector selects messages by type and symbol. It belongs to one goroutine.
//
// Many messages have no symbol, but a key: a locate code, a symbol index, a security id, or
// the id of an order or a trade. A message with a symbol shows what its keys stand for. A message
// with a known key shows that for its other keys. So a Selector must see the messages in order.
type Selector struct {
	Undecoded uint64 // messages of any type that are unknown or too short
	Undecided uint64 // messages that were left out, but may be of a selected symbol
	Rekeyed   bool   // the key of a selected symbol has changed

	protocol *Protocol
	hasTypes bool
	codes    []uint64  // the types that were given by letter or number
	layouts  []*layout // the layouts of all selected types

	symbols map[string]bool // in upper case; empty selects all
	ids     map[uint64]bool // the symbols that are security ids
	keyless map[string]bool // the symbols whose key is not known yet
	keys    []map[uint64]meaning

	decoded decoded
	symbol  []byte
}

// A meaning is what a key stands for.
type meaning struct {
	symbol                string
	decimals              int
	hasDecimals, selected bool
}

// NewSelector returns an error if the types or symbols do not fit the protocol, which may be nil.
// A type is a name, or a letter or number as the venue writes it. Symbols match in any case.
func NewSelector(p *Protocol, types, symbols []string) (*Selector, error) {
	s := &Selector{protocol: p, hasTypes: len(types) > 0, symbols: map[string]bool{}, ids: map[uint64]bool{}, keyless: map[string]bool{}}
	if p == nil {
		if len(types)+len(symbols) > 0 {
			return nil, errors.New("--symbol and --type: want a recording of ITCH 5.0, IEX, Cboe PITCH or NYSE Pillar, or one of SBE with --schema FILE")
		}
		return s, nil
	}
	s.keys = []map[uint64]meaning{{}, {}}
	for _, name := range types {
		if err := s.addType(name); err != nil {
			return nil, fmt.Errorf("--type: %w", err)
		}
	}
	for _, name := range symbols {
		if err := s.addSymbol(strings.ToUpper(name)); err != nil {
			return nil, fmt.Errorf("--symbol: %w", err)
		}
	}
	return s, nil
}

func (s *Selector) addType(name string) error {
	p := s.protocol
	n, err := strconv.ParseUint(strings.TrimPrefix(name, "0x"), p.typeBase, 16)
	isNumber := p.typeBase != 0 && err == nil
	before := len(s.layouts)
	var known []string
	for _, l := range p.all {
		code := string(p.appendCode(nil, l.code))
		known = append(known, code+" "+l.name)
		if name == code || isNumber && n == l.code {
			n = l.code
			isNumber = true
			s.layouts = append(s.layouts, l)
		} else if strings.EqualFold(name, l.name) {
			s.layouts = append(s.layouts, l)
		}
	}
	if isNumber {
		s.codes = append(s.codes, n)
	} else if len(s.layouts) == before {
		return fmt.Errorf("%s has no type %q; %s", p.Name, name, p.unlessSchema("want one of: "+strings.Join(known, ", ")))
	}
	return nil
}

const wantSchema = "pass the venue's XML with --schema FILE"

// unlessSchema replaces advice if the protocol lacks its schema.
func (p *Protocol) unlessSchema(advice string) string {
	if len(p.all) == 0 {
		return wantSchema
	}
	return advice
}

func (s *Selector) addSymbol(name string) error {
	p := s.protocol
	s.symbols[name] = true
	id, err := strconv.ParseInt(name, 10, 64)
	switch {
	case len(p.all) == 0:
		return errors.New(wantSchema)
	case p.framing != nil && err == nil:
		s.ids[uint64(id)] = true
	case p.framing == nil && len(name) > p.symbolSize:
		return fmt.Errorf("%s has more than %d characters", name, p.symbolSize)
	case p.KeyName != "":
		s.keyless[name] = true
	}
	return nil
}

// Keyless returns the selected symbols for which no message has given a key yet. Such a key
// holds all day, so Learn may be called for any messages, also for those after the range.
func (s *Selector) Keyless() []string { return slices.Sorted(maps.Keys(s.keyless)) }

// NeedsHistory reports whether Learn must be called for all messages before the range.
func (s *Selector) NeedsHistory() bool {
	p := s.protocol
	return p != nil && (p.hasScales || p.endsKey != "" && len(s.symbols) > 0)
}

// Learn notes the keys of a stored message that is outside of the range.
func (s *Selector) Learn(stored []byte) {
	undecoded, undecided := s.Undecoded, s.Undecided
	s.Select(&Message{Data: stored}, func(*Message) {})
	s.Undecoded, s.Undecided = undecoded, undecided
}

// Select calls visit if a stored message is selected. If that is a packet with several SBE
// messages, it calls visit for each selected one. It changes m, and passes it to visit.
func (s *Selector) Select(m *Message, visit func(*Message)) {
	switch {
	case s.protocol == nil:
		visit(m)
	case s.protocol.framing == nil:
		s.visitIfSelected(m, visit)
	default:
		s.protocol.framing.split(m, func(m *Message) { s.visitIfSelected(m, visit) })
	}
}

func (s *Selector) visitIfSelected(m *Message, visit func(*Message)) {
	d := &s.decoded
	s.protocol.decode(d, m)
	hasType := !s.hasTypes || slices.Contains(s.codes, d.code) || slices.Contains(s.layouts, d.root.layout)
	if d.problem != "" {
		s.Undecoded++
	}
	v := verdict{selected: len(s.symbols) == 0}
	if !v.selected || s.protocol.hasScales {
		m.meaning = s.look(&d.root, &v)
	}
	switch isBlind := d.problem != "" && len(d.root.keys) == 0; {
	case !hasType:
	case v.selected:
		visit(m)
	case v.uncertain || isBlind:
		s.Undecided++
	}
}

// A verdict says whether any entry of a message is about a selected symbol, or may be.
type verdict struct{ selected, uncertain bool }

// look adds an entry and its groups to a verdict, and returns the meaning of its key.
func (s *Selector) look(e *entry, v *verdict) (m meaning) {
	var id uint64
	if len(e.keys) > 0 {
		id = e.number(e.keys[0].slot)
		m = s.keys[e.keys[0].space][id]
	}
	known := m
	if symbol := s.symbolIn(e); len(symbol) > 0 && string(symbol) != m.symbol {
		m = meaning{symbol: string(symbol)}
		m.selected = s.symbols[strings.ToUpper(m.symbol)]
	}
	if e.decimals != nil {
		m.decimals = int(e.number(e.decimals))
		m.hasDecimals = true
	}
	selected := m.selected || s.ids[id]
	v.selected = v.selected || selected
	if len(e.keys) > 0 {
		s.bind(e, known, m)
		// If each selected symbol has a key for the day, then an unknown key is of another symbol.
		isOfOther := s.protocol.KeyName != "" && id != 0 && len(s.keyless) == 0
		v.uncertain = v.uncertain || m.symbol == "" && !isOfOther
		e.ofOther = !selected
	}
	for _, c := range e.contents {
		for i := range c.entries {
			s.look(&c.entries[i], v)
		}
	}
	return m
}

// symbolIn joins the symbol of an entry and its suffix. The result is valid until the next call.
func (s *Selector) symbolIn(e *entry) []byte {
	s.symbol = s.symbol[:0]
	for _, part := range e.symbol {
		s.symbol = append(s.symbol, bytes.TrimRight(e.raw(part), part.padding)...)
		s.symbol = append(s.symbol, ' ')
	}
	return bytes.TrimRight(s.symbol, " ")
}

// bind lets the keys of an entry stand for m. Its first key has stood for known.
func (s *Selector) bind(e *entry, known, m meaning) {
	for i, k := range e.keys {
		id := e.number(k.slot)
		meanings := s.keys[k.space]
		switch isNew := i > 0 || m != known; {
		case e.name == s.protocol.endsKey:
			delete(meanings, id)
		case isNew && id != 0:
			if len(meanings) >= maxKeys {
				clear(meanings)
			}
			meanings[id] = m
			s.noteKey(known, m)
		}
	}
}

func (s *Selector) noteKey(known, m meaning) {
	if s.protocol.KeyName == "" || m.symbol == known.symbol {
		return
	}
	name := strings.ToUpper(m.symbol)
	hadOtherKey := m.selected && !s.keyless[name]
	takesOver := known.symbol != "" && (known.selected || m.selected)
	s.Rekeyed = s.Rekeyed || hadOtherKey || takesOver
	delete(s.keyless, name)
}
