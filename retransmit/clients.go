package retransmit

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/admit"
)

// A request server counts the requests of each client, so that the status can show who requests what, and who is refused.
// The sender of a datagram can be forged, so the table has a fixed size.
//
// The table belongs to the server's Meter, which also applies the rate limits: m.admitter has the token bucket of each client.

// maxClients is the number of clients that have their own counters.
const maxClients = 1024

// Client holds the counters of one address.
type Client struct {
	Addr     netip.Addr
	Requests uint64
	Answered uint64
	Bytes    uint64           // UDP payload of the answers
	Refused  [Reasons]uint64  // unanswered requests, by Reason
	Last     moldcast.Instant // time of the newest request
	Session  moldcast.Session // of the newest valid request
	Range    moldcast.Range   // of the same request
	Lowest   moldcast.Seq     // the lowest sequence requested in that session, or 0
}

// countRequest counts a request. For a malformed datagram, r is zero.
func (c *Client) countRequest(now moldcast.Instant, r moldcast.Request) {
	c.Requests++
	c.Last = now
	if isMalformed := r.First == 0; isMalformed {
		return
	}
	if c.Session != r.Session || c.Lowest == 0 || r.First < c.Lowest {
		c.Lowest = r.First
	}
	c.Session, c.Range = r.Session, r.Range()
}

// A clientTable holds the counters of the maxClients addresses that have sent a request most recently. The mutex of its
// Meter guards it.
type clientTable struct {
	byAddr    *simplelru.LRU[netip.Addr, *Client]
	forgotten uint64 // clients that were dropped to make room
}

func newClientTable() clientTable {
	clients, _ := simplelru.NewLRU[netip.Addr, *Client](maxClients, nil) // The size is positive.
	return clientTable{byAddr: clients}
}

// of returns the counters of a client. A new client replaces the one that was silent for longest.
func (c *clientTable) of(addr netip.Addr) *Client {
	client, known := c.byAddr.Get(addr)
	if known {
		return client
	}
	client = &Client{Addr: addr}
	if evicted := c.byAddr.Add(addr, client); evicted {
		c.forgotten++
	}
	return client
}

// ClientStatus describes one client of one server.
type ClientStatus struct {
	Addr     netip.Addr        `json:"client"`
	Server   netip.AddrPort    `json:"server"`
	Requests uint64            `json:"received"`
	Answered uint64            `json:"answered"`
	Bytes    uint64            `json:"bytes"`
	Refused  map[string]uint64 `json:"refused"` // by the reasons that have occurred
	Last     time.Time         `json:"last"`    // of the newest request

	// These describe the newest valid request. Session is nil if there was none.
	Session   *moldcast.Session `json:"session"`
	FirstSeq  moldcast.Seq      `json:"first_seq"`
	LastSeq   moldcast.Seq      `json:"last_seq"`
	LowestSeq moldcast.Seq      `json:"lowest_seq"` // of all its requests for that session

	AgainSeconds float64 `json:"again_seconds"` // until the rates permit its next request
	Allowed      bool    `json:"allowed"`       // it is in an allowed network
}

// Clients returns the n clients with the most requests, and the number of
// clients whose counters were dropped. Any goroutine may call it.
func (m *Meter) Clients(n int) (list []ClientStatus, forgotten uint64) {
	clients := make([]Client, 0, maxClients)
	m.mu.Lock()
	for _, c := range m.clients.byAddr.Values() {
		clients = append(clients, *c)
	}
	forgotten = m.clients.forgotten
	m.mu.Unlock() // Sorting must not delay answers.
	slices.SortFunc(clients, func(a, b Client) int {
		if a.Requests != b.Requests {
			return cmp.Compare(b.Requests, a.Requests)
		}
		return a.Addr.Compare(b.Addr)
	})
	for i := range min(n, len(clients)) {
		list = append(list, m.describe(&clients[i]))
	}
	return list, forgotten
}

func (m *Meter) describe(c *Client) ClientStatus {
	m.mu.Lock()
	now := m.clock.Now()
	wait := m.admitter.Wait(now, c.Addr)
	isAllowed := admit.Allowed(m.limits.Allow, c.Addr)
	m.mu.Unlock()
	status := ClientStatus{
		Addr: c.Addr, Server: m.addr, Requests: c.Requests, Answered: c.Answered, Bytes: c.Bytes,
		Refused: byName[Reason](c.Refused[:]), Last: time.Now().Add(-now.Sub(c.Last)).UTC(),
		AgainSeconds: wait.Seconds(), Allowed: isAllowed,
	}
	maps.DeleteFunc(status.Refused, func(_ string, n uint64) bool { return n == 0 })
	if hasValidRequest := c.Lowest > 0; hasValidRequest {
		status.Session = new(c.Session)
		status.LowestSeq = c.Lowest
		status.FirstSeq = c.Range.First
		status.LastSeq = max(c.Range.First, c.Range.Next-1) // The range may be empty.
	}
	return status
}
