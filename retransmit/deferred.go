package retransmit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sync/singleflight"
	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// One goroutine of a Server answers all requests from memory, and must never wait. This file handles the requests that it
// cannot answer at once: their messages are on the disk, or they are missing and a capture may still fetch them from its
// own sources (Upstream).
//
// Each such request becomes a job with its own goroutine. The number of jobs is bounded, a repeated request gets no second
// job, and jobs that need the same block share one disk read.

// Upstream fetches messages that clients request and the archive lacks.
type Upstream interface {
	// Want reports a range that the recording lacks, within it or before its first message. It must not
	// wait, and it may do nothing. Fetched messages appear in the View.
	Want(s moldcast.Session, r moldcast.Range)
}

const (
	diskReads   = 4    // The most reads at one time, unless Config.Cores is higher.
	maxDeferred = 1024 // The most jobs. At 1 ms per read, all finish before a receiver's slowest retry.

	// These limits keep clients from flooding the venue through Upstream.
	wantEvery = 50 * time.Millisecond // the least time between two requests for the same range
	wantRate  = 200                   // ranges a second

	wantFor = 250 * time.Millisecond // A request waits about this long for Upstream.
)

var errNotLoaded = errors.New("the recordings of the session cannot be loaded")

// deferred tracks the requests that wait for the disk or for Upstream.
type deferred struct {
	running sync.WaitGroup
	disk    *semaphore.Weighted // limits the simultaneous reads
	blocks  singleflight.Group  // merges simultaneous reads of one block, and loads of one session

	requests map[request]bool // those that have a job; the mutex of the Server guards the map

	// Only the goroutine of Run uses these.
	upstreamRate *rate.Limiter
	recent       []upstreamRequest // those within wantEvery; upstreamRate bounds their number
}

// An upstreamRequest is a range that was passed to Upstream.
type upstreamRequest struct {
	session moldcast.Session
	seqs    moldcast.Range
	at      moldcast.Instant
}

func newDeferred(cores int) deferred {
	return deferred{
		disk: semaphore.NewWeighted(int64(max(diskReads, cores))), requests: map[request]bool{},
		upstreamRate: rate.NewLimiter(wantRate, wantRate/4),
	}
}

// deferAnswer handles a request that memory could not answer, for the reason in o. It starts a job if waiting can help, and
// otherwise counts the request as unanswered. v is the recording, or nil if that is not loaded.
func (s *Server) deferAnswer(ctx context.Context, r request, v View, o outcome) {
	now := s.cfg.Clock.Now()
	mayArrive := o.isMissing() && s.cfg.Upstream != nil && s.requestUpstream(now, r, v)
	if o.why == onDisk || mayArrive {
		why := s.reserve(r)
		if hasPlace := why == NoReason; hasPlace {
			j := &job{server: s, request: r, view: v, outcome: o}
			s.deferred.running.Go(func() { j.run(ctx) })
			return
		}
		o.why = why
	}
	s.count(now, r, o)
}

func (o outcome) isMissing() bool { return o.why == Missing || o.why == BelowFirst }

// requestUpstream passes the missing start of r to Upstream, unless retention has deleted it or the rate is exceeded. It
// reports whether Upstream has received the range now or within wantEvery, so that it is worth waiting for.
func (s *Server) requestUpstream(now moldcast.Instant, r request, v View) bool {
	d, missing := &s.deferred, r.Range()
	if first, _ := v.Bounds(); r.First < first {
		missing.Next = min(missing.Next, first)
	}
	// This read only probes memory. If the request begins in a hole, which is a range that the recording lacks, the error
	// says where the hole ends.
	_, _, err := v.Append(nil, r.First, 1, 0, memoryOnly)
	if h, ok := errors.AsType[*moldcast.HoleError](err); ok {
		if h.Hole.Reason == moldcast.Pruned {
			return false
		}
		missing.Next = min(missing.Next, h.Hole.Range.Next)
	}
	d.recent = slices.DeleteFunc(d.recent, func(w upstreamRequest) bool { return time.Duration(now-w.at) >= wantEvery })
	for _, w := range d.recent {
		if w.session == r.Session && w.seqs.Intersect(missing) == missing {
			return true
		}
	}
	if !d.upstreamRate.Allow() {
		return false
	}
	d.recent = append(d.recent, upstreamRequest{r.Session, missing, now})
	s.cfg.Upstream.Want(r.Session, missing)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Wanted++
	return true
}

// reserve takes a place for a request, or returns the reason why it gets none.
func (s *Server) reserve(r request) Reason {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.deferred.requests[r]:
		return Repeated
	case len(s.deferred.requests) >= maxDeferred:
		return ColdFull
	}
	s.deferred.requests[r] = true
	return NoReason
}

// job is a deferred request with the outcome of its latest attempt.
type job struct {
	request
	outcome
	server *Server
	view   View
	out    [1]mcast.Datagram
}

// attempt tries to build the answer. It reads the disk only if cold is set.
func (j *job) attempt(cold bool) { j.outcome = j.server.answer(&j.out[0], j.request, j.view, cold) }

// run loads the session if necessary, waits for missing messages with growing pauses, reads the disk, and sends the answer.
func (j *job) run(ctx context.Context) {
	s := j.server
	wasMissing := j.isMissing()
	if isLoaded := j.view != nil; !isLoaded {
		j.load()
	}
	for pause := 2 * time.Millisecond; j.isMissing() && pause < wantFor; pause *= 2 {
		if mcast.Sleep(ctx, pause) != nil {
			j.why = Stopped
			break
		}
		j.attempt(memoryOnly)
	}
	for j.why == onDisk {
		j.readBlock(ctx)
	}
	sent := 0
	if hasAnswer := s.count(s.cfg.Clock.Now(), j.request, j.outcome); hasAnswer {
		sent = s.send(j.out[:])
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Cold += uint64(sent)
	if wasMissing {
		s.stats.Arrived += uint64(sent)
	}
	delete(s.deferred.requests, j.request)
}

// load loads the session, or waits for the job that does.
func (j *job) load() {
	loader := j.server.cfg.Sessions.(SessionLoader)
	_, _, _ = j.server.deferred.blocks.Do(j.Session.String(), func() (any, error) {
		loader.Load(j.Session)
		return nil, nil
	})
	if !loader.IsLoaded(j.Session) { // The bucket is down. The takes in memory may lack the current one, so none answers.
		j.outcome = outcome{why: ReadFailed, err: errNotLoaded}
		return
	}
	j.view, j.outcome = j.server.lookUpLoaded(&j.out[0], j.request)
}

// readBlock reads the next block of the answer, or waits for the job that does.
func (j *job) readBlock(ctx context.Context) {
	if ctx.Err() != nil {
		j.why = Stopped
		return
	}
	d := &j.server.deferred
	firstOnDisk := j.First + moldcast.Seq(j.messages) // The last attempt has found j.messages in memory.
	block := fmt.Sprint(j.Session, j.view.Block(firstOnDisk))
	_, _, _ = d.blocks.Do(block, func() (any, error) {
		if d.disk.Acquire(ctx, 1) == nil {
			defer d.disk.Release(1)
			j.attempt(mayReadDisk)
		}
		return nil, nil // The other jobs find the block in the cache of the View.
	})
	if j.why == onDisk { // Another job may have done the read.
		j.attempt(memoryOnly)
	}
}
