package dissect

import (
	"cmp"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Some switches write the time at which a frame passed them into the frame, which is more exact than the time of the
// capturing host. This file reads those timestamps into Packet.Exact. FCS is Ethernet's frame check sequence. The fields
// are big-endian, and have these sizes in bytes:
//
//	Metamako  old FCS 4, extensions, seconds 4, nanoseconds 4, flags 1, device 2, port 1
//	HPT       old FCS 4, device 1, port 1, seconds 4, fraction of 2^40 5, reserved 1
//	Arista    EtherType 2, subtype 2, time scale 1, format 1, seconds 4 or 2, nanoseconds 4
//
// The first two are trailers. They follow the frame and its padding, and a new FCS may follow them.
const (
	trailerSize = 16 // without extensions
	fcsSize     = 4
)

// switchTimes is the state that a Decoder needs for the times of switches.
type switchTimes struct {
	frameIsCut bool                // The end of the current frame was not captured.
	lacksFCS   bool                // The last unambiguous trailer had no new FCS after it.
	unused     moldcast.TimeSource // see UnusedTimestamps
}

// UnusedTimestamps names a switch whose times were found in a frame, although
// Options.Timestamps names another source. It is empty if there is none.
func (d *Decoder) UnusedTimestamps() moldcast.TimeSource { return d.times.unused }

// trailer sets p.Exact from tail, which holds the bytes that follow an IP packet. It is called
// for each IP packet of a frame, so the trailer inside a tunnel replaces the one outside.
func (d *Decoder) trailer(p *Packet, tail []byte) {
	if len(tail) < trailerSize || d.times.frameIsCut {
		return
	}
	for _, source := range [...]moldcast.TimeSource{moldcast.FromMetamako, moldcast.FromHPT} {
		withFCS := trailerTime(source, tail[:len(tail)-fcsSize])
		withoutFCS := trailerTime(source, tail)
		switch {
		case source == d.options.Timestamps: // The user has selected this kind of switch.
			p.Exact = cmp.Or(d.times.choose(withFCS, withoutFCS, p.Stamp), p.Exact)
		case confirms(p.Stamp, withFCS), confirms(p.Stamp, withoutFCS):
			d.times.unused = source
		}
	}
}

// choose returns the true one of two readings of a trailer, with and without a new FCS after it. The FCS itself cannot
// decide that, because it is wrong in many captures. So the reading that is valid or near the host's time wins. If this
// frame does not show which one that is, the last frame that did decides.
func (s *switchTimes) choose(withFCS, withoutFCS, host moldcast.Stamp) moldcast.Stamp {
	switch {
	case withFCS == withoutFCS: // Equal readings, as in padding, show nothing.
	case withoutFCS == 0, confirms(host, withFCS):
		s.lacksFCS = false
	case withFCS == 0, confirms(host, withoutFCS):
		s.lacksFCS = true
	}
	if s.lacksFCS {
		return withoutFCS
	}
	return withFCS
}

// confirms reports whether the host's time shows that exact is a time, and not other bytes.
func confirms(host, exact moldcast.Stamp) bool {
	return exact.IsSet() && time.Duration(exact-host).Abs() <= moldcast.MaxSkew
}

// trailerTime returns the time of the trailer that ends with b, or 0 if b cannot be one.
func trailerTime(source moldcast.TimeSource, b []byte) moldcast.Stamp {
	const reservedFlags = 0xc8
	if len(b) < trailerSize {
		return 0
	}
	b = b[len(b)-12:] // Both layouts have their time and their reserved bits in the last 12 bytes.
	switch {
	case source == moldcast.FromMetamako && b[8]&reservedFlags == 0:
		return stampOf(int64(be.Uint32(b)), be.Uint32(b[4:]))
	case source == moldcast.FromHPT && b[11] == 0:
		fraction := be.Uint64(b[3:]) & (1<<40 - 1)
		// 1e9 / 2^40 is reduced by 2^9, so that the product fits into 64 bits.
		return stampOf(int64(be.Uint32(b[2:])), uint32(fraction*(1e9>>9)>>31))
	}
	return 0
}

// arista sets p.Exact from h, which follows the EtherType of Arista. The caller has checked that h is complete.
func (d *Decoder) arista(p *Packet, h []byte) {
	const longFormat = 1
	if d.options.Timestamps != moldcast.FromArista {
		d.times.unused = moldcast.FromArista
		return
	}
	if h[3]>>4 == longFormat {
		p.Exact = stampOf(int64(be.Uint32(h[4:])), be.Uint32(h[8:]))
		return
	}
	// The short format repeats after 18 hours. The time nearest to the host's is taken.
	host := int64(p.Stamp) / 1e9
	ahead := int16(be.Uint16(h[4:]) - uint16(host)) // The signed difference of the low 16 bits.
	p.Exact = stampOf(host+int64(ahead), be.Uint32(h[6:]))
}

// stampOf returns 0 if the nanoseconds are invalid.
func stampOf(seconds int64, nanoseconds uint32) moldcast.Stamp {
	if nanoseconds >= 1e9 {
		return 0
	}
	return moldcast.Stamp(seconds*1e9 + int64(nanoseconds))
}
