package receiver

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
)

// This file fills gaps from a peer: another node, or any SoupBinTCP server, that holds the same session. Such a recovery
// stream logs in at the first missing message and reads on, so it suits long gaps. A connection stays open for a moment,
// because the next gap often lies just ahead. Package gap decides what to request, and repeats a request that has failed.
//
// Sources holds all sources of repairs of one receiver, and s.list has them by their index. A stream runs on its own goroutine,
// and returns its results through Answers: Deliver passes messages to the receiver, and Finish tells it that no more of a range
// will come, and why.

const (
	catchUp = 250 * time.Millisecond // the wait for a peer that has not received the range yet
	maxSkip = 5000                   // Reading and discarding this many messages is cheaper than a new login.
)

// A peer is a server of recovery streams as a source of repairs. It has two
// connections, so that a long gap does not delay the gaps of the live stream.
type peer struct{ short, long *stream }

// Limits sets no limit on the size of a request. Reports says that the peer ends each request itself, so it needs no timer.
func (peer) Limits() gap.Limits { return gap.Limits{Reports: true} }

func (p peer) Request(req fill.Request) bool {
	s := p.short
	if req.Len() > maxSkip {
		s = p.long
	}
	// A check is a request outside the schedule of gaps, mostly to compare a stored message with the peer's. It is repeated if
	// needed, so it is refused if it would only lengthen the queue.
	if req.Check && len(s.queue) > 1 {
		return false
	}
	select {
	case s.queue <- req:
		return true
	default:
		return false
	}
}

func (p peer) Run(ctx context.Context, to Answers) {
	var long sync.WaitGroup
	long.Go(func() { p.long.run(ctx, to) })
	p.short.run(ctx, to)
	long.Wait()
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
func (s *Sources) Recovering() []Recovering {
	list := []Recovering{}
	for _, stream := range s.streams {
		if status := stream.status.Load(); status != nil {
			list = append(list, *status)
		}
	}
	return list
}

// A stream is one connection to a peer, which fetches one range after the other on its own goroutine. It waits for the
// receiver after each chunk, so it reads no faster than the sink stores.
type stream struct {
	sources *Sources
	addr    string
	queue   chan fill.Request
	status  atomic.Pointer[Recovering] // nil between two ranges

	to       Answers
	answers  []fill.Answer // is reused
	conn     *Connection   // or nil
	failures int
	retryAt  moldcast.Instant
}

func (s *Sources) newStream(addr string) *stream {
	added := &stream{sources: s, addr: addr, queue: make(chan fill.Request, 2*gap.MaxOutstanding)}
	s.streams = append(s.streams, added)
	return added
}

func (s *stream) run(ctx context.Context, to Answers) {
	s.to = to
	defer s.disconnect()
	var unused <-chan time.Time
	for {
		select {
		case req := <-s.queue:
			if s.sources.cfg.Clock.Now() >= s.retryAt { // During the pause after a failure, requests fail at once.
				s.noteResult(ctx, req, s.fetch(ctx, req))
			}
			s.finish(req, gap.Failed) // This applies only to the parts of req that are still open, so after a success to none.
			unused = time.After(StreamIdle)
		case <-unused:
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

// IsPeerFault reports whether an error of a connection concerns the whole peer, and not only the requested session.
func IsPeerFault(err error) bool {
	if rejected, ok := errors.AsType[*soup.RejectedError](err); ok {
		return rejected.Code != soup.SessionNotAvailable
	}
	return err != nil
}

// noteResult records how a fetch has ended. After a failure, the stream pauses with a growing backoff. Only the first
// failure of a series is logged.
func (s *stream) noteResult(ctx context.Context, req fill.Request, err error) {
	cfg := &s.sources.cfg
	if err == nil || ctx.Err() != nil {
		return
	}
	s.disconnect()
	isReported := cfg.Peers.AreWatched && IsPeerFault(err) // The receiver's owner reports such faults itself.
	if s.failures == 0 && !isReported {
		cfg.Log.Warn("recovery stream failed; it is tried again", "peer", s.addr, "session", req.Session, "range", req.Range, "err", err)
	}
	s.retryAt = cfg.Clock.Now().Add(gap.Backoff(MinReconnect, MaxReconnect, s.failures))
	s.failures++
	s.sources.StreamFailures.Add(1)
	s.sources.StreamError.Store(&err)
}

func (s *stream) finish(req fill.Request, outcome gap.Outcome) {
	s.status.Store(nil)
	s.to.Finish(req, outcome)
}

// fetch delivers the messages of req that the peer holds. For each part that the peer lacks, it reports the reason and
// continues after that part. An error means that the connection has failed.
func (s *stream) fetch(ctx context.Context, req fill.Request) (err error) {
	cfg := &s.sources.cfg
	login := cfg.Peers.LoginFor(req)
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
		// absent is the part of req that e shows the peer to lack, and outcome says why. The cases narrow this default.
		absent, outcome := req, gap.NotYet
		switch {
		case timeout < StreamTimeout && errors.Is(err, os.ErrDeadlineExceeded):
			// The end of a shortened wait is no failure. The peer just does not have the messages yet.
		case err != nil:
			return err
		case e.Kind == soup.Data && !s.deliver(&req, e):
			return nil
		case e.Kind == soup.Data:
			continue
		case e.Kind == soup.Accepted:
			// The login begins at the next message that the peer holds, or after its newest one if it is behind.
			absent.Next = min(e.First, req.Next)
			if e.First < req.First {
				timeout = catchUp
			} else if req.Check {
				timeout = soup.Beat
			}
		case e.Kind == soup.Gap: // The peer still waits for this range itself.
			absent.Next = min(e.Range.Next, req.Next)
		case e.Kind == soup.Hole: // The peer has lost this range.
			absent.Next = min(e.Range.Next, req.Next)
			outcome = gap.Lacking
		case e.Kind == soup.End:
			outcome = gap.Ended
		}
		if e.Kind != soup.Accepted {
			s.disconnect() // Messages carry no numbers, so only a new login can skip a hole.
		}
		if !absent.Empty() {
			s.finish(absent, outcome)
			req.First = absent.Next
		} else if s.conn == nil {
			return nil // The hole lies before the range. The next try logs in after it.
		}
	}
	return nil
}

// deliver passes the requested messages of e to the arbiter. It reports whether
// more are wanted.
func (s *stream) deliver(req *fill.Request, e soup.Event) bool {
	e.Cut(min(int(req.First-e.First), e.Msgs.Len())) // A reused connection first returns the messages before the range.
	if e.Msgs.Len() == 0 {
		return true
	}
	answer := req.Answer()
	answer.Stamp = s.sources.cfg.Clock.Wall()
	answer.Unchecked = s.conn.Unchecked() // where the peer itself suspects a restart of the sender
	req.First = e.First + moldcast.Seq(e.Msgs.Len())
	s.failures = 0
	s.noteProgress(req, e.Msgs.Len(), answer.Stamp)
	s.answers = s.answers[:0]
	for e.Msgs.Len() > 0 {
		p := e.NextPacket()
		answer.First = p.First
		answer.Msgs = p.Msgs
		answer.Header = p.Header
		answer.Time = p.Time
		s.answers = append(s.answers, answer)
	}
	return s.to.Deliver(s.answers)
}

func (s *stream) noteProgress(rest *fill.Request, messages int, now moldcast.Stamp) {
	status := Recovering{Session: rest.Session, Peer: s.addr, LastSeq: rest.Next - 1, Since: now.Time()}
	if before := s.status.Load(); before != nil {
		status = *before
	}
	status.FirstSeq = rest.First
	status.Messages += uint64(messages)
	s.status.Store(&status)
}
