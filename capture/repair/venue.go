package repair

import (
	"context"
	"fmt"
	"math"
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

	stored      *store.View // The filler sets it.
	hasAnswered bool
	unchecked   moldcast.Set // the requests whose answers were marked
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
		config: cfg, held: held, request: request, budget: budget, first: lowest.First,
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
	f := newFetch(v.request, want, fn)
	f.budget = v.budget
	f.inspect = v.inspect
	known := neighboursIn(v.stored)
	if isComparison := len(intersect(want, v.stored.Coverage())) > 0; !isComparison {
		f.neighbours = known
	}
	f.admits = func(answers []arbiter.Answer) bool { return v.admits(f, known, answers) }
	f.inspectsAll = true
	if err := v.useKept(f); err != nil || f.wanted.Len() == 0 {
		return err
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
	case !v.hasAnswered && status.LastRefusal != "":
		return fmt.Errorf("the server %s refuses the requests: %s", status.Addr, status.LastRefusal)
	case !v.hasAnswered:
		return fmt.Errorf("the server %s %w; it lacks the session, or its answers do not arrive", status.Addr, errSilent)
	}
	return nil
}

// admits reports whether f may use the answer to one request. A comparison also gets
// an answer that differs, so that the filler can name the message.
func (v *venue) admits(f *fetch, known *neighbours, answers []arbiter.Answer) bool {
	match, err := known.compare(answers)
	if err != nil {
		f.err = fmt.Errorf("cannot compare the answer for %v: %w", answers[0].Range(), err)
		return false
	}
	v.hasAnswered = v.hasAnswered || match != arbiter.Unknown
	if match != arbiter.Same {
		return match == arbiter.Different && f.neighbours == nil
	}
	for i := range answers {
		v.keep(&answers[i])
	}
	return true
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
