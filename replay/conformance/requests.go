package conformance

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/recovery"
	"github.com/moldtape/moldtape/replay"
)

// This file gives a scenario its request and snapshot servers, and records what the handler requests from them.
//
// The servers are moldtape's real ones. This package may not import package retransmit, so it describes them as a Service,
// and Config.Serve opens them. They call back for each request, which lets a scenario count it, delay its answer, or drop
// the answer.
//
// The handler is the program under test, and a run is one start of it. The run's suite knows which services the feed offers,
// and on which groups. Each session has a window, which tracks the messages that were sent, lost and resent.

// Service describes the servers of one scenario. They listen on Loopback, and
// have no limits on rates or quotas.
type Service struct {
	Feed    string
	Windows Windows
	Images  Images // the order books for snapshots
	Tap     *Tap   // records the servers' traffic; it must wrap all sockets except those of CME's loops, which answer no request

	Options         recovery.Options // of the request server
	HasSnapshotPort bool             // for GLIMPSE or the spin server
	AnyChannel      bool             // The messages are generated, so the handler cannot know NYSE's product and channel.

	// These groups are valid only if the handler may use them; see SendConfig.
	Snapshots   netip.AddrPort // NYSE's refreshes, or CME's snapshot loop
	Orders      netip.AddrPort // CME's loop for handlers of single orders
	Definitions netip.AddrPort // CME's loop of instruments

	// RequestHook sees each request before its answer is sent. If it returns false, the server must not send the answer. It
	// may block in order to hold the answer back.
	RequestHook func(Request) bool
}

// Windows has what each session of a scenario has sent, in the order of the sessions.
type Windows []*replay.RetransmitWindow

// Of returns nil for an unknown session.
func (windows Windows) Of(session moldcast.Session) *replay.RetransmitWindow {
	i := slices.IndexFunc(windows, func(s *replay.RetransmitWindow) bool { return s.Session() == session })
	if i < 0 {
		return nil
	}
	return windows[i]
}

// Servers are the opened servers of a Service. Run serves until its context ends, and then closes their sockets.
type Servers struct {
	Requests, Snapshots string // HOST:PORT
	Run                 func(context.Context) error
}

// Request is one range that the handler has requested, or a snapshot.
type Request struct {
	Session          moldcast.Session
	Wanted, Answered moldcast.Range // For a snapshot, both are the messages that it includes.
	Refusal          string         // the server's reason; empty if there is an answer
	IsSnapshot       bool
	IsSilence        bool // This is no request: a connection has ended while the server was waiting for a message.
}

// serve starts the servers, which r.closers stops at the end of the run. The address of one that does not exist is empty.
func (r *run) serve() (requests, snapshots string, err error) {
	s := r.suite
	if !s.hasServer() {
		return "", "", nil
	}
	service := Service{
		Feed: s.Feed, Windows: r.handler.requests.windows, Images: r.imagesForServers(), Tap: r.sender.tap,
		Options: recovery.Options{Schema: s.schema}, AnyChannel: s.isGenerated, RequestHook: r.requestHook,
	}
	if s.hasAnswerGroup() {
		service.Options.Answers = []recovery.AnswerGroup{{Addr: s.groups.answers}}
	}
	switch {
	case len(s.snapshotParameters) == 0: // The handler is offered no snapshots.
	case s.snapshotService() == recovery.SnapshotRefresh: // NYSE
		service.Snapshots = s.groups.snapshots
	case s.hasLoop(): // CME
		service.Snapshots = s.groups.snapshots
		service.Definitions = s.groups.definitions
		if s.command.mayUse(ordersGroupName) {
			service.Orders = s.groups.orders
		}
	default:
		service.HasSnapshotPort = true
	}
	servers, err := s.Serve(service)
	if err != nil {
		return "", "", err
	}
	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan error, 1)
	go func() { result <- servers.Run(ctx) }()
	r.closers = append(r.closers, func() error {
		cancel()
		return <-result
	})
	return servers.Requests, servers.Snapshots, nil
}

func (r *run) requestHook(request Request) (send bool) {
	if !request.IsSnapshot && request.Answered.Overlaps(r.withheld) {
		return false // It is not logged either, so that it counts as no progress, and the control run ends.
	}
	send = r.handler.requests.requestHook(request)
	r.sender.tap.awaitRelease() // It blocks while the scenario holds the answers back.
	return send
}

// maxInvalid is how many unusable requests in a row fail a scenario. The timeout would not stop such a handler, because it
// may read a packet after each try, which looks like progress.
const maxInvalid = 5

// shownRequests is the number of different requests that a failure lists.
const shownRequests = 3

// requestLog records the handler's requests during one run. The servers' goroutines write it through requestHook, and the
// run reads it through refresh.
type requestLog struct {
	windows Windows
	seen    requestTotals // a copy from the last refresh, which the run's goroutine reads without the lock

	mu        sync.Mutex
	count     int
	snapshots int // those of count that were for a snapshot, and the gaps that CME's loop has closed
	invalid   int // unusable requests in a row, while a gap was open
	answered  map[moldcast.Session]*moldcast.Set
	toLose    moldcast.Seq    // The next answer with this message is lost on purpose; 0 is none.
	shown     []string        // descriptions of the first requests, for a failure
	rounds    [3]moldcast.Seq // the positions of the last rounds of CME's loop, the oldest first
	silence   string          // a sentence about the last silent connection
}

type requestTotals struct {
	count, snapshots, invalid int
	answered                  uint64       // how many different messages were resent
	looped                    moldcast.Seq // Two whole rounds of CME's loop have included the messages below it.
	hasContact                bool         // The handler has sent a request, or has had a silent connection.
}

// newRequestLog takes the messages (tape) of each session. It ignores a nil tape.
func newRequestLog(tapes ...*tape) *requestLog {
	l := &requestLog{answered: map[moldcast.Session]*moldcast.Set{}}
	for _, t := range tapes {
		if t != nil {
			l.windows = append(l.windows, replay.NewRetransmitWindow(&replay.Stream{Session: t.session(), View: t.view, Range: t.Range}))
			l.answered[t.session()] = new(moldcast.Set)
		}
	}
	return l
}

func (l *requestLog) loseAnswerWith(q moldcast.Seq) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.toLose = q
}

// requestHook counts a request, marks its messages as recovered, and decides whether its answer is sent.
func (l *requestLog) requestHook(r Request) (send bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	isInvalid := r.Wanted.Empty() && r.Refusal != "" && !r.IsSnapshot
	_, unanswered := l.windows[0].Owed() // the lost messages of the first session that were not resent yet
	isGapOpen := !unanswered.Empty()
	if isInvalid && isGapOpen {
		l.invalid++
	} else {
		l.invalid = 0
	}
	if r.IsSilence {
		l.silence = fmt.Sprintf(" A connection has ended (%s).", r.Refusal)
		return true
	}
	l.count++
	send = !r.Answered.Contains(l.toLose)
	if r.IsSnapshot {
		l.snapshots++
		send = true // The answer to a snapshot request is never lost on purpose.
	}
	if !send {
		l.toLose = 0
		r.Answered = moldcast.Range{}
	}
	window := l.windows.Of(r.Session)
	if window != nil {
		window.Requested(r.Wanted, r.Answered)
		l.answered[r.Session].Add(r.Answered)
	}
	if len(l.shown) < shownRequests {
		if text := r.describe(window); !slices.Contains(l.shown, text) {
			l.shown = append(l.shown, text)
		}
	}
	return send
}

// beginRound notes that CME's loop begins a round with the messages below next. No request shows whether the handler reads the
// loop. So lost messages count as recovered once two whole rounds have included them, and then the output decides.
func (l *requestLog) beginRound(next moldcast.Seq) {
	l.mu.Lock()
	defer l.mu.Unlock()
	copy(l.rounds[:], l.rounds[1:])
	l.rounds[len(l.rounds)-1] = next
	looped := moldcast.Range{Next: l.rounds[0]}
	if _, unanswered := l.windows[0].Owed(); !unanswered.Intersect(looped).Empty() {
		l.snapshots++
		l.windows[0].Requested(looped, looped)
	}
}

// describe returns a phrase about a request and its fate. window is nil if the request names an unknown session.
func (r Request) describe(window *replay.RetransmitWindow) string {
	switch {
	case r.IsSnapshot && r.Answered.Next > 0:
		return fmt.Sprintf("a snapshot (the feed continues at %d)", r.Answered.Next)
	case r.IsSnapshot:
		return fmt.Sprintf("a snapshot or a symbol mapping (%s)", cmp.Or(r.Refusal, "answered"))
	case r.Wanted.Empty():
		return fmt.Sprintf("an invalid one (%s)", r.Refusal)
	case window == nil:
		return fmt.Sprintf("%v of the wrong session %q", r.Wanted, r.Session[:])
	case r.Refusal != "":
		return fmt.Sprintf("%v (refused: %s)", r.Wanted, r.Refusal)
	case r.Answered.Empty():
		return fmt.Sprintf("%v (the answer was lost)", r.Wanted)
	case r.Answered != r.Wanted:
		return fmt.Sprintf("%v (the answer had %v)", r.Wanted, r.Answered)
	}
	return fmt.Sprintf("%v (answered)", r.Wanted)
}

// refresh counts the requests, and reports whether they have fetched new messages.
func (l *requestLog) refresh() (count int, hasFetched bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.seen.answered
	l.seen = requestTotals{count: l.count, snapshots: l.snapshots, invalid: l.invalid, looped: l.rounds[0], hasContact: l.count > 0 || l.silence != ""}
	for _, set := range l.answered {
		l.seen.answered += set.Count()
	}
	return l.count, l.seen.answered > before
}

// summary is a sentence about the first requests. Call it after the server has stopped.
func (l *requestLog) summary() string {
	list := strings.Join(l.shown, ", ")
	switch l.count {
	case 0:
		return "The handler sent no request." + l.silence
	case 1:
		return "The handler sent 1 request: " + list + "." + l.silence
	}
	return fmt.Sprintf("The handler sent %d requests, first: %s.", l.count, list) + l.silence
}
