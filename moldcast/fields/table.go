package fields

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A Column has a name that is unique in its table, also in lower case. Each of its values
// has its type, or is Null.
type Column struct {
	Name string
	Type Type
}

// A Table turns the messages of one type into rows.
//
// Its first columns are seq and arrival. If the type has repeating groups,
// then group and entry follow. The other columns are the fields.
//
// A message gives a row for each entry of its groups. That row repeats the fields of the message
// and of enclosing entries, and the fields of other groups are Null. Its group has the name of the
// group, and its entry counts from 1. A message without entries gives one row.
// Entries about a symbol that is not selected are left out.
type Table struct {
	Columns []Column

	selector *Selector
	columnOf map[*slot]int
	byPath   map[Column]int // Several versions of a schema share their columns.
	taken    names
	row      []Value
}

// The indexes of the first columns.
const (
	seqColumn = iota
	arrivalColumn
	groupColumn
	entryColumn
)

// NewTable returns the table of the one type that s selects.
func NewTable(s *Selector) (*Table, error) {
	if !s.hasTypes {
		return nil, errors.New("--type: want the name of one type of message; `moldtape cat` shows the types")
	}
	if len(s.layouts) == 0 {
		return nil, fmt.Errorf("--type: %s does not describe this type; %s", s.protocol.Name, s.protocol.unlessSchema("`moldtape cat` prints its bytes"))
	}
	t := &Table{selector: s, columnOf: map[*slot]int{}, byPath: map[Column]int{}, taken: names{"seq": true, "arrival": true, "group": true, "entry": true}}
	t.Columns = []Column{{"seq", Unsigned}, {"arrival", Instant}}
	for _, l := range s.layouts {
		if l.code != s.layouts[0].code {
			return nil, errors.New("--type: want only one type, because each has other columns")
		}
		if len(l.groups()) > 0 {
			t.Columns = append(t.Columns[:groupColumn], Column{"group", Text}, Column{"entry", Unsigned})
		}
	}
	if f := s.protocol.framing; f != nil {
		t.addColumns(f.packet, "packet")
	}
	for _, l := range s.layouts {
		t.addColumns(l, "")
	}
	t.row = make([]Value, len(t.Columns))
	return t, nil
}

func (t *Table) addColumns(l *layout, path string) {
	for i := range l.slots {
		s := &l.slots[i]
		c := Column{path + "/" + s.name, typeOfKind[s.kind]}
		if _, exists := t.byPath[c]; !exists {
			t.byPath[c] = len(t.Columns)
			t.Columns = append(t.Columns, Column{t.taken.unique(s.name), c.Type})
		}
		t.columnOf[s] = t.byPath[c]
	}
	for _, group := range l.groups() {
		t.addColumns(group, path+"/"+group.name)
	}
}

func (l *layout) groups() (groups []*layout) {
	for _, p := range l.parts {
		if p.group != nil {
			groups = append(groups, p.group)
		}
	}
	return groups
}

// Rows calls visit for each row of the message that the table's Selector is visiting. A row has a
// value for each column, and is valid only during the call. A message that is not decoded has no row.
func (t *Table) Rows(m *Message, visit func(row []Value)) {
	d := &t.selector.decoded
	if d.problem != "" {
		return
	}
	for i := range t.row {
		t.row[i].Type = Null
	}
	t.row[seqColumn] = Value{Type: Unsigned, Number: uint64(m.Seq)}
	t.row[arrivalColumn] = instantOf(m.Arrival)
	if len(d.headers) > 0 {
		t.fill(&d.headers[0], m)
	}
	t.rows(&d.root, m, visit)
}

func instantOf(at moldcast.Stamp) Value {
	const second = moldcast.Stamp(time.Second)
	return Value{Type: Instant, Number: uint64(at / second), nanos: int64(at % second)}
}

func (t *Table) fill(e *entry, m *Message) {
	for i := range e.slots {
		e.read(&t.row[t.columnOf[&e.slots[i]]], &e.slots[i], &m.meaning)
	}
}

func (t *Table) rows(e *entry, m *Message, visit func([]Value)) {
	t.fill(e, m)
	hasEntries := false
	for _, c := range e.contents {
		for i := range c.entries {
			child := &c.entries[i]
			if child.ofOther {
				continue
			}
			hasEntries = true
			t.row[groupColumn] = Value{Type: Text, Text: append(t.row[groupColumn].Text[:0], child.name...)}
			t.row[entryColumn] = Value{Type: Unsigned, Number: uint64(i + 1)}
			t.rows(child, m, visit)
		}
	}
	if !hasEntries {
		visit(t.row)
	}
	for i := range e.slots {
		t.row[t.columnOf[&e.slots[i]]].Type = Null
	}
}
