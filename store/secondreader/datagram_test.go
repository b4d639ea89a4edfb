package secondreader

import (
	"encoding/binary"
	"path"
	"slices"
	"strconv"
	"strings"
)

// A venue builds the datagram of a packet.
type venue func(p *packet, session string, unit uint32) []byte

var venues = map[string]venue{"iex-tp": iex, "nyse-pillar": nyse, "cboe-pitch": cboe, "cme-mdp3": whole, "raw": whole}

func (r *recording) venue() venue {
	switch row := r.facts.Feed.Row; {
	case row == "":
		return venues[r.facts.Feed.Name]
	case strings.Contains(row, "numbers=packets"), !strings.Contains(row, "length="):
		return whole
	}
	return acme
}

func littleEndian(fields ...any) (out []byte) {
	for _, field := range fields {
		out = must(binary.Append(out, le, field))
	}
	return out
}

func rolled(seq uint64) uint32 { return uint32((seq-1)%(1<<32-1) + 1) }

func iex(p *packet, session string, unit uint32) []byte {
	var body []byte
	for _, m := range p.messages {
		body = append(body, littleEndian(uint16(len(m)), m)...)
	}
	id := must(strconv.ParseUint(session[:8], 16, 32))
	h := p.header
	return littleEndian(byte(1), byte(h.flags), uint16(h.flags>>8), unit, uint32(id),
		uint16(len(body)), uint16(len(p.messages)), h.offset, p.first, h.sent, body)
}

func nyse(p *packet, _ string, _ uint32) []byte {
	body := slices.Concat(p.messages...)
	h := p.header
	seconds := h.sent/1e9 - int64(h.flags>>29)
	return littleEndian(uint16(16+len(body)), byte(h.flags), byte(len(p.messages)), rolled(p.first),
		uint32(seconds), uint32(h.sent-seconds*1e9), body)
}

func cboe(p *packet, _ string, unit uint32) []byte {
	body := slices.Concat(p.messages...)
	return littleEndian(uint16(8+len(body)), byte(len(p.messages)), byte(unit), rolled(p.first), body)
}

// acme is the only golden feed whose row stores single messages. Its header ends with 7 other bytes.
func acme(p *packet, session string, unit uint32) []byte {
	body := slices.Concat(p.messages...)
	h := p.header
	return littleEndian(uint16(25+len(body)), byte(len(p.messages)), byte(unit), rolled(p.first), h.sent,
		uint16(must(strconv.Atoi(session))), littleEndian(h.flags)[:3], uint32(h.offset>>32), body)
}

func whole(p *packet, _ string, _ uint32) []byte { return p.messages[0] }

// datagrams returns each datagram after its time and its length. A mark precedes the packet with its next.
func (r *recording) datagrams(name string, build venue) (out []byte) {
	add := func(stamp int64, datagram []byte) {
		out = be.AppendUint64(out, uint64(stamp))
		out = frame(out, datagram)
	}
	marks := r.marks
	for _, seq := range r.sequences() {
		for len(marks) > 0 && marks[0].next <= seq {
			add(marks[0].arrival, marks[0].datagram)
			marks = marks[1:]
		}
		if p := r.packets[seq]; p.first == seq {
			add(p.time, build(p, path.Base(name), r.facts.Feed.Unit))
		}
	}
	for _, m := range marks {
		add(m.arrival, m.datagram)
	}
	return out
}
