package receiver

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

// The times of a connection to a peer.
const (
	StreamTimeout = 3 * time.Second // for a connection, and between messages
	StreamIdle    = time.Second     // An unused connection is closed after this.

	// The pause after a failure doubles from MinReconnect to MaxReconnect.
	MinReconnect = 50 * time.Millisecond
	MaxReconnect = 2 * time.Second
)

// Login returns the login for the messages of a session from first on.
func (p *Peers) Login(session moldcast.Session, first moldcast.Seq) soup.Login {
	return soup.Login{User: p.User, Password: p.Password, Session: session, Seq: first}
}

// LoginFor returns the login for a repair. It requests the arrival times, and the packets of a venue's feed.
func (p *Peers) LoginFor(req fill.Request) soup.Login {
	login := p.Login(req.Session, req.First)
	login.Times = true
	login.Channel = p.Channel
	// A peer may hold several takes (runs of the sender's numbers) of a venue's feed, so the login describes the wanted one.
	if p.Take != nil {
		login.Take = p.Take(req)
	}
	return login
}

// A Connection reads messages from a peer, which is another node or any SoupBinTCP server. It puts the pure state machine
// soup.Client on a socket, adds timeouts, and returns one event at a time. The recovery streams of a Receiver use it, and
// so do package listener and the command repair. One goroutine owns it.
type Connection struct {
	socket  net.Conn
	client  *soup.Client
	clock   mcast.Clock
	unwatch func() bool // stops the context from closing the socket

	login soup.Login
	next  moldcast.Seq // the message that Read returns next

	buffer, unparsed []byte
	events           []soup.Event // are parsed, but not yet returned by Read
	err              error        // is returned after the remaining events
	reason           string       // the text of the last debug packet, which may explain an error

	unchecked moldcast.Range // where the peer has announced a possible restart of the sender
	list      []byte         // the answer to a query so far; see Config.List
}

// Connect opens a connection, which is closed when ctx is done.
func (c *Config) Connect(ctx context.Context, addr string, login soup.Login) (*Connection, error) {
	dialing, cancel := context.WithTimeout(ctx, StreamTimeout)
	defer cancel()
	socket, err := c.Peers.Dial(dialing, addr)
	if err != nil {
		return nil, err
	}
	return &Connection{
		socket: socket, client: soup.NewClient(c.Clock.Now(), login), clock: c.Clock,
		unwatch: context.AfterFunc(ctx, func() { socket.Close() }),
		login:   login, next: login.Seq, buffer: make([]byte, 64<<10),
	}, nil
}

// maxList bounds the bytes of a peer's list of recordings. Each recording needs about 1 KiB.
const maxList = 64 << 20

// List returns the answer of a peer to a query; see package soup. The error wraps a *soup.RejectedError if it gives no list.
func (c *Config) List(ctx context.Context, addr, query string) ([]byte, error) {
	login := c.Peers.Login(soup.ListSession, 0)
	login.List = query
	conn, err := c.Connect(ctx, addr, login)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	_, err = conn.Read(0, soup.Silence) // The list arrives in debug packets, which Read collects in conn.list.
	if len(conn.list) == 0 {
		return nil, cmp.Or[error](err, &soup.RejectedError{Code: soup.SessionNotAvailable})
	}
	return conn.list, nil
}

// Next is the sequence of the message that Read returns next.
func (c *Connection) Next() moldcast.Seq { return c.next }

// Unchecked returns the range in which the peer has last announced a possible restart of the sender. It applies to the
// messages that Read has returned last.
func (c *Connection) Unchecked() moldcast.Range { return c.unchecked }

// leadsTo reports whether this connection can serve the login l: it reads the same take, and skipping up to l.Seq is
// cheaper than a new login.
func (c *Connection) leadsTo(l soup.Login) bool {
	l.Take.To = c.login.Take.To // The time of the take's newest message keeps growing, so it is left out of the comparison.
	sameTake := l.Session == c.login.Session && l.Take == c.login.Take
	return sameTake && c.next <= l.Seq && l.Seq-c.next <= maxSkip
}

// Close logs out, and closes the socket.
func (c *Connection) Close() {
	c.client.Logout()
	_ = c.socket.SetDeadline(time.Now().Add(MinReconnect))
	_ = c.flush() // The peer also notices the closed socket.
	c.unwatch()
	c.socket.Close()
}

func (c *Connection) flush() (err error) {
	if out := c.client.Output(c.clock.Now()); len(out) > 0 {
		_, err = c.socket.Write(out)
	}
	return err
}

// Read returns the next event, except heartbeats and debug packets. Messages
// from limit on stay for the next call. The event is valid until then.
func (c *Connection) Read(limit moldcast.Seq, timeout time.Duration) (soup.Event, error) {
	_ = c.socket.SetDeadline(time.Now().Add(timeout))
	for {
		for len(c.events) == 0 {
			if c.err != nil && c.reason != "" {
				return soup.Event{}, fmt.Errorf("%w; the server reports %q", c.err, c.reason)
			} else if c.err != nil {
				return soup.Event{}, c.err
			}
			c.err = c.parse()
		}
		e := c.events[0]
		if rest := &c.events[0]; e.Kind == soup.Data && uint64(limit-e.First) < uint64(e.Msgs.Len()) {
			e = rest.Cut(int(limit - e.First)) // The messages reach beyond limit, so the rest stays queued.
		} else {
			c.events = c.events[1:]
		}
		switch e.Kind {
		case soup.Alive: // A heartbeat is skipped.
		case soup.Debug:
			c.noteDebug(e.Text)
		case soup.Accepted, soup.Data:
			c.next = e.First + moldcast.Seq(e.Msgs.Len())
			return e, nil
		default:
			return e, nil
		}
	}
}

// noteDebug handles a debug packet of SoupBinTCP. Another node uses those to announce a possible restart, and to send a list.
// Any other text may be the reason for an error that follows.
func (c *Connection) noteDebug(text string) {
	if r, ok := soup.ParseUnchecked(text); ok {
		c.unchecked = r
	} else if part, ok := soup.ParseList(text); ok && len(c.list) < maxList {
		c.list = append(c.list, part...)
	} else {
		c.reason = text
	}
}

// parse produces the next events, and reads the socket if necessary.
func (c *Connection) parse() error {
	if len(c.unparsed) == 0 {
		c.client.Poll(c.clock.Now())
		if err := c.flush(); err != nil {
			return err
		}
		n, err := c.socket.Read(c.buffer)
		c.unparsed = c.buffer[:n]
		if n == 0 {
			return err
		}
	}
	n, events, err := c.client.Receive(c.unparsed)
	c.unparsed = c.unparsed[n:]
	c.events = events
	return err
}
