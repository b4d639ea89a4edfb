package httpd

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"
)

func TestTheKernelQueuesLittleForASlowClient(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	c, err := pacedListener{l, rate.NewLimiter(1, 1)}.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	file, err := c.(*net.TCPConn).File()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if got, err := unix.GetsockoptInt(int(file.Fd()), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT); got != maxUnsent {
		t.Errorf("got %d, %v; want %d", got, err, maxUnsent)
	}
}
