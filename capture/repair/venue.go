package repair

import (
	"context"
	"fmt"
	"math"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/arbiter"
	"github.com/moldtape/moldtape/moldcast/receiver"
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

	stored    []moldcast.Range    // before the repair
	answerers map[netip.Addr]bool // have sent stored messages, which the filler compares
	unchecked moldcast.Set        // the requests whose answers were marked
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
		stored: j.ours.Coverage(), answerers: map[netip.Addr]bool{},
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
	v.stored = subtract(v.stored, &v.holes) // The verification may have found damage.
	return nil
}

// Fetch fails if the server has never answered, refuses the login, or has no quota left.
func (v *venue) Fetch(ctx context.Context, want []moldcast.Range, fn func(moldcast.Piece) error) error {
	f := newFetch(v.request, want, fn)
	f.budget = v.budget
	f.inspect = v.inspect
	f.admits = func(answers []arbiter.Answer) bool { return v.admits(answers, &f.wanted) }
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
	case len(v.answerers) == 0 && status.LastRefusal != "":
		return fmt.Errorf("the server %s refuses the requests: %s", status.Addr, status.LastRefusal)
	case len(v.answerers) == 0:
		return fmt.Errorf("the server %s %w; it lacks the session, or its answers do not arrive", status.Addr, errSilent)
	}
	return nil
}

// admits reports whether the one sender of some answers is compared now, or was before.
// Anybody can send to a group of answers.
func (v *venue) admits(answers []arbiter.Answer, wanted *moldcast.Set) bool {
	from := answers[0].Sender.Addr()
	for i := 0; i < len(answers) && !v.answerers[from]; i++ {
		repeated := intersect([]moldcast.Range{answers[i].Range()}, v.stored)
		if len(intersect(repeated, wanted.Ranges())) > 0 {
			v.answerers[from] = true
		}
	}
	return v.answerers[from]
}

// inspect notes the doubt of an answer, and keeps its messages for the holes.
func (v *venue) inspect(p *arbiter.Answer) error {
	v.unchecked.Add(p.Unchecked)
	part, inHole := v.holes.Cut(p.Range())
	if (inHole || part != p.Range()) && v.keptBytes < maxKept {
		v.kept = append(v.kept, clonePiece(p.AsRepair()))
		v.keptBytes += pieceBytes + len(p.Msgs.Framed())
	}
	return nil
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
