package bench

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/moldtape/moldtape/cmd/internal/config"
	"github.com/moldtape/moldtape/cmd/internal/node"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

// InFlight is the number of unanswered requests at a time in Requester.FromMemory.
const InFlight = 64

// answer is the part "answer" of the benchmark. It starts a request server without rate limits, and measures how fast it
// answers from memory and from a sealed block on disk.
func (r *run) answer(ctx context.Context) (err error) {
	a, messages, err := r.openSealed(ctx)
	if err != nil {
		return err
	}
	defer a.Close()
	keys := config.Requests{RatePerClient: new(0.0)} // 0 means no limit.
	server, err := node.ListenRequests(keys, a, r.Log)
	if err != nil {
		return err
	}
	stop := server.Start()
	defer func() { err = errors.Join(stop(), err) }()

	client := Requester{Server: server.Addr(), Messages: messages}
	cold, err := client.OneByOne(ctx, r.Feed.ColdStep())
	if err != nil {
		return err
	}
	hot, err := client.FromMemory(ctx, r.Time, FullPacket)
	r.add("from memory", hot.Requests, "requests/s")
	r.add("from memory", hot.Messages, "messages/s")
	r.add("from a sealed block", 1e3/cold.Requests, "ms per request")
	return err
}

// ColdStep returns a number of messages that fills more than a block. Requests that are so far apart never find their
// messages in the cache of a new server.
func (f *Feed) ColdStep() int { return 1 + int(1.25*store.DefaultBlockSize/f.bytesPerMessage()) }

// A Requester sends requests to a server on this host, which has the first Messages of Session.
type Requester struct {
	Server   netip.AddrPort
	Messages int
}

// AnswerRates are per second.
type AnswerRates struct{ Requests, Messages float64 }

// FullPacket is a number of messages that no usual packet holds.
const FullPacket = 100

// FromMemory fills the server's cache. Then it requests so many messages at random places, for d.
func (c Requester) FromMemory(ctx context.Context, d time.Duration, count int) (AnswerRates, error) {
	const warmUpRequests = 500 // They are spread evenly, and each loads a whole block.
	if _, err := c.OneByOne(ctx, max(1, c.Messages/warmUpRequests)); err != nil {
		return AnswerRates{}, err
	}
	// A place recurs only after all others, because the server ignores a request that repeats one on which it still works.
	places, end := rand.New(rand.NewPCG(1, 2)).Perm(c.Messages), time.Now().Add(d)
	return c.exchange(ctx, InFlight, func(i int) (moldcast.Request, bool) {
		more := i < InFlight || time.Now().Before(end) // Even the shortest measurement fills the window once.
		return moldcast.Request{Session: Session, First: moldcast.Seq(1 + places[i%len(places)]), Count: uint16(count)}, more
	})
}

// OneByOne requests single messages that are step apart, and waits for each answer.
func (c Requester) OneByOne(ctx context.Context, step int) (AnswerRates, error) {
	return c.exchange(ctx, 1, func(i int) (moldcast.Request, bool) {
		return moldcast.Request{Session: Session, First: moldcast.Seq(1 + i*step), Count: 1}, i*step < c.Messages
	})
}

// exchange sends requests until next returns false. At most window of them are unanswered.
func (c Requester) exchange(ctx context.Context, window int, next func(i int) (moldcast.Request, bool)) (AnswerRates, error) {
	conn, err := mcast.Listen(mcast.ListenConfig{Addr: netip.MustParseAddrPort("127.0.0.1:0")})
	if err != nil {
		return AnswerRates{}, err
	}
	defer conn.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	context.AfterFunc(ctx, func() { conn.Close() })
	watchdog := time.AfterFunc(time.Minute, func() { cancel(errors.New("a request was not answered within a minute")) })
	defer watchdog.Stop()

	out, in := make([]mcast.Datagram, window), make([]mcast.Datagram, window)
	for i := range window {
		out[i].Dst = c.Server
		in[i].Data = make([]byte, 0, moldcast.MaxDatagram)
	}
	var sent, answered, messages int
	start := time.Now()
	for more := true; ; watchdog.Reset(time.Minute) {
		// Requests go out in batches, once a quarter of the window is free. Otherwise the client's system calls would be the limit.
		n := 0
		for free := window - (sent - answered); more && n < free && free >= window/4; {
			var request moldcast.Request
			request, more = next(sent + n)
			if more {
				out[n].Data = moldcast.AppendRequest(out[n].Data[:0], request)
				n++
			}
		}
		sent += n
		if answered >= sent { // next has no more, and all are answered.
			break
		}
		_, err = conn.WriteBatch(out[:n])
		if err == nil {
			n, err = conn.ReadBatch(in)
		}
		for i := 0; i < n && err == nil; i++ {
			var p moldcast.Packet
			p, err = moldcast.Parse(in[i].Data)
			answered++
			messages += p.Msgs.Len()
		}
		if err != nil {
			if ctx.Err() != nil {
				return AnswerRates{}, context.Cause(ctx)
			}
			return AnswerRates{}, err
		}
	}
	seconds := time.Since(start).Seconds()
	return AnswerRates{float64(answered) / seconds, float64(messages) / seconds}, nil
}
