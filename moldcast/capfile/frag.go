package capfile

import (
	"bytes"
	"net/netip"
	"slices"
	"time"
)

const (
	// maxPartial bounds the incomplete datagrams, each of up to 64 KiB. A further
	// one replaces the oldest.
	maxPartial = 128

	// partialAge is the longest time between the fragments of a datagram. After it,
	// the identification may have been reused (RFC 791 allows 15 s, RFC 8200 60 s).
	partialAge = 30 * time.Second
)

type fragKey struct {
	src, dst netip.Addr
	id       uint32
	protocol byte
}

// partial is a datagram of which some fragments are missing.
type partial struct {
	p     Packet // of the first fragment that was read
	key   fragKey
	buf   []byte
	spans []span // the received ranges, sorted and disjoint
	total int    // -1 until the last fragment is read
	bad   bool   // Fragments overlap with different bytes.
}

type span struct{ from, to int }

// defrag reassembles IPv4 and IPv6 fragments. The zero value is ready to use.
// It replaces ip4defrag, which has no memory bound, accepts conflicting overlaps
// and never completes a datagram with a duplicate fragment.
type defrag struct {
	byKey map[fragKey]*partial
	order []*partial // oldest first
	out   []Packet   // incomplete datagrams to report
	free  []*partial
}

// add stores a fragment. If that completes a datagram, add updates p and returns
// the datagram with its UDP header, which is valid until the next call.
func (d *defrag) add(p *Packet, ip *ipPayload) (data []byte, complete bool) {
	k := fragKey{p.Src.Addr(), p.Dst.Addr(), ip.id, ip.protocol}
	if d.byKey == nil {
		d.byKey = make(map[fragKey]*partial)
	}
	x := d.byKey[k]
	if x != nil && time.Duration(p.Stamp-x.p.Stamp).Abs() > partialAge {
		d.drop(x)
		x = nil
	}
	if x == nil {
		if len(d.order) == maxPartial {
			d.drop(d.order[0])
		}
		if n := len(d.free); n > 0 {
			x, d.free = d.free[n-1], d.free[:n-1]
		} else {
			x = new(partial)
		}
		*x = partial{p: *p, key: k, buf: x.buf[:0], spans: x.spans[:0], total: -1}
		d.byKey[k] = x
		d.order = append(d.order, x)
	}
	if !p.NoPort {
		x.p.copyAddresses(p)
	}
	x.p.sum = max(x.p.sum, p.sum) // In a tunnel, each fragment has an outer checksum. A wrong one prevails.
	x.put(ip.offset, ip.more, ip.data)
	if x.total < 0 || len(x.spans) != 1 || x.spans[0] != (span{0, x.total}) {
		return nil, false
	}
	d.remove(x)
	p.copyAddresses(&x.p)
	p.sum = x.p.sum
	if x.bad {
		p.Fault = Disagree
	}
	return x.buf[:x.total], true
}

func (x *partial) put(off int, more bool, body []byte) {
	end := off + len(body)
	if !more {
		if x.total >= 0 && x.total != end {
			x.bad = true
		}
		x.total = max(x.total, end)
	}
	if end == off {
		return
	}
	if len(x.buf) < end {
		x.buf = append(x.buf, make([]byte, end-len(x.buf))...)
	}
	at := 0
	merged := span{off, end}
	var kept [1 << 4]span
	out := kept[:0]
	for ; at < len(x.spans); at++ {
		s := x.spans[at]
		if s.to < merged.from {
			out = append(out, s)
			continue
		}
		if s.from > merged.to {
			break
		}
		if lo, hi := max(s.from, off), min(s.to, end); lo < hi && !bytes.Equal(x.buf[lo:hi], body[lo-off:hi-off]) {
			x.bad = true
		}
		merged = span{min(merged.from, s.from), max(merged.to, s.to)}
	}
	out = append(out, merged)
	out = append(out, x.spans[at:]...)
	x.spans = append(x.spans[:0], out...)
	copy(x.buf[off:], body)
	if x.total >= 0 && len(x.buf) > x.total {
		x.bad = true
		x.total = len(x.buf)
	}
}

func (d *defrag) remove(x *partial) {
	delete(d.byKey, x.key)
	d.order = slices.DeleteFunc(d.order, func(o *partial) bool { return o == x })
	d.free = append(d.free, x)
}

// drop reports x as incomplete.
func (d *defrag) drop(x *partial) {
	x.p.Fault = Incomplete
	if x.key.protocol != protoUDP || isVXLANPort(x.p.Dst.Port()) {
		x.p.forgetAddresses() // A tunnel may carry any stream.
	}
	d.out = append(d.out, x.p)
	d.remove(x)
}
