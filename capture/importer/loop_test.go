package importer_test

import (
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// packetWith returns size bytes, with little-endian numbers at some offsets.
func packetWith(size int, values map[int]uint32) []byte {
	b := make([]byte, size+4)
	for at, v := range values {
		binary.LittleEndian.PutUint32(b[at:], binary.LittleEndian.Uint32(b[at:])|v)
	}
	return b[:size]
}

// A roundPacket returns a packet of a round, with a template or flag.
type roundPacket func(round, seq, mark uint32) []byte

func cmeWithTotal(total uint32) roundPacket {
	return func(_, seq, mark uint32) []byte {
		return packetWith(27, map[int]uint32{0: seq, 12: 15, 14: 5, 16: mark, 18: 1, 23: total})
	}
}

func b3Marked(round, seq, mark uint32) []byte {
	return packetWith(28, map[int]uint32{2: round, 4: seq, 16: 12, 22: mark})
}

func coinbaseMarked(_, seq, mark uint32) []byte {
	return packetWith(34, map[int]uint32{8: seq, 18: mark, 19: 1, 24: 10})
}

func nyseMarked(_, seq, mark uint32) []byte {
	return packetWith(24, map[int]uint32{0: 24, 2: mark, 3: 1, 4: seq, 16: 8, 18: 35})
}

func eurexMarked(_, seq, mark uint32) []byte {
	return packetWith(40, map[int]uint32{8: seq, 32: 8, 34: mark})
}

func iceMarked(_, seq, mark uint32) []byte {
	return packetWith(19, map[int]uint32{1: 1, 5: seq, 7: 1, 16: mark})
}

func roundsOf(packet roundPacket, rounds uint32, marks ...uint32) (all []dgram) {
	for round := range rounds {
		for i, mark := range marks {
			all = append(all, dgram{t0 + moldcast.Stamp(len(all))*1e6, lineA, packet(round+1, uint32(i+1), mark)})
		}
	}
	return all
}

func framingNamed(t *testing.T, name string) feed.Framing {
	t.Helper()
	f, err := feed.ByName(name)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestTheLoopOfEachVenueIsOneRecording(t *testing.T) {
	for name, loops := range map[string][][]dgram{
		"cme-mdp3": {
			roundsOf(cmeWithTotal(3), 5, 38, 12, 44), roundsOf(cmeWithTotal(3), 5, 27, 29, 41, 12), roundsOf(cmeWithTotal(9), 1, 54),
		},
		"b3-umdf":     {roundsOf(b3Marked, 2000, 30, 71, 1), roundsOf(b3Marked, 2, 12, 1)},
		"coinbase":    {roundsOf(coinbaseMarked, 5, 2)},
		"nyse-pillar": {roundsOf(nyseMarked, 2, 18, 19, 20)},
		"eurex-eobi":  {roundsOf(eurexMarked, 1, 13600, 13001, 13001)},
		"ice-impact":  {roundsOf(iceMarked, 1, 'C', 'D')},
	} {
		for _, all := range loops {
			ar, file := archiveDir(t), captureFile(t, "x.pcap", all...)
			r := mustImport(t, ar, config{Channel: "c", Feed: framingNamed(t, name)}, file)
			wantTakes(t, r, fmt.Sprint("c/20160913@1 1..", len(all)))
			if got := r.Recordings[0].LoopOf; got != name {
				t.Errorf("a loop of %q, want %s", got, name)
			}
			wantDatagrams(t, datagramsOf(t, tempFile(t, "out.pcap", []byte(exportAs(t, ar, "c/20160913", "pcap")))), all)
			for _, other := range []string{name + "/loop", "raw"} {
				if again := mustImport(t, ar, config{Channel: "c", Feed: framingNamed(t, other)}, file); again.Messages != 0 {
					t.Errorf("%s again as %s: %q", name, other, describeTakes(again))
				}
			}
		}
	}
}

func TestAnIncrementalFeedIsNoLoop(t *testing.T) {
	for name, streams := range map[string][][]dgram{
		"cme-mdp3": {
			roundsOf(cmeWithTotal(math.MaxUint32), 2, 54, 55, 56), // the start of a week
			roundsOf(cmeWithTotal(3), 12, 4, 54, 55, 56),          // resets
			roundsOf(cmeWithTotal(3), 12, 27, 27, 27, 32),
			roundsOf(cmeWithTotal(3), 1, 46, 52, 46), // a stray snapshot
		},
		"b3-umdf":     {roundsOf(b3Marked, 1, 1, 12, 12), roundsOf(b3Marked, 2, 1, 12, 3), roundsOf(b3Marked, 3, 1, 11, 12, 12)},
		"nyse-pillar": {roundsOf(nyseMarked, 12, 12, 11)},
	} {
		for i, all := range streams {
			r := mustImport(t, archiveDir(t), config{Feed: framingNamed(t, name)}, captureFile(t, "x.pcap", all...))
			if got := r.Streams[0].Feed; got != name {
				t.Errorf("stream %d of %s is %s", i, name, got)
			}
		}
	}
}

func TestANamedGroupKeepsOnlyUniqueNumbers(t *testing.T) {
	for _, c := range []struct {
		given, want string
		all         []dgram
	}{
		{"eurex-eobi", "eurex-eobi", roundsOf(eurexMarked, 1, 13600, 13602)},
		{"coinbase", "coinbase/loop", roundsOf(coinbaseMarked, 2, 2)},
	} {
		cfg := config{Feed: framingNamed(t, c.given), Filter: []netip.AddrPort{lineA}}
		if got := mustImport(t, archiveDir(t), cfg, captureFile(t, "x.pcap", c.all...)).Streams[0].Feed; got != c.want {
			t.Errorf("%s, want %s", got, c.want)
		}
	}
}
