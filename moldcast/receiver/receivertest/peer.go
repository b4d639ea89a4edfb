// Package receivertest has a server of recovery streams for tests. It runs in memory,
// also in a testing/synctest bubble, and it can have many faults.
//
// A recovery stream is how one recorder repairs its gaps from another, its peer. The client logs in over SoupBinTCP with the
// first message that it wants, and the peer sends all messages from there on.
package receivertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

// Body returns the message that a Peer holds under a sequence.
func Body(q moldcast.Seq) string { return fmt.Sprintf("message %d", q) }

// Peer holds the messages [First, Head) of any session. While it is in use, its
// fields may be changed only within Change.
type Peer struct {
	First, Head moldcast.Seq
	Ended       bool         // The session has ended at Head.
	Holes       moldcast.Set // the messages that it has lost for good
	Open        moldcast.Set // the messages that it lacks, but still tries to repair

	Lies    bool          // It sends other messages.
	Garbage bool          // It sends invalid frames after the login.
	Rejects bool          // It rejects each login.
	Down    bool          // It refuses each connection.
	Cuts    []int         // The n-th connection ends after so many bytes; 0 leaves it alone, and -1 refuses it.
	Mute    moldcast.Seq  // It becomes silent before this message; 0 is never.
	Slow    time.Duration // If set, it sends only 100 bytes after each such pause.

	mu           sync.Mutex
	announcedGap moldcast.Seq // the start of the last open gap that it has announced, so that it does so only once
	logins       []moldcast.Seq
	connections  int
}

// Change runs fn, which may change the fields of p.
func (p *Peer) Change(fn func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fn()
}

// Logins returns the first sequence of each login so far.
func (p *Peer) Logins() []moldcast.Seq {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.logins)
}

// Peers returns the configuration for some peers. Their addresses are "0", "1" and so on.
func Peers(peers ...*Peer) (cfg receiver.Peers) {
	for i := range peers {
		cfg.Addrs = append(cfg.Addrs, strconv.Itoa(i))
	}
	cfg.Dial = func(_ context.Context, addr string) (net.Conn, error) {
		return peers[slices.Index(cfg.Addrs, addr)].dial()
	}
	return cfg
}

func (p *Peer) dial() (net.Conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	refused := errors.New("connection refused")
	if p.Down {
		return nil, refused
	}
	cut := 0
	if p.connections < len(p.Cuts) {
		cut = p.Cuts[p.connections]
	}
	p.connections++
	if cut < 0 {
		return nil, refused
	}
	client, server := net.Pipe()
	if cut > 0 {
		server = &cutConn{Conn: server, left: cut}
	}
	go p.serve(server, cmp.Or(p.Slow, time.Millisecond))
	return client, nil
}

// A cutConn ends after a number of bytes.
type cutConn struct {
	net.Conn
	left int
}

func (c *cutConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b[:min(len(b), c.left)])
	c.left -= n
	if c.left == 0 {
		c.Close()
		return n, net.ErrClosed
	}
	return n, err
}

// A stream is the state of one connection.
type stream struct {
	next  moldcast.Seq
	out   []byte // to be written
	ended bool   // out is the last write
}

func (p *Peer) serve(conn net.Conn, pause time.Duration) {
	defer conn.Close()
	const loggedIn = false
	login, _, err := soup.ReadFrame(conn, loggedIn)
	if err != nil || login == nil {
		return
	}
	left := make(chan struct{})
	go func() {
		defer close(left)
		defer conn.Close()
		awaitLogout(conn)
	}()
	s := p.accept(login)
	for written := time.Now(); ; {
		select {
		case <-left:
			return
		case <-time.After(pause):
		}
		p.continueStream(&s)
		if len(s.out) == 0 && time.Since(written) < soup.Beat {
			continue
		}
		if len(s.out) == 0 {
			s.out = soup.AppendHeartbeat(s.out)
		}
		if _, err := conn.Write(s.out); err != nil || s.ended {
			return
		}
		s.out = s.out[:0]
		written = time.Now()
	}
}

func awaitLogout(conn net.Conn) {
	const loggedIn = true
	for {
		if _, logout, err := soup.ReadFrame(conn, loggedIn); logout || err != nil {
			return
		}
	}
}

func (p *Peer) accept(l *soup.Login) stream {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.logins = append(p.logins, l.Seq)
	if p.Rejects {
		return stream{out: soup.AppendRejected(nil, soup.SessionNotAvailable), ended: true}
	}
	first := min(max(l.Seq, p.First), p.Head)
	// A login inside a hole begins after that hole.
	if part, hole := p.Holes.Cut(moldcast.Range{First: first, Next: first + 1<<20}); hole {
		first = part.Next
	}
	return stream{next: first, out: soup.AppendAccepted(nil, l.Session, first)}
}

// continueStream adds to s what follows its last message.
func (p *Peer) continueStream(s *stream) {
	p.mu.Lock()
	defer p.mu.Unlock()
	rest := moldcast.Range{First: s.next, Next: p.Head}
	switch {
	case s.ended: // The login was rejected, so nothing follows.
	case p.Holes.Contains(s.next):
		hole, _ := p.Holes.Cut(rest)
		s.out = soup.AppendHole(s.out, hole)
		s.ended = true
	case p.Open.Contains(s.next) && p.announcedGap != s.next:
		gap, _ := p.Open.Cut(rest)
		s.out = soup.AppendGap(s.out, gap)
		p.announcedGap = s.next
	case rest.Empty() && p.Ended:
		s.out = soup.AppendEnd(s.out)
		s.ended = true
	case p.Garbage:
		s.out = append(s.out, 0, 0, 0) // No frame has the length 0.
	default:
		p.addMessages(s)
	}
}

func (p *Peer) addMessages(s *stream) {
	limit := 40_000 // bytes of messages in one write
	if p.Slow > 0 {
		limit = 100
	}
	var framed []byte
	first := s.next
	for ; p.sends(s.next) && len(framed) < limit; s.next++ {
		text := Body(s.next)
		if p.Lies {
			text = "lie" + text
		}
		framed = moldcast.AppendMessage(framed, []byte(text))
	}
	s.out, _ = soup.AppendData(s.out, moldcast.MessagesOf(framed, int(s.next-first)))
}

func (p *Peer) sends(q moldcast.Seq) bool {
	return q < p.Head && q != p.Mute && !p.Holes.Contains(q) && !p.Open.Contains(q)
}
