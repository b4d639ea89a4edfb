package importer_test

import (
	"encoding/binary"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// snapped returns a capture file in which the frames to one destination have at most snap bytes.
func snapped(t *testing.T, all []dgram, to netip.AddrPort, snap int) string {
	path := captureFile(t, "whole.pcap", all...)
	whole := must(os.ReadFile(path))
	out := slices.Clone(whole[:24])
	for _, p := range readPackets(t, path) {
		record := whole[p.Pos:]
		size := binary.LittleEndian.Uint32(record[atCaptured:])
		if p.Dst == to {
			size = min(size, uint32(snap))
		}
		binary.LittleEndian.PutUint32(record[atCaptured:], size)
		out = append(out, record[:16+size]...)
	}
	return tempFile(t, "snapped.pcap", out)
}

func TestACutGroupIsAFaultOnAnyPort(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	const withAddress, withHeaders = 34, 42 // bytes of a frame
	feeds := slices.Sorted(maps.Keys(packetMakers))
	for seed := range uint64(envtest.Size(3000, 100)) {
		random := envtest.Rand(seed, 31)
		name := feeds[random.IntN(len(feeds))]
		port := []int{123, 319, 1900, 5353, random.IntN(1024), 10000 + random.IntN(50000)}[random.IntN(6)]
		group := netip.AddrPortFrom(lineB.Addr(), uint16(port))
		var whole, cut []dgram
		for q := range uint32(1) << random.IntN(8) {
			whole = append(whole, packetMakers[name](lineA, time.Duration(q), q+1))
			cut = append(cut, packetMakers[name](group, time.Duration(q), q+1))
		}
		snap := withAddress + random.IntN(withHeaders-withAddress+len(cut[0].data))
		files := [][]string{
			{snapped(t, byTime(whole, cut), group, snap)},
			{snapped(t, cut, group, snap), captureFile(t, "a.pcap", whole...)},
		}[random.IntN(2)]
		cfg := config{DryRun: true, Feed: []feed.Framing{nil, feedNamed(name), feed.Raw{}}[random.IntN(3)]}
		if faults := faultsOf(tryImport(t, "", cfg, files...)); !strings.Contains(faults, group.Addr().String()) {
			t.Fatalf("seed %d: %s on %v, cut at %d: the faults are %q", seed, name, group, snap, faults)
		}
	}
}

func TestACutLineOfTheConfigurationIsAFault(t *testing.T) {
	cfg := config{DryRun: true, Named: map[netip.AddrPort]importer.NamedChannel{client: {Name: "c"}}}
	importFaulty(t, "", cfg, snapped(t, []dgram{dataTo(lineA, 1, 1, 1), dataTo(client, 2, 1, 1)}, client, 50))
}
