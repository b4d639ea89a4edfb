package e2e

import (
	"bytes"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Request returns a request for messages of Session.
func Request(first moldcast.Seq, count uint16) []byte {
	return moldcast.AppendRequest(nil, moldcast.Request{Session: Session, First: first, Count: count})
}

// Source is a request server whose messages a test controls.
type Source struct {
	t    *testing.T
	ring moldcast.Seq // the number of newest messages that it can retransmit
	conn *net.UDPConn

	mu struct {
		sync.Mutex
		sent moldcast.Seq // one past the last published
		seen int          // requests
	}
}

// NewSource starts a request server for a ring. It ignores the share dropRate of all requests.
func NewSource(t *testing.T, ring int, dropRate float64) *Source {
	t.Helper()
	return NewSourceOf(t, ring, dropRate, 25, Packet)
}

// NewSourceOf is like NewSource, but packet builds the answers. The argument most limits
// the messages in an answer.
func NewSourceOf(t *testing.T, ring int, dropRate float64, most moldcast.Seq, packet func(first, next moldcast.Seq) []byte) *Source {
	t.Helper()
	s := &Source{t: t, ring: moldcast.Seq(ring)}
	s.mu.sent = 1
	rng := rand.New(rand.NewPCG(5, 7))
	s.conn = ServeAnswers(t, func(q moldcast.Request) []byte {
		s.mu.Lock()
		s.mu.seen++
		sent := s.mu.sent
		s.mu.Unlock()
		if rng.Float64() < dropRate || q.First >= sent || q.First+s.ring < sent {
			return nil
		}
		return packet(q.First, min(q.Range().Next, sent, q.First+most))
	})
	return s
}

// ServeAnswers serves requests until the test ends. It sends the result of the function, unless
// that is nil.
func ServeAnswers(t *testing.T, of func(moldcast.Request) []byte) *net.UDPConn {
	t.Helper()
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.SetReadBuffer(4 << 20) // Many channels may send requests at once.
	done := make(chan struct{})
	go func() {
		defer close(done)
		b := make([]byte, 64)
		for {
			n, from, err := conn.ReadFromUDPAddrPort(b)
			if err != nil {
				return
			}
			q, err := moldcast.ParseRequest(b[:n])
			if err != nil {
				continue
			}
			if d := of(q); d != nil {
				_, _ = conn.WriteToUDPAddrPort(d, from)
			}
		}
	}()
	t.Cleanup(func() { conn.Close(); <-done })
	return conn
}

// Addr returns the address that receives requests.
func (s *Source) Addr() string { return s.conn.LocalAddr().String() }

// Published lets the source answer for the messages before next.
func (s *Source) Published(next moldcast.Seq) {
	s.mu.Lock()
	s.mu.sent = next
	s.mu.Unlock()
}

// Asker sends requests and reads the one answer to each.
type Asker struct {
	t    *testing.T
	addr string
	Conn *net.UDPConn
}

// NewAsker returns an Asker for the request server at addr.
func NewAsker(t *testing.T, addr string) *Asker {
	t.Helper()
	return &Asker{t, addr, Dial(t, addr)}
}

// Ask returns the answer to r, or nil if there is none. The sentinel is a request that is
// always answered. If its answer arrives first, the server has ignored r.
func (a *Asker) Ask(r moldcast.Request, sentinel moldcast.Request) []byte {
	a.t.Helper()
	send := func(r moldcast.Request) {
		b := append(r.Session[:len(r.Session):len(r.Session)], make([]byte, 10)...)
		for i := range 8 {
			b[10+i] = byte(r.First >> (56 - 8*i))
		}
		b[18], b[19] = byte(r.Count>>8), byte(r.Count)
		if _, err := a.Conn.Write(b); err != nil {
			a.t.Fatal(err)
		}
	}
	buf := make([]byte, moldcast.MaxDatagram)
	for try, end := 0, time.Now().Add(Hang); ; try++ {
		if time.Now().After(end) {
			a.t.Fatalf("no answer to %+v", sentinel)
		}
		send(r)
		if r != sentinel {
			send(sentinel)
		}
		_ = a.Conn.SetReadDeadline(time.Now().Add(time.Second))
		n, err := a.Conn.Read(buf)
		if err != nil {
			continue
		}
		if try > 0 { // Discard late answers, so that the next request does not read them.
			a.Conn.Close()
			a.Conn = Dial(a.t, a.addr)
		}
		got := bytes.Clone(buf[:n])
		p, err := moldcast.Parse(got)
		if err != nil {
			a.t.Fatal(err)
		}
		if r != sentinel && p.Session == sentinel.Session && p.First == sentinel.First {
			return nil
		}
		return got
	}
}

// CheckAnswers sends random requests within [1, head), and some that must not be answered.
func CheckAnswers(t *testing.T, addr string, requests int, head moldcast.Seq) {
	t.Helper()
	rng := rand.New(rand.NewPCG(uint64(head), 3))
	a := NewAsker(t, addr)
	for range requests {
		r := moldcast.Request{Session: Session, First: 1 + moldcast.Seq(rng.Uint64N(uint64(head-1))), Count: uint16(1 + rng.IntN(60))}
		p, err := moldcast.Parse(a.Ask(r, r))
		if err != nil {
			t.Fatal(err)
		}
		beginsAsRequested := p.Session == Session && p.First == r.First
		endsInRange := p.Msgs.Len() > 0 && p.Msgs.Len() <= int(r.Count) && p.Range().Next <= head
		if !beginsAsRequested || !endsInRange {
			t.Fatalf("answer %v %v to %+v, head %d", p.Session, p.Range(), r, head)
		}
		for q, m := p.First, p.Msgs; m.Len() > 0; q++ {
			if got := m.Next(); !bytes.Equal(got, Message(nil, q)) {
				t.Fatalf("message %d is answered as %q", q, got)
			}
		}
	}
	other := moldcast.Session{'O', 'T', 'H', 'E', 'R'}
	for i, r := range []moldcast.Request{
		{Session: Session, First: head, Count: 1},
		{Session: Session, First: head + 5000, Count: 10},
		{Session: Session, First: ^moldcast.Seq(0), Count: 0xFFFF},
		{Session: Session, First: 0, Count: 1},
		{Session: Session, First: 1, Count: 0},
		{Session: other, First: 1, Count: 1},
	} {
		sentinel := moldcast.Request{Session: Session, First: moldcast.Seq(2 + i), Count: 3}
		if got := a.Ask(r, sentinel); got != nil {
			t.Errorf("request %+v was answered: %x", r, got[:20])
		}
	}
}
