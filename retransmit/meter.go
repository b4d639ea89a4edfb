package retransmit

import (
	"log/slog"
	"net/netip"
	"reflect"
	"sync"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
)

// A Meter applies the rate limits of one request server, and keeps its counters. The MoldUDP64 server and the servers of
// package venue all use it, so they have the same limits and the same status. It is safe for concurrent use.
//
// The limits are token buckets of package admit. A request costs one token before it is answered, which covers 1,500 bytes.
// A larger answer pays for the rest afterwards. A datagram over the limit is refused (Admit); a request on a connection
// waits (Pay).
type Meter struct {
	addr  netip.AddrPort
	clock mcast.Clock
	log   rareLog // limits the lines for each Reason

	mu       sync.Mutex // never held during I/O or a call of Config.Sessions
	limits   admit.Config
	admitter *admit.Admitter // holds the token buckets
	clients  clientTable
	stats    Stats
}

// NewMeter returns the Meter of the server at addr. The log may be nil.
func NewMeter(addr netip.AddrPort, limits admit.Config, clock mcast.Clock, log *slog.Logger) *Meter {
	return &Meter{
		addr: addr, limits: limits, clock: clock, log: newRareLog(log, int(Reasons)),
		admitter: admit.New(limits), clients: newClientTable(),
	}
}

// SetLimits replaces the allowed networks and the rates. Unchanged limits keep their tokens.
func (m *Meter) SetLimits(limits admit.Config) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !reflect.DeepEqual(limits, m.limits) {
		m.limits = limits
		m.admitter = admit.New(limits)
	}
}

// Addr returns the address on which requests are received.
func (m *Meter) Addr() netip.AddrPort { return m.addr }

// Stats returns the counters.
func (m *Meter) Stats() Stats {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stats.Clients = m.clients.byAddr.Len()
	return m.stats
}

// Admit checks a request whose sender may be forged. It returns NoReason if the
// request may be answered. The first 1,500 bytes of the answer are then paid.
func (m *Meter) Admit(from netip.AddrPort) Reason {
	m.mu.Lock()
	defer m.mu.Unlock()
	return verdictReasons[m.admitter.Admit(m.clock.Now(), from)]
}

// Pay takes the token of a request on a connection. It returns how long the answer must wait.
func (m *Meter) Pay(client netip.Addr) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.clock.Now()
	wait := m.admitter.Wait(now, client)
	m.admitter.Take(now, client)
	return wait
}

// Sent counts an answer, or a part of one. It takes the tokens for all but 1,500 bytes.
func (m *Meter) Sent(client netip.Addr, messages, bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.admitter.Answered(m.clock.Now(), client, bytes)
	m.countSent(client, messages, bytes)
}

// Streamed counts a snapshot, or a part of one. It takes no tokens, because the client
// would then wait a long time for the repair of its first gap.
func (m *Meter) Streamed(client netip.Addr, messages, bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.countSent(client, messages, bytes)
}

func (m *Meter) countSent(client netip.Addr, messages, bytes int) {
	m.stats.Messages += uint64(messages)
	m.stats.Bytes += uint64(bytes)
	m.clients.of(client).Bytes += uint64(bytes)
}

// Count counts a request, which was answered if why is NoReason. For a request that could not be parsed, r is zero.
func (m *Meter) Count(from netip.Addr, r moldcast.Request, why Reason) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stats.Requests++
	client := m.clients.of(from)
	client.countRequest(m.clock.Now(), r)
	if why == NoReason {
		m.stats.Answered++
		client.Answered++
		return
	}
	m.stats.Unanswered[why]++
	client.Refused[why]++
}

// MayLog reports whether a line about this reason is due. It keeps clients from filling the log.
func (m *Meter) MayLog(why Reason) bool { return m.log.due(int(why)) }
