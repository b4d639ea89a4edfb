package mcast

import (
	"os"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// An xdpSocket is an AF_XDP socket that only sends (Linux, Documentation/networking/af_xdp.rst). It needs no BPF program, so
// it has no effect on what the interface receives. But no other AF_XDP socket can use the first queue meanwhile.
//
// A frame is written into a slot of memory that the kernel shares, and two rings pass the slots back and forth:
//
//	send ──▶ tx ring ──▶ kernel and driver ──▶ completion ring ──▶ the slot is free again
//
// The slots are used in turn, so a count says which one is next.
type xdpSocket struct {
	fd            int
	slots         []byte
	tx, completed xdpRing
	descriptors   []unix.XDPDesc // the entries of tx
	mappings      [][]byte
}

// An xdpRing has two counts, which wrap around.
type xdpRing struct{ producer, consumer *atomic.Uint32 }

const (
	xdpSlotSize = 2048
	xdpSlots    = 512
	xdpPatience = time.Second // for a queue of the interface that takes no frame
)

func openXDP(ifindex int) (*xdpSocket, error) {
	fd, err := unix.Socket(unix.AF_XDP, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket AF_XDP", err)
	}
	x := &xdpSocket{fd: fd}
	if err := x.setUp(ifindex); err != nil {
		x.close()
		return nil, err
	}
	return x, nil
}

func (x *xdpSocket) setUp(ifindex int) (err error) {
	x.slots, err = x.mmap(-1, 0, xdpSlots*xdpSlotSize, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return err
	}
	memory := unix.XDPUmemReg{Addr: uint64(uintptr(unsafe.Pointer(&x.slots[0]))), Len: uint64(len(x.slots)), Size: xdpSlotSize}
	err = unix.SetsockoptString(x.fd, unix.SOL_XDP, unix.XDP_UMEM_REG, unsafe.String((*byte)(unsafe.Pointer(&memory)), unsafe.Sizeof(memory)))
	if err != nil {
		return os.NewSyscallError("setsockopt XDP_UMEM_REG", err)
	}
	// The kernel demands a fill ring, although only a receiver uses it.
	for _, ring := range []int{unix.XDP_UMEM_FILL_RING, unix.XDP_UMEM_COMPLETION_RING, unix.XDP_TX_RING} {
		if err := setOption(x.fd, unix.SOL_XDP, ring, xdpSlots); err != nil {
			return err
		}
	}
	var at unix.XDPMmapOffsets
	if !getWords(x.fd, unix.SOL_XDP, unix.XDP_MMAP_OFFSETS, unsafe.Slice((*uint32)(unsafe.Pointer(&at)), unsafe.Sizeof(at)/4)) {
		return os.NewSyscallError("getsockopt XDP_MMAP_OFFSETS", unix.ENOPROTOOPT)
	}
	tx, err := x.mmap(x.fd, unix.XDP_PGOFF_TX_RING, int(at.Tx.Desc)+xdpSlots*int(unsafe.Sizeof(unix.XDPDesc{})), unix.MAP_SHARED)
	if err != nil {
		return err
	}
	completed, err := x.mmap(x.fd, unix.XDP_UMEM_PGOFF_COMPLETION_RING, int(at.Cr.Desc), unix.MAP_SHARED) // Only its counts are read.
	if err != nil {
		return err
	}
	x.tx = xdpRingAt(tx, at.Tx)
	x.completed = xdpRingAt(completed, at.Cr)
	x.descriptors = unsafe.Slice((*unix.XDPDesc)(unsafe.Pointer(&tx[at.Tx.Desc])), xdpSlots)
	// Without XDP_COPY, the driver would be reconfigured, which interrupts the link on some cards.
	return os.NewSyscallError("bind", unix.Bind(x.fd, &unix.SockaddrXDP{Flags: unix.XDP_COPY, Ifindex: uint32(ifindex)}))
}

func xdpRingAt(memory []byte, at unix.XDPRingOffset) xdpRing {
	count := func(offset uint64) *atomic.Uint32 { return (*atomic.Uint32)(unsafe.Pointer(&memory[offset])) }
	return xdpRing{count(at.Producer), count(at.Consumer)}
}

func (x *xdpSocket) mmap(fd int, offset int64, size, flags int) ([]byte, error) {
	memory, err := unix.Mmap(fd, offset, size, unix.PROT_READ|unix.PROT_WRITE, flags)
	if err != nil {
		return nil, os.NewSyscallError("mmap", err)
	}
	x.mappings = append(x.mappings, memory)
	return memory, nil
}

// close discards the frames that the kernel has not taken.
func (x *xdpSocket) close() {
	unix.Close(x.fd)
	for _, memory := range x.mappings {
		_ = unix.Munmap(memory) // It fails only for memory that is not mapped.
	}
}

// send sends each header with its payload, at most BatchSize of them, and returns how many the driver has certainly taken.
// If that is not all, x must not be used again.
func (x *xdpSocket) send(headers []frameHeader, payloads [][]byte) int {
	first := x.tx.producer.Load()
	next := first
	for i := range headers {
		size := len(headers[i]) + len(payloads[i])
		if size > xdpSlotSize {
			break
		}
		at := next % xdpSlots * xdpSlotSize
		*(*frameHeader)(x.slots[at:]) = headers[i]
		copy(x.slots[int(at)+len(headers[i]):], payloads[i])
		x.descriptors[next%xdpSlots] = unix.XDPDesc{Addr: uint64(at), Len: uint32(size)}
		next++
	}
	x.tx.producer.Store(next)
	if !x.flush(next) {
		return max(0, int(x.tx.consumer.Load()-first)-1) // The last frame that the kernel has read may be dropped.
	}
	return int(next - first)
}

// flush waits until the kernel has taken the frames before next, and until the slots for another batch are free.
func (x *xdpSocket) flush(next uint32) (ok bool) {
	for deadline := time.Now().Add(xdpPatience); time.Now().Before(deadline); {
		// The call never blocks. EAGAIN means that the queue is full, or that the kernel has sent as many frames as one call may.
		_, _, errno := unix.RawSyscall6(unix.SYS_SENDTO, uintptr(x.fd), 0, 0, unix.MSG_DONTWAIT, 0, 0)
		if errno != 0 && errno != unix.EAGAIN && errno != unix.EINTR {
			return false
		}
		freed := x.completed.producer.Load()
		x.completed.consumer.Store(freed)
		if x.tx.consumer.Load() == next && next-freed <= xdpSlots-BatchSize {
			return true
		}
	}
	return false
}
