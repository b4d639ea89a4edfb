package mcast

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// This file receives multicast from memory that is shared with the kernel, so that a datagram costs no system call. The
// ring consists of blocks. The kernel appends frames to one block, and marks it as finished when it is full or too old.
// readBlock delivers the frames, and returns a finished block to the kernel:
//
//	... │ returned │ finished │ finished │ being filled │ returned │ ...
//	                 ▲ receiveRing.next
//
// A BPF filter, built at the end of this file, admits only the wanted groups. The packets have bypassed the kernel's IP
// stack, so readFrame checks them, and then finds their binding, which passes them to the receivers of that group.

const blockSize = 128 << 10 // bytes; the longest IP packet fits

// readsOpenBlocks lets a ring also read the block that the kernel is still filling, so that a packet need not wait for the
// end of its block. The kernel has no memory barrier between a packet and the field that frameInfo.written tests. So this
// is safe only where all processors see stores in their order. Only tests change it.
var readsOpenBlocks = runtime.GOARCH == "amd64"

// blockTimeout returns the ms after which the kernel finishes a partly filled block. Such a
// block wastes its remaining room until it is read, so a slow feed fills the ring during a
// pause. The timeout is therefore long, unless it delays the packets.
func blockTimeout() uint32 {
	if readsOpenBlocks {
		return 1000
	}
	return 8
}

// receiveRing receives multicast groups of one interface through a packet socket
// with a TPACKET_V3 ring (Linux, Documentation/networking/packet_mmap.rst). The
// mutex of its pump (the goroutine that reads it) guards every method except Counters and reported.
type receiveRing struct {
	bindings []*binding
	groups   map[destination]*binding
	size     int // requested bytes

	hasNewGroups bool // the filter is out of date

	tap       *tap // nil unless the ring reads a mirror port, where it joins no group
	cardTimes bool // the network card's timestamps are requested

	mem  []byte // nil while the ring is closed
	next int    // the oldest block that was not returned; it only grows, and is used modulo the number of blocks

	invalid, readErrors atomic.Uint64

	mu      sync.Mutex // guards dropped, and changes of fd
	fd      int
	kept    bool // an FDStore owns fd and passes it to the next process, so close leaves it open
	dropped uint64
}

// blockHeader is struct tpacket_block_desc with the private area that follows it.
type blockHeader struct {
	_ [2]uint32
	unix.TpacketHdrV1

	// read is the offset of the first unread frame, or 0. It lies in the ring, so that
	// a process that inherits the ring after a restart continues there.
	read uint32
	_    uint32
}

const (
	privateSize = 8                                    // bytes of the private area
	firstFrame  = uint32(unsafe.Sizeof(blockHeader{})) // its offset in a block
)

// frameInfo is what the kernel writes before each packet.
type frameInfo struct {
	unix.Tpacket3Hdr
	link unix.RawSockaddrLinklayer
}

func frameAt(block []byte, offset uint32) *frameInfo {
	return (*frameInfo)(unsafe.Pointer(&block[offset]))
}

// written reports whether the kernel has completed the frame. It writes the index of the
// interface last (tpacket_rcv in net/packet/af_packet.c). The field is 0 until then, because readBlock
// zeroes each block before it returns it.
func (f *frameInfo) written() bool { return atomic.LoadInt32(&f.link.Ifindex) != 0 }

// size is the distance to the next frame. For the last one of a finished block, it
// leads beyond the block.
func (f *frameInfo) size() uint32 { return cmp.Or(atomic.LoadUint32(&f.Next_offset), blockSize) }

// destination is a group and its port.
type destination struct{ addr, port uint32 }

// destinationOf returns the address 0 for one that is not IPv4.
func destinationOf(a netip.AddrPort) destination {
	return destination{uint32(packAddr(as4(a.Addr()))), uint32(a.Port())}
}

func newReceiveRing(c *ListenConfig) *receiveRing {
	r := &receiveRing{groups: map[destination]*binding{}, size: c.RingSize, cardTimes: c.Timestamps == moldcast.FromNIC, fd: -1, hasNewGroups: true}
	if c.Tap {
		r.tap = &tap{decoder: dissect.NewDecoder(dissect.Options{Checksums: true, Timestamps: c.Timestamps})}
	}
	return r
}

func (r *receiveRing) add(b *binding) {
	b.ring = r
	r.bindings = append(r.bindings, b)
	r.groups[destinationOf(b.addr)] = b
	r.hasNewGroups = true
}

func (r *receiveRing) remove(b *binding) {
	b.ring = nil
	r.bindings = slices.DeleteFunc(r.bindings, func(other *binding) bool { return other == b })
	delete(r.groups, destinationOf(b.addr))
	r.hasNewGroups = true
}

// open starts to receive on ifi. The caller closes r after an error, too.
func (r *receiveRing) open(ifi *net.Interface) (err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fd, err = packetSocket()
	if err != nil {
		return err
	}
	r.next = 0
	err = errors.Join(
		attachFilter(r.fd, r.filter(ifi)),
		setOption(r.fd, unix.SOL_PACKET, unix.PACKET_VERSION, unix.TPACKET_V3),
		setOption(r.fd, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1), // for merged datagrams; see readFrame
	)
	if err != nil {
		return err
	}
	if r.cardTimes {
		if err := setOption(r.fd, unix.SOL_PACKET, unix.PACKET_TIMESTAMP, unix.SOF_TIMESTAMPING_RAW_HARDWARE); err != nil {
			return err
		}
	}
	if err := r.allocate(); err != nil {
		return err
	}
	if r.tap != nil {
		return r.bindTap(ifi)
	}
	return r.bind(ifi)
}

func (r *receiveRing) filter(ifi *net.Interface) []bpf.Instruction {
	groups := slices.Collect(maps.Keys(r.groups))
	if r.tap != nil {
		return tapFilter(groups)
	}
	return packetFilter(ifi.Index, groups)
}

func (r *receiveRing) bind(ifi *net.Interface) error {
	// A socket that is bound to IPv4 receives where the IP stack does: behind VLANs,
	// bridges and bonds, and without outgoing packets.
	if err := unix.Bind(r.fd, &unix.SockaddrLinklayer{Protocol: networkOrder(unix.ETH_P_IP), Ifindex: ifi.Index}); err != nil {
		return os.NewSyscallError("bind", err)
	}
	// The kernel reassembles fragments for a fan-out group, even one of one socket.
	fanout := uint32(unix.PACKET_FANOUT_LB|unix.PACKET_FANOUT_FLAG_DEFRAG|unix.PACKET_FANOUT_FLAG_UNIQUEID) << 16
	return setOption(r.fd, unix.SOL_PACKET, unix.PACKET_FANOUT, int(int32(fanout)))
}

// allocate creates and maps the ring.
func (r *receiveRing) allocate() error {
	n := uint32(r.size / blockSize)
	err := unix.SetsockoptTpacketReq3(r.fd, unix.SOL_PACKET, unix.PACKET_RX_RING, &unix.TpacketReq3{
		Block_size: blockSize, Block_nr: n, Frame_size: blockSize, Frame_nr: n,
		Retire_blk_tov: blockTimeout(), Sizeof_priv: privateSize,
	})
	if err != nil {
		return fmt.Errorf("allocating a receive ring of %d bytes: %w", r.size, err)
	}
	return r.mapBlocks()
}

func (r *receiveRing) mapBlocks() (err error) {
	r.mem, err = unix.Mmap(r.fd, 0, r.size/blockSize*blockSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	return os.NewSyscallError("mmap", err)
}

func (r *receiveRing) close() {
	r.Counters() // Read the kernel's final count of drops while fd is valid.
	r.mu.Lock()
	defer r.mu.Unlock()
	_ = unix.Munmap(r.mem) // fails only if nothing is mapped
	if !r.kept {
		unix.Close(r.fd)
	}
	r.kept = false
	r.mem, r.fd = nil, -1
}

// boundTo reports whether r is open on the interface with the given index.
func (r *receiveRing) boundTo(index int) bool {
	name, _ := unix.Getsockname(r.fd)
	addr, ok := name.(*unix.SockaddrLinklayer)
	return ok && addr.Ifindex == index
}

// Counters fetches the kernel's count of drops, and returns the totals.
func (r *receiveRing) Counters() Counters {
	r.mu.Lock()
	var stats [3]uint32 // struct tpacket_stats_v3; the kernel resets it with each call
	if getWords(r.fd, unix.SOL_PACKET, unix.PACKET_STATISTICS, stats[:]) {
		r.dropped += uint64(stats[1]) // tp_drops
	}
	r.mu.Unlock()
	return r.reported()
}

// reported returns the totals without asking the kernel.
func (r *receiveRing) reported() Counters {
	r.mu.Lock()
	defer r.mu.Unlock()
	return Counters{KernelDropped: r.dropped, Invalid: r.invalid.Load(), ReadErrors: r.readErrors.Load()}
}

// clearError acknowledges ENETDOWN. The kernel resumes when the interface is up.
func (r *receiveRing) clearError() {
	r.readErrors.Add(1)
	_, _ = unix.GetsockoptInt(r.fd, unix.SOL_SOCKET, unix.SO_ERROR)
}

// blocks returns the number of blocks, which is 0 while the ring is closed.
func (r *receiveRing) blocks() int { return len(r.mem) / blockSize }

// block returns a block and its header. The kernel writes the headers of blocks
// and frames, so their offsets are trusted.
func (r *receiveRing) block(i int) (*blockHeader, []byte) {
	block := r.mem[i%r.blocks()*blockSize:][:blockSize]
	return (*blockHeader)(unsafe.Pointer(&block[0])), block
}

// isFinished reports whether the kernel has finished the oldest block.
func (r *receiveRing) isFinished() bool {
	header, _ := r.block(r.next)
	return atomic.LoadUint32(&header.Block_status)&unix.TP_STATUS_USER != 0
}

// readBlock delivers the new datagrams of the oldest block. If the kernel has finished
// that block, readBlock returns it to the kernel and reports true.
func (r *receiveRing) readBlock() (finished bool) {
	header, block := r.block(r.next)
	finished = r.isFinished()
	if !finished && !readsOpenBlocks {
		return false
	}
	at := max(header.read, firstFrame)
	end := atomic.LoadUint32(&header.Blk_len)
	if !finished {
		end = endOfWritten(block, at, end)
	}
	for at < end {
		frame := frameAt(block, at)
		if frame.written() { // The kernel leaves a frame empty if it drops the packet late.
			r.readFrame(&frame.Tpacket3Hdr, block[at:])
		}
		at += frame.size()
	}
	header.read = at
	if finished {
		clear(block[firstFrame:end])
		header.release()
		r.next++
	}
	return finished
}

// withheldBlock identifies the oldest block, by counting from 1, if it has frames that cannot be read until the kernel
// finishes it. Otherwise it returns 0, as it always does with readsOpenBlocks.
func (r *receiveRing) withheldBlock() int {
	if readsOpenBlocks || r.mem == nil {
		return 0
	}
	if header, _ := r.block(r.next); atomic.LoadUint32(&header.Blk_len) <= firstFrame {
		return 0
	}
	return r.next + 1
}

// release returns a block to the kernel, which resets the header only when it reaches the block.
func (h *blockHeader) release() {
	atomic.StoreUint32(&h.Blk_len, 0)
	h.read = 0
	h.Seq_num = 0 // After a restart, the next process takes the lowest number other than 0 for the oldest unread block.
	atomic.StoreUint32(&h.Block_status, unix.TP_STATUS_KERNEL)
}

// endOfWritten returns the offset of the first incomplete frame of an unfinished block.
// It examines the frames from the offset at up to reserved, which ends the room that the kernel has assigned to frames.
func endOfWritten(block []byte, at, reserved uint32) uint32 {
	for at < reserved && frameAt(block, at).written() {
		at += frameAt(block, at).size()
	}
	return min(at, reserved)
}

// readFrame delivers the datagrams of one frame, if it is valid and belongs to one of the groups.
func (r *receiveRing) readFrame(h *unix.Tpacket3Hdr, frame []byte) {
	// UDP_SEGMENT and receive offload merge datagrams into one packet. The struct
	// virtio_net_hdr in the 10 bytes before the Ethernet header gives their size.
	segment := 0
	if vnet := frame[h.Mac-10:]; vnet[1]&^unix.VIRTIO_NET_HDR_GSO_ECN == unix.VIRTIO_NET_HDR_GSO_UDP_L4 {
		segment = int(binary.NativeEndian.Uint16(vnet[4:]))
	}
	// The UDP checksum needs no check if the card or the kernel has checked it, or if it was never computed.
	verified := segment > 0 || h.Status&(unix.TP_STATUS_CSUMNOTREADY|unix.TP_STATUS_CSUM_VALID) != 0
	a, end := arrivalOf(h), uint32(h.Mac)+h.Snaplen
	var group *binding
	var data []byte
	if r.tap != nil {
		group, data = r.findTapped(frame[h.Mac:end], verified, &a)
	} else {
		group, data = r.find(frame[h.Net:end], verified, &a)
	}
	if group == nil {
		return
	}
	for ; segment > 0 && len(data) > segment; data = data[segment:] {
		group.deliver(a, data[:segment])
	}
	group.deliver(a, data)
}

// arrivalOf returns the times of a frame. A frame has only one time. If that is the
// card's, the time of reading serves as the host's.
func arrivalOf(h *unix.Tpacket3Hdr) arrival {
	stamp := moldcast.Stamp(h.Sec)*1e9 + moldcast.Stamp(h.Nsec)
	if h.Status&unix.TP_STATUS_TS_RAW_HARDWARE != 0 {
		return arrival{stamp: moldcast.Stamp(time.Now().UnixNano()), exact: stamp}
	}
	return arrival{stamp: stamp}
}

// find returns the group of an IP packet and its UDP payload, and sets the sender in a. The group is nil if the packet is
// invalid or not wanted.
func (r *receiveRing) find(ip []byte, verified bool, a *arrival) (group *binding, data []byte) {
	var p udpPacket
	if !p.parse(ip, verified) {
		r.invalid.Add(1)
		return nil, nil
	}
	a.src = endpoint{packAddr(p.src), p.srcPort}
	return r.groups[p.dst], p.data
}

var (
	accept = bpf.RetConstant{Val: blockSize}
	reject = bpf.RetConstant{}
)

// packetFilter accepts UDP packets for the groups on the interface with the given index.
func packetFilter(index int, groups []destination) []bpf.Instruction {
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

// acceptOnly returns the end of a filter, which accepts a packet if loadDestination has found one of the groups. It
// must be fast, because each ring of an interface examines each packet. So it sorts the groups, and bisects them.
func acceptOnly(groups []destination) (program []bpf.Instruction) {
	slices.SortFunc(groups, func(a, b destination) int { return cmp.Compare(a.addr, b.addr) })
	const few = 8 // A lower half of fewer groups is not worth a branch.
	isMiddle := func(g destination) bool { return g.addr == groups[len(groups)/2].addr }
	if lower := slices.IndexFunc(groups, isMiddle); lower >= few {
		below, above := acceptOnly(groups[:lower]), acceptOnly(groups[lower:])
		choice := []bpf.Instruction{bpf.JumpIf{Cond: bpf.JumpLessThan, Val: groups[lower].addr, SkipTrue: 1}, bpf.Jump{Skip: uint32(len(below))}}
		return slices.Concat(choice, below, above)
	}
	for _, g := range groups {
		program = append(program,
			bpf.JumpIf{Cond: bpf.JumpEqual, Val: g.addr, SkipFalse: 4},
			bpf.TXA{},
			bpf.JumpIf{Cond: bpf.JumpEqual, Val: g.port, SkipFalse: 1}, accept,
			bpf.LoadScratch{Dst: bpf.RegA})
	}
	return append(program, reject)
}

// ownPacketsFilter is for the UDP sockets that hold the memberships of a ring. It
// accepts only the looped copies of multicast that this host sends on a real
// interface. A packet socket never receives those.
var ownPacketsFilter = []bpf.Instruction{
	bpf.LoadExtension{Num: bpf.ExtType},
	bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.PACKET_LOOPBACK, SkipTrue: 1}, reject,
	accept,
}
