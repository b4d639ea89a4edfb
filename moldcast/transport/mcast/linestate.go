package mcast

import "net/netip"

// A lineState is what a receiver may know about the socket of one of its lines: the address, the backend, why it is not
// open, and its drops. The pump replaces it as a whole when sockets change, so the
// receiver reads it without a lock.
type lineState struct {
	addr    netip.AddrPort
	backend Backend
	err     error

	// The kernel counts drops for a whole socket or ring, which several lines may share. They all have that count in
	// shared, but only the first one has it in own. So a sum of own over all lines counts each drop once.
	own, shared tally
}

// A counterSource is a socket or a receive ring.
type counterSource interface {
	Counters() Counters

	// reported returns the totals of the last call of Counters, without asking the kernel again.
	reported() Counters
}

// A tally counts drops and errors only for the time in which one line has used a socket or ring. If a line joins a ring
// that has already dropped 100 packets, its offset is -100, so it starts at 0. If the socket is replaced, the offset
// carries the old total over.
type tally struct {
	source interface{ Counters() Counters } // may be nil
	offset Counters                         // is added to the totals of source; a negative one wraps around
}

func (t tally) value() Counters {
	if t.source == nil {
		return t.offset
	}
	c := t.source.Counters()
	return Counters{t.offset.KernelDropped + c.KernelDropped, t.offset.Invalid + c.Invalid, t.offset.ReadErrors + c.ReadErrors}
}

// continuedWith returns a tally that starts at the current value of t, and adds what source counts from now on. The source
// may be nil.
func (t tally) continuedWith(source counterSource) tally {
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
