package mcast

import (
	"bytes"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

var inNamespace, ip = envtest.InNamespace, envtest.IP

func write(t *testing.T, file, value string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(value), 0o644); err != nil {
		t.Skip(err)
	}
}

// cable creates the veth pair va and vb with addresses. It sets accept_local, because
// the kernel would otherwise drop packets from its own addresses as forged.
func cable(t *testing.T) {
	t.Helper()
	ip(t, "link set lo up")
	ip(t, "link add va type veth peer name vb")
	for _, dev := range []string{"va", "vb"} {
		write(t, "/proc/sys/net/ipv4/conf/"+dev+"/accept_local", "1")
		write(t, "/proc/sys/net/ipv4/conf/"+dev+"/rp_filter", "0")
	}
	write(t, "/proc/sys/net/ipv4/conf/all/rp_filter", "0")
	ip(t, "addr add 10.77.0.1/24 dev va")
	ip(t, "addr add 10.77.0.2/24 dev vb")
	ip(t, "link set va up")
	ip(t, "link set vb up")
	untilRunning(t, "va", "vb")
}

// untilRunning waits until interfaces carry packets. A new one drops them at first.
func untilRunning(t *testing.T, devs ...string) {
	t.Helper()
	deadline := time.Now().Add(30 * time.Second)
	for _, dev := range devs {
		for must[*net.Interface](t)(net.InterfaceByName(dev)).Flags&net.FlagRunning == 0 {
			if time.Now().After(deadline) {
				t.Fatalf("%s is not running", dev)
			}
			time.Sleep(time.Millisecond)
		}
	}
}

// injector sends raw frames on an interface.
type injector struct {
	t     *testing.T
	fd    int
	index int
}

func inject(t *testing.T, dev string) *injector {
	t.Helper()
	ifi := must[*net.Interface](t)(net.InterfaceByName(dev))
	fd := must[int](t)(unix.Socket(unix.AF_PACKET, unix.SOCK_RAW, 0))
	t.Cleanup(func() { unix.Close(fd) })
	return &injector{t, fd, ifi.Index}
}

func (i *injector) raw(frame []byte) {
	i.t.Helper()
	if err := unix.Sendto(i.fd, frame, 0, &unix.SockaddrLinklayer{Ifindex: i.index}); err != nil {
		i.t.Fatal(err)
	}
}

// send sends IP packets behind an Ethernet header with VLAN tags.
func (i *injector) send(packets [][]byte, tags ...uint16) {
	i.t.Helper()
	for _, p := range packets {
		i.raw(append(ethernetTo([6]byte{1, 0, 0x5e, p[17] & 0x7f, p[18], p[19]}, tags...), p...))
	}
}

func ethernetTo(to [6]byte, tags ...uint16) []byte {
	b := append(to[:len(to):len(to)], 2, 0, 0, 0, 0, 9)
	for _, tag := range tags {
		b = binary.BigEndian.AppendUint16(b, 0x8100)
		b = binary.BigEndian.AppendUint16(b, tag)
	}
	return binary.BigEndian.AppendUint16(b, unix.ETH_P_IP)
}

// fragments cuts an IP packet into pieces of at most size bytes of payload, a
// multiple of 8.
func fragments(packet []byte, id uint16, size int) (out [][]byte) {
	head := int(packet[0]&15) * 4
	data := packet[head:]
	for at := 0; at < len(data); at += size {
		piece := data[at:min(at+size, len(data))]
		f := append(append([]byte{}, packet[:head]...), piece...)
		binary.BigEndian.PutUint16(f[2:], uint16(len(f)))
		binary.BigEndian.PutUint16(f[4:], id)
		offset := uint16(at / 8)
		if at+len(piece) < len(data) {
			offset |= 0x2000
		}
		binary.BigEndian.PutUint16(f[6:], offset)
		fixHeader(f)
		out = append(out, f)
	}
	return out
}

// segments sends payload with UDP_SEGMENT, in datagrams of size bytes. It returns
// false if the kernel does not support that.
func segments(t *testing.T, s *Conn, payload []byte, size int) bool {
	t.Helper()
	if err := unix.SetsockoptInt(s.fd, unix.SOL_UDP, unix.UDP_SEGMENT, size); err != nil {
		t.Logf("no UDP_SEGMENT: %v", err)
		return false
	}
	if _, err := unix.Write(s.fd, payload); err != nil {
		t.Fatal(err)
	}
	return true
}

func address(s string, port uint16) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr(s), port)
}

// lockForever makes the thread end with its goroutine, so that no other goroutine
// inherits changes to the thread.
func lockForever() { runtime.LockOSThread() }

func textLog(b io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(b, nil)) }

// syncBuffer is a log that may be read while it is written.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

func (s *syncBuffer) count(what string) int { return strings.Count(s.String(), what) }
