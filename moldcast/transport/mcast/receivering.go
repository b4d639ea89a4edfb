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

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

// This file receives multicast from memory that is shared with the kernel, so that a datagram costs no system call. The
// ring consists of blocks. The kernel appends frames to one block, and marks it as finished when it is full or too old.
// readBlock delivers the frames, and release returns the finished blocks to the kernel:
//
//	... │ returned │ read │ finished │ being filled │ returned │ ...
//	                 ▲      ▲ receiveRing.next
//	                 receiveRing.released
//
// A BPF filter admits the wanted groups (filter.go). The packets have bypassed the kernel's IP stack, so readFrame checks
// them, and then finds their line.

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
// mutex of its pump guards every method except Counters and reported.
type receiveRing struct {
	pump     *pump
	bindings []*binding
	groups   map[destination]*binding
	unit     int // ListenConfig.RingSize
	units    int // its size is a multiple of unit; see rings.go

	routes       *[1 << routeBits]route
	hasRoutes    bool
	hasNewGroups bool // the filter is out of date

	tap       *tap // nil unless the ring reads a mirror port, where it joins no group
	cardTimes bool // the network card's timestamps are requested

	mem []byte // nil while the ring is closed

	// These count blocks. They only grow, and are used modulo the number of blocks.
	next     int // the oldest block that may have unread frames
	released int // the oldest block that was not returned to the kernel

	invalid, readErrors atomic.Uint64

	mu      sync.Mutex // guards dropped, and changes of fd; turns take it, so it is never held for long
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
// interface last (tpacket_rcv in net/packet/af_packet.c). The field is 0 until then, because release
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

func newReceiveRing(p *pump, units int) *receiveRing {
	c := &p.config
	r := &receiveRing{
		groups: map[destination]*binding{}, unit: c.RingSize, units: units, cardTimes: c.Timestamps == moldcast.FromNIC,
		pump: p, routes: new([1 << routeBits]route), fd: -1, hasNewGroups: true,
	}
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
func (r *receiveRing) open(ifi *net.Interface) error {
	fd, err := packetSocket()
	if err != nil {
		return err
	}
	r.setFD(fd)
	r.next = 0
	r.released = 0
	err = errors.Join(
		r.setFilter(ifi),
		storeUnits(r.fd, r.units),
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

// setFilter admits the groups of r. The kernel limits the size of a filter, above all by net.core.optmem_max. So if the exact
// filter is too large, setFilter takes a coarser one, which also admits the addresses between some groups.
func (r *receiveRing) setFilter(ifi *net.Interface) error {
	groups := slices.Collect(maps.Keys(r.groups))
	for limit := len(groups); ; limit /= 2 {
		spans := spansOf(groups, limit)
		program := packetFilter(ifi.Index, spans)
		if r.tap != nil {
			program = tapFilter(spans)
		}
		if fitsTwice(program) {
			return attachFilter(r.fd, program)
		}
		if limit <= 1 {
			return errors.New("the filter of a receive ring does not fit; raise the sysctl net.core.optmem_max")
		}
	}
}

// size returns the bytes of the ring.
func (r *receiveRing) size() int { return r.unit / blockSize * blockSize * r.units }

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
	n := uint32(r.size() / blockSize)
	err := unix.SetsockoptTpacketReq3(r.fd, unix.SOL_PACKET, unix.PACKET_RX_RING, &unix.TpacketReq3{
		Block_size: blockSize, Block_nr: n, Frame_size: blockSize, Frame_nr: n,
		Retire_blk_tov: blockTimeout(), Sizeof_priv: privateSize,
	})
	if err != nil {
		return fmt.Errorf("allocating a receive ring of %d bytes: %w", r.size(), err)
	}
	return r.mapBlocks()
}

func (r *receiveRing) mapBlocks() (err error) {
	r.mem, err = unix.Mmap(r.fd, 0, r.size(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	return os.NewSyscallError("mmap", err)
}

func (r *receiveRing) close() {
	r.Counters() // Read the kernel's final count of drops while fd is valid.
	fd := r.fd
	r.setFD(-1)
	_ = unix.Munmap(r.mem) // fails only if nothing is mapped
	if !r.kept {
		unix.Close(fd)
	}
	r.kept = false
	r.mem = nil
}

func (r *receiveRing) setFD(fd int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fd = fd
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

// reported returns the totals without a system call.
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

// readBlock delivers the new datagrams of the oldest block, and reports whether the kernel has finished that block. The
// datagrams stay valid until release.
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
		r.next++
	}
	return finished
}

// release returns the blocks that were read completely to the kernel.
func (r *receiveRing) release() {
	for ; r.released < r.next; r.released++ {
		header, block := r.block(r.released)
		clear(block[firstFrame:header.Blk_len])
		header.release()
	}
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
	var l *line
	var data []byte
	if r.tap != nil {
		l, data = r.findTapped(frame[h.Mac:end], verified, &a)
	} else {
		l, data = r.find(frame[h.Net:end], verified, &a)
	}
	if l == nil {
		return
	}
	for ; segment > 0 && len(data) > segment; data = data[segment:] {
		r.pump.deliver(l, a, data[:segment])
	}
	if len(data) > moldcast.MaxDatagram {
		r.invalid.Add(1)
		return
	}
	r.pump.deliver(l, a, data)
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

// find returns the line of an IP packet and its UDP payload, and sets the sender in a. The line is nil if the packet is
// invalid or not wanted.
func (r *receiveRing) find(ip []byte, verified bool, a *arrival) (_ *line, data []byte) {
	var p udpPacket
	if !p.parse(ip, verified) {
		r.invalid.Add(1)
		return nil, nil
	}
	a.src = endpoint{packAddr(p.src), p.srcPort}
	return r.lineOf(p.dst, a.src.ip), p.data
}

// A route remembers the line of a group and a sender.
type route struct {
	group  destination
	sender packedAddr
	line   *line
}

// routeBits sets the size of receiveRing.routes.
const routeBits = 12

// lineOf returns the open line that accepts a sender on a group, or nil. With hundreds of groups, each step of the search would
// miss the processor's cache, so the results are kept in one table.
func (r *receiveRing) lineOf(group destination, sender packedAddr) *line {
	const goldenRatio = 0x9e3779b9 // spreads consecutive addresses evenly
	known := &r.routes[(group.addr+group.port<<8+uint32(sender))*goldenRatio>>(32-routeBits)]
	if known.line != nil && known.group == group && known.sender == sender {
		return known.line
	}
	b := r.groups[group]
	if b == nil {
		return nil
	}
	l := b.lineFor(sender.addr())
	if l == nil || l.closed { // A UDP socket would not receive this sender either.
		return nil
	}
	*known = route{group, sender, l}
	r.hasRoutes = true
	return l
}

// forgetRoutes must follow each change of the groups or their lines.
func (r *receiveRing) forgetRoutes() {
	if r.hasRoutes {
		clear(r.routes[:])
		r.hasRoutes = false
	}
}
