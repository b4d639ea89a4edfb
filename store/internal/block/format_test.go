package block

import (
	"bytes"
	"encoding/binary"

	"github.com/klauspost/compress/fse"
	"github.com/klauspost/compress/huff0"
	"github.com/klauspost/compress/zstd"

	"github.com/moldtape/moldtape/moldcast"
)

// A secondReader follows the package comment, byte by byte. It shares no code and
// no constant with the decoder, and it panics on an invalid block.
type secondReader struct{ script, pool, coded *bytes.Buffer }

var plainZstd = must(zstd.NewReader(nil))

func uv(b *bytes.Buffer) int  { return int(must(binary.ReadUvarint(b))) }
func u8(b *bytes.Buffer) byte { return must(b.ReadByte()) }

// sectionsOf returns the three numbers of the header, and the sections.
func sectionsOf(data []byte) ([3]int, secondReader) {
	in := bytes.NewBuffer(data[1:])
	section := func() *bytes.Buffer {
		uv(in)
		return bytes.NewBuffer(must(plainZstd.DecodeAll(in.Next(uv(in)), nil)))
	}
	return [3]int{uv(in), uv(in), uv(in)}, secondReader{section(), section(), in}
}

func readAsDocumented(data []byte) []moldcast.Piece {
	counts, r := sectionsOf(data)
	if data[0] == 3 {
		_, parts := uv(r.script), uv(r.script)
		return r.packets(counts[2], joinAsDocumented(moldcast.MessagesOf(r.messages(parts), parts)))
	}
	return r.packets(counts[2], r.messages(counts[1]))
}

func (r secondReader) column(n int) []byte {
	column := make([]byte, n)
	if n == 0 {
		return column
	}
	switch u8(r.script) {
	case 1:
		return bytes.Repeat(r.script.Next(1), n)
	case 2:
		at := 0
		for range uv(r.script) {
			at += uv(r.script)
			column[at] = u8(r.script)
		}
	case 3:
		return r.pool.Next(n)
	case 4:
		return r.coded.Next(n)
	case 5:
		table, streams, err := huff0.ReadTable(r.coded.Next(uv(r.coded)), nil)
		return must(must(table, err).Decoder().Decompress4X(column[:0], streams))
	case 6:
		return must(fse.Decompress(r.coded.Next(uv(r.coded)), nil))
	}
	return column
}

func (r secondReader) split(by []byte) (column []byte) {
	zeros := bytes.Count(by, []byte{0})
	parts := []*bytes.Buffer{bytes.NewBuffer(r.column(zeros)), bytes.NewBuffer(r.column(len(by) - zeros))}
	for _, b := range by {
		column = append(column, u8(parts[min(b, 1)]))
	}
	return column
}

func (r secondReader) numbers(n int) []uint64 {
	values, column := make([]uint64, n), make([]byte, n)
	for range uv(r.script) {
		column = r.split(column)
		for i, b := range column {
			values[i] = values[i]<<8 | uint64(b)
		}
	}
	return values
}

type plainGroup struct {
	keys    []uint64
	rules   []int
	columns [][]byte
	row     int
}

func (r secondReader) group(height, length, state int) (g plainGroup) {
	if state == 1 {
		g.keys = r.numbers(height)
	}
	for range length - 1 {
		g.rules = append(g.rules, uv(r.script))
	}
	for i, rule := range g.rules {
		if rule/5 == 0 {
			g.columns = append(g.columns, r.column(height))
		} else {
			g.columns = append(g.columns, r.split(g.columns[i-rule/5]))
		}
	}
	return g
}

func (r secondReader) messages(n int) (out []byte) {
	shapes := r.script.Next(2 * uv(r.script))
	groupOf := r.column(n)
	rows := bytes.NewBuffer(r.pool.Next(uv(r.script)))
	groups := make([]plainGroup, len(shapes)/2*3)
	for i := range groups {
		if height := bytes.Count(groupOf, []byte{byte(1 + i)}); height > 0 {
			groups[i] = r.group(height, int(shapes[i/3*2]), i%3)
		}
	}
	const anything = -1
	last := map[[2]int]int{} // by shape and key: where the second byte lies in out
	key, keys := 0, 0
	for _, number := range groupOf {
		if number == 0 {
			out = append(out, rows.Next(2+int(be.Uint16(rows.Bytes())))...)
			continue
		}
		g, shape := &groups[number-1], int(number-1)/3
		switch (number - 1) % 3 {
		case 0:
			key, keys = keys%8192, keys+1
		case 1:
			key = int(g.keys[g.row])
		}
		out = append(out, 0, shapes[2*shape], shapes[2*shape+1])
		var at [5]int
		for i, like := range [][2]int{{anything, anything}, {shape, anything}, {anything, key}, {shape, key}} {
			at[1+i], last[like] = last[like], len(out)
		}
		for i, rule := range g.rules {
			b := g.columns[i][g.row]
			if at[rule%5] != 0 {
				b += out[at[rule%5]+i]
			}
			out = append(out, b)
		}
		g.row++
	}
	return out
}

func (r secondReader) packets(n int, framed []byte) (pieces []moldcast.Piece) {
	next, time, tick, offset := uint64(uv(r.script)), uv(r.script), uv(r.script), int(u8(r.script))
	order := []binary.ByteOrder{binary.LittleEndian, binary.BigEndian}[u8(r.script)]
	options := u8(r.script)
	unit := []int{1, 1000}[options%2]
	gaps, counts, steps, delays, origins := r.numbers(n), r.numbers(n), r.numbers(n), r.numbers(n), r.numbers(n)
	signed := func(u uint64) int { return []int{int(u / 2), -int(u/2) - 1}[u%2] }
	var h moldcast.Header
	var headers [][3]uint64
	for _, origin := range origins {
		if origin >= 65536 {
			headers = append(headers, [3]uint64{})
		}
	}
	if len(headers) > 0 {
		h = moldcast.Header{Sent: moldcast.Stamp(uv(r.script)), Offset: uint64(uv(r.script)), Flags: uint32(uv(r.script))}
		for field := range 3 {
			for i, value := range r.numbers(len(headers)) {
				headers[i][field] = value
			}
		}
	}
	var reading uint32
	for i := range n {
		var last []byte
		size := 0
		for range counts[i] {
			last = framed[size+2:][:be.Uint16(framed[size:])]
			size += 2 + len(last)
		}
		before := reading
		if len(last) >= offset+4 {
			reading = order.Uint32(last[offset:])
		}
		step, own := tick*int(int32(reading-before))*min(i, 1), moldcast.Header{}
		if origins[i] >= 65536 {
			f, sent := headers[0], step+signed(headers[0][0])
			own = moldcast.Header{Sent: h.Sent + moldcast.Stamp(sent), Offset: h.Offset + uint64(signed(f[1])), Flags: h.Flags ^ uint32(f[2])}
			h, headers, step = own, headers[1:], []int{step, sent}[options/2]
			h.Offset += uint64(size) * min(h.Offset, 1)
		}
		time += (step/unit + signed(steps[i])) * unit
		pieces = append(pieces, moldcast.Piece{
			First: moldcast.Seq(next + gaps[i]), Msgs: moldcast.MessagesOf(framed[:size], int(counts[i])),
			Time: moldcast.Stamp(time), Arrival: moldcast.Stamp(time + signed(delays[i])),
			Line: uint8(origins[i] % 256), Flags: moldcast.PieceFlags(origins[i] / 256), Header: own,
		})
		next, framed = next+gaps[i]+counts[i], framed[size:]
	}
	return pieces
}
