package receiver

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/merge"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/quota"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

const (
	maxCalls = 256 // the most calls that wait for the owning goroutine

	// Before it stores an answer, the Consumer may have to read stored messages from disk to compare them. It then returns
	// fill.Repeat. A stream or a venue delivers the answer again after repeatWait, at most maxRepeats times.
	repeatWait = 2 * time.Millisecond
	maxRepeats = 5000

	// Request servers have no goroutine that could wait, so their answers wait in a list. Beyond these limits, they are
	// requested again.
	maxWaiting  = 4 * gap.MaxOutstanding
	longestWait = time.Second
)

// A Source fetches missing messages: a request server, a recovery stream or a venue's server.
type Source interface {
	// Limits never change.
	Limits() gap.Limits

	// Request starts a request and does not wait. It returns false if too many requests wait.
	Request(fill.Request) bool

	// Run delivers answers until ctx is done. It is called once.
	Run(ctx context.Context, to Answers)
}

// Answers receives the results of a Source. Any goroutine may call it. Each call waits
// until it is handled, so a source reads no faster than its messages are stored.
type Answers interface {
	// Deliver reports whether more messages of the request are wanted. See Arbiter.Deliver.
	Deliver([]fill.Answer) (more bool)

	// Finish reports that the source delivers no more of a request. Request servers never call it: their requests time out.
	Finish(fill.Request, gap.Outcome)
}

// A Venue is a server in a venue's own protocol. Package venues implements it.
type Venue interface {
	// Open returns a new source. With shared, it also delivers the answers to other customers.
	Open(log *slog.Logger, shared bool) (VenueSource, error)
}

// A VenueSource is an open Venue. Any goroutine may call Status.
type VenueSource interface {
	Source
	Status() VenueStatus
	Close()
}

// VenueStatus describes a venue's server.
type VenueStatus struct {
	Addr    string     `json:"addr"`
	State   VenueState `json:"state"`
	Problem string     `json:"problem,omitempty"` // why the state is not ok, and what to do

	// These count for one channel since the start.
	Requests    uint64 `json:"requests"`
	Refused     uint64 `json:"refused"`
	Malformed   uint64 `json:"malformed"` // answers
	LastRefusal string `json:"last_refusal,omitempty"`

	Quota []quota.Left `json:"quota,omitempty"` // of the login
}

// VenueState says whether a venue's server can be used.
type VenueState string

// The values of VenueState.
const (
	VenueOK      VenueState = "ok"          // Nothing has failed.
	VenuePaused  VenueState = "paused"      // The quota of the second or minute is spent.
	VenueSpent   VenueState = "quota_spent" // The quota of the day is spent.
	VenueFailing VenueState = "failing"     // The last request has failed. The server is tried again.
	VenueRefused VenueState = "refused"     // It refuses the login or the channel, and is not used until that is corrected.
)

// A Consumer handles answers on the goroutine that owns the Sources. An Arbiter is one.
type Consumer interface {
	Deliver(now moldcast.Instant, answers []fill.Answer) fill.Receipt
	Finish(now moldcast.Instant, req fill.Request, outcome gap.Outcome)
}

// Sources connects one Consumer to all its sources of repairs: request servers, the recovery streams of peers, and venues'
// servers.
//
// The Consumer has no locks, but streams and venues block on their sockets and so run on goroutines of their own. They
// pass each answer as a call to the goroutine that owns the Sources, and wait for its result. That goroutine runs a loop:
// Receive for the answers in the inbox, then RunCalls, then Send. Other goroutines may call only Do, Post and Venues.
type Sources struct {
	StreamFailures atomic.Uint64         // connections to peers that failed
	StreamError    atomic.Pointer[error] // why the last of them failed

	cfg      Config
	inbox    *mcast.Inbox
	consumer Consumer
	counters merge.Counters

	list    []Source // the servers, the peers, then the venues
	streams []*stream
	venues  []VenueSource

	calls   chan func() // wait for the owning goroutine
	stopped chan struct{}
	answer  [1]fill.Answer  // is reused for each datagram
	waiting []waitingAnswer // the answers of request servers that wait for the disk
	outbox  outbox          // the requests to request servers, until Send
}

// OpenSources opens the Servers, Peers and Venues of cfg. The answers of the servers arrive in
// the inbox, which also closes their socket. The caller calls Close.
func OpenSources(cfg Config, inbox *mcast.Inbox) (*Sources, error) {
	cfg.EnsureDefaults()
	if n := len(cfg.Servers) + len(cfg.Peers.Addrs) + len(cfg.Venues); n > gap.MaxSources {
		return nil, fmt.Errorf("%d request servers and recovery streams: want at most %d", n, gap.MaxSources)
	}
	if len(cfg.Servers) > 0 && cfg.Requests == nil {
		conn, err := cfg.Host.Listen(mcast.ListenConfig{Log: cfg.Log})
		if err != nil {
			return nil, fmt.Errorf("socket for requests: %w", err)
		}
		cfg.Requests = conn
	}
	if cfg.Requests != nil {
		inbox.Attach(cfg.Requests, moldcast.AnswerLine)
	}
	s := &Sources{cfg: cfg, inbox: inbox, calls: make(chan func(), maxCalls), stopped: make(chan struct{})}
	for _, config := range cfg.Servers {
		s.list = append(s.list, server{config, s})
	}
	for _, addr := range cfg.Peers.Addrs {
		s.list = append(s.list, peer{short: s.newStream(addr), long: s.newStream(addr)}) // for short and for long gaps
	}
	for _, venue := range cfg.Venues {
		source, err := venue.Open(cfg.Log, !cfg.OwnAnswers)
		if err != nil {
			s.Close()
			return nil, err
		}
		s.venues = append(s.venues, source)
		s.list = append(s.list, source)
	}
	return s, nil
}

// Close closes the venues. A second call does nothing.
func (s *Sources) Close() {
	for _, v := range s.venues {
		v.Close()
	}
}

// Limits returns the value for gap.Config.Sources.
func (s *Sources) Limits() (all []gap.Limits) {
	for _, source := range s.list {
		all = append(all, source.Limits())
	}
	return all
}

// Venues returns the status of each venue's server.
func (s *Sources) Venues() (all []VenueStatus) {
	for _, v := range s.venues {
		all = append(all, v.Status())
	}
	return all
}

// Start runs the sources until stop is called. It may be called once.
func (s *Sources) Start(c Consumer) (stop func()) {
	s.consumer = c
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for i, source := range s.list {
		running.Go(func() { source.Run(ctx, newDelivery(s, i)) })
	}
	return func() {
		close(s.stopped)
		cancel()
		running.Wait()
		s.streams = nil
	}
}

// Send passes each request to its source.
func (s *Sources) Send(now moldcast.Instant, requests []fill.Request) {
	for _, req := range requests {
		if !s.list[req.Source].Request(req) {
			s.consumer.Finish(now, req, gap.Deferred) // The source is busy. The request is repeated, and counts as no try.
		}
	}
	if len(s.outbox.datagrams) > 0 {
		s.inbox.StepAside() // A send waits while the socket's buffer is full.
		s.outbox.send(s.cfg.Requests)
	}
}

// RunCalls runs the functions that Do and Post have queued, and repeats the answers that wait for the disk.
func (s *Sources) RunCalls() {
	s.repeatAnswers()
	for range len(s.calls) {
		(<-s.calls)()
	}
}

// A delivery passes the results of one source to the owning goroutine. Its Deliver must not allocate: a venue's answers
// arrive on a multicast group, so their rate does not depend on our requests.
type delivery struct {
	sources *Sources
	source  int
	call    func() // passes answers to the consumer

	turn    chan struct{} // is a lock for the following fields, because a source may deliver from several goroutines
	answers []fill.Answer
	receipt chan fill.Receipt
}

func newDelivery(s *Sources, source int) *delivery {
	d := &delivery{sources: s, source: source, turn: make(chan struct{}, 1), receipt: make(chan fill.Receipt, 1)}
	d.call = func() { d.receipt <- s.consumer.Deliver(s.cfg.Clock.Now(), d.answers) }
	return d
}

func (d *delivery) Deliver(answers []fill.Answer) bool {
	for i := range answers {
		answers[i].Source = d.source
	}
	for range maxRepeats {
		if receipt := d.once(answers); receipt != fill.Repeat {
			return receipt == fill.Continue
		}
		time.Sleep(repeatWait)
	}
	return false
}

func (d *delivery) once(answers []fill.Answer) fill.Receipt {
	d.turn <- struct{}{}
	defer func() { <-d.turn }()
	d.answers = answers
	receipt, _ := await(context.Background(), d.sources, d.call, d.receipt) // After a stop, it is the zero value, fill.Stop.
	return receipt
}

func (d *delivery) Finish(req fill.Request, outcome gap.Outcome) {
	s := d.sources
	s.Do(context.Background(), func() { s.consumer.Finish(s.cfg.Clock.Now(), req, outcome) })
}

// Post queues fn for the owning goroutine. It returns false if the queue is full.
func (s *Sources) Post(fn func()) bool {
	select {
	case s.calls <- fn:
		s.inbox.Kick()
		return true
	default:
		return false
	}
}

// Do runs fn on the owning goroutine and waits for it. It returns false if the sources
// have stopped, or if ctx is done. In the second case fn may still run later.
func (s *Sources) Do(ctx context.Context, fn func()) bool {
	done := make(chan struct{})
	_, ok := await(ctx, s, func() { fn(); close(done) }, done)
	return ok
}

// await queues a call for the owning goroutine, and waits for the result that it sends.
func await[T any](ctx context.Context, s *Sources, call func(), result <-chan T) (none T, ok bool) {
	for calls := s.calls; ; {
		select {
		case calls <- call:
			calls = nil    // The call is queued once; a nil channel is never selected.
			s.inbox.Kick() // This wakes the owning goroutine.
		case r := <-result:
			return r, true
		case <-s.stopped:
			return none, false
		case <-ctx.Done():
			return none, false
		}
	}
}
