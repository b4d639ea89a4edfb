package repair

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/receiver"
	"github.com/moldtape/moldtape/moldcast/receiver/arbiter/fill"
	"github.com/moldtape/moldtape/moldcast/receiver/continuity"
	"github.com/moldtape/moldtape/store/listing"
)

// venueEdge is how many stored messages on each side of a hole are fetched again, to check that the server has the same ones.
// Both sides and a short hole fit the smallest request of any venue.
const venueEdge = 32

// A venue is a source of repairs that speaks a venue's own recovery protocol, such as that of Cboe or CME. Each request costs some of a
// daily quota. So unlike a server, it gets no request that only checks whether it is running, and only few messages are
// compared.
type venue struct {
	config  receiver.Config
	client  receiver.VenueSource // keeps the connection and the groups between two fetches
	request fill.Request         // has the fields that all requests share
	timeout time.Duration
	first   moldcast.Seq // the lowest stored message of the recording

	wasRequested, hasAnswered bool
}

// A sample is the lowest stored packet of the recording, or the error of reading it. It implements fill.Sampler, because some
// venues want fields of a packet in each request.
type sample struct {
	piece moldcast.Piece
	err   error
}

func (s *sample) Sample() (moldcast.Piece, error) { return s.piece, s.err }

// AddVenue adds the one server of a venue that from names, in the protocol of the recording's feed. The Job
// repairs the recording j.ours, and uses j.sources in their order. The server counts as failed if it cannot be reached for the
// timeout.
func (j *Job) AddVenue(from receiver.Config, timeout time.Duration) error {
	server := from.Venues[0]
	cfg := receiver.Config{Venues: []receiver.Venue{server}, OwnAnswers: true, Host: from.Host, Log: j.Log}
	cfg.EnsureDefaults()
	const wantsAnswersToOthers = false
	client, err := server.Open(cfg.Log, wantsAnswersToOthers)
	if err != nil {
		return err
	}
	lowest, err := j.ours.Cursor(1).NextHeld() // The sample keeps the error, because not every protocol needs the packet.
	request := fill.Request{Session: j.ours.Ref().Session, Unit: j.ours.Feed().Unit, Stored: &sample{clonePiece(lowest), err}}
	j.sources = append(j.sources, &venue{config: cfg, client: client, request: request, timeout: timeout, first: lowest.First})
	return nil
}

func (v *venue) Name() string { return v.client.Status().Addr }
func (*venue) Edge() uint64   { return venueEdge }

func (v *venue) Close() { v.client.Close() }

// Coverage is everything, because the server does not say what it holds.
func (*venue) Coverage() []moldcast.Range { return []moldcast.Range{{First: 1, Next: math.MaxUint64}} }

// Describe returns nil, because the server does not say where the session ends.
func (*venue) Describe(context.Context) *listing.Recording { return nil }

// Reach sends nothing. The first Fetch fails if the server is down.
func (*venue) Reach(_ context.Context, _, _ []moldcast.Range) error { return nil }

// Fetch requests the ranges q.want, and passes each answer to fn. It fails if the server has never answered, refuses the
// login, or has no quota left.
//
// A fetch does the work, with the retries and the pace of a live capture. When its run has returned, f.wanted has what was not
// received, and f.lacksQuota says that a range was given up for lack of quota.
func (v *venue) Fetch(ctx context.Context, q query, fn func(answer) error) error {
	f := &fetch{request: v.request, query: q, wanted: setOf(q.want), timeout: v.timeout, grouper: new(continuity.Source)}
	f.deliver = func(a answer) error {
		v.hasAnswered = true
		return fn(a)
	}
	v.wasRequested = true
	cfg := v.config
	// Holes may use the whole quota, which OldestFirst allows. The messages before a late join are optional, and may use only
	// half of it.
	isBeforeLateJoin := f.wanted.Bounds().Next <= v.first
	cfg.Arbiter.Gap.OldestFirst = !isBeforeLateJoin
	var status receiver.VenueStatus
	// The callback keeps the latest status of the server, and ends the run if the login is refused.
	err := f.run(ctx, cfg, q.want, func(sources *receiver.Sources) error {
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
	return nil // The server works, and lacks the rest.
}
