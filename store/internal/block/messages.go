package block

import (
	"bytes"

	"github.com/moldtape/moldtape/moldcast"
)

// This file writes and reads the messages of a block, in these steps:
//
//  1. The sorter puts each message into a group, by its shape (length and first byte) and by whether its key is new. A message
//     of a rare shape remains a row, and is stored as it is.
//  2. From each byte, the byte of an earlier message is subtracted, as the rules of the Plan say.
//  3. The differences of a group are transposed, and stored as one column for each offset.
//
// A key is the field that says what a message is about, usually the instrument. The output has a script, for small numbers that
// describe the columns, and a pool, for bytes that zstd compresses together.
//
// The block includes the shapes and the rules, so the Decoder reverses these steps without the Plan.
//
// The body of a message is what follows its length and first byte. Bodies are subtracted in words of 8 bytes, and the matrix
// transposes them. The Builder writes to b.out. The Decoder reads from d.in, which keeps the first failure in its field err, so
// that the single reads return no error.

// writeMessages writes the shapes, the group of each message, the rows,
// and the columns of each group.
func (b *Builder) writeMessages(t *messageBuffer, shapes []shapePlan) {
	s, w := &b.sorter, &b.out
	s.sort(t, shapes)
	w.number(uint64(len(shapes)))
	for _, p := range shapes {
		w.script = append(w.script, p.length, p.kind)
	}
	w.column(s.groupOf)
	w.number(uint64(len(s.rows)))
	w.pool = append(w.pool, s.rows...)
	for i, p := range shapes {
		for state, members := range s.groups[i] {
			if len(members) == 0 {
				continue
			}
			if keyState(state) == keyKnown {
				b.writeKeys(members)
			}
			b.writeBodies(t, members, p.rules[state])
		}
	}
}

// writeKeys writes for each message of a group which of the earlier keys it has, by number.
func (b *Builder) writeKeys(members []member) {
	b.keys = resized(b.keys, len(members))
	for i := range members {
		b.keys[i] = uint64(members[i].key)
	}
	b.out.numbers(b.keys)
}

// writeBodies writes the rules of one group, and then a column of differences for each byte of its shape.
func (b *Builder) writeBodies(t *messageBuffer, members []member, rules []rule) {
	w, m := &b.out, &b.matrix
	predictors := appendPredictors(nil, rules)
	m.reset(len(members), len(predictors))
	for row := range members {
		subtract(m.row(row), t.buf, &members[row], predictors)
	}
	m.rowsToColumns()
	for _, r := range rules {
		// A rule is stored as one number. Its reference says which earlier message is subtracted. Its splitBy is 0, or the distance
		// to an earlier column, whose zeros divide this column into two parts that compress better.
		w.number(uint64(r.splitBy)*uint64(references) + uint64(r.reference))
	}
	for i, r := range rules {
		if r.splitBy == 0 {
			w.column(m.column(i))
		} else {
			w.splitColumn(m.column(i), m.column(i-int(r.splitBy)))
		}
	}
}

// groupReader holds the decoded columns of a group, and returns them row by row.
type groupReader struct {
	shape
	index       int // of the shape
	state       keyState
	height      int // the number of messages
	row         int // the next one
	keys        []uint64
	differences []byte // row after row, in whole words
	predictors  []predictor
}

// readMessages returns the wanted messages of the block, framed as on the wire. They lie
// in buf, which has the layout of messageBuffer.buf.
func (d *Decoder) readMessages(h header, buf []byte) []byte {
	r := &d.in
	d.history.reset(d.readShapes(), h.messages)
	d.groupOf = resized(d.groupOf, h.messages)
	r.column(d.groupOf)
	rows := r.pool.take(r.script.number("the size of the rows", h.size))

	// The sizes must add up before the groups get any memory.
	size := len(rows)
	messages := bytes.Count(d.groupOf, []byte{asRow})
	words := 0
	if _, err := moldcast.ParseMessages(rows, messages); err != nil {
		r.fail("the rows are not %d messages", messages)
	}
	for i := range d.groups {
		g := &d.groups[i]
		g.height = bytes.Count(d.groupOf, []byte{byte(i + 1)}) // Groups are numbered from 1, because 0 is asRow.
		size += g.height * (bodyOffset + g.width())
		messages += g.height
		words += wholeWords(g.height) * g.words() // The matrix rounds the number of rows up to a multiple of 8.
	}
	if size != h.size || messages != h.messages {
		r.fail("it has %d messages in %d bytes, but declares %d in %d", messages, size, h.messages, h.size)
	}
	if r.err != nil {
		return nil
	}
	d.keys, d.differences = resized(d.keys, messages), resized(d.differences, words*wordSize)
	keys, differences := d.keys, d.differences
	for i := range d.groups {
		if g := &d.groups[i]; g.height > 0 {
			end := wholeWords(g.height) * g.words() * wordSize
			g.keys, keys = keys[:g.height], keys[g.height:]
			g.differences, differences = differences[:end], differences[end:]
			d.readGroup(g, bytes.Count(d.groupOf[:h.wanted], []byte{byte(i + 1)}))
		}
	}
	d.groupOf = d.groupOf[:h.wanted]
	return d.restore(buf, rows)
}

// readShapes makes the groups of each shape, and returns the number of shapes.
func (d *Decoder) readShapes() int {
	script := &d.in.script
	shapes := script.number("the number of shapes", maxShapes)
	d.groups = d.groups[:0]
	for i := range shapes {
		s := shape{length: script.byte(), kind: script.byte()}
		if s.length < minLength {
			script.fail("shape %d has the length %d", i, s.length)
		}
		for state := range keyStates {
			d.groups = append(d.groups, groupReader{shape: s, index: i, state: state})
		}
	}
	return shapes
}

// readGroup reads the keys, the rules and the columns of one group, and turns the columns into at least so many leading rows
// of differences. An entropy code can only be read whole.
func (d *Decoder) readGroup(g *groupReader, rows int) {
	r, m := &d.in, &d.matrix
	if g.state == keyKnown {
		r.numbers(g.keys)
	}
	rules := make([]rule, g.width(), maxLength)
	for i := range rules {
		n := r.script.number("a rule", (i+1)*int(references)-1) // The limit keeps splitBy at or below i.
		rules[i] = rule{reference: reference(n % int(references)), splitBy: uint8(n / int(references))}
	}
	m.reset(g.height, g.words())
	for i, rule := range rules {
		if rule.splitBy == 0 {
			r.column(m.column(i))
		} else {
			r.splitColumn(m.column(i), m.column(i-int(rule.splitBy)))
		}
	}
	g.predictors = appendPredictors(make([]predictor, 0, g.words()), rules)
	m.columnsToRows(g.differences, rows)
}

// restore rebuilds the messages in order, because each may predict the next.
func (d *Decoder) restore(buf, rows []byte) []byte {
	clear(buf[:padding]) // A reference that does not exist points here, and predicts zeros.
	h, at := &d.history, padding
	var m member
	for _, number := range d.groupOf {
		if number == asRow {
			n := copy(buf[at:], rows[:framedSize(rows)])
			at, rows = at+n, rows[n:]
			continue
		}
		g := &d.groups[number-1]
		switch g.state { // With keySame, the current key stays.
		case keyNew:
			h.newKey()
		case keyKnown:
			h.key = int(min(g.keys[g.row], maxKeys))
		}
		if h.key >= len(h.ofKey) {
			d.in.fail("a message has a key that has not occurred")
			return nil
		}
		buf[at] = 0 // the high byte of the length, since a shape has at most 255 bytes
		buf[at+1] = g.length
		buf[at+2] = g.kind
		m.body = uint32(at + bodyOffset)
		h.addMessage(&m.referenceAt, g.index, m.body)
		add(g.differences[g.row*len(g.predictors)*wordSize:], buf, &m, g.predictors)
		g.row++
		at += bodyOffset + g.width()
	}
	return buf[padding:at]
}
