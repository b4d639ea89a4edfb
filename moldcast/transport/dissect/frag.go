package dissect

import (
	"bytes"
	"net/netip"
	"slices"
	"time"
)

const (
	// MaxPartial bounds the incomplete datagrams, each of up to 64 KiB. A further
	// one replaces the oldest.
	MaxPartial = 128

	// PartialAge is the longest time between the fragments of a datagram. After it,
	// the identification may have been reused (RFC 791 allows 15 s, RFC 8200 60 s).
	PartialAge = 30 * time.Second
)

// A fragKey identifies the datagram to which an IP fragment belongs.
type fragKey struct {
	src, dst netip.Addr
	id       uint32
	protocol byte
}

// partial is a datagram of which some fragments are missing.
type partial struct {
	packet      Packet // describes the first fragment that was read
	key         fragKey
	buf         []byte
	spans       []span // the received fragments
	size        int    // the bytes in spans
	total       int    // the size of the datagram; -1 until the last fragment is read
	hasConflict bool   // Fragments overlap, and are not equal.
}

type span struct{ from, to int }

// defrag reassembles IPv4 and IPv6 fragments for a Decoder. It replaces gopacket's ip4defrag, which has no memory bound,
// accepts conflicting overlaps and never completes a datagram with a duplicate fragment.
type defrag struct {
	byKey      map[fragKey]*partial
	order      []*partial // oldest first
	incomplete []Packet   // datagrams that were abandoned, and that NextIncomplete has yet to return

	// The buffers of removed datagrams are used again, but not before the next frame.
	// Until then, they may hold a payload, or a tunnel with a further fragment.
	removed, spare []*partial
}

// recycle frees the buffers of the removed datagrams for reuse. It must be called between frames.
func (d *defrag) recycle() {
	d.spare = append(d.spare, d.removed...)
	d.removed = d.removed[:0]
}

// newPartial returns an empty datagram that begins with the fragment p.
func (d *defrag) newPartial(p *Packet, k fragKey) *partial {
	if len(d.spare) == 0 {
		return &partial{packet: *p, key: k, total: -1}
	}
	x := d.spare[len(d.spare)-1]
	d.spare = d.spare[:len(d.spare)-1]
	*x = partial{packet: *p, key: k, total: -1, buf: x.buf[:0], spans: x.spans[:0]}
	return x
}

// add stores a fragment. If that completes a datagram, add updates p and returns
// the datagram with its UDP header.
func (d *defrag) add(p *Packet, ip *ipPayload) (data []byte, complete bool) {
	k := fragKey{p.Src.Addr(), p.Dst.Addr(), ip.id, ip.protocol}
	x := d.byKey[k]
	if x != nil && time.Duration(p.Stamp-x.packet.Stamp).Abs() > PartialAge {
		d.drop(x)
		x = nil
	}
	if x == nil {
		if len(d.order) == MaxPartial {
			d.drop(d.order[0])
		}
		x = d.newPartial(p, k)
		d.byKey[k] = x
		d.order = append(d.order, x)
	}
	if !p.NoPort { // Only the fragment at offset 0 has the UDP header with the ports.
		x.packet.copyAddresses(p)
	}
	// In a tunnel, each fragment has an outer checksum. One wrong checksum prevails, because SumWrong is the highest state.
	x.packet.Sum = max(x.packet.Sum, p.Sum)
	x.put(ip.offset, ip.more, ip.data)
	if lacksLast := x.total < 0; lacksLast || x.size < x.total {
		return nil, false
	}
	d.remove(x)
	p.copyAddresses(&x.packet)
	p.Sum = x.packet.Sum
	if x.hasConflict || len(x.buf) > x.total { // A fragment beyond the last one is a conflict, too.
		p.Fault = Disagree
	}
	return x.buf[:x.total], true
}

// put copies a fragment into the datagram. It ignores an exact repeat, because a mirror port may repeat frames. Any other
// overlap is a conflict.
func (x *partial) put(offset int, more bool, body []byte) {
	s := span{offset, offset + len(body)}
	size := max(len(x.buf), s.to)
	x.buf = slices.Grow(x.buf, size-len(x.buf))[:size] // Old bytes may stay, since a complete datagram overwrites them all.
	if !more {
		x.total = s.to
	}
	overlaps := func(o span) bool { return o == s || o.from < s.to && s.from < o.to }
	if i := slices.IndexFunc(x.spans, overlaps); i >= 0 {
		isRepeated := x.spans[i] == s && bytes.Equal(x.buf[s.from:s.to], body)
		x.hasConflict = x.hasConflict || !isRepeated
		return
	}
	copy(x.buf[s.from:], body)
	x.spans = append(x.spans, s)
	x.size += len(body)
}

func (d *defrag) remove(x *partial) {
	delete(d.byKey, x.key)
	d.order = slices.DeleteFunc(d.order, func(o *partial) bool { return o == x })
	d.removed = append(d.removed, x)
}

// drop reports x as incomplete.
func (d *defrag) drop(x *partial) {
	x.packet.Fault = Incomplete
	if x.key.protocol != ProtoUDP || isVXLANPort(x.packet.Dst.Port()) {
		x.packet.forgetAddresses() // A tunnel may carry any stream.
	}
	d.incomplete = append(d.incomplete, x.packet)
	d.remove(x)
}

// Partial returns the number of datagrams that wait for fragments.
func (d *Decoder) Partial() int { return len(d.frag.order) }

// AbandonOldest stops waiting for the fragments of the oldest datagram. Partial must be positive.
func (d *Decoder) AbandonOldest() { d.frag.drop(d.frag.order[0]) }

// NextIncomplete sets p to the next datagram that was abandoned because it lacks fragments. It returns false if there is none.
func (d *Decoder) NextIncomplete(p *Packet) bool {
	if len(d.frag.incomplete) == 0 {
		return false
	}
	*p = d.frag.incomplete[0]
	d.frag.incomplete = d.frag.incomplete[1:]
	return true
}
