package envtest

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"testing"
)

// portsTried counts the ports that ReservePort has tried. Each call continues
// with the next port, so that a late datagram of one test cannot reach another.
var portsTried atomic.Int32

// ReservePort returns a UDP port that belongs to the test until it ends. Use it
// where a port must be known before its server starts, or must survive a restart.
//
// The port lies below the range that Linux assigns for port 0. A TCP listener
// with the same number is the lock that keeps other test processes away.
func ReservePort(t *testing.T) string {
	t.Helper()
	// Binding the port to test it would not be safe. A process that another test starts at that
	// moment would inherit the socket, and keep it open until its exec.
	bound, err := os.ReadFile("/proc/net/udp")
	if err != nil {
		t.Fatal(err)
	}
	const first, count = 10000, 16000
	// Test processes start far apart, so that one does not take the port that another has just left.
	start := os.Getpid() % count * 997
	for range count {
		port := first + (start+int(portsTried.Add(1)))%count
		if bytes.Contains(bound, fmt.Appendf(nil, ":%04X ", port)) {
			continue
		}
		if lock, err := net.Listen("tcp4", fmt.Sprint("127.0.0.1:", port)); err == nil {
			t.Cleanup(func() { lock.Close() })
			return strconv.Itoa(port)
		}
	}
	t.Fatalf("no port from %d to %d is free", first, first+count-1)
	return ""
}
