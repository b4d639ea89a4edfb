package secondreader

import (
	"bytes"
	"encoding/binary"
)

type block struct {
	script, pool, coded cursor
	version             byte
	hasColumns          bool
	packets             []*packet
}

func decodeBlock(c cursor) *block {
	b := &block{version: c.u8()}
	check(b.version == 2 || b.version == 3, "unknown version of a block")
	size := c.count()
	count := c.count()
	packets := c.count()
	b.script = section(&c)
	b.pool = section(&c)
	b.coded = c
	var messages [][]byte
	if b.version == 3 {
		partsSize := b.script.count()
		parts := b.output(b.script.count())
		check(len(parts) == partsSize, "wrong size of the parts")
		messages = joinParts(unframe(parts))
	} else {
		messages = unframe(b.output(count))
	}
	check(len(messages) == count && len(frame(nil, messages...)) == size, "wrong size of the output")
	b.readPackets(packets, messages)
	check(len(b.script)+len(b.pool)+len(b.coded) == 0, "unread bytes in a block")
	return b
}

func section(c *cursor) []byte {
	size := c.count()
	out := must(unzstd.DecodeAll(c.take(c.count()), nil))
	check(len(out) == size, "wrong size of a section")
	return out
}

// A group holds the messages of one shape and state.
type group struct {
	shape, state int
	firstByte    byte
	keys         []uint64
	rules        []int // Each is 5·split + reference.
	differences  []cursor
}

func (b *block) group(index, n int, shapes []byte) *group {
	g := &group{shape: index / 3, state: index % 3}
	g.firstByte = shapes[2*g.shape+1]
	if g.state == 1 {
		g.keys = b.numbers(n)
	}
	for range shapes[2*g.shape] - 1 {
		g.rules = append(g.rules, b.script.count())
	}
	for i, rule := range g.rules {
		by := make([]byte, n)
		if rule/5 != 0 {
			by = g.differences[i-rule/5]
		}
		g.differences = append(g.differences, b.split(by))
	}
	return g
}

// output returns the n framed messages or parts.
func (b *block) output(n int) (out []byte) {
	shapes := b.script.take(2 * b.script.count())
	ids := b.column(n)
	rows := cursor(b.pool.take(b.script.count()))
	groups := make([]*group, len(shapes)/2*3)
	for i := range groups {
		if members := bytes.Count(ids, []byte{byte(i + 1)}); members > 0 {
			groups[i] = b.group(i, members, shapes)
		}
	}
	h := history{last: map[[2]int]int{}}
	for _, id := range ids {
		if id == 0 {
			out = frame(out, rows.take(rows.u16()))
		} else {
			out = h.appendMessage(out, groups[id-1])
			b.hasColumns = true
		}
	}
	check(len(rows) == 0, "unread rows")
	return out
}

type history struct {
	counter, key int
	last         map[[2]int]int // It maps a shape and a key to an offset in the output. -1 matches all.
}

func (h *history) appendMessage(out []byte, g *group) []byte {
	switch g.state {
	case 0:
		h.key = h.counter % 8192
		h.counter++
	case 1:
		h.key = int(g.keys[0])
		g.keys = g.keys[1:]
	}
	out = be.AppendUint16(out, uint16(1+len(g.rules)))
	var references [5]int // No message begins at 0, so that means none.
	for i, match := range [][2]int{{-1, -1}, {g.shape, -1}, {-1, h.key}, {g.shape, h.key}} {
		references[1+i] = h.last[match]
		h.last[match] = len(out)
	}
	out = append(out, g.firstByte)
	for i, rule := range g.rules {
		v := g.differences[i].u8()
		if at := references[rule%5]; at != 0 {
			v += out[at+1+i]
		}
		out = append(out, v)
	}
	return out
}

func joinParts(parts [][]byte) (messages [][]byte) {
	var sum32 uint32
	var sum64 uint64
	for _, part := range parts {
		content := part[1:]
		switch part[0] % 4 {
		case 0:
			sum32 += be.Uint32(content)
			sum64 += be.Uint64(content[4:])
			le.PutUint32(content, sum32)
			le.PutUint64(content[4:], sum64)
			messages = append(messages, nil)
		case 1:
			le.PutUint64(content[10:], sum64-be.Uint64(content[10:]))
		}
		last := len(messages) - 1
		messages[last] = append(messages[last], content...)
	}
	return messages
}

func (b *block) readPackets(n int, messages [][]byte) {
	seq := b.script.uv()
	now := int64(b.script.uv())
	tick := int64(b.script.uv())
	offset := int(b.script.u8())
	order := []binary.ByteOrder{le, be}[b.script.u8()]
	options := b.script.u8()
	unit := []int64{1, 1000}[options&1]
	gaps := b.numbers(n)
	counts := b.numbers(n)
	errors := b.numbers(n)
	delays := b.numbers(n)
	origins := b.numbers(n)
	h := b.headers(origins)
	var clock uint32
	for i, origin := range origins {
		p := &packet{first: seq + gaps[i], line: byte(origin), repaired: origin&256 != 0}
		p.messages = messages[:counts[i]]
		messages = messages[counts[i]:]
		before := clock
		if last := p.messages[counts[i]-1]; len(last) >= offset+4 {
			clock = order.Uint32(last[offset:])
		}
		var step int64
		if i > 0 {
			step = tick * int64(int32(clock-before))
		}
		if origin&hasHeader != 0 {
			lag := h.fill(p, step)
			if options&2 != 0 {
				step += lag
			}
		}
		now += (step/unit + zigzag(errors[i])) * unit
		p.time = now
		p.arrival = now + zigzag(delays[i])
		b.packets = append(b.packets, p)
		seq = p.next()
	}
	check(len(messages) == 0, "messages without a packet")
}

const hasHeader = 1 << 16

type headers struct {
	last                 header
	lastSize, done       int
	lags, skips, changes []uint64
}

func (b *block) headers(origins []uint64) (h headers) {
	n := 0
	for _, origin := range origins {
		n += int(origin / hasHeader)
	}
	if n > 0 {
		h.last = header{int64(b.script.uv()), int64(b.script.uv()), uint32(b.script.uv())}
		h.lags = b.numbers(n)
		h.skips = b.numbers(n)
		h.changes = b.numbers(n)
	}
	return h
}

// fill gives p the next header.
func (h *headers) fill(p *packet, step int64) (lag int64) {
	lag = zigzag(h.lags[h.done])
	h.last.sent += step + lag
	h.last.flags ^= uint32(h.changes[h.done])
	if h.last.offset != 0 {
		h.last.offset += int64(h.lastSize)
	}
	h.last.offset += zigzag(h.skips[h.done])
	h.lastSize = len(frame(nil, p.messages...))
	h.done++
	p.header = h.last
	return lag
}
