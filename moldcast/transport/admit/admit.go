// Package admit protects a request server with an allow-list and rate limits.
// Its function Networks decides which clients any server of moldtape admits.
//
// An answer is about 75 times as large as its request, and the source address
// of a datagram can be forged. An unguarded server is therefore an amplifier.
// A request must pass these checks, in order:
//
//  1. Its sender is a unicast address with a port.
//  2. Its sender is in an allowed network.
//  3. The client's token bucket is not empty.
//  4. The token bucket of all clients together is not empty.
//
// A token pays for one request and 1,500 bytes of its answer. A refused request
// costs nothing. The package is pure, and no type is safe for concurrent use.
package admit

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

// Rates, in requests a second.
const (
	DefaultClient   = 2_000 // 3 MB/s
	DefaultLoopback = 10 * DefaultClient
	DefaultTotal    = 200_000 // about what one core can answer
	Unlimited       = -1
)

const (
	tokenBytes = 1500 // of an answer, for which one token pays
	inFlight   = 64   // requests that a receiver sends without waiting for an answer
)

// Config holds the limits. Rates are requests a second, or Unlimited. A zero
// field selects its default.
type Config struct {
	Allow    []netip.Prefix // the networks that are answered; the default is loopback
	Client   float64        // for each client
	Loopback float64        // for each client on this host
	Total    float64        // for all clients together
}

// Networks returns the networks that a server admits, for Allowed. An allow-list always decides, even an empty one.
// Without it, a server that demands a password admits the private networks, and any other server only loopback. The result is
// nil in that last case.
func Networks(allow []netip.Prefix, hasPasswords bool) []netip.Prefix {
	if allow != nil || !hasPasswords {
		return allow
	}
	// These are loopback, and the private (RFC 1918, RFC 4193), shared (RFC 6598) and link-local networks.
	for _, s := range []string{
		"127.0.0.0/8", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "169.254.0.0/16",
		"::1/128", "fc00::/7", "fe80::/10",
	} {
		allow = append(allow, netip.MustParsePrefix(s))
	}
	return allow
}

// Allowed reports whether addr is in one of the networks. Nil means loopback, and an empty list means nobody.
func Allowed(networks []netip.Prefix, addr netip.Addr) bool {
	addr = addr.Unmap().WithZone("")
	if networks == nil {
		return addr.IsLoopback()
	}
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// Verdict is Admitted, or it names the check that refused a request.
type Verdict uint8

// The verdicts, in the order of the checks.
const (
	Admitted Verdict = iota
	BadSender
	NotAllowed
	ClientRate
	TotalRate
)

// Admitter checks the requests of one server.
type Admitter struct {
	allow         []netip.Prefix
	remote, local *Buckets // for the clients on other hosts, and on this one
	total         Bucket
}

// New returns an Admitter with full buckets. A bucket holds the tokens of a quarter of a second, but at least inFlight, so
// that the first requests of a receiver all pass. It never holds more than those of a second.
func New(c Config) *Admitter {
	withBurst := func(rate float64) (float64, int) {
		return rate, int(max(1, min(rate/4, 1e9), min(rate, inFlight))) // 1e9 prevents an overflow.
	}
	return &Admitter{
		allow:  c.Allow,
		remote: NewBuckets(withBurst(cmp.Or(c.Client, DefaultClient))),
		local:  NewBuckets(withBurst(cmp.Or(c.Loopback, DefaultLoopback))),
		total:  newBucket(withBurst(cmp.Or(c.Total, DefaultTotal))),
	}
}

// Admit checks a request, and takes its token if it passes.
func (a *Admitter) Admit(now moldcast.Instant, from netip.AddrPort) Verdict {
	addr := from.Addr().Unmap()
	if from.Port() == 0 || !isUnicast(addr) {
		return BadSender
	}
	if !Allowed(a.allow, addr) {
		return NotAllowed
	}
	client := a.bucket(now, addr)
	switch {
	case client.Wait(now) > 0:
		return ClientRate
	case a.total.Wait(now) > 0:
		return TotalRate
	}
	client.Take(now)
	a.total.Take(now)
	return Admitted
}

// Answered takes the further tokens for an answer of more than 1,500 bytes.
func (a *Admitter) Answered(now moldcast.Instant, client netip.Addr, size int) {
	for ; size > tokenBytes; size -= tokenBytes {
		a.Take(now, client)
	}
}

// Take takes one token, even if the rates permit no request.
func (a *Admitter) Take(now moldcast.Instant, client netip.Addr) {
	a.bucket(now, client).Take(now)
	a.total.Take(now)
}

// Wait returns the time until the rates permit the client's next request.
func (a *Admitter) Wait(now moldcast.Instant, client netip.Addr) time.Duration {
	return max(a.bucket(now, client).Wait(now), a.total.Wait(now))
}

func (a *Admitter) bucket(now moldcast.Instant, client netip.Addr) Bucket {
	if client.IsLoopback() {
		return a.local.Of(now, client)
	}
	return a.remote.Of(now, client)
}

// isUnicast cannot recognise the broadcast address of a subnet. The kernel
// refuses that address, because our sockets do not set SO_BROADCAST.
func isUnicast(addr netip.Addr) bool {
	if addr.Is4() {
		first := addr.As4()[0]
		return first != 0 && first < 224 // From 224 on, addresses are multicast, reserved or broadcast.
	}
	return addr.IsValid() && !addr.IsUnspecified() && !addr.IsMulticast()
}
