package retransmit

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

// A MessageReader reads the messages of one take, which is one run of a session's numbers between restarts of the sender.
// It must be safe for concurrent use.
type MessageReader interface {
	// Bounds returns the first sequence and one past the highest that may be served.
	Bounds() (first, head moldcast.Seq)

	// Append appends up to count messages from first on, as many as fit size bytes; see store.View.Append. It may read the
	// disk only if cold is set. Otherwise it returns store.ErrCold if it would have to, with the number of messages in memory.
	Append(dst []byte, first moldcast.Seq, count, size int, cold bool) (out []byte, n int, err error)
}

// These are the values of the parameter cold.
const (
	memoryOnly  = false
	mayReadDisk = true
)

// View is a take from which requests are answered.
type View interface {
	MessageReader

	// UpToDiscontinuity shortens r, so that it does not cross a place where the sender may have restarted; see
	// store.View.UpToDiscontinuity.
	UpToDiscontinuity(r moldcast.Range) moldcast.Range

	// Block names the disk read that message q needs. Requests share a read if
	// their names print alike. It is called only after store.ErrCold.
	Block(q moldcast.Seq) any
}

// Sessions finds the current take of a session. One goroutine calls Lookup for
// every request, so it must not wait.
type Sessions interface {
	Lookup(s moldcast.Session) (View, bool)
}

// A SessionLoader is a Sessions that keeps only some sessions in memory.
type SessionLoader interface {
	// IsLoaded reports whether the result of Lookup is final. It must not wait.
	IsLoaded(moldcast.Session) bool

	// Load makes that result final. It may read the disk.
	Load(moldcast.Session)
}

// recvSize exceeds the size of a request, so that a longer datagram is noticed.
const recvSize = 64

// Listen opens the socket of a Server on a unicast address. Port 0 selects a
// free port. Errors are those of mcast.Listen.
func Listen(host mcast.Host, addr netip.AddrPort, log *slog.Logger) (mcast.Socket, error) {
	return host.Listen(mcast.ListenConfig{Addr: addr, MaxDatagram: recvSize, Log: log})
}

// Config configures a Server. Only Conn and Sessions are required.
type Config struct {
	Conn        mcast.Socket // Run closes it
	Sessions    Sessions
	Admit       admit.Config // the allowed networks and the rates
	Upstream    Upstream     // fetches requested messages that the archive lacks
	RequestHook RequestHook  // observes the answers, and may drop them
	MTU         int          // of an answer's IPv4 packet: 128..65535 bytes, default 1500
	Cores       int          // that may decode old messages at the same time; at least 4 reads always may
	Clock       mcast.Clock
	Log         *slog.Logger
}

// Server answers MoldUDP64 retransmission requests over UDP, each with at most one packet.
//
// Most requests are for messages that were sent a moment ago, and their clients are stalled until the answer arrives. So
// one goroutine answers from memory, without waiting or allocating. A request that needs the disk or an upstream server
// gets a goroutine of its own (deferred.go), and delays no other.
type Server struct {
	*Meter   // has the rate limits, the counters, the log and the mutex
	cfg      Config
	deferred deferred
}

// New returns a Server that does nothing until Run.
func New(cfg Config) *Server {
	cfg.MTU = cmp.Or(cfg.MTU, 1500)
	if cfg.Clock == nil {
		cfg.Clock = mcast.NewClock()
	}
	meter := NewMeter(cfg.Conn.LocalAddr(), cfg.Admit, cfg.Clock, cfg.Log)
	return &Server{Meter: meter, cfg: cfg, deferred: newDeferred(cfg.Cores)}
}

// Review replaces Config.Admit. It never fails, because MoldUDP64 has no logins.
func (s *Server) Review(limits admit.Config) error {
	s.SetLimits(limits)
	return nil
}

// ShareWork makes s share the limit on disk reads with another server. Otherwise the reads would grow with the channels of
// a node. Call it before Run.
func (s *Server) ShareWork(other *Server) { s.deferred.disk = other.deferred.disk }

// Stats returns the counters. Any goroutine may call it.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Pending = len(s.deferred.requests)
	s.stats.Clients = s.clients.byAddr.Len()
	return s.stats
}

// Run answers requests until ctx is done or the socket fails. Only the latter
// is an error. It waits for the running disk reads. Call it once.
func (s *Server) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer s.deferred.running.Wait()
	defer cancel()
	defer s.cfg.Conn.Close()
	defer context.AfterFunc(ctx, func() { s.cfg.Conn.Close() })()
	var in, out [mcast.BatchSize]mcast.Datagram
	for i := range in {
		in[i].Data = make([]byte, recvSize)
		out[i].Data = make([]byte, s.cfg.MTU)
	}
	for {
		n, err := s.cfg.Conn.ReadBatch(in[:])
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		now, answers := s.cfg.Clock.Now(), 0
		for i := range n {
			if s.handle(ctx, now, &in[i], &out[answers]) {
				answers++
			}
		}
		s.send(out[:answers])
	}
}

// Start runs the server in the background. The function stop returns the result of Run.
func (s *Server) Start() (stop func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan error, 1)
	go func() { result <- s.Run(ctx) }()
	return sync.OnceValue(func() error {
		cancel()
		return <-result
	})
}

// A request has everything that addresses its answer. It is comparable, so that a repeated request can be recognised.
type request struct {
	moldcast.Request
	from  netip.AddrPort
	local netip.Addr // the address of this host that it was sent to
}

// handle processes one received datagram, and reports whether it has put an answer into out.
func (s *Server) handle(ctx context.Context, now moldcast.Instant, in, out *mcast.Datagram) bool {
	r, why := s.admit(now, in)
	result := outcome{why: why}
	if why == Malformed {
		_, result.err = moldcast.ParseRequest(in.Data) // The RequestHook gets the details.
	}
	if isAdmitted := why == NoReason; isAdmitted {
		var v View
		v, result = s.lookUp(out, r)
		if result.why != NoReason {
			s.deferAnswer(ctx, r, v, result)
			return false
		}
	}
	return s.count(now, r, result)
}

// lookUp finds the take of a request, and answers from memory. The View is nil unless the take is loaded.
func (s *Server) lookUp(out *mcast.Datagram, r request) (View, outcome) {
	if loader, ok := s.cfg.Sessions.(SessionLoader); ok && !loader.IsLoaded(r.Session) {
		return nil, outcome{why: onDisk}
	}
	return s.lookUpLoaded(out, r)
}

func (s *Server) lookUpLoaded(out *mcast.Datagram, r request) (View, outcome) {
	v, ok := s.cfg.Sessions.Lookup(r.Session)
	if !ok {
		return nil, outcome{why: UnknownSession}
	}
	return v, s.answer(out, r, v, memoryOnly)
}

// verdictReasons translates the verdict of the rate limiter.
var verdictReasons = [...]Reason{
	admit.Admitted: NoReason, admit.BadSender: BadSender, admit.NotAllowed: NotAllowed,
	admit.ClientRate: ClientRate, admit.TotalRate: TotalRate,
}

// admit parses a datagram, counts it, and checks whether it may be answered.
func (s *Server) admit(now moldcast.Instant, d *mcast.Datagram) (request, Reason) {
	parsed, err := moldcast.ParseRequest(d.Data)
	s.mu.Lock()
	defer s.mu.Unlock()
	why := Malformed
	switch {
	case err == nil:
		why = verdictReasons[s.admitter.Admit(now, d.Src)]
	case len(d.Data) == 0:
		why = Empty
	case err == moldcast.ErrCountZero:
		why = CountZero
	case err == moldcast.ErrSeqZero:
		why = SeqZero
	}
	s.stats.Requests++
	s.clients.of(d.Src.Addr()).countRequest(now, parsed)
	return request{Request: parsed, from: d.Src, local: d.Local}, why
}

// outcome is the result of one attempt to answer a request.
type outcome struct {
	why      Reason // NoReason if there is an answer, and onDisk if it needs a disk read
	messages int    // in the answer; for onDisk, those in memory
	bytes    int    // of the answer
	err      error  // of the View
}

func (o outcome) exchange(r request) Exchange {
	x := Exchange{Client: r.from.Addr(), Session: r.Session, Wanted: r.Range(), Why: o.why, Err: o.err}
	if o.why == NoReason {
		x.Answered = moldcast.Range{First: r.First, Next: r.First + moldcast.Seq(o.messages)}
	}
	return x
}

// answer builds the answer to r in out. It reads the disk only if cold is set.
func (s *Server) answer(out *mcast.Datagram, r request, v View, cold bool) outcome {
	first, head := v.Bounds()
	if r.First >= head {
		return outcome{why: BeyondHead}
	}
	if r.First < first {
		return outcome{why: BelowFirst}
	}
	count := int(min(moldcast.Seq(r.Count), head-r.First, moldcast.MaxCount))
	header := moldcast.AppendHeader(out.Data[:0], r.Session, r.First, 0) // It is written again below, with the count.
	room := moldcast.PayloadSize(s.cfg.MTU) - len(header)
	packet, n, err := v.Append(header, r.First, count, room, cold)
	switch {
	case !cold && errors.Is(err, store.ErrCold):
		return outcome{why: onDisk, messages: n}
	case n > 0 && hidesDiscontinuity(v, packet, r.First, cold):
		return outcome{why: Missing, err: errors.New("the message and the one before it are large, and lie in a possible restart")}
	case n > 0:
		packet, n = endAtDiscontinuity(v, packet, r.First, n)
		moldcast.AppendHeader(packet[:0], r.Session, r.First, uint16(n))
		out.Data = packet
		out.Dst = r.from
		out.Local = r.local
		return outcome{why: NoReason, messages: n, bytes: len(packet)}
	}
	if _, isHole := errors.AsType[*moldcast.HoleError](err); isHole {
		return outcome{why: Missing, err: err}
	}
	return outcome{why: ReadFailed, err: err}
}

// endAtDiscontinuity shortens a packet with n messages, so that it does not cross a discontinuity: a range in which the
// sender may have restarted. A receiver relies on all messages of one answer being from the same run of the sender.
func endAtDiscontinuity(v View, packet []byte, first moldcast.Seq, n int) (shorter []byte, kept int) {
	kept = int(v.UpToDiscontinuity(moldcast.Range{First: first, Next: first + moldcast.Seq(n)}).Len())
	_, rest := moldcast.MessagesOf(packet[moldcast.HeaderSize:], n).Split(kept)
	return packet[:len(packet)-len(rest.Framed())], kept
}

// hidesDiscontinuity reports whether an answer that begins at first would mislead the receiver, and must be refused.
//
// A receiver notices a discontinuity because an answer ends there although the next message would have fitted. If the
// messages first-1 and first lie in a discontinuity and are too large for one answer, it cannot notice that. It would take
// the two answers as proof that the sender has not restarted.
func hidesDiscontinuity(v View, packet []byte, first moldcast.Seq, cold bool) bool {
	pair := moldcast.Range{First: first - 1, Next: first + 1}
	if v.UpToDiscontinuity(pair) == pair {
		return false
	}
	// Try whether both fit the size that a receiver expects of every server. The room behind the packet is the buffer.
	_, n, err := v.Append(packet[len(packet):], pair.First, 2, continuity.FullAnswer, cold)
	onlyOneFits := n == 1
	return onlyOneFits || errors.Is(err, store.ErrCold) // Without the disk the size is unknown, so the answer is refused.
}

// count records the final outcome of a request. It reports whether there is an answer to send.
func (s *Server) count(now moldcast.Instant, r request, o outcome) bool {
	if !s.cfg.RequestHook.Permits(o.exchange(r)) && o.why == NoReason {
		o.why = SendFailed // The hook has dropped the answer.
	}
	switch {
	case o.why == NotAllowed && s.log.due(int(o.why)):
		s.log.Warn("a request from outside the allowed networks is not answered", "from", r.from, "session", r.Session,
			"help", "to answer this client, add its network to the key allow")
	case o.why == ReadFailed && s.log.due(int(o.why)):
		s.log.Error("archive cannot be read for a request", "session", r.Session, "range", r.Range(), "error", o.err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	client := s.clients.of(r.from.Addr())
	if o.why != NoReason {
		s.stats.Unanswered[o.why]++
		client.Refused[o.why]++
		return false
	}
	s.admitter.Answered(now, r.from.Addr(), o.bytes)
	s.stats.Messages += uint64(o.messages)
	s.stats.Bytes += uint64(o.bytes)
	client.Answered++
	client.Bytes += uint64(o.bytes)
	return true
}

// send returns the number of answers that the kernel accepted.
func (s *Server) send(answers []mcast.Datagram) int {
	n, err := s.cfg.Conn.WriteBatch(answers)
	if err != nil && !errors.Is(err, net.ErrClosed) && s.log.due(int(SendFailed)) {
		s.log.Warn("an answer could not be sent", "error", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Answered += uint64(n)
	s.stats.Unanswered[SendFailed] += uint64(len(answers) - n)
	return n
}

// logEvery is the least time between two lines of one kind.
const logEvery = 10 * time.Second

// A rareLog permits one line of each kind every logEvery, so that clients cannot fill the log. A kind is a Reason or a
// StreamEnd.
type rareLog struct {
	*slog.Logger
	kinds []*rate.Limiter
}

func newRareLog(log *slog.Logger, kinds int) rareLog {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	l := rareLog{Logger: log}
	for range kinds {
		l.kinds = append(l.kinds, rate.NewLimiter(rate.Every(logEvery), 1))
	}
	return l
}

// due reports whether a line of this kind may be logged now.
func (l rareLog) due(kind int) bool { return l.kinds[kind].Allow() }

// KernelDropped counts the requests for which the socket had no room.
func (s *Server) KernelDropped() uint64 {
	if conn, ok := s.cfg.Conn.(*mcast.Conn); ok {
		return conn.Counters().KernelDropped
	}
	return 0
}
