package mcast

import (
	"cmp"
	"slices"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// This file builds the BPF filter of a receive ring, so that other traffic takes no room in it.

var (
	accept = bpf.RetConstant{Val: blockSize}
	reject = bpf.RetConstant{}
)

// packetFilter accepts UDP packets for the groups on the interface with the given index.
func packetFilter(index int, groups []span) []bpf.Instruction {
	// SKF_NET_OFF finds the IP header behind VLAN tags, too, but it is slower.
	const skfNetOff = 0xfff00000
	const etherTypeAt = 12
	plain, tagged := loadDestination(etherHeader), loadDestination(skfNetOff)
	return slices.Concat([]bpf.Instruction{
		// Higher types are for other hosts, or for a VLAN without a device.
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpLessOrEqual, Val: unix.PACKET_MULTICAST, SkipTrue: 1}, reject,
		// Packets of a VLAN or a bond also appear on the underlying interface.
		bpf.LoadExtension{Num: bpf.ExtInterfaceIndex},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(index), SkipTrue: 1}, reject,
		bpf.LoadAbsolute{Off: etherTypeAt, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IP, SkipTrue: uint8(len(tagged) + 1)},
	}, tagged, []bpf.Instruction{bpf.Jump{Skip: uint32(len(plain))}}, plain, acceptOnly(groups))
}

// loadDestination rejects a packet that is not UDP. It puts the port into X, and the
// address into A and scratch word 0. The IP header is at the offset ip.
func loadDestination(ip uint32) []bpf.Instruction {
	return []bpf.Instruction{
		bpf.LoadAbsolute{Off: ip + 9, Size: 1}, // the protocol
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.IPPROTO_UDP, SkipTrue: 1}, reject,
		bpf.LoadMemShift{Off: ip},              // the length of the IP header
		bpf.LoadIndirect{Off: ip + 2, Size: 2}, // the destination port after it
		bpf.TAX{},
		bpf.LoadAbsolute{Off: ip + 16, Size: 4}, // the destination address
		bpf.StoreScratch{Src: bpf.RegA},
	}
}

// A span is a range of addresses with a range of ports. Both ends are inclusive.
type span struct{ low, high destination }

// spansOf returns at most limit spans that cover the groups, in the order of their addresses. To get there, it joins the groups
// whose addresses are closest.
func spansOf(groups []destination, limit int) (spans []span) {
	slices.SortFunc(groups, func(a, b destination) int { return cmp.Compare(a.addr, b.addr) })
	var borders []int // the indexes of the groups that begin a span, except the first
	for i := 1; i < len(groups); i++ {
		borders = append(borders, i)
	}
	distance := func(i int) uint32 { return groups[i].addr - groups[i-1].addr }
	slices.SortStableFunc(borders, func(a, b int) int { return cmp.Compare(distance(b), distance(a)) })
	borders = borders[:min(len(borders), max(limit-1, 0))]
	slices.Sort(borders)
	for i, g := range groups {
		if _, isBorder := slices.BinarySearch(borders, i); isBorder || i == 0 {
			spans = append(spans, span{g, g})
		}
		last := &spans[len(spans)-1]
		last.high.addr = g.addr
		last.low.port = min(last.low.port, g.port)
		last.high.port = max(last.high.port, g.port)
	}
	return spans
}

// acceptOnly returns the end of a filter, which accepts a packet if loadDestination has found it in one of the spans. It
// must be fast, because it examines each packet of the interface. So it bisects them.
func acceptOnly(spans []span) (program []bpf.Instruction) {
	const few = 4 // A lower half of fewer spans is not worth a branch.
	// The lower half ends below the address of the middle span, which several spans may share.
	reachesMiddle := func(s span) bool { return s.high.addr >= spans[len(spans)/2].low.addr }
	if lower := slices.IndexFunc(spans, reachesMiddle); lower >= few && spans[lower-1].high.addr < spans[lower].low.addr {
		below, above := acceptOnly(spans[:lower]), acceptOnly(spans[lower:])
		choice := []bpf.Instruction{bpf.JumpIf{Cond: bpf.JumpLessThan, Val: spans[lower].low.addr, SkipTrue: 1}, bpf.Jump{Skip: uint32(len(below))}}
		return slices.Concat(choice, below, above)
	}
	for _, s := range spans {
		port := slices.Concat([]bpf.Instruction{bpf.TXA{}}, within(s.low.port, s.high.port, accept), []bpf.Instruction{bpf.LoadScratch{Dst: bpf.RegA}})
		program = append(program, within(s.low.addr, s.high.addr, port...)...)
	}
	return append(program, reject)
}

// within returns instructions that run then only if the register A is from low to high.
func within(low, high uint32, then ...bpf.Instruction) []bpf.Instruction {
	skip := uint8(len(then))
	if low == high {
		return append([]bpf.Instruction{bpf.JumpIf{Cond: bpf.JumpEqual, Val: low, SkipFalse: skip}}, then...)
	}
	return append([]bpf.Instruction{
		bpf.JumpIf{Cond: bpf.JumpGreaterOrEqual, Val: low, SkipFalse: skip + 1},
		bpf.JumpIf{Cond: bpf.JumpGreaterThan, Val: high, SkipTrue: skip},
	}, then...)
}

// fitsTwice reports whether a socket has room for a filter and for its successor. While a filter is replaced, both count.
func fitsTwice(program []bpf.Instruction) bool {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	if attachFilter(fd, program) != nil {
		return false
	}
	return attachFilter(fd, program) == nil
}
