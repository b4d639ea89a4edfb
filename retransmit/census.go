package retransmit

import (
	"cmp"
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
	*client, c.byAddr[addr] = Client{Addr: addr}, client
	return client
}

// ClientStatus is a Client with its present state.
type ClientStatus struct {
	Client
	Wait    time.Duration // until the rates permit its next request
	Quiet   time.Duration // since its newest request
	Allowed bool          // it is in an allowed network
}

// Clients returns the n clients with the most requests, and the number of
// clients whose counters were dropped. Any goroutine may call it.
func (s *Server) Clients(n int) (list []ClientStatus, forgotten uint64) {
	list = make([]ClientStatus, 0, censusSize)
	s.mu.Lock()
	for _, c := range s.census.clients {
		list = append(list, ClientStatus{Client: *c})
	}
	s.mu.Unlock() // Sorting must not delay answers.
	slices.SortFunc(list, func(a, b ClientStatus) int {
		return cmp.Or(cmp.Compare(b.Requests, a.Requests), a.Addr.Compare(b.Addr))
	})
	list = list[:min(n, len(list))]
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range list {
		c, now := &list[i], s.cfg.Clock.Now()
		c.Wait, c.Quiet = s.admitter.Wait(now, c.Addr), time.Duration(now-c.Last)
		c.Allowed = admit.Allowed(s.cfg.Admit.Allow, c.Addr)
	}
	return list, s.census.forgotten
}
