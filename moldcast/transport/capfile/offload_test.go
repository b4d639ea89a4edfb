package capfile

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/transport/internal/inetsum"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// judgeAll returns the faults of all streams by frame, and the first flow.
func judgeAll(all []dissect.Packet) (map[int64]dissect.Fault, *Flow) {
	s, faults := surveyOf(all, SurveyOptions{}), map[int64]dissect.Fault{}
	for _, p := range all {
		if stream, fault := s.Judge(&p); stream != nil && fault != dissect.Whole {
			faults[p.Frame] = fault
		}
	}
	return faults, s.Flows()[0]
}

func TestMergedDatagramsAreSplitButGarbageIsNot(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		proto := rapid.SampledFrom([]feed.Framing{feed.MoldUDP64{}, feed.IEX{}}).Draw(rt, "protocol")
		var parts [][]byte
		seq := uint64(1)
		for range rapid.IntRange(2, 8).Draw(rt, "parts") {
			msgs := rapid.SliceOfN(rapid.StringN(0, 9, -1), 0, 3).Draw(rt, "messages")
			parts = append(parts, map[feed.Framing][]byte{feed.MoldUDP64{}: mold("S", seq, msgs...), feed.IEX{}: iex(7, seq, msgs...)}[proto])
			seq += uint64(len(msgs))
		}
		if proto == (feed.MoldUDP64{}) && rapid.Bool().Draw(rt, "new session") {
			end := mold("S", seq)
			be.PutUint16(end[18:], moldcast.EndCount)
			parts = append(parts, end, mold("T", 1), mold("T", 1, "one"))
		}
		merged, scratch := cat(parts...), new(feed.Packet)
		if got := Split(proto, merged, scratch); !slices.EqualFunc(got, parts, bytes.Equal) {
			rt.Fatalf("parts %x, want %x", got, parts)
		}
		if f := surveyOf([]dissect.Packet{whole(groupA, merged)}, SurveyOptions{}).Flow(groupA); f.Feed != proto || f.Merged != 1 {
			rt.Fatalf("%+v", f)
		}
		fill := rapid.SampledFrom([]byte{0, 0xff, 'x'}).Draw(rt, "fill")
		for _, garbage := range [][]byte{
			bytes.Repeat([]byte{fill}, rapid.IntRange(1, 60).Draw(rt, "size")), bytes.Repeat([]byte{fill}, 20),
			append(bytes.Repeat([]byte{fill}, 18), 0, 0), parts[0][:len(parts[0])-1],
		} {
			if Split(proto, cat(merged, garbage), scratch) != nil || Split(proto, cat(parts[0], garbage), scratch) != nil {
				rt.Fatalf("garbage %x is accepted", garbage)
			}
		}
	})
}

func FuzzSplit(f *testing.F) {
	f.Add(cat(mold("S", 1, "one", ""), mold("S", 3), mold("T", 1, "two")))
	f.Add(cat(iex(1, 1, "one"), iex(1, 2), iex(1, 2, "two")))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, proto := range feed.All {
			if parts := Split(proto, b, new(feed.Packet)); parts != nil && (len(parts) < 2 || !bytes.Equal(cat(parts...), b)) {
				t.Fatalf("%v splits %x into %x", proto, b, parts)
			}
		}
	})
}

// checksumFile has one datagram for each letter: r has a right checksum, w a wrong one,
// z zero and p the partial sum of offload. R, W and P are merged.
func checksumFile(t *testing.T, letters string) []dissect.Packet {
	var rs []record
	for i, c := range letters {
		payload := mold("S", uint64(2*i+1), "one")
		if c < 'a' {
			payload = cat(payload, mold("S", uint64(2*i+2), "two"))
		}
		ip := ipUDP(t, groupA, payload)
		switch c {
		case 'w', 'W':
			ip[len(ip)-1]++
		case 'z':
			clear(ip[26:28])
		case 'p', 'P':
			be.PutUint16(ip[26:], inetsum.Fold(sumSlow(ip[12:20], uint64(dissect.ProtoUDP+len(ip)-dissect.IPv4Size))))
		}
		rs = append(rs, record{stamp: noon, data: ethernet(t, ip)})
	}
	all, err := readAll(t, bytes.NewReader(pcapEth(rs...)))
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestWrongChecksumsAreFaultsOnlyNextToRightOnes(t *testing.T) {
	for letters, want := range map[string][]int64{
		"rrrw": {4}, "rwwwww": {2, 3, 4, 5, 6}, "wwwwwr": {1, 2, 3, 4, 5}, "rzpw": {4},
		"w": nil, "wwwww": nil, "zzzw": nil, "pppw": nil, "rpppz": nil,
		"rrWWP": nil, "WWr": nil, "rRW": {3}, "rwW": {2},
	} {
		faults, flow := judgeAll(checksumFile(t, letters))
		sums := flow.Checksums
		if !slices.Equal(slices.Sorted(maps.Keys(faults)), want) || flow.Feed != (feed.MoldUDP64{}) ||
			sums.Wrong != int64(len(want)) || sums.Right+sums.Wrong+sums.NotComputed != int64(len(letters)) {
			t.Errorf("%s: faults %v, %+v, %q; want faults at %v", letters, faults, sums, flow.Why, want)
		}
	}
}

func TestChecksumsOfOtherFilesAndFlowsOrByChanceProveNothing(t *testing.T) {
	right, wrong := checksumFile(t, "r"), checksumFile(t, "w")
	otherFile, otherFlow := wrong[0], wrong[0]
	otherFile.File, otherFlow.Dst = 1, groupB
	for name, all := range map[string][]dissect.Packet{
		"file":   {right[0], otherFile},
		"flow":   append(slices.Repeat(right, 20), otherFlow),
		"chance": append(slices.Repeat(wrong, 3*chanceShare), right[0]),
	} {
		s := surveyOf(all, SurveyOptions{})
		for _, p := range all {
			if stream, fault := s.Judge(&p); stream == nil || fault != dissect.Whole {
				t.Fatalf("%s: stream %v, %v", name, stream, fault)
			}
		}
	}
}

func TestOffloadedIPChecksumsDoNotHideWrongUDPChecksums(t *testing.T) {
	all := checksumFile(t, "rrwr")
	for i := range all {
		all[i].Fault = dissect.BadIPSum
	}
	if faults, _ := judgeAll(all); len(faults) != 1 || faults[3] != dissect.BadUDPSum {
		t.Errorf("faults %v", faults)
	}
}

func TestMergedDatagramsOfASpecAreSplit(t *testing.T) {
	const sent = "\x00\x00\x01\x65\x5b\xed\x42\x8e"
	ice, _ := feed.ByName("ice-impact")
	want := [][]byte{
		[]byte("\x05\x0b\x00\x00\x00\x07\x00\x02" + sent + "E\x00\x01aT\x00\x00"),
		[]byte("\x05\x0b\x00\x00\x00\x09\x00\x01" + sent + "E\x00\x04abcd"),
		[]byte("\x05\x0b\x00\x00\x00\x0a\x00\x00" + sent),
	}
	merged := cat(want...)
	if got := Split(ice, merged, new(feed.Packet)); !slices.EqualFunc(got, want, bytes.Equal) {
		t.Errorf("got %x", got)
	}
	if got := Split(ice, merged[:len(merged)-1], new(feed.Packet)); got != nil {
		t.Errorf("a cut datagram gives %x", got)
	}
}
