package mcast

import (
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"unsafe"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// This file has thin wrappers of the Linux system calls that the sockets of this package share.

// mmsghdr is the argument of recvmmsg(2) and sendmmsg(2).
type mmsghdr struct {
	hdr unix.Msghdr
	len uint32
}

// networkOrder converts between the byte orders of the host and the network.
func networkOrder(v uint16) uint16 {
	return binary.NativeEndian.Uint16([]byte{byte(v >> 8), byte(v)})
}

func setOption(fd, level, option, value int) error {
	if err := unix.SetsockoptInt(fd, level, option, value); err != nil {
		return fmt.Errorf("setting socket option %d of level %d: %w", option, level, err)
	}
	return nil
}

// getWords reads a socket option into words. It reports whether it got them all.
func getWords(fd, level, option int, words []uint32) bool {
	size := uint32(4 * len(words))
	_, _, errno := unix.RawSyscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(level), uintptr(option),
		uintptr(unsafe.Pointer(&words[0])), uintptr(unsafe.Pointer(&size)), 0)
	return errno == 0 && int(size) == 4*len(words)
}

func attachFilter(fd int, filter []bpf.Instruction) error {
	raw, err := bpf.Assemble(filter)
	if err != nil {
		return err
	}
	// Both instruction types have the layout of struct sock_filter.
	program := unix.SockFprog{Len: uint16(len(raw)), Filter: (*unix.SockFilter)(unsafe.Pointer(&raw[0]))}
	return os.NewSyscallError("setsockopt SO_ATTACH_FILTER", unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &program))
}

// packetSocket opens a packet socket. It receives nothing until it is bound.
func packetSocket() (int, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err == unix.EPERM {
		return -1, fmt.Errorf("packet socket: %w: it needs CAP_NET_RAW (run as root, or setcap cap_net_raw+ep on the program)", err)
	}
	return fd, os.NewSyscallError("socket AF_PACKET", err)
}

// checkPacketAccess returns an error unless this process can use Ethernet frames
// on ifi, which may be nil.
func checkPacketAccess(ifi *net.Interface) error {
	if ifi == nil {
		return fmt.Errorf("%w is not known: name it with --interface", ErrInterface)
	}
	fd, err := packetSocket()
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	request, err := unix.NewIfreq(ifi.Name)
	if err != nil {
		return err
	}
	if err := unix.IoctlIfreq(fd, unix.SIOCGIFHWADDR, request); err != nil {
		return os.NewSyscallError("ioctl SIOCGIFHWADDR", err)
	}
	if kind := request.Uint16(); kind != unix.ARPHRD_ETHER && kind != unix.ARPHRD_LOOPBACK {
		return fmt.Errorf("interface %s is not Ethernet (hardware type %d)", ifi.Name, kind)
	}
	return nil
}

// setRecvBuffer requests a receive buffer of size bytes. It tries the
// privileged option first, which may exceed net.core.rmem_max, and returns the resulting size.
func setRecvBuffer(fd, size int) int {
	// The kernel doubles the value to allow for its own overhead.
	if setOption(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, size/2) != nil {
		_ = setOption(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, size/2)
	}
	size, _ = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
	return size
}

const noTimeout = -1 // for poll

// poll waits for events on fd, its shutdown, a signal or the timeout. The caller finds out which by its next call on fd.
func poll(fd int, events int16, milliseconds int) {
	_, _ = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: events}}, milliseconds)
}

func iovec(b []byte) unix.Iovec {
	v := unix.Iovec{Base: unsafe.SliceData(b)}
	v.SetLen(len(b))
	return v
}
