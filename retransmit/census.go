package retransmit

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/admit"
)

const (
	censusSize   = 1024 // clients that have their own counters
	censusSample = 8    // A new client replaces the least active one in a sample of this size.
)

// Client holds the counters of one address.
type Client struct {
	Addr     netip.Addr
	Requests uint64
	Answered uint64
	Bytes    uint64 // UDP payload of the answers
	Refused  [Reasons]uint64
	Last     moldcast.Instant // time of the newest request
	Session  moldcast.Session // of the newest valid request
	Range    moldcast.Range   // of the same request
	Lowest   moldcast.Seq     // the lowest sequence requested in that session, or 0
}

// requested counts a request, which is zero if the datagram was malformed.
func (c *Client) requested(now moldcast.Instant, r moldcast.Request) {
	c.Requests++
	c.Last = now
	if r.First == 0 {
		return
	}
	if c.Session != r.Session || c.Lowest == 0 || r.First < c.Lowest {
		c.Lowest = r.First
	}
	c.Session, c.Range = r.Session, r.Range()
}

// census is a bounded table of clients. The most active clients stay in it,
// even during a flood from forged addresses.
type census struct {
	clients   []*Client
	byAddr    map[netip.Addr]*Client
	forgotten uint64
	unlisted  Client // takes the counts of clients that are not in the table
}

func (c *census) find(addr netip.Addr) *Client { return cmp.Or(c.byAddr[addr], &c.unlisted) }

func (c *census) add(addr netip.Addr) *Client {
	client := c.byAddr[addr]
	switch {
	case client != nil:
		return client
	case len(c.clients) < censusSize:
		client = new(Client)
		c.clients = append(c.clients, client)
	default:
		sample := c.clients[c.forgotten*censusSample%censusSize:][:censusSample]
		client = slices.MinFunc(sample, func(a, b *Client) int { return cmp.Compare(a.Requests, b.Requests) })
		delete(c.byAddr, client.Addr)
		c.forgotten++
	}
	*client = Client{Addr: addr}
	c.byAddr[addr] = client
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
	clients := make([]Client, 0, censusSize)
	m.mu.Lock()
	for _, c := range m.census.clients {
		clients = append(clients, *c)
	}
	forgotten = m.census.forgotten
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
	m.mu.Unlock()
	status := ClientStatus{
		Addr: c.Addr, Server: m.addr, Requests: c.Requests, Answered: c.Answered, Bytes: c.Bytes,
		Refused: byName[Reason](c.Refused[:]), Last: time.Now().Add(-now.Sub(c.Last)).UTC(),
		AgainSeconds: wait.Seconds(), Allowed: admit.Allowed(m.allow, c.Addr),
	}
	maps.DeleteFunc(status.Refused, func(_ string, n uint64) bool { return n == 0 })
	if c.Lowest > 0 {
		status.Session = new(c.Session)
		status.LowestSeq = c.Lowest
		status.FirstSeq = c.Range.First
		status.LastSeq = max(c.Range.First, c.Range.Next-1)
	}
	return status
}
