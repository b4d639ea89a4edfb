package fields

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// A Column has a name that is unique in its table, also in lower case. Each of its values
// has its type, or is Null.
type Column struct {
	Name string
	Type Type

	IsTimeOfDay bool // It is a Text that differs in nearly each row.
}

// A Table turns the messages of one type into rows with fixed columns, for an export.
//
// Its first columns are seq and arrival. The fields follow. The columns
// group and entry stand before the fields of the first repeating group, if there is one.
//
// A message gives a row for each entry of its groups. That row repeats the fields of the message
// and of enclosing entries, and the fields of other groups are Null. Its group has the name of the
// group, and its entry counts from 1. A message without entries gives one row.
// Entries about a symbol that is not selected are left out.
type Table struct {
	Columns []Column

	selector  *Selector
	columnsOf map[*layout][]int // the column of each field of a type of message, or of a group
	byPath    map[Column]int    // by path and type, so that several versions of a schema share their columns
	taken     names             // the names of the columns so far
	row       []Value           // reused for each row

	groupColumn, entryColumn int
}

// ownPath is the path of the columns that are no field of a message.
const ownPath = "own"

// The indexes of the first columns.
const (
	seqColumn = iota
	arrivalColumn
)

// NewTable returns the table of the one type that s selects.
func NewTable(s *Selector) (*Table, error) {
	if len(s.codes) != 1 {
		return nil, errors.New("--type: want exactly one type of message, because each has other columns; `moldtape cat` shows the types")
	}
	layouts := slices.DeleteFunc(slices.Clone(s.protocol.all), func(l *layout) bool { return l.code != s.codes[0] })
	if len(layouts) == 0 {
		return nil, fmt.Errorf("--type: no table or schema describes this type of %s; `moldtape cat` prints its bytes", s.protocol.Name)
	}
	t := &Table{selector: s, columnsOf: map[*layout][]int{}, byPath: map[Column]int{}, taken: names{}}
	t.column(ownPath, "seq", Unsigned)
	t.column(ownPath, "arrival", Instant)
	t.addColumns(cmp.Or(s.protocol.framing, bareFraming).packet, "packet") // the fields of the packet header, if the feed stores one
	for _, l := range layouts {
		t.addColumns(l, "")
	}
	t.row = make([]Value, len(t.Columns))
	return t, nil
}

// column returns the index of a column, which it adds if it is new. The path names the groups that enclose the field, and so
// tells fields with equal names apart.
func (t *Table) column(path, name string, typ Type) int {
	key := Column{Name: path + "/" + name, Type: typ}
	if _, exists := t.byPath[key]; !exists {
		t.byPath[key] = len(t.Columns)
		t.Columns = append(t.Columns, Column{Name: t.taken.unique(name), Type: typ})
	}
	return t.byPath[key]
}

func (t *Table) addColumns(l *layout, path string) {
	var columns []int
	for _, s := range l.slots {
		i := t.column(path, s.name, typeOfKind[s.kind])
		t.Columns[i].IsTimeOfDay = s.kind == timeOfDay
		columns = append(columns, i)
	}
	t.columnsOf[l] = columns
	for _, p := range l.parts {
		if p.group != nil { // Any other part is a text of variable length, which is among the slots.
			t.groupColumn = t.column(ownPath, "group", Text)
			t.entryColumn = t.column(ownPath, "entry", Unsigned)
			t.addColumns(p.group, path+"/"+p.group.name)
		}
	}
}

// Rows calls visit for each row of the message that the table's Selector is visiting. A row has a
// value for each column, and is valid only during the call. A message that is not decoded has no row.
//
// The Selector has already decoded m into a tree of entries, each a layout with its bytes. The root is the message itself, and
// the contents of an entry are its repeating groups.
func (t *Table) Rows(m *Message, visit func(row []Value)) {
	d := &t.selector.decoded
	if d.problem != "" {
		return
	}
	for i := range t.row { // The values keep the memory of their texts.
		t.row[i].Type = Null
	}
	t.row[seqColumn] = Value{Type: Unsigned, Number: uint64(m.Seq)}
	t.row[arrivalColumn] = instantOf(m.Arrival)
	if len(d.headers) > 0 {
		t.fill(&d.headers[0], m) // The first header is that of the packet.
	}
	t.rows(&d.root, m, visit)
}

func instantOf(at moldcast.Stamp) Value {
	const second = moldcast.Stamp(time.Second)
	return Value{Type: Instant, Number: uint64(at / second), nanos: int64(at % second)}
}

func (t *Table) fill(e *entry, m *Message) {
	for i, column := range t.columnsOf[e.layout] {
		e.read(&t.row[column], &e.slots[i], m.meaning)
	}
}

// rows visits the rows of e, which is a message or an entry of a group.
func (t *Table) rows(e *entry, m *Message, visit func([]Value)) {
	t.fill(e, m)
	hasEntries := false
	for _, c := range e.contents {
		for i := range c.entries {
			child := &c.entries[i]
			if child.match == otherSymbol || child.match == unknownSymbol {
				continue
			}
			hasEntries = true
			t.row[t.groupColumn] = Value{Type: Text, Text: append(t.row[t.groupColumn].Text[:0], child.name...)}
			t.row[t.entryColumn] = Value{Type: Unsigned, Number: uint64(i + 1)}
			t.rows(child, m, visit)
			for _, column := range t.columnsOf[child.layout] { // They must not show in the rows of another group.
				t.row[column].Type = Null
			}
		}
	}
	if !hasEntries {
		visit(t.row)
	}
}
