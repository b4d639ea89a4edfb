package retransmit

import (
	"net/netip"
	"slices"
	"sync"
)

// Places limits the connections of a TCP server, and gives each host a fair share of them.
//
// While places are free, any host may take them, so a single peer or proxy can use the whole server. When all are taken, a
// new connection displaces the newest one of the host that has the most, if that makes their shares more equal. So each of
// n hosts can always get about 1/n of the places. It is safe for concurrent use.
type Places struct {
	mu     sync.Mutex
	free   int
	byHost map[netip.Addr][]*place // oldest first
}

type place struct {
	host     netip.Addr
	displace func()
}

// NewPlaces returns limit free places.
func NewPlaces(limit int) *Places {
	return &Places{free: limit, byHost: map[netip.Addr][]*place{}}
}

// A Claim is the request of one connection for a place.
type Claim struct {
	Host netip.Addr

	// IsStranger is set for a host outside the allowed networks. It gets only a free place.
	IsStranger bool

	// Displace must end the connection, because another host has got its place. It must neither wait nor call Places.
	Displace func()
}

// Take returns false if there is no place for the connection. Otherwise the caller must call release when the connection
// has ended. Further calls of release do nothing.
func (p *Places) Take(c Claim) (release func(), ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.free == 0 && !c.IsStranger {
		p.makeRoom(c.Host)
	}
	if p.free == 0 {
		return nil, false
	}
	taken := &place{c.Host, c.Displace}
	p.free--
	p.byHost[c.Host] = append(p.byHost[c.Host], taken)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.remove(taken)
	}, true
}

// makeRoom frees a place of the host that has the most, unless that host would then have fewer than the claimant.
func (p *Places) makeRoom(claimant netip.Addr) {
	var most []*place
	for _, held := range p.byHost {
		if len(held) > len(most) {
			most = held
		}
	}
	if len(most)-1 < len(p.byHost[claimant])+1 {
		return
	}
	newest := most[len(most)-1]
	p.remove(newest)
	newest.displace()
}

// remove frees a place, unless it is free already.
func (p *Places) remove(taken *place) {
	held := p.byHost[taken.host]
	i := slices.Index(held, taken)
	if i < 0 {
		return
	}
	p.free++
	if len(held) == 1 {
		delete(p.byHost, taken.host)
	} else {
		p.byHost[taken.host] = slices.Delete(held, i, i+1)
	}
}
