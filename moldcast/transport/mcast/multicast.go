package mcast

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"

	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

// This file joins and leaves multicast groups for a Conn, whose local address is the group. If the Conn has senders, the
// join is source-specific, and the kernel delivers only their datagrams.
//
// A Conn is a UDP socket that is used through its raw descriptor s.fd. Holding s.inUse keeps Close from closing that meanwhile.

// withIPv4 lets change set options of s. It does nothing after Close.
//
// Package ipv4 needs a socket in Go's network poller. So it gets a duplicate, which
// shares its options and memberships with s, and leaves the poller after the call.
func (s *Conn) withIPv4(change func(*ipv4.PacketConn) error) error {
	s.inUse.RLock()
	defer s.inUse.RUnlock()
	if s.closed.Load() {
		return nil
	}
	fd, err := unix.FcntlInt(uintptr(s.fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("fcntl", err)
	}
	file := os.NewFile(uintptr(fd), "socket")
	conn, err := net.FilePacketConn(file)
	file.Close()
	if err != nil {
		return err
	}
	defer conn.Close()
	return change(ipv4.NewPacketConn(conn))
}

// join joins the group on an interface. If that is nil, the routing table selects one.
func (s *Conn) join(ifi *net.Interface) error {
	if err := checkSenders(s.local.Addr(), s.senders); err != nil {
		return err
	}
	group := ipAddr(s.local.Addr())
	err := s.withIPv4(func(conn *ipv4.PacketConn) (err error) {
		if len(s.senders) == 0 {
			return conn.JoinGroup(ifi, group)
		}
		for _, sender := range s.senders {
			// A socket from the previous process has joined some senders already, so a failure does not end the loop.
			if joinErr := conn.JoinSourceSpecificGroup(ifi, group, ipAddr(sender)); joinErr != nil {
				err = joinErr
			}
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("joining %v: %w", group, err)
	}
	return nil
}

// checkSenders returns an error if the kernel lets no socket join a group for so many senders.
func checkSenders(group netip.Addr, senders []netip.Addr) error {
	if !group.IsMulticast() || len(senders) <= 1 {
		return nil
	}
	text, _ := os.ReadFile("/proc/sys/net/ipv4/igmp_max_msf") // If the limit cannot be read, the join decides.
	limit, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err == nil && len(senders) > limit {
		return fmt.Errorf("%v has %d senders in source=, but this host allows %d; raise the sysctl net.ipv4.igmp_max_msf", group, len(senders), limit)
	}
	return nil
}

// setSenders replaces the senders of a joined group in one step, without leaving it (RFC 3678, section 5.2).
func (s *Conn) setSenders(ifi *net.Interface, senders []netip.Addr) error {
	s.senders = senders
	if !s.local.Addr().IsMulticast() {
		return nil
	}
	mode := uint32(unix.MCAST_INCLUDE)
	if len(senders) == 0 {
		mode = unix.MCAST_EXCLUDE // To exclude nobody is to accept every sender.
	}
	filter := make([]byte, unix.SizeofPtr) // struct group_filter begins with the interface and padding.
	if ifi != nil {
		binary.NativeEndian.PutUint32(filter, uint32(ifi.Index))
	}
	filter = appendSockaddr(filter, s.local.Addr())
	filter = binary.NativeEndian.AppendUint32(filter, mode)
	filter = binary.NativeEndian.AppendUint32(filter, uint32(len(senders)))
	for _, sender := range senders {
		filter = appendSockaddr(filter, sender)
	}
	return os.NewSyscallError("setsockopt MCAST_MSFILTER", unix.SetsockoptString(s.fd, unix.IPPROTO_IP, unix.MCAST_MSFILTER, string(filter)))
}

// appendSockaddr appends a struct sockaddr_storage.
func appendSockaddr(to []byte, addr netip.Addr) []byte {
	var storage [128]byte
	binary.NativeEndian.PutUint16(storage[:], unix.AF_INET)
	copy(storage[4:], addr.Unmap().AsSlice())
	return append(to, storage[:]...)
}

// leave leaves the group for all senders, if it was joined.
func (s *Conn) leave(ifi *net.Interface) {
	_ = s.withIPv4(func(conn *ipv4.PacketConn) error { return conn.LeaveGroup(ifi, ipAddr(s.local.Addr())) })
}

// setMulticastOptions sets how s sends to a group. The options have no effect on unicast.
func (s *Conn) setMulticastOptions(c *SendConfig, ifi *net.Interface) error {
	return s.withIPv4(func(conn *ipv4.PacketConn) error {
		return errors.Join(
			conn.SetMulticastInterface(ifi),
			conn.SetMulticastTTL(c.ttlOf(ifi)),
			conn.SetMulticastLoopback(!c.NoLoop),
		)
	})
}

func ipAddr(a netip.Addr) net.Addr { return &net.IPAddr{IP: a.AsSlice()} }

// JoinedHere reports whether a socket of this host has joined group on an interface.
func JoinedHere(iface string, group netip.Addr) bool {
	list, _ := os.ReadFile("/proc/thread-self/net/igmp")
	return memberOf(list, iface, group)
}

// memberOf searches /proc/net/igmp. It has a line like "2 eth0 : 1 V3" for each
// interface, followed by an indented line for each group.
func memberOf(list []byte, iface string, group netip.Addr) bool {
	want := fmt.Sprintf("%08X", binary.NativeEndian.Uint32(group.Unmap().AsSlice()))
	here := false
	for line := range bytes.Lines(list) {
		switch fields := bytes.Fields(line); {
		case len(fields) < 2:
		case line[0] != '\t':
			here = string(bytes.TrimSuffix(fields[1], []byte(":"))) == iface
		case here && string(fields[0]) == want:
			return true
		}
	}
	return false
}
