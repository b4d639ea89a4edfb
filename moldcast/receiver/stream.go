package receiver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/soup"
)

const (
	streamTimeout = 3 * time.Second        // for a connection, and between messages
	streamIdle    = time.Second            // an unused connection is closed after this
	catchUp       = 250 * time.Millisecond // for a peer that has not received the range yet
	maxSkip       = 5000                   // messages that are cheaper to read than a new login

	minReconnect, maxReconnect = 50 * time.Millisecond, 2 * time.Second
)

// A peer is a server of recovery streams as a source of repairs. It has two
// connections, so that a long gap does not delay the gaps of the live stream.
type peer struct{ short, long *stream }

func (p peer) request(req arbiter.Request) {
	s := p.short
	if req.Len() > maxSkip {
		s = p.long
	}
	if req.Check && len(s.queue) > 1 {
		return
	}
	select {
	case s.queue <- req:
	default:
		s.receiver.Arbiter.Finish(s.receiver.cfg.Clock.Now(), req, gap.Failed)
	}
}

// Recovering describes a range that a recovery stream is fetching.
type Recovering struct {
	Session  moldcast.Session `json:"session"`
	Peer     string           `json:"peer"`
	FirstSeq moldcast.Seq     `json:"first_seq"` // of the rest
	LastSeq  moldcast.Seq     `json:"last_seq"`
	Since    time.Time        `json:"since"`
	Messages uint64           `json:"messages"` // received so far
}

// Recovering lists the ranges that are being fetched.
func (r *Receiver) Recovering() []Recovering {
	list := []Recovering{}
	for _, s := range r.streams {
		if s.status.Messages > 0 {
			list = append(list, s.status)
		}
	}
	return list
}

// A stream fetches one range after the other on its own goroutine. It waits for
// the receiver after each chunk, so it reads no faster than the sink stores.
type stream struct {
	receiver *Receiver
	addr     string
	queue    chan arbiter.Request
	status   Recovering // The receiver's goroutine owns this field.

	conn     *connection // or nil
	failures int
	retryAt  moldcast.Instant
}

func (r *Receiver) newStream(addr string) *stream {
	s := &stream{receiver: r, addr: addr, queue: make(chan arbiter.Request, 2*gap.MaxOutstanding)}
	r.streams = append(r.streams, s)
	return s
}

func (s *stream) run(ctx context.Context) {
	defer s.disconnect()
	for {
		select {
		case req := <-s.queue:
			if s.receiver.cfg.Clock.Now() >= s.retryAt {
				s.noteResult(ctx, req, s.fetch(ctx, req))
			}
			s.finish(ctx, req, gap.Failed)
		case <-time.After(streamIdle):
			s.disconnect()
		case <-ctx.Done():
			return
		}
	}
}

func (s *stream) disconnect() {
	if s.conn != nil {
		s.conn.close()
		s.conn = nil
	}
}

// noteResult pauses the stream after a failure.
func (s *stream) noteResult(ctx context.Context, req arbiter.Request, err error) {
	cfg := &s.receiver.cfg
	if err == nil || ctx.Err() != nil {
		return
	}
	s.disconnect()
	if s.failures == 0 {
		cfg.Log.Warn("recovery stream failed; it is tried again", "peer", s.addr, "session", req.Session, "range", req.Range, "err", err)
	}
	s.retryAt = cfg.Clock.Now().Add(gap.Backoff(minReconnect, maxReconnect, s.failures))
	s.failures++
	s.receiver.StreamFailures.Add(1)
	s.receiver.StreamError.Store(&err)
}

func (s *stream) finish(ctx context.Context, req arbiter.Request, outcome gap.Outcome) {
	r := s.receiver
	r.Do(ctx, func() {
		s.status = Recovering{}
		r.Arbiter.Finish(r.cfg.Clock.Now(), req, outcome)
	})
}

// fetch delivers the messages of req that the peer holds.
func (s *stream) fetch(ctx context.Context, req arbiter.Request) (err error) {
	cfg := &s.receiver.cfg
	login := cfg.Peers.login(req.Session, req.First)
	if cfg.Peers.Take != nil {
		login.Take = cfg.Peers.Take(req)
	}
	if c := s.conn; c != nil && (!c.serves(login) || c.next > req.First || req.First-c.next > maxSkip) {
		s.disconnect()
	}
	timeout := streamTimeout
	if s.conn != nil && req.Check {
		// On an open connection, only silence shows that the peer lacks the message.
		timeout = soup.Beat
	}
	for !req.Empty() {
		if s.conn == nil {
			login.Seq = req.First
			if s.conn, err = cfg.connect(ctx, s.addr, login); err != nil {
				return err
			}
		}
		e, err := s.conn.read(req.Next, timeout)
		absent, outcome := req, gap.NotYet
		switch {
		case timeout < streamTimeout && errors.Is(err, os.ErrDeadlineExceeded):
		case err != nil:
			return err
		case e.Kind == soup.Data && !s.deliver(ctx, &req, e):
			return nil
		case e.Kind == soup.Data:
			continue
		case e.Kind == soup.Accepted:
			// The login begins at the next message that the peer holds, or at its head.
			if absent.Next = min(e.First, req.Next); e.First < req.First {
				timeout = catchUp
			} else if req.Check {
				timeout = soup.Beat
			}
		case e.Kind == soup.Gap:
			absent.Next = min(e.Range.Next, req.Next)
		case e.Kind == soup.Hole:
			absent.Next, outcome = min(e.Range.Next, req.Next), gap.Lacking
		case e.Kind == soup.End:
			outcome = gap.Ended
		}
		if e.Kind != soup.Accepted {
			s.disconnect() // Messages carry no numbers, so only a new login can skip a hole.
		}
		if !absent.Empty() {
			s.finish(ctx, absent, outcome)
			req.First = absent.Next
		} else if s.conn == nil {
			return nil // The hole lies before the range. The next try logs in after it.
		}
	}
	return nil
}

// deliver passes the requested messages of e to the arbiter. It reports whether
// more are wanted.
func (s *stream) deliver(ctx context.Context, req *arbiter.Request, e soup.Event) bool {
	r, more := s.receiver, false
	if e.Cut(min(int(req.First-e.First), e.Msgs.Len())); e.Msgs.Len() == 0 {
		return true
	}
	answer := req.Answer()
	answer.Stamp = r.cfg.Clock.Wall()
	req.First, s.failures = e.First+moldcast.Seq(e.Msgs.Len()), 0
	rest := *req
	ran := r.Do(ctx, func() {
		if s.status.Messages == 0 {
			s.status = Recovering{Session: rest.Session, Peer: s.addr, LastSeq: rest.Next - 1, Since: answer.Stamp.Time()}
		}
		s.status.FirstSeq = rest.First
		s.status.Messages += uint64(e.Msgs.Len())
		now := r.cfg.Clock.Now()
		for more = true; more && e.Msgs.Len() > 0; {
			answer.First = e.First
			answer.Msgs, answer.Header = e.NextPacket()
			more = r.Arbiter.Repair(now, &answer)
		}
	})
	return ran && more
}

func (p *Peers) login(session moldcast.Session, first moldcast.Seq) soup.Login {
	return soup.Login{User: p.User, Password: p.Password, Session: session, Seq: first}
}

// A connection is a SoupBinTCP client on a socket.
type connection struct {
	socket  net.Conn
	client  *soup.Client
	clock   mcast.Clock
	unwatch func() bool

	login soup.Login
	next  moldcast.Seq // the message that read returns next

	buffer, unparsed []byte
	events           []soup.Event
	err              error  // follows the events
	reason           string // the last debug packet
}

// connect opens a connection, which is closed when ctx is done.
func (c *Config) connect(ctx context.Context, addr string, login soup.Login) (*connection, error) {
	dialing, cancel := context.WithTimeout(ctx, streamTimeout)
	defer cancel()
	socket, err := c.Peers.Dial(dialing, addr)
	if err != nil {
		return nil, err
	}
	return &connection{
		socket: socket, client: soup.NewClient(c.Clock.Now(), login), clock: c.Clock,
		unwatch: context.AfterFunc(ctx, func() { socket.Close() }),
		login:   login, next: login.Seq, buffer: make([]byte, 64<<10),
	}, nil
}

// serves reports whether a login is for the same take as that of c.
func (c *connection) serves(l soup.Login) bool {
	l.Take.To = c.login.Take.To // It grows with the take.
	return l.Session == c.login.Session && l.Take == c.login.Take
}

func (c *connection) close() {
	c.client.Logout()
	_ = c.socket.SetDeadline(time.Now().Add(minReconnect))
	_ = c.flush() // The peer also notices the closed socket.
	c.unwatch()
	c.socket.Close()
}

func (c *connection) flush() (err error) {
	if out := c.client.Output(c.clock.Now()); len(out) > 0 {
		_, err = c.socket.Write(out)
	}
	return err
}

// read returns the next event, except heartbeats and debug packets. Messages
// from limit on stay for the next call. The event is valid until then.
func (c *connection) read(limit moldcast.Seq, timeout time.Duration) (soup.Event, error) {
	_ = c.socket.SetDeadline(time.Now().Add(timeout))
	for {
		for len(c.events) == 0 {
			if c.err != nil && c.reason != "" {
				return soup.Event{}, fmt.Errorf("%w; the peer reports %q", c.err, c.reason)
			} else if c.err != nil {
				return soup.Event{}, c.err
			}
			c.err = c.parse()
		}
		e := c.events[0]
		if rest := &c.events[0]; e.Kind == soup.Data && uint64(limit-e.First) < uint64(e.Msgs.Len()) {
			e = rest.Cut(int(limit - e.First))
		} else {
			c.events = c.events[1:]
		}
		switch e.Kind {
		case soup.Alive:
		case soup.Debug:
			c.reason = e.Text
		case soup.Accepted, soup.Data:
			c.next = e.First + moldcast.Seq(e.Msgs.Len())
			return e, nil
		default:
			return e, nil
		}
	}
}

// parse produces the next events, and reads the socket if necessary.
func (c *connection) parse() error {
	if len(c.unparsed) == 0 {
		if err := errors.Join(c.client.Poll(c.clock.Now()), c.flush()); err != nil {
			return err
		}
		n, err := c.socket.Read(c.buffer)
		if c.unparsed = c.buffer[:n]; n == 0 {
			return err
		}
	}
	n, events, err := c.client.Receive(c.clock.Now(), c.unparsed)
	c.unparsed, c.events = c.unparsed[n:], events
	return err
}
