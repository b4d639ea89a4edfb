package venues

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/gap"
	"github.com/moldtape/moldtape/moldcast/receiver/quota"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

const (
	workers   = 16   // the most requests for gaps that are open at one time
	maxQueued = 2048 // room for the open requests of 255 units, which are the series of numbers in a channel
	maxChecks = 256  // queued requests for messages that are only compared with stored ones
	readBatch = 16   // datagrams

	// After maxUnanswered requests in a row without an answer, packet loss is an unlikely cause, and the source pauses.
	maxUnanswered = 2 * gap.MaxTries

	// maxInRepair replaces maxUnanswered while an earlier recording is repaired, once the server has answered. Such a repair
	// ends with a series of vain tries for all ranges that the server lacks, which is no fault. The value is less than half
	// of the rejects that NYSE allows.
	maxInRepair = 12 * gap.MaxTries
)

// A source fetches the gaps of one channel from a venue's server. It implements receiver.VenueSource.
//
// Request only queues a request, so the receiver never waits. A worker sends it in the venue's protocol, collects the
// packets of the answer in an exchange, and delivers them together. Other goroutines read the multicast groups on which
// the answers arrive. Each request is sent once, because package gap decides about retries.
//
// The server first sends a response, which accepts or refuses a request, and then the answer with the messages. s.link is
// the TCP connection, which the channels of one login share along with the venue's quota. It is nil for a protocol on UDP,
// which has no quota. A spare request is one that is not urgent, and may use only a part of the quota.
//
// The embedded Server has what outlives a source: the configuration, the link, the venue's protocol, and the limits that the
// venue has published. A backoff holds the last failure: its method fail pauses the requests for a while, and stop ends them.
type source struct {
	*Server
	shared  bool           // The answers to the venue's other customers are delivered too. It is false in a repair.
	groups  []mcast.Socket // the multicast groups of the answers
	running sync.WaitGroup
	closing sync.Once

	gaps, checks chan fill.Request // queue the requests for missing messages, and those for comparisons
	pending      pending           // the exchanges that wait for their answers
	backoff      backoff           // pauses the requests after failures of this channel alone; the link has its own
	learned      atomic.Pointer[learnedField]

	requests, refused, malformed atomic.Uint64
	unanswered                   atomic.Int64 // counts the requests in a row without an answer
	lastRefusal                  atomic.Pointer[refusal]
}

// Open implements receiver.Venue. It joins the groups, but does not connect yet.
func (s *Server) Open(log *slog.Logger, shared bool) (receiver.VenueSource, error) {
	src := &source{Server: s, shared: shared, gaps: make(chan fill.Request, maxQueued), checks: make(chan fill.Request, maxChecks)}
	if s.link != nil {
		s.link.sources.Add(1)
	}
	for _, group := range s.cfg.Options.Answers {
		socket, err := s.listen(mcast.ListenConfig{Addr: group.Addr, Interface: s.cfg.Interface, Log: log})
		if err != nil {
			src.Close()
			return nil, fmt.Errorf("the answers of %v cannot be received: %w", s.cfg.Addr, err)
		}
		src.groups = append(src.groups, socket)
	}
	return src, nil
}

// Close also ends the connection, if no other source uses it. It must not be called during Run.
func (s *source) Close() {
	s.closing.Do(func() {
		for _, socket := range s.groups {
			socket.Close()
		}
		if s.link != nil && s.link.sources.Add(-1) == 0 {
			s.link.disconnect()
		}
	})
}

func (s *source) Limits() gap.Limits {
	limits := gap.Limits{
		MaxMessages: s.published.MaxMessages, Window: cmp.Or(s.cfg.Window, s.published.Window),
		Outstanding: s.protocol.outstanding, Reports: true,
	}
	if s.link != nil {
		limits.Quota = s
	}
	return limits
}

// Access implements gap.Quota.
func (s *source) Access(spare bool) gap.Access {
	if s.backoff.isPaused() || s.link.backoff.isPaused() {
		return gap.Down
	}
	return s.link.quotaAccess(spare)
}

func (s *source) Request(req fill.Request) bool {
	queue := s.gaps
	if req.Check {
		queue = s.checks
	}
	if len(queue) == cap(queue) {
		return false
	}
	queue <- req
	return true
}

func (s *source) Run(ctx context.Context, to receiver.Answers) {
	for _, socket := range s.groups {
		s.running.Go(func() { s.read(ctx, socket, func(packets []fill.Answer) { s.distribute(packets, to) }) })
	}
	if s.link != nil {
		s.link.load() // the quota that earlier processes have spent
	}
	if s.protocol.hasFreeLogins { // A login costs no quota, so an early one can show a wrong password before the first gap.
		const isSpare = false
		_ = s.link.request(ctx, isSpare, nil) // With nothing to send, it only logs in.
	}
	for range workers {
		s.running.Go(func() { s.work(ctx, s.gaps, to) })
	}
	s.work(ctx, s.checks, to) // A single worker, because a comparison needs its answers in order.
	s.running.Wait()
}

func (s *source) work(ctx context.Context, queue <-chan fill.Request, to receiver.Answers) {
	for ctx.Err() == nil {
		select {
		case req := <-queue:
			answers, outcome := s.fetch(ctx, req)
			if len(answers) > 0 {
				to.Deliver(answers)
			}
			to.Finish(req, outcome)
		case <-ctx.Done():
		}
	}
}

// fetch sends a request once, and returns the packets of its answer. The outcome applies only to the requested messages that
// these packets lack, so it is Failed after a complete answer, too.
func (s *source) fetch(ctx context.Context, req fill.Request) ([]fill.Answer, gap.Outcome) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	e := newExchange(req, s.protocol.framing.Properties().RollsOver)
	s.pending.begin(e) // The answer may overtake the response.
	defer s.pending.end(e)
	for _, lap := range e.laps { // A range is requested in parts if the venue's 32-bit numbers roll over within it.
		q := query{Request: req, exchange: e}
		q.Range = lap.wire
		if err := s.send(ctx, &q); err != nil {
			// Answers to other customers may have covered the range. They are discarded, because only an accepted request
			// shows that they belong to the same run of the sender's numbers.
			return nil, outcomeOf(err)
		}
	}
	began, quiet := time.Now(), max(s.protocol.quiet, time.Duration(s.answerWait.Load()))
	e.await(ctx, quiet)
	answers, answeredAt := e.result()
	if ctx.Err() == nil {
		s.noteAnswered(!answeredAt.IsZero())
		s.adaptAnswerWait(quiet, began, answeredAt)
	}
	return answers, gap.Failed
}

// adaptAnswerWait lets the wait for an answer follow a slow server. The wait doubles if no answer came, which a zero
// answeredAt means. Otherwise it shrinks slowly, down to twice the time that the answer took.
func (s *source) adaptAnswerWait(waited time.Duration, began, answeredAt time.Time) {
	const mostTimesLonger = 8
	next := 2 * waited
	if !answeredAt.IsZero() {
		next = max(waited*7/8, 2*answeredAt.Sub(began))
	}
	s.answerWait.Store(int64(min(next, mostTimesLonger*s.protocol.quiet)))
}

// send sends a request and waits for the response. It counts refusals, and pauses or stops the source if they show a wrong
// setting.
func (s *source) send(ctx context.Context, req *query) error {
	if s.backoff.isPaused() {
		return errUnsent
	}
	err := s.protocol.request(ctx, s, req)
	if err != errUnsent {
		s.requests.Add(1)
	}
	if r, ok := errors.AsType[*refusal](err); ok {
		s.refused.Add(1)
		s.lastRefusal.Store(r)
		if r.about == aboutChannel {
			s.backoff.stop(fmt.Errorf("it refuses the channel (%w); correct product= and channel=, and reload or restart", r))
		}
		// CME refuses a wrong channel like a wrong range, so many refused ranges in a row pause the source. Spare requests
		// do not count, because old messages may be refused with good reason.
		if r.about == aboutRange && !req.Spare && s.countUnanswered() {
			s.backoff.fail(fmt.Errorf("it refuses each request (%w); check its address and options", r), freeBackoff)
		}
	}
	return err
}

// outcomeOf tells package gap what an error of send means for the next try.
func outcomeOf(err error) gap.Outcome {
	r, isRefusal := errors.AsType[*refusal](err)
	switch {
	case isRefusal && r.about == aboutRange:
		return gap.NotYet // The server may still receive the range.
	case isRefusal || err == errUnsent:
		return gap.Deferred // The server has not handled the request, so it counts as no try.
	}
	return gap.Failed
}

// countUnanswered counts a request without an answer, and reports whether there were too many in a row.
func (s *source) countUnanswered() bool {
	n := s.unanswered.Add(1)
	if isRepair := !s.shared; isRepair && s.hasAnswered.Load() {
		return n >= maxInRepair
	}
	return n >= maxUnanswered
}

// noteAnswered slows down a source whose answers do not arrive, because that only spends quota.
func (s *source) noteAnswered(answered bool) {
	switch {
	case answered:
		s.unanswered.Store(0)
		s.hasAnswered.Store(true)
		s.backoff.succeed()
	case !s.countUnanswered(): // So few may be packet loss.
	case s.link == nil: // On UDP a try costs no quota, so the pause is short.
		s.backoff.fail(errors.New("it does not answer; check its address, and that it serves this session"), freeBackoff)
	default:
		s.backoff.fail(errors.New("it accepts requests, but no answer arrives; check answers= and interface="), usualBackoff)
	}
}

// read passes the packets of a socket to handle. It closes the socket when ctx is done.
func (s *source) read(ctx context.Context, socket mcast.Socket, handle func([]fill.Answer)) {
	context.AfterFunc(ctx, func() { socket.Close() })
	datagrams, packets := make([]mcast.Datagram, readBatch), make([]fill.Answer, readBatch)
	for {
		n, err := socket.ReadBatch(datagrams)
		if err != nil {
			if ctx.Err() == nil {
				s.backoff.stop(fmt.Errorf("its answers cannot be received; start again: %w", err))
			}
			return
		}
		count := 0
		for i := range n {
			if s.parse(&datagrams[i], &packets[count]) {
				count++
			}
		}
		handle(packets[:count])
	}
}

// distribute passes the packets of a group to the requests that wait for them. The others are delivered only if s.shared is set.
func (s *source) distribute(packets []fill.Answer, to receiver.Answers) {
	others := slices.DeleteFunc(packets, func(p fill.Answer) bool { return s.pending.collect(&p) })
	if len(others) > 0 && s.shared {
		to.Deliver(others)
	}
}

// parse reads a datagram into p. It reports whether p has resent messages.
func (s *source) parse(d *mcast.Datagram, p *fill.Answer) bool {
	if s.protocol.framing.Parse(d.Data, &p.Packet.Packet) != nil {
		s.malformed.Add(1)
		return false
	}
	if p.Unavailable { // The venue declares that it cannot resend some ranges.
		s.noteUnavailable(d)
	}
	p.Sender = d.Src
	p.Stamp = d.Stamp
	isUnmarked := s.protocol.marksAnswers && !p.Resent // such as the reset of NYSE's group itself, which is no answer
	return p.Kind == moldcast.Data && !isUnmarked
}

// A learnedField is a value that a request must contain and that was read from a stored packet, such as NYSE's channel.
type learnedField struct {
	from  fill.Sampler // the recording from which it was read
	value any
}

// learn reads such a value from the recording of req, and caches it. If this recording does not show it, the value from an
// earlier recording is used.
func learn[T any](s *source, req *query, read func(moldcast.Piece) (T, bool)) (value T, ok bool) {
	var last learnedField
	if learned := s.learned.Load(); learned != nil {
		last = *learned
	}
	if req.Stored != nil && req.Stored != last.from {
		if p, err := req.Stored.Sample(); err == nil {
			value, ok = read(p)
		}
	}
	if ok {
		s.learned.Store(&learnedField{req.Stored, value})
	} else {
		value, ok = last.value.(T)
	}
	return value, ok
}

// spentText describes a spent quota for the status. It names the last limit that is spent. The limits are sorted by their
// period, so that one lasts longest.
func spentText(limits []quota.Left) string {
	spent := "its quota for the day"
	for _, l := range limits {
		if l.Left == 0 {
			spent = fmt.Sprintf("its %d %s", l.Limit, l.Name)
		}
	}
	return "the login has spent " + spent + "; wait, raise quota=, or repair from a second site"
}

func (s *source) Status() receiver.VenueStatus {
	st := receiver.VenueStatus{
		Addr: s.cfg.Addr.String(), State: receiver.VenueOK,
		Requests: s.requests.Load(), Refused: s.refused.Load(), Malformed: s.malformed.Load(),
	}
	if r := s.lastRefusal.Load(); r != nil {
		st.LastRefusal = r.text
	}
	access := gap.Granted
	final, err := s.backoff.lastError() // A final failure does not end by itself.
	if s.link != nil {
		account := s.link.gate.current()
		st.Quota = account.Left(now())
		const isSpare = false
		access = s.link.quotaAccess(isSpare)
		if linkFinal, linkErr := s.link.backoff.lastError(); linkErr != nil && !final {
			final, err = linkFinal, linkErr
		}
	}
	switch {
	case final:
		st.State, st.Problem = receiver.VenueRefused, err.Error()
	case access == gap.Spent:
		st.State, st.Problem = receiver.VenueSpent, spentText(st.Quota)
	case err != nil:
		st.State, st.Problem = receiver.VenueFailing, err.Error()
	case access == gap.Paused:
		st.State = receiver.VenuePaused
	}
	return st
}
