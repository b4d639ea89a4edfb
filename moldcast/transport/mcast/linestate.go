package mcast

import "net/netip"

// A lineState describes the socket of a line. It is replaced as a whole, so a receiver reads it without a lock.
type lineState struct {
	addr    netip.AddrPort
	backend Backend
	err     error

	// Only one line of a shared socket or ring counts in own, so sums are correct.
	own, shared tally
}

// counted is a socket or a receive ring.
type counted interface {
	Counters() Counters

	// reported is Counters without the drops that only the kernel knows so far.
	reported() Counters
}

// A tally counts what has happened to a socket or ring while one line has used it. A line that
// joins a running ring has not lost the earlier drops.
type tally struct {
	source interface{ Counters() Counters } // may be nil
	offset Counters                         // The sums wrap around.
}

func (t tally) value() Counters {
	if t.source == nil {
		return t.offset
	}
	c := t.source.Counters()
	return Counters{t.offset.KernelDropped + c.KernelDropped, t.offset.Invalid + c.Invalid, t.offset.ReadErrors + c.ReadErrors}
}

// of returns a tally that continues t with a source, which may be nil.
func (t tally) of(source counted) tally {
	if source == t.source {
		return t
	}
	sum := t.value()
	var earlier Counters
	if source != nil {
		earlier = source.reported()
	}
	return tally{source, Counters{sum.KernelDropped - earlier.KernelDropped, sum.Invalid - earlier.Invalid, sum.ReadErrors - earlier.ReadErrors}}
}
