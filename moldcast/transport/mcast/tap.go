package mcast

import (
	"cmp"
	"errors"
	"net"
	"os"
	"slices"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// A tap receives a feed from a switch's mirror port or an optical tap, without joining a group or sending anything. It is a
// receiveRing on a promiscuous interface, and gets the frames before the kernel has examined them. They may have VLAN tags,
// tunnels, fragments and a switch's timestamps, so the decoder for capture files reads them.
//
// This file has the three steps in which such a ring differs from an ordinary one: binding, decoding and filtering.
//
// A receiveRing is a packet socket (r.fd) that passes frames through shared memory. r.groups has the wanted addresses and
// ports, and r.invalid counts the damaged packets.
type tap struct {
	decoder *dissect.Decoder
	packet  dissect.Packet
}

// bindTap binds the ring of a tap to all frames of an interface. The kernel ends the promiscuous mode when the socket closes.
func (r *receiveRing) bindTap(ifi *net.Interface) error {
	promiscuous := unix.PacketMreq{Ifindex: int32(ifi.Index), Type: unix.PACKET_MR_PROMISC}
	return errors.Join(
		setOption(r.fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1), // The kernel then takes the time as early as for an ordinary ring.
		os.NewSyscallError("bind", unix.Bind(r.fd, &unix.SockaddrLinklayer{Protocol: networkOrder(unix.ETH_P_ALL), Ifindex: ifi.Index})),
		os.NewSyscallError("setsockopt PACKET_MR_PROMISC", unix.SetsockoptPacketMreq(r.fd, unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP, &promiscuous)),
	)
}

// findTapped returns the line of a frame and its UDP payload, and sets the sender and the switch's time in a. The line is
// nil for other traffic. A damaged packet is counted only if it is for one of the groups. If verified is set, the
// outer UDP checksum needs no check.
func (r *receiveRing) findTapped(frame []byte, verified bool, a *arrival) (_ *line, data []byte) {
	p := &r.tap.packet
	if !r.tap.decoder.DecodeEthernet(frame, a.stamp, verified, p) {
		return nil, nil
	}
	group := destinationOf(p.Dst)
	if r.groups[group] == nil {
		return nil, nil
	}
	if p.Fault != dissect.Whole {
		r.invalid.Add(1)
		return nil, nil
	}
	a.src = endpointOf(p.Src)
	a.exact = cmp.Or(p.Exact, a.exact) // the switch's time, or the card's
	return r.lineOf(group, a.src.ip), p.Payload
}

// tapFilter rejects only frames that plainly hold no datagram for the groups, so that
// other traffic takes no room in the ring. The decoder examines all others.
func tapFilter(groups []span) []bpf.Instruction {
	const (
		etherTypeAt  = 12
		protocolAt   = etherHeader + 9
		fragmentAt   = etherHeader + 6
		fragmentBits = 0x3fff // the flag "more fragments" and the fragment offset
	)
	// In each row "JumpIf{..., SkipTrue: 1}, verdict", the verdict applies if the condition does not hold.
	program := []bpf.Instruction{
		// On a loopback, each outgoing frame also arrives.
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.PACKET_OUTGOING, SkipTrue: 1}, reject,
		// The kernel has already removed the first VLAN tag. A frame that is not IPv4 may have further tags.
		bpf.LoadAbsolute{Off: etherTypeAt, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IP, SkipTrue: 1}, accept,
		// TCP holds no feed. Any other protocol than UDP may be a tunnel.
		bpf.LoadAbsolute{Off: protocolAt, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_TCP, SkipTrue: 1}, reject,
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.IPPROTO_UDP, SkipTrue: 1}, accept,
		// A fragment may lack the port.
		bpf.LoadAbsolute{Off: fragmentAt, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpBitsNotSet, Val: fragmentBits, SkipTrue: 1}, accept,
	}
	// loadDestination leaves the port in the register X, and the address in A and in the scratch word. acceptOnly expects
	// them there, so A is restored after the test of the port.
	return slices.Concat(program, loadDestination(etherHeader), []bpf.Instruction{
		// The destination of a VXLAN tunnel says nothing about the datagram within it.
		bpf.TXA{},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: dissect.VXLANPort, SkipTrue: 1}, accept,
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: dissect.LinuxVXLANPort, SkipTrue: 1}, accept,
		bpf.LoadScratch{Dst: bpf.RegA},
	}, acceptOnly(groups))
}
