package mcast

import (
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/net/bpf"

	"github.com/moldtape/moldtape/moldcast/support/envtest"
)

// The exact filter accepts only its groups. A coarse one has fewer spans, and still accepts each group.
func TestFilterAcceptsItsGroups(t *testing.T) {
	random := envtest.Rand(8, 2)
	for round := range 200 {
		addresses := 1 + random.Uint32N(300)
		pick := func() destination { return destination{239<<24 | random.Uint32N(addresses), random.Uint32N(3)} }
		groups := make([]destination, 1+random.IntN(256))
		for i := range groups {
			groups[i] = pick()
		}
		limit, isExact := len(groups), round%2 == 0
		if !isExact {
			limit = 1 + random.IntN(len(groups))
		}
		spans := spansOf(groups, limit)
		if len(spans) > limit {
			t.Fatalf("%d spans, want at most %d", len(spans), limit)
		}
		filter := must[*bpf.VM](t)(bpf.NewVM(append(loadDestination(0), acceptOnly(spans)...)))
		for range 300 {
			to := pick()
			header := newFrameHeader(nil, loopback, netip.AddrPortFrom(packedAddr(to.addr).addr(), uint16(to.port)), 0)
			isKept, isWanted := must[int](t)(filter.Run(header[etherHeader:])) > 0, slices.Contains(groups, to)
			if isKept != isWanted && (isWanted || isExact) {
				t.Fatalf("%v of %v: kept is %v", to, spans, isKept)
			}
		}
	}
}
