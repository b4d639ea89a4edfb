package e2e

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// DialFrom returns a client socket with its own address.
func DialFrom(t *testing.T, host byte, to string) *net.UDPConn {
	t.Helper()
	a := net.UDPAddrFromAddrPort(netip.MustParseAddrPort(to))
	c, err := net.DialUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, host)}, a)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// DialLines connects to each line of a ready event, in order.
func DialLines(t *testing.T, ready map[string]any) []*net.UDPConn {
	t.Helper()
	var out []*net.UDPConn
	for _, l := range ready["channels"].([]any)[0].(map[string]any)["lines"].([]any) {
		out = append(out, Dial(t, l.(string)))
	}
	return out
}

// Dial returns a UDP socket that is closed when the test ends.
func Dial(t *testing.T, addr string) *net.UDPConn {
	t.Helper()
	a, err := netip.ParseAddrPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	c, err := net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(a))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// Pacer limits the send rate of a test, so that two shared cores can keep up. It sends no
// burst after a stall.
type Pacer struct {
	Rate float64 // messages per second
	Sent moldcast.Seq
	due  time.Time
}

// Wait waits until the messages before sent are due.
func (p *Pacer) Wait(sent moldcast.Seq) {
	const slack = 20 * time.Millisecond
	if now := time.Now(); now.Sub(p.due) > slack {
		p.due = now
	}
	p.due = p.due.Add(time.Duration(float64(sent-p.Sent) / p.Rate * 1e9))
	p.Sent = sent
	if d := time.Until(p.due); d > time.Millisecond {
		<-time.After(d)
	}
}

// RawLine receives datagrams without parsing them.
type RawLine struct {
	conn  *net.UDPConn
	mu    sync.Mutex
	got   []string
	at    []time.Time
	takes int    // calls of Take
	over  string // the fence that was read last
}

// fence begins a datagram that a test sends after all others.
const fence = "over"

// NewRawLine listens on a free port until the test ends.
func NewRawLine(t *testing.T) *RawLine {
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.SetReadBuffer(4 << 20)
	l := &RawLine{conn: conn}
	t.Cleanup(func() { conn.Close() })
	go func() {
		buf := make([]byte, 1<<16)
		for {
			n, err := conn.Read(buf)
			if err != nil {
				return
			}
			l.mu.Lock()
			if bytes.HasPrefix(buf[:n], []byte(fence)) {
				l.over = string(buf[:n])
			} else {
				l.got = append(l.got, string(buf[:n]))
				l.at = append(l.at, time.Now())
			}
			l.mu.Unlock()
		}
	}()
	return l
}

// Addr returns the address to send to.
func (l *RawLine) Addr() string { return l.conn.LocalAddr().String() }

// Take returns all datagrams that were sent before the call.
func (l *RawLine) Take(t *testing.T) (got []string, at []time.Time) {
	t.Helper()
	c := Dial(t, l.Addr())
	defer c.Close()
	l.takes++
	mine := fmt.Sprint(fence, l.takes)
	for end := time.Now().Add(Hang); time.Now().Before(end); <-time.After(5 * time.Millisecond) {
		_, _ = c.Write([]byte(mine))
		l.mu.Lock()
		if l.over == mine {
			got, at = l.got, l.at
			l.got, l.at = nil, nil
			l.mu.Unlock()
			return got, at
		}
		l.mu.Unlock()
	}
	t.Fatal("the fence was not received")
	return nil, nil
}

// SendAll sends first..last in packets of 20.
func SendAll(c *net.UDPConn, of func(first, next moldcast.Seq) []byte, first, last moldcast.Seq) {
	for q := first; q <= last; q += 20 {
		_, _ = c.Write(of(q, min(q+20, last+1)))
	}
}
