package receiver

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/gap"
	"github.com/moldtape/moldtape/moldcast/soup"
)

const (
	catchUp = 250 * time.Millisecond // for a peer that has not received the range yet
	maxSkip = 5000                   // messages that are cheaper to read than a new login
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

	conn     *Connection // or nil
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
		case <-time.After(StreamIdle):
			s.disconnect()
		case <-ctx.Done():
			return
		}
	}
}

func (s *stream) disconnect() {
	if s.conn != nil {
		s.conn.Close()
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
	s.retryAt = cfg.Clock.Now().Add(gap.Backoff(MinReconnect, MaxReconnect, s.failures))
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
	login := cfg.Peers.Login(req.Session, req.First)
	if cfg.Peers.Take != nil {
		login.Take = cfg.Peers.Take(req)
	}
	if s.conn != nil && !s.conn.leadsTo(login) {
		s.disconnect()
	}
	timeout := StreamTimeout
	if s.conn != nil && req.Check {
		// On an open connection, only silence shows that the peer lacks the message.
		timeout = soup.Beat
	}
	for !req.Empty() {
		if s.conn == nil {
			login.Seq = req.First
			s.conn, err = cfg.Connect(ctx, s.addr, login)
			if err != nil {
				return err
			}
		}
		e, err := s.conn.Read(req.Next, timeout)
		absent, outcome := req, gap.NotYet
		switch {
		case timeout < StreamTimeout && errors.Is(err, os.ErrDeadlineExceeded):
		case err != nil:
			return err
		case e.Kind == soup.Data && !s.deliver(ctx, &req, e):
			return nil
		case e.Kind == soup.Data:
			continue
		case e.Kind == soup.Accepted:
			// The login begins at the next message that the peer holds, or at its head.
			absent.Next = min(e.First, req.Next)
			if e.First < req.First {
				timeout = catchUp
			} else if req.Check {
				timeout = soup.Beat
			}
		case e.Kind == soup.Gap:
			absent.Next = min(e.Range.Next, req.Next)
		case e.Kind == soup.Hole:
			absent.Next = min(e.Range.Next, req.Next)
			outcome = gap.Lacking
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
	r := s.receiver
	e.Cut(min(int(req.First-e.First), e.Msgs.Len()))
	if e.Msgs.Len() == 0 {
		return true
	}
	answer := req.Answer()
	answer.Stamp = r.cfg.Clock.Wall()
	answer.Unchecked = s.conn.unchecked
	req.First = e.First + moldcast.Seq(e.Msgs.Len())
	s.failures = 0
	rest := *req
	more := true
	ran := r.Do(ctx, func() {
		if s.status.Messages == 0 {
			s.status = Recovering{Session: rest.Session, Peer: s.addr, LastSeq: rest.Next - 1, Since: answer.Stamp.Time()}
		}
		s.status.FirstSeq = rest.First
		s.status.Messages += uint64(e.Msgs.Len())
		now := r.cfg.Clock.Now()
		for more && e.Msgs.Len() > 0 {
			answer.First = e.First
			answer.Msgs, answer.Header = e.NextPacket()
			more = r.Arbiter.Repair(now, &answer)
		}
	})
	return ran && more
}
