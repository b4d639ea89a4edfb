package repair

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/mcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/soup"
)

// A request server is silent both if it is down and if it lacks the messages.
// A request for a message that it has sent before distinguishes the two.
const (
	checkAfter     = 250 * time.Millisecond // of silence
	checksPerRange = 4                      // After so many, the server lacks the range.
)

// streamThrough is the number of unwanted messages that cost less than a login.
const streamThrough = 10_000

// A server is a request server or a recovery stream.
type server struct {
	session moldcast.Session
	config  receiver.Config // names one server or one peer
	budget  time.Duration   // how long it may be silent

	// listen opens a socket for requests. The default is a UDP socket.
	listen func() (mcast.Socket, error)

	known     moldcast.Seq // a message that it has sent; the highest one that began an answer
	knownData []byte
	streamErr error // of the last connection, unless a message has arrived since

	unchecked moldcast.Range // that it has declared
}

// errSilent means that a server has sent nothing for its whole budget.
var errSilent = errors.New("does not answer")

// failure explains why no message arrives.
func (s *server) failure() error {
	switch rejected, ok := errors.AsType[*soup.RejectedError](s.streamErr); {
	case s.unauthorised():
		return fmt.Errorf("the server %s rejects the login (%v); check recovery_login, and that the server allows this host", s.Name(), rejected.Code)
	case ok:
		return fmt.Errorf("the server %s rejects the login to session %v (%v)", s.Name(), s.session, rejected.Code)
	case s.streamErr != nil:
		return fmt.Errorf("the server %s %w within %v: %w", s.Name(), errSilent, s.budget, s.streamErr)
	case s.known != 0:
		return fmt.Errorf("the server %s %w any more; it was silent for %v", s.Name(), errSilent, s.budget)
	}
	return fmt.Errorf("the server %s %w within %v; it is down, or lacks the messages", s.Name(), errSilent, s.budget)
}

// unauthorised reports whether more tries are useless. They would also lock this host out.
func (s *server) unauthorised() bool {
	rejected, ok := errors.AsType[*soup.RejectedError](s.streamErr)
	return ok && rejected.Code == soup.NotAuthorised
}

func (s *server) stream() bool { return len(s.config.Servers) == 0 }

func (s *server) Name() string {
	if s.stream() {
		return "tcp://" + s.config.Peers.Addrs[0]
	}
	return s.config.Servers[0].Addr.String()
}

// Coverage is everything, because a server does not list what it holds.
func (s *server) Coverage() []moldcast.Range {
	return []moldcast.Range{{First: 1, Next: math.MaxUint64}}
}

// Doubts is valid after Reach. Only a moldtape server declares any.
func (s *server) Doubts() []moldcast.Range { return []moldcast.Range{s.unchecked} }

// Reach waits for one message.
func (s *server) Reach(ctx context.Context, edges, holes []moldcast.Range) error {
	// The holes come second, because their messages cannot be stored yet.
	first := min(checkAfter, s.budget/2)
	if s.await(ctx, edges, first) == nil {
		return nil
	}
	return s.await(ctx, slices.Concat(edges, holes), s.budget-first)
}

// await waits for any message of the ranges.
func (s *server) await(ctx context.Context, among []moldcast.Range, limit time.Duration) error {
	f := s.newFetch(among, func(moldcast.Piece) error { return receiver.ErrDone })
	f.asks = true
	if err := f.run(ctx, limit, limit, func() error { return receiver.ErrDone }); err != nil || f.err != nil {
		return err
	}
	return s.failure()
}

// Fetch fails if the server goes down.
func (s *server) Fetch(ctx context.Context, want []moldcast.Range, fn func(moldcast.Piece) error) error {
	f, silence := s.newFetch(want, fn), checkAfter
	if s.stream() {
		silence *= 2 // A login takes several round trips.
	}
	check := func() error { return s.await(ctx, []moldcast.Range{{First: s.known, Next: s.known + 1}}, s.budget) }
	// An outage may have used up the budget of a range. So the rest is requested
	// again until that yields nothing.
	for round := 0; f.wanted.Len() > 0; round++ {
		before := f.wanted.Count()
		err := f.run(ctx, min(s.budget, checksPerRange*silence), silence, check)
		if err != nil || round > 0 && f.wanted.Count() == before {
			return err
		}
	}
	return nil
}

// A fetch is the sink of a receiver. It presents the wanted ranges as the holes
// of a recording, and passes on the messages that arrive for them.
type fetch struct {
	*server
	wanted  moldcast.Set // and not received yet
	deliver func(moldcast.Piece) error
	asks    bool // for the server's unchecked joins

	quietSince time.Time
	err        error // of deliver
}

func (s *server) newFetch(want []moldcast.Range, deliver func(moldcast.Piece) error) *fetch {
	f := &fetch{server: s, deliver: deliver}
	for _, r := range want {
		f.wanted.Add(r)
	}
	return f
}

// run receives until each hole is filled or has used up its budget. It calls
// onSilence whenever no message has arrived for the time silence.
func (f *fetch) run(ctx context.Context, budget, silence time.Duration, onSilence func() error) (err error) {
	if f.unauthorised() {
		return f.failure()
	}
	cfg := f.config
	cfg.EnsureDefaults()
	cfg.AlwaysAsks = f.asks
	cfg.Arbiter.KeepOpen = true
	cfg.Arbiter.Compared = true
	cfg.Arbiter.Gap.Budget = budget
	if f.listen != nil {
		cfg.Requests, err = f.listen()
		if err != nil {
			return err
		}
	}
	inbox := mcast.NewInbox()
	defer inbox.Close()
	r, err := receiver.New(cfg, inbox, f)
	if err != nil {
		return err
	}
	r.Arbiter.Resume(cfg.Clock.Now(), f.session)
	f.quietSince = time.Now()
	err = r.Run(ctx, func(moldcast.Instant) (err error) {
		if failure := r.StreamError.Swap(nil); failure != nil {
			f.streamErr = *failure
		}
		switch {
		case f.err != nil:
			return f.err
		case f.unauthorised():
			return f.failure()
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
	f.unchecked = cmp.Or(r.Arbiter.SourceUnchecked, f.unchecked)
	if err != nil {
		return err
	}
	return ctx.Err()
}

func (f *fetch) Load(arbiter.ID) ([]arbiter.Stored, error) {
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
		held.First = cmp.Or(held.First, r.First)
		held.Head = r.Next
	}
	return []arbiter.Stored{{Recording: f, Held: held}}, nil
}

func (f *fetch) Append(p moldcast.Piece) (int, error) {
	msgs := p.Msgs
	if data := msgs.Next(); p.First > f.known {
		f.known, f.knownData = p.First, append(f.knownData[:0], data...)
	} else if p.First == f.known && !bytes.Equal(data, f.knownData) {
		f.err = errRestarted(f.server, f.known)
	}
	for rest := p; rest.Msgs.Len() > 0 && f.err == nil; {
		part, wanted := f.wanted.Cut(rest.Range())
		piece := rest.Cut(int(part.Len()))
		piece.Time = 0
		if wanted {
			f.wanted.Remove(part)
			f.err = f.deliver(piece)
		}
	}
	f.quietSince = time.Now()
	f.streamErr = nil
	return p.Msgs.Len(), nil
}

// The other methods concern live lines, and a repair has none.

func (*fetch) Create(arbiter.ID, string) (arbiter.Recording, error) {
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
