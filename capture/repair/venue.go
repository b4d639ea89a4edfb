package repair

import (
	"context"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/store"
)

const (
	venueEdge = 32       // Both edges and a short hole fit the smallest request of any venue.
	maxKept   = 64 << 20 // bytes; further messages are requested again
)

// A venue is a server in a venue's own protocol. Each request costs quota, so it
// gets none that only shows whether it is running.
type venue struct {
	config  receiver.Config
	held    receiver.VenueSource // keeps the connection and the groups between two fetches
	request arbiter.Request
	budget  time.Duration
	first   moldcast.Seq // of the recording

	// The request for both edges of a hole also brings the hole. Those messages are kept for its fetch.
	holes     moldcast.Set
	kept      []moldcast.Piece
	keptBytes int

	stored    *store.View         // The filler sets it.
	answerers map[netip.Addr]bool // have repeated a stored message
	unchecked moldcast.Set        // the requests whose answers were marked, and what came without a comparison
}

// sample is a stored packet as an arbiter.Sampler.
type sample struct {
	piece moldcast.Piece
	err   error
}

func (s *sample) Sample() (moldcast.Piece, error) { return s.piece, s.err }

// AddVenue adds a server in the protocol of the recording's feed. It has failed if it
// cannot be reached for the time budget.
func (j *Job) AddVenue(server receiver.Venue, budget time.Duration) error {
	cfg := receiver.Config{Venues: []receiver.Venue{server}, OwnAnswers: true, Log: j.Log}
	cfg.EnsureDefaults()
	held, err := server.Open(cfg.Log, false)
	if err != nil {
		return err
	}
	lowest, err := j.ours.Cursor(1).NextHeld()
	request := arbiter.Request{Session: j.ours.Ref().Session, Unit: j.ours.Feed().Unit, Stored: &sample{clonePiece(lowest), err}}
	j.sources = append(j.sources, &venue{
		config: cfg, held: held, request: request, budget: budget, first: lowest.First, answerers: map[netip.Addr]bool{},
	})
	return nil
}

func (v *venue) Name() string { return v.held.Status().Addr }
func (*venue) Edge() uint64   { return venueEdge }

// Doubts grows with the answers. Only a moldtape server declares any.
func (v *venue) Doubts() []moldcast.Range { return v.unchecked.Ranges() }

func (*venue) Coverage() []moldcast.Range { return []moldcast.Range{{First: 1, Next: math.MaxUint64}} }

// Reach sends nothing. The first Fetch fails if the server is down.
func (v *venue) Reach(_ context.Context, _, holes []moldcast.Range) error {
	v.kept = nil
	v.keptBytes = 0
	v.holes.Clear()
	for _, r := range holes {
		v.holes.Add(r)
	}
	return nil
}

// Fetch fails if the server has never answered, refuses the login, or has no quota left.
func (v *venue) Fetch(ctx context.Context, want []moldcast.Range, fn func(moldcast.Piece) error) error {
	f := &venueFetch{fetch: newFetch(v.request, want, fn), venue: v, known: neighboursIn(v.stored)}
	f.budget = v.budget
	f.inspect = v.inspect
	f.admits = f.judge
	f.inspectsAll = true
	f.isComparison = len(intersect(want, v.stored.Coverage())) > 0
	if f.isComparison {
		return v.run(ctx, f.fetch)
	}
	f.neighbours = f.known
	if err := v.useKept(f.fetch); err != nil {
		return err
	}
	return f.fill(ctx)
}

// run gives each wanted range its tries.
func (v *venue) run(ctx context.Context, f *fetch) error {
	if f.wanted.Len() == 0 {
		return nil
	}
	cfg := v.config
	cfg.Arbiter.Gap.OldestFirst = f.wanted.Bounds().Next > v.first // Only a late join is spare.
	var status receiver.VenueStatus
	err := f.run(ctx, cfg, f.wanted.Ranges(), func(sources *receiver.Sources) error {
		status = sources.Venues()[0]
		if status.State == receiver.VenueRefused {
			return receiver.ErrDone
		}
		return nil
	})
	switch {
	case err != nil || f.wanted.Len() == 0:
		return err
	case status.State != receiver.VenueOK && status.State != receiver.VenuePaused:
		return fmt.Errorf("the server %s: %s", status.Addr, status.Problem)
	case f.lacksQuota:
		return fmt.Errorf("the server %s: half of the quota is spent, and a late join may use no more", status.Addr)
	case len(v.answerers) == 0 && status.LastRefusal != "":
		return fmt.Errorf("the server %s refuses the requests: %s", status.Addr, status.LastRefusal)
	case len(v.answerers) == 0:
		return fmt.Errorf("the server %s %w; it lacks the session, or its answers do not arrive", status.Addr, errSilent)
	}
	return nil
}

func (v *venue) inspect(p *arbiter.Answer) error {
	v.unchecked.Add(p.Unchecked)
	return nil
}

// keep copies a packet that has messages for the holes.
func (v *venue) keep(p *arbiter.Answer) {
	part, inHole := v.holes.Cut(p.Range())
	if (inHole || part != p.Range()) && v.keptBytes < maxKept {
		v.kept = append(v.kept, clonePiece(p.AsRepair()))
		v.keptBytes += pieceBytes + len(p.Msgs.Framed())
	}
}

// useKept passes the kept messages to the fetch of the holes. A comparison never gets them.
func (v *venue) useKept(f *fetch) error {
	if !v.holes.Contains(f.wanted.Bounds().First) {
		return nil
	}
	v.holes.Clear()
	for _, p := range v.kept {
		if err := f.passWanted(p); err != nil {
			return err
		}
	}
	return nil
}

// A venueFetch is one call of Fetch.
type venueFetch struct {
	*fetch
	venue        *venue
	known        *neighbours
	isComparison bool // The wanted messages are stored.

	hasDropped bool // an answer of the venue, because it had no neighbour
}

// fill fetches missing messages. Those that no answer links to a stored one come last, and get a doubt.
func (f *venueFetch) fill(ctx context.Context) error {
	for isWorthMore := true; isWorthMore; {
		before := f.wanted.Count()
		f.hasDropped = false
		if err := f.venue.run(ctx, f.fetch); err != nil {
			return err
		}
		isWorthMore = f.hasDropped && f.wanted.Count() < before // The neighbours may just have been lost.
	}
	hasUntriedPart := func(r moldcast.Range) bool {
		return r.Next > f.venue.first && r.Len() >= f.venue.held.Limits().MaxMessages
	}
	if !f.hasDropped && !slices.ContainsFunc(f.wanted.Ranges(), hasUntriedPart) {
		return nil
	}
	f.neighbours = nil
	return f.venue.run(ctx, f.fetch)
}

// judge reports whether the answer to one request may be used.
func (f *venueFetch) judge(answers []arbiter.Answer) bool {
	v, from := f.venue, answers[0].Sender.Addr()
	match, err := f.known.compare(answers)
	switch {
	case err != nil:
		f.err = fmt.Errorf("cannot compare the answer for %v: %w", answers[0].Range(), err)
		return false
	case match == arbiter.Different:
		return f.isComparison // The filler names the message.
	case match == arbiter.Same:
		v.answerers[from] = true
		for i := range answers {
			v.keep(&answers[i])
		}
		return true
	case f.isComparison || !v.answerers[from]:
		return false
	case f.neighbours != nil:
		f.hasDropped = true
		return false
	}
	for i := range answers {
		v.unchecked.Add(answers[i].Range())
	}
	return true
}
