package repair

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
)

// A request server is silent both if it is down and if it lacks the messages.
// A request for a message that it has sent before distinguishes the two.
const (
	checkAfter     = 250 * time.Millisecond // of silence
	checksPerRange = 4                      // After so many, the server lacks the range.
)

// streamThrough is the number of unwanted messages that cost less than a login.
const streamThrough = 10_000

// Server is a request server or a recovery stream as a Source.
type Server struct {
	Session moldcast.Session
	Config  receiver.Config // names one server or one peer
	Budget  time.Duration   // how long it may be silent

	// Listen opens a socket for requests. The default is a UDP socket.
	Listen func() (mcast.Socket, error)

	known     moldcast.Seq // a message that it has sent; the highest one that began an answer
	knownData []byte
}

// SilentError reports a server that has sent nothing for its whole budget.
type SilentError struct {
	Server string
	Budget time.Duration
	Before bool // it had answered before
}

func (e *SilentError) Error() string {
	if e.Before {
		return fmt.Sprintf("the server %s has stopped answering for %v", e.Server, e.Budget)
	}
	return fmt.Sprintf("the server %s does not answer: not one answer to any request within %v", e.Server, e.Budget)
}

func (s *Server) stream() bool { return len(s.Config.Servers) == 0 }

// Name implements Source.
func (s *Server) Name() string {
	if s.stream() {
		return "tcp://" + s.Config.Peers.Addrs[0]
	}
	return s.Config.Servers[0].Addr.String()
}

// Coverage implements Source. A server does not list what it holds.
func (s *Server) Coverage() ([]moldcast.Range, bool) { return nil, false }

// Reach implements Source. It waits for one message, or returns a *SilentError.
func (s *Server) Reach(ctx context.Context, edges, holes []moldcast.Range) error {
	// The holes come second, because their messages cannot be stored yet.
	first := min(checkAfter, s.Budget/2)
	if s.await(ctx, edges, first) == nil {
		return nil
	}

	return s.await(ctx, slices.Concat(edges, holes), s.Budget-first)
}

// await waits for any message of the ranges.
func (s *Server) await(ctx context.Context, among []moldcast.Range, limit time.Duration) error {
	f := s.newFetch(among, func(moldcast.Piece) error { return receiver.ErrDone })
	if err := f.run(ctx, limit, limit, func() error { return receiver.ErrDone }); err != nil || f.err != nil {
		return err
	}
	return &SilentError{s.Name(), s.Budget, s.known != 0}
}

// Fetch implements Source. It returns a *SilentError if the server goes down.
func (s *Server) Fetch(ctx context.Context, want []moldcast.Range, fn func(moldcast.Piece) error) error {
	f, silence := s.newFetch(want, fn), checkAfter
	if s.stream() {
		silence *= 2 // A login takes several round trips.
	}
	check := func() error { return s.await(ctx, []moldcast.Range{{First: s.known, Next: s.known + 1}}, s.Budget) }
	// An outage may have used up the budget of a range. So the rest is requested
	// again until that yields nothing.
	for round := 0; f.wanted.Len() > 0; round++ {
		before := f.wanted.Count()
		err := f.run(ctx, min(s.Budget, checksPerRange*silence), silence, check)
		if err != nil || round > 0 && f.wanted.Count() == before {
			return err
		}
	}
	return nil
}

// A fetch is the sink of a receiver. It presents the wanted ranges as the holes
// of a recording, and passes on the messages that arrive for them.
type fetch struct {
	*Server
	wanted  moldcast.Set // and not received yet
	deliver func(moldcast.Piece) error

	quietSince time.Time
	err        error // of deliver
}

func (s *Server) newFetch(want []moldcast.Range, deliver func(moldcast.Piece) error) *fetch {
	f := &fetch{Server: s, deliver: deliver}
	for _, r := range want {
		f.wanted.Add(r)
	}
	return f
}

// run receives until each hole is filled or has used up its budget. It calls
// onSilence whenever no message has arrived for the time silence.
func (f *fetch) run(ctx context.Context, budget, silence time.Duration, onSilence func() error) (err error) {
	cfg := f.Config
	cfg.EnsureDefaults()
	cfg.Arbiter.KeepOpen, cfg.Arbiter.Compared, cfg.Arbiter.Gap.Budget = true, true, budget
	if f.Listen != nil {
		if cfg.Requests, err = f.Listen(); err != nil {
			return err
		}
	}
	inbox := mcast.NewInbox()
	defer inbox.Close()
	r, err := receiver.New(cfg, inbox, f)
	if err != nil {
		return err
	}
	r.Arbiter.Resume(cfg.Clock.Now(), f.Session)
	f.quietSince = time.Now()
	err = r.Run(ctx, func(moldcast.Instant) (err error) {
		switch {
		case f.err != nil:
			return f.err
		case f.wanted.Len() == 0 || !r.Arbiter.Busy():
			return receiver.ErrDone
		case time.Since(f.quietSince) >= silence:
			if err = onSilence(); err != receiver.ErrDone {
				f.err = err // The receiver still passes on answers while it stops.
			}
			f.quietSince = time.Now()
		}
		return err
	})
	return cmp.Or(err, ctx.Err())
}

func (f *fetch) Load(moldcast.Session) ([]arbiter.Stored, error) {
	var held moldcast.Held
	for _, r := range f.wanted.Ranges() {
		if n := len(held.Holes); n > 0 && f.stream() && r.First-held.Head <= streamThrough {
			held.Holes[n-1].Range.Next = r.Next
		} else if r.First < f.known && f.known < r.Next && !f.stream() {
			// The server may lack both ends, so the requests also begin where it has answered.
			lower, upper := moldcast.Range{First: r.First, Next: f.known}, moldcast.Range{First: f.known, Next: r.Next}
			held.Holes = append(held.Holes, moldcast.Hole{Range: lower}, moldcast.Hole{Range: upper})
		} else {
			held.Holes = append(held.Holes, moldcast.Hole{Range: r})
		}
		held.First, held.Head = cmp.Or(held.First, r.First), r.Next
	}
	return []arbiter.Stored{{Recording: f, Held: held}}, nil
}

func (f *fetch) Append(p moldcast.Piece) (int, error) {
	msgs := p.Msgs
	if data := msgs.Next(); p.First > f.known {
		f.known, f.knownData = p.First, append(f.knownData[:0], data...)
	} else if p.First == f.known && !bytes.Equal(data, f.knownData) {
		f.err = fmt.Errorf("the server %s has restarted: message %d has changed", f.Name(), f.known)
	}
	for rest := p; rest.Msgs.Len() > 0 && f.err == nil; {
		part, wanted := f.wanted.Cut(rest.Range())
		piece := rest
		piece.Msgs, rest.Msgs = rest.Msgs.Split(int(part.Len()))
		piece.Time, rest.First = 0, part.Next
		if wanted {
			f.wanted.Remove(part)
			f.err = f.deliver(piece)
		}
	}
	f.quietSince = time.Now()
	return p.Msgs.Len(), nil
}

// The other methods concern live lines, and a repair has none.

func (*fetch) Create(moldcast.Session, string) (arbiter.Recording, error) {
	return nil, arbiter.ErrUnwanted
}
func (*fetch) Compare(moldcast.Seq, moldcast.Messages) arbiter.Match    { return arbiter.Unknown }
func (*fetch) CompareRecent(moldcast.Seq, moldcast.Messages) (int, int) { return 0, 0 }
func (*fetch) Room(moldcast.Seq) bool                                   { return true }
func (*fetch) Start(moldcast.Seq)                                       {}
func (*fetch) Mark(moldcast.Mark)                                       {}
func (*fetch) Withdraw()                                                {}
func (*fetch) Lose(moldcast.Range)                                      {}
func (*fetch) SetCurrent(bool)                                          {}
func (*fetch) Close(_, _ *arbiter.Take)                                 {}
