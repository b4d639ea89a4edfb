package repair

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/soup"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/listing"
)

// A request server is silent both if it is down and if it lacks the messages.
// A check distinguishes the two: it requests a message that the server has sent before.
const (
	checkAfter     = 250 * time.Millisecond // the silence after which a server gets such a check
	checksPerRange = 4                      // If it answers so many checks but not the range, it lacks the range.
)

// A recovery stream needs a new login for each range. Reading up to streamThrough unwanted messages between two ranges is
// cheaper.
const streamThrough = 10_000

// A server is a source on the network: a MoldUDP64 request server, or a recovery stream (SoupBinTCP), such as that of a peer.
// A peer may list its recordings. Otherwise nothing is known of what it holds. So this type mainly decides what a silence means.
//
// A repair uses it through the interface source: it calls Reach, and then Fetch. Each of those makes a fetch (fetch.go), which
// sends and repeats the requests. The fetch removes what arrives from f.wanted, and gives a range up after f.timeout without
// progress. A callback stops it early by returning receiver.ErrDone.
type server struct {
	session   moldcast.Session
	config    receiver.Config    // names one server or one peer
	timeout   time.Duration      // how long it may be silent
	listEntry *listing.Recording // the peer's description of the recording; nil without a list

	// listen opens a socket for requests. The default is a UDP socket.
	listen func() (mcast.Socket, error)

	knownSeq  moldcast.Seq      // a message that it has sent, for the checks; the highest one that began an answer
	grouper   continuity.Source // says which packets belong to one answer
	streamErr error             // of the last connection, unless a message has arrived since
}

// newServer returns the one server of cfg as a source without a list. If the sender has restarted, the server may have several
// takes with that session name, and chooses which one it sends.
func newServer(ours *store.View, cfg receiver.Config, timeout time.Duration) *server {
	cfg.Peers.Channel = ours.Ref().Channel

	// The session name does not identify a recording of a venue's feed, so the login to a peer also has the feed and our times.
	if f, times := ours.Feed(), ours.Activity(); f.Name != moldcast.DefaultFeed {
		take := soup.Take{Channel: ours.Ref().Channel, Feed: f, From: times.FirstTime, To: times.LastTime}
		cfg.Peers.Take = func(fill.Request) soup.Take { return take }
	}
	return &server{session: ours.Ref().Session, config: cfg, timeout: timeout}
}

// errSilent means that a server has sent nothing for its whole timeout.
var errSilent = errors.New("does not answer")

// failure explains why no message arrives.
func (s *server) failure() error {
	switch rejected, ok := errors.AsType[*soup.RejectedError](s.streamErr); {
	case s.unauthorised():
		return fmt.Errorf("the server %s rejects the login (%v); check recovery_login, and that the server allows this host", s.Name(), rejected.Code)
	case ok:
		return fmt.Errorf("the server %s rejects the login to session %v (%v)", s.Name(), s.session, rejected.Code)
	case s.streamErr != nil:
		return fmt.Errorf("the server %s %w within %v: %w", s.Name(), errSilent, s.timeout, s.streamErr)
	}
	return fmt.Errorf("the server %s %w within %v; it is down, lacks the messages, or is a recovery stream and needs tcp://", s.Name(), errSilent, s.timeout)
}

// unauthorised reports whether the server has rejected our login. More tries are then useless, and would lock this host out.
func (s *server) unauthorised() bool {
	rejected, ok := errors.AsType[*soup.RejectedError](s.streamErr)
	return ok && rejected.Code == soup.NotAuthorised
}

func (s *server) isStream() bool { return len(s.config.Servers) == 0 }

func (s *server) Name() string {
	if s.isStream() {
		return "tcp://" + s.config.Peers.Addrs[0]
	}
	return s.config.Servers[0].Addr.String()
}

// Coverage is everything for a server without a list.
func (s *server) Coverage() []moldcast.Range {
	if s.listEntry != nil {
		return setOf(s.listEntry.Held).Ranges()
	}
	return []moldcast.Range{{First: 1, Next: math.MaxUint64}}
}

// Edge returns how many stored messages on each side of a hole are compared with the server's, at most.
func (s *server) Edge() uint64 { return edgeMessages }

func (*server) Close() {}

// Reach waits for the first message of the server. It requests the edges, which are stored messages next to the holes, and
// then the holes themselves.
func (s *server) Reach(ctx context.Context, edges, holes []moldcast.Range) error {
	if s.knownSeq != 0 {
		return nil // It has answered before.
	}
	// The holes come second. Their messages cannot be stored before a comparison, so they would have to be fetched again.
	edgeTime := min(checkAfter, s.timeout/2)
	if s.await(ctx, edges, edgeTime) == nil {
		return nil
	}
	// A server answers from the first requested message. If a hole and its edge became one request, a server that lacks the edge
	// would stay silent. So the message next to each hole is left out of the edges, which keeps the ranges apart.
	var near moldcast.Set
	for _, r := range holes {
		near.Add(r.Widen())
	}
	return s.await(ctx, slices.Concat(near.Missing(edges...), holes), s.timeout-edgeTime)
}

// await waits for any message of the ranges.
func (s *server) await(ctx context.Context, among []moldcast.Range, limit time.Duration) error {
	f := s.newFetch(query{want: among}, func(answer) error { return receiver.ErrDone })
	f.timeout = limit
	err := s.run(ctx, f, limit, func() error { return receiver.ErrDone })
	hasAnswered := f.err != nil // The first answer has set it to ErrDone.
	if err != nil || hasAnswered {
		return err
	}
	return s.failure()
}

// Fetch passes the server's answers for q to fn. Messages that the server lacks are no error, but a server that goes down is.
func (s *server) Fetch(ctx context.Context, q query, fn func(answer) error) error {
	q.want = intersect(q.want, setOf(s.Coverage()))
	f := s.newFetch(q, fn)
	silence := checkAfter
	if s.isStream() {
		silence *= 2 // A login takes several round trips.
	}
	f.timeout = min(s.timeout, checksPerRange*silence)
	check := func() error {
		return s.await(ctx, []moldcast.Range{{First: s.knownSeq, Next: s.knownSeq + 1}}, s.timeout)
	}
	// An outage may have used up the timeout of a range. So the rest is requested
	// again until that yields nothing.
	for round := 0; f.wanted.Len() > 0; round++ {
		before := f.wanted.Count()
		err := s.run(ctx, f, silence, check)
		isExhausted := round > 0 && f.wanted.Count() == before
		if err != nil || isExhausted {
			return err
		}
	}
	return nil
}

func (s *server) newFetch(q query, fn func(answer) error) *fetch {
	deliver := func(a answer) error {
		s.streamErr = nil
		s.knownSeq = max(s.knownSeq, a.pieces[0].First)
		return fn(a)
	}
	f := &fetch{request: fill.Request{Session: s.session}, query: q, wanted: setOf(q.want), deliver: deliver, grouper: &s.grouper}
	s.grouper.IsServer = !s.isStream()
	return f
}

// run runs f once. It calls onSilence whenever no message has arrived for the time silence.
func (s *server) run(ctx context.Context, f *fetch, silence time.Duration, onSilence func() error) (err error) {
	if s.unauthorised() {
		return s.failure()
	}
	cfg := s.config
	if s.listen != nil {
		cfg.Requests, err = s.listen()
		if err != nil {
			return err
		}
	}
	return f.run(ctx, cfg, s.rangesFor(f.wanted), func(sources *receiver.Sources) (err error) {
		if failure := sources.StreamError.Swap(nil); failure != nil {
			s.streamErr = *failure
		}
		if s.unauthorised() {
			return s.failure()
		}
		if !f.isOver() && time.Since(f.quietSince) >= silence {
			err = onSilence()
			f.quietSince = time.Now()
		}
		return err
	})
}

// Describe returns the entry of the list. Without one, a recovery stream shows its end by sending its newest message. A
// request server cannot, so the result is nil.
func (s *server) Describe(ctx context.Context) *listing.Recording {
	if s.listEntry != nil || !s.isStream() {
		return s.listEntry
	}
	head := new(listing.Recording)
	cfg := s.config
	cfg.EnsureDefaults()
	conn, err := cfg.Connect(ctx, cfg.Peers.Addrs[0], cfg.Peers.LoginFor(fill.Request{Session: s.session}))
	if err != nil {
		cfg.Log.Warn("a supplier cannot say where the session ends", "supplier", s.Name(), "err", err)
		return head
	}
	defer conn.Close()
	// A login without a number asks for the newest message. Up to three events follow: the acceptance, that message, and the End
	// of Session. An end comes at once or not at all, so its timeout is short.
	for _, timeout := range []time.Duration{receiver.StreamTimeout, receiver.StreamTimeout, checkAfter} {
		e, _ := conn.Read(math.MaxUint64, timeout) // After an error, the event is of no kind.
		switch e.Kind {
		case soup.Accepted:
		case soup.Data:
			head.Extent.Next = conn.Next()
			head.To = e.NextPacket().Time
		case soup.End:
			head.Extent.Next, head.End = e.First, e.First
			return head
		default:
			return head
		}
	}
	return head
}

// rangesFor returns the ranges to request. For a stream, it joins those that are close; see streamThrough.
func (s *server) rangesFor(wanted *moldcast.Set) (ranges []moldcast.Range) {
	for _, r := range wanted.Ranges() {
		last := len(ranges) - 1
		if s.isStream() && last >= 0 && r.First-ranges[last].Next <= streamThrough {
			ranges[last].Next = r.Next
		} else {
			ranges = append(ranges, r)
		}
	}
	return ranges
}
