package mcast

import (
	"math"
	"slices"

	"golang.org/x/sys/unix"
)

// This file divides the groups of an interface among its receive rings. The kernel offers each packet to every ring, so there
// should be only one. But a ring cannot grow, so a further one opens when a reload adds more groups than its memory is meant for.
//
// A ring has one unit of ListenConfig.RingSize for each groupsOfUnit groups.

const (
	groupsOfUnit = 64
	maxKeptRings = 128                              // the most rings of one interface that pass to the next process
	maxRingBytes = min(math.MaxUint32, math.MaxInt) // The kernel counts them in 32 bits.
)

// assignRings divides new bindings among the rings. An adopted group stays in its ring, which holds its backlog.
// A ring that has lost all its groups stays open for later ones.
func (p *pump) assignRings(bindings []*binding, inherited inheritance) {
	c := &p.config
	for inherited.has(c.ringName(len(p.rings))) {
		p.rings = append(p.rings, newReceiveRing(p, storedUnits(inherited[c.ringName(len(p.rings))])))
	}
	if c.Tap { // A second ring would decode each frame again.
		if len(p.rings) == 0 {
			p.rings = append(p.rings, newReceiveRing(p, 1))
		}
		for _, b := range bindings {
			p.rings[0].add(b)
		}
		return
	}
	var added []*binding
	for _, b := range bindings {
		if number := b.conn.ringNumber(); number < uint(len(p.rings)) { // The socket is adopted.
			p.rings[number].add(b)
		} else {
			added = append(added, b)
		}
	}
	for i, b := range added {
		number := slices.IndexFunc(p.rings, func(r *receiveRing) bool { return len(r.bindings) < r.units*groupsOfUnit })
		if number < 0 {
			number = len(p.rings)
			units := (len(added) - i + groupsOfUnit - 1) / groupsOfUnit // for all that remain
			p.rings = append(p.rings, newReceiveRing(p, min(units, maxRingBytes/c.RingSize)))
		}
		p.rings[number].add(b)
		b.conn.setRingNumber(number)
	}
}

// firstRingTTL stands for ring 0. The socket of a group never sends, so its TTL can carry the number
// of its ring to the next process. The TTL of a new socket is 1.
const firstRingTTL = 2

func (s *Conn) setRingNumber(n int) {
	_ = setOption(s.fd, unix.IPPROTO_IP, unix.IP_MULTICAST_TTL, firstRingTTL+n) // Each number below maxKeptRings gives a valid TTL.
}

// ringNumber returns what setRingNumber has stored. For a new socket, the result wraps around and exceeds every ring's
// number.
func (s *Conn) ringNumber() uint {
	ttl, _ := unix.GetsockoptInt(s.fd, unix.IPPROTO_IP, unix.IP_MULTICAST_TTL)
	return uint(ttl - firstRingTTL)
}

// storeUnits leaves the size of a ring in its socket, for the next process. A ring ignores the option SO_RCVLOWAT, whose default
// is 1.
func storeUnits(fd, units int) error { return setOption(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT, units) }

func storedUnits(fd int) int {
	units, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT) // After an error, the ring cannot be adopted either.
	return max(units, 1)
}
