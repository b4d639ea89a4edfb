package retransmit

import (
	"maps"
	"net/netip"
	"testing"
)

func TestAHostMayUseAllPlacesUntilOthersNeedTheirShare(t *testing.T) {
	places := NewPlaces(12)
	held := map[byte]int{}
	var releases []func()
	connect := func(host byte, count int, isStranger bool) {
		for range count {
			claim := Claim{Host: netip.AddrFrom4([4]byte{10, 0, 0, host}), IsStranger: isStranger, Displace: func() { held[host]-- }}
			if release, ok := places.Take(claim); ok {
				held[host]++
				releases = append(releases, release)
			}
		}
	}
	for _, step := range []struct {
		host       byte
		count      int
		isStranger bool
		want       map[byte]int
	}{
		{1, 20, false, map[byte]int{1: 12}},
		{9, 20, true, map[byte]int{1: 12}},
		{2, 1, false, map[byte]int{1: 11, 2: 1}},
		{1, 20, false, map[byte]int{1: 11, 2: 1}},
		{2, 20, false, map[byte]int{1: 6, 2: 6}},
		{3, 20, false, map[byte]int{1: 4, 2: 4, 3: 4}},
	} {
		connect(step.host, step.count, step.isStranger)
		if !maps.Equal(held, step.want) {
			t.Fatalf("after host %d: %v, want %v", step.host, held, step.want)
		}
	}
	for _, release := range releases { // The displaced connections call it too.
		release()
	}
	if places.free != 12 || len(places.byHost) != 0 {
		t.Errorf("%d places are free, and %d hosts are listed", places.free, len(places.byHost))
	}
}
