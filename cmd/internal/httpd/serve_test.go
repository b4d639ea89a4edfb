package httpd

import (
	"io"
	"net"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/retransmit"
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

func TestAFullPortMakesRoomOnlyForAnotherAllowedHost(t *testing.T) {
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	var clients []net.Conn
	for _, host := range []byte{1, 1, 1, 9, 2} {
		client, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IP{127, 0, 0, host}}}).Dial("tcp", socket.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		clients = append(clients, client)
	}
	port := &Port{Allow: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/30")}}
	l := sharedListener{socket, port, retransmit.NewPlaces(2)}
	for _, i := range []int{0, 1, 4} {
		c, err := l.Accept()
		if err != nil || c.RemoteAddr().String() != clients[i].LocalAddr().String() {
			t.Fatalf("client %d is not accepted: %v", i, err)
		}
		defer c.Close()
	}
	for _, closed := range clients[1:4] {
		if _, err := closed.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("%v: got %v, want the end of the connection", closed.LocalAddr(), err)
		}
	}
	if got := port.refused.Load(); got != 3 {
		t.Errorf("%d connections are counted, want 3", got)
	}
}
