package admit

import (
	"net/netip"
	"time"

	"golang.org/x/time/rate"

	"github.com/moldtape/moldtape/moldcast"
)

const maxClients = 4096

// Bucket is a token bucket that limits the requests of one client, or of all. It can go into debt, because the size of an
// answer is known only after its request was admitted. Copies share their tokens.
type Bucket struct {
	limiter *rate.Limiter
}

func newBucket(perSecond float64, burst int) Bucket {
	if perSecond < 0 { // Unlimited
		perSecond = float64(rate.Inf)
	}
	return Bucket{rate.NewLimiter(rate.Limit(perSecond), burst)}
}

// Wait returns the time until the bucket has a token, or 0 if it has one.
func (b Bucket) Wait(now moldcast.Instant) time.Duration {
	seconds := (1 - b.limiter.TokensAt(timeOf(now))) / float64(b.limiter.Limit())
	return time.Duration(min(max(seconds, 0), 1e9) * float64(time.Second)) // 1e9 s prevents an overflow.
}

// Take removes one token, even from an empty bucket.
func (b Bucket) Take(now moldcast.Instant) { b.limiter.ReserveN(timeOf(now), 1) }

func timeOf(now moldcast.Instant) time.Time { return time.Unix(0, int64(now)) }

// Buckets has a Bucket for each of up to 4,096 clients. A client is an IPv4 address or an IPv6 /64 network. The table is
// bounded, because the sender of a datagram can be forged.
//
// Only a bucket with all its tokens is reused for another client, so no debt is ever forgotten. Clients that find no place
// share one bucket.
type Buckets struct {
	shared   Bucket
	byClient map[netip.Addr]Bucket
	clients  []netip.Addr
	hand     int // index of the client that was last considered for replacement
}

// NewBuckets returns buckets that hold burst tokens and gain perSecond tokens a
// second. The rate is positive or Unlimited.
func NewBuckets(perSecond float64, burst int) *Buckets {
	return &Buckets{shared: newBucket(perSecond, burst), byClient: map[netip.Addr]Bucket{}}
}

// Of returns the bucket of a client. It is valid until the next call.
func (t *Buckets) Of(now moldcast.Instant, client netip.Addr) Bucket {
	model := t.shared.limiter // All buckets have its rate and size.
	client = client.Unmap()
	if client.Is6() {
		client = netip.PrefixFrom(client, 64).Masked().Addr()
	}
	b, known := t.byClient[client]
	switch {
	case known:
		return b
	case len(t.clients) < maxClients:
		b = newBucket(float64(model.Limit()), model.Burst())
		t.clients = append(t.clients, client)
	default: // The table is full. Each call considers one client for replacement, in turn.
		t.hand = (t.hand + 1) % maxClients
		b = t.byClient[t.clients[t.hand]]
		if b.limiter.TokensAt(timeOf(now)) < float64(model.Burst()) {
			return t.shared
		}
		delete(t.byClient, t.clients[t.hand])
		t.clients[t.hand] = client
	}
	t.byClient[client] = b
	return b
}
