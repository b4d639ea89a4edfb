package retransmit

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sync/singleflight"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/admit"
	"github.com/moldtape/moldtape/moldcast/mcast"
)

// Upstream fetches messages that clients request and the archive lacks.
type Upstream interface {
	// Want reports a range in a hole or below the first message. It must not
	// wait, and it may do nothing. Fetched messages appear in the View.
	Want(s moldcast.Session, r moldcast.Range)
}

const (
	diskReads   = 4               // at the same time, unless there are more cores
	maxDeferred = 1024            // At 1 ms per read, all finish before a receiver's slowest retry.
	clientShare = maxDeferred / 4 // for one address

	// These limits keep clients from flooding the venue through Upstream.
	wantEvery     = 50 * time.Millisecond // for the same range
	wantPerClient = 50                    // ranges a second
	wantTotal     = 200

	wantFor = 250 * time.Millisecond // A request waits about this long for Upstream.
)

// deferred tracks the requests that wait for the disk or for Upstream.
type deferred struct {
	running sync.WaitGroup
	reads   int64 // the size of disk
	disk    *semaphore.Weighted
	blocks  singleflight.Group

	// The mutex of the Server guards the maps.
	requests map[request]bool
	shares   map[netip.Addr]*share

	// Only the goroutine of Run uses these.
	wantRates *admit.Admitter
	wanted    []wanted // within wantEvery; wantRates bounds their number
}

// share is one client's part of the deferred requests.
type share struct {
	requests int
	disk     *semaphore.Weighted // Its backlog waits here, not in front of other clients.
}

type wanted struct {
	session moldcast.Session
	seqs    moldcast.Range
	at      moldcast.Instant
}

func newDeferred(cores int) deferred {
	reads := int64(max(diskReads, cores))
	everyone := []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}
	return deferred{
		reads: reads, disk: semaphore.NewWeighted(reads), requests: map[request]bool{}, shares: map[netip.Addr]*share{},
		wantRates: admit.New(admit.Config{Allow: everyone, Client: wantPerClient, Loopback: wantPerClient, Total: wantTotal}),
	}
}

// deferAnswer handles a request that memory could not answer. It lets the
// request wait if that can help, and otherwise counts it as unanswered.
func (s *Server) deferAnswer(ctx context.Context, r request, v View, o outcome) {
	now := s.cfg.Clock.Now()
	isWanted := o.isMissing() && s.cfg.Upstream != nil && s.want(now, r, v)
	if o.why == onDisk || isWanted {
		client, why := s.reserve(r, o.why)
		if client != nil {
			j := &job{server: s, request: r, view: v, client: client, outcome: o}
			s.deferred.running.Go(func() { j.run(ctx) })
			return
		}
		o.why = why
	}
	s.count(now, r, o)
}

func (o outcome) isMissing() bool { return o.why == Missing || o.why == BelowFirst }

// want passes the missing start of r to Upstream. It reports whether Upstream
// has been given that range within wantEvery.
func (s *Server) want(now moldcast.Instant, r request, v View) bool {
	d, missing := &s.deferred, r.Range()
	if first, _ := v.Bounds(); r.First < first {
		missing.Next = min(missing.Next, first)
	}
	_, _, err := v.Append(nil, r.First, 1, 0, false)
	if h, ok := errors.AsType[*moldcast.HoleError](err); ok {
		if h.Hole.Reason == moldcast.Pruned {
			return false
		}
		missing.Next = min(missing.Next, h.Hole.Range.Next)
	}
	d.wanted = slices.DeleteFunc(d.wanted, func(w wanted) bool { return time.Duration(now-w.at) >= wantEvery })
	for _, w := range d.wanted {
		if w.session == r.Session && w.seqs.Intersect(missing) == missing {
			return true
		}
	}
	if d.wantRates.Admit(now, r.from, r.Request) != admit.Admitted {
		return false
	}
	d.wanted = append(d.wanted, wanted{r.Session, missing, now})
	s.cfg.Upstream.Want(r.Session, missing)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Wanted++
	return true
}

// reserve takes a place for a request, or returns nil and the reason to count.
func (s *Server) reserve(r request, why Reason) (*share, Reason) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := &s.deferred
	client := d.shares[r.from.Addr()]
	total := len(d.requests)
	own := 0
	if client != nil {
		own = client.requests
	}
	switch {
	case d.requests[r]:
		return nil, Repeated
	case why != onDisk && (total >= maxDeferred/2 || own >= clientShare/2):
		return nil, why // Requests for holes must not displace those that have an answer.
	case own >= min(clientShare, maxDeferred-total): // The last places go to clients that have few.
		return nil, ColdFull
	case client == nil:
		client = &share{disk: semaphore.NewWeighted(d.reads)}
		d.shares[r.from.Addr()] = client
	}
	d.requests[r] = true
	client.requests++
	return client, NoReason
}

// job is a deferred request with the outcome of its latest attempt.
type job struct {
	request
	outcome
	server *Server
	view   View
	client *share
	out    [1]mcast.Datagram
}

func (j *job) attempt(cold bool) { j.outcome = j.server.answer(&j.out[0], j.request, j.view, cold) }

func (j *job) run(ctx context.Context) {
	s := j.server
	wasMissing := j.isMissing()
	for pause := 2 * time.Millisecond; j.isMissing() && pause < wantFor; pause *= 2 {
		if mcast.Sleep(ctx, pause) != nil {
			j.why = Stopped
			break
		}
		j.attempt(false)
	}
	for j.why == onDisk {
		j.readBlock(ctx)
	}
	sent := 0
	if s.count(s.cfg.Clock.Now(), j.request, j.outcome) {
		sent = s.send(j.out[:])
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Cold += uint64(sent)
	if wasMissing {
		s.stats.Arrived += uint64(sent)
	}
	delete(s.deferred.requests, j.request)
	j.client.requests--
	if j.client.requests == 0 {
		delete(s.deferred.shares, j.from.Addr())
	}
}

// readBlock reads the next block of the answer, or waits for the job that does.
func (j *job) readBlock(ctx context.Context) {
	d := &j.server.deferred
	if j.client.disk.Acquire(ctx, 1) != nil {
		j.why = Stopped
		return
	}
	defer j.client.disk.Release(1)
	j.attempt(false)
	if j.why != onDisk {
		return
	}
	block := fmt.Sprint(j.Session, j.view.Block(j.First+moldcast.Seq(j.messages)))
	_, _, _ = d.blocks.Do(block, func() (any, error) {
		if d.disk.Acquire(ctx, 1) == nil {
			defer d.disk.Release(1)
			j.attempt(true)
		}
		return nil, nil // The other jobs find the block in the cache of the View.
	})
	if j.why == onDisk {
		j.attempt(false)
	}
}
