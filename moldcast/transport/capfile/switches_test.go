package capfile

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
)

const hostTime moldcast.Stamp = 1_700_000_000_123_456_789

// trailerOf returns a trailer without a new FCS. Only Metamako has extensions.
func trailerOf(source moldcast.TimeSource, at moldcast.Stamp, oldFCS uint32, extensions string) []byte {
	b := be.AppendUint32(nil, oldFCS)
	seconds, nanoseconds := uint32(at/1e9), uint64(at%1e9)
	if source == moldcast.FromHPT {
		fraction, _ := bits.Div64(nanoseconds>>24, nanoseconds<<40|(1e9-1), 1e9)
		return cat(b, []byte{3, 7}, be.AppendUint32(nil, seconds), be.AppendUint64(nil, fraction<<8)[2:])
	}
	flags := byte(1)
	if extensions != "" {
		flags = 3
	}
	return cat(b, []byte(extensions), be.AppendUint32(nil, seconds), be.AppendUint32(nil, uint32(nanoseconds)), []byte{flags, 0, 3, 7})
}

func exactOf(d *dissect.Decoder, host moldcast.Stamp, data []byte) moldcast.Stamp {
	var p dissect.Packet
	d.Decode(&dissect.Frame{Data: data, Stamp: host, Link: dissect.LinkEthernet}, &p)
	return p.Exact
}

func TestTrailersAreReadWithAnyClockPaddingAndTunnel(t *testing.T) {
	vxlan := func(b []byte) []byte {
		return ethernet(t, ipUDP(t, collector, cat([]byte("\x08\x00\x00\x00\x00\x00\x07\x00"), b)))
	}
	erspan := func(b []byte) []byte {
		return ethernet(t, ipOf(t, dissect.ProtoGRE, cat([]byte("\x00\x00\x88\xbe"), b)))
	}
	places := map[string]func(frame, trailer []byte) []byte{
		"plain":         func(f, tr []byte) []byte { return cat(f, tr) },
		"inside VXLAN":  func(f, tr []byte) []byte { return vxlan(cat(f, tr)) },
		"outside VXLAN": func(f, tr []byte) []byte { return cat(vxlan(f), tr) },
		"inside ERSPAN": func(f, tr []byte) []byte { return cat(erspan(cat(f, tr)), []byte("FCS.")) },
	}
	clocks := [][2]moldcast.Stamp{{hostTime, hostTime + 37e9}, {hostTime, hostTime - 5*3600e9}, {hostTime, 9e17}, {hostTime, 4000e9}, {0, hostTime}}
	for _, source := range []moldcast.TimeSource{moldcast.FromMetamako, moldcast.FromHPT} {
		for name, place := range places {
			for _, clock := range clocks {
				for _, fcs := range []int{0, 4} {
					random := rand.New(rand.NewPCG(1, 2))
					d := dissect.NewDecoder(dissect.Options{Timestamps: source})
					for i := range 100 {
						size, extensions := 100, ""
						if i > 0 { // If the clock is wrong, only such a frame shows whether there is an FCS.
							size, extensions = random.IntN(30), []string{"", "\x00\x12\x34\x20", "\x00\x12\x34\x20\x12\x34\x56\x01"}[i%3]
						}
						want := clock[1] + moldcast.Stamp(random.IntN(1e9))
						trailer := cat(trailerOf(source, want, random.Uint32(), extensions), be.AppendUint32(nil, random.Uint32())[:fcs])
						data := place(ethernet(t, ipUDP(t, groupA, make([]byte, size))), trailer)
						if got := exactOf(d, clock[0], data); got != want {
							t.Fatalf("%s %s, FCS of %d bytes, frame %d: got %d, want %d", source, name, fcs, i, got, want)
						}
					}
				}
			}
		}
	}
}

func TestFrameWithoutAWholeTrailerHasNoExactTime(t *testing.T) {
	for _, source := range []moldcast.TimeSource{moldcast.FromMetamako, moldcast.FromHPT} {
		trailer := trailerOf(source, hostTime, 1, "")
		var records []record
		for size := range len(trailer) + 1 {
			plain := ethernet(t, ipUDP(t, groupA, trailer[:size]))
			records = append(records, record{hostTime, plain, 0}, record{hostTime, cat(plain, []byte("FCS.")), 0})
			whole := cat(plain, trailer, []byte("FCS."))
			records = append(records, record{hostTime, whole[:len(whole)-1-size], len(whole)})
		}
		for _, key := range []moldcast.TimeSource{source, moldcast.FromHost} {
			r, err := NewReader(bytes.NewReader(pcapEth(records...)), dissect.Options{Timestamps: key})
			if err != nil {
				t.Fatal(err)
			}
			for range records {
				if p, err := r.Next(); err != nil || p.Exact != 0 || r.UnusedTimestamps() != "" {
					t.Fatalf("%s, frame %d: time %d, unused %q, %v", key, p.Frame, p.Exact, r.UnusedTimestamps(), err)
				}
			}
		}
	}
}

func TestShortAristaTimeIsNearestToTheHosts(t *testing.T) {
	const wrap moldcast.Stamp = 26000 << 16 * 1e9
	d := dissect.NewDecoder(dissect.Options{Timestamps: moldcast.FromArista})
	for _, c := range [][2]moldcast.Stamp{{wrap - 2e9, wrap + 35e9 + 5}, {wrap + 1e9, wrap - 7}} {
		header := be.AppendUint32(be.AppendUint16([]byte{0, 1, 0, 0x20}, uint16(c[1]/1e9)), uint32(c[1]%1e9))
		data := ethernetOf(0xd28b, cat(header, []byte{8, 0}, ipUDP(t, groupA, nil)))
		if got := exactOf(d, c[0], data); got != c[1] {
			t.Errorf("got %d, want %d", got, c[1])
		}
	}
}

func TestTrailerIsReadWithoutAllocation(t *testing.T) {
	d := dissect.NewDecoder(dissect.Options{Timestamps: moldcast.FromMetamako})
	f := &dissect.Frame{Data: cat(ethernet(t, ipUDP(t, groupA, nil)), trailerOf(moldcast.FromMetamako, hostTime, 1, "")), Link: dissect.LinkEthernet}
	var p dissect.Packet
	if n := testing.AllocsPerRun(100, func() { d.Decode(f, &p) }); n != 0 || p.Exact != hostTime {
		t.Errorf("%v allocations, time %d", n, p.Exact)
	}
}

// A hash covers one line for each frame, with the time in nanoseconds that tshark 4.0 shows in the field
// metamako.time, exablaze.timestamp or avsp. It cannot read four of Arista's frames, which were read by hand.
func TestCorpusTimesOfSwitchesAgreeWithTshark(t *testing.T) {
	for _, c := range []struct {
		source     moldcast.TimeSource
		file, hash string
	}{
		{moldcast.FromMetamako, "metamako_trailer.pcap", "dbce2180915d8f05"},
		{moldcast.FromHPT, "fusion_hpt_example.pcap", "dca29a89de28a9af"},
		{moldcast.FromArista, "arista_ether.pcap", "d0e95db703daf2ff"},
	} {
		r, err := NewReader(bytes.NewReader(corpusFile(t, "../switches/"+c.file)), dissect.Options{Timestamps: c.source})
		if err != nil {
			t.Fatal(err)
		}
		var times []byte
		withoutKey := dissect.NewDecoder(dissect.Options{})
		for r.nextFrame() == nil {
			var p dissect.Packet
			withoutKey.Decode(&r.frame, &p)
			r.Decode(&r.frame, &p)
			if p.Src.Addr().IsValid() == (p.Exact == 0) && c.source != moldcast.FromArista {
				t.Errorf("%s: frame %d has the time %s", c.file, p.Frame, p.Exact.Time().Format(time.RFC3339Nano))
			}
			if p.Exact == 0 { // The decoder skips ARP, and does not know its length. So its trailer is put behind a datagram.
				trailer := r.frame.Data[dissect.EtherSize+28:]
				r.frame.Data = cat(ethernet(t, ipUDP(t, groupA, make([]byte, 32))), trailer)
				r.Decode(&r.frame, &p)
			}
			times = fmt.Appendln(times, int64(p.Exact))
		}
		if hash := fmt.Sprintf("%.8x", sha256.Sum256(times)); hash != c.hash {
			t.Errorf("%s: the hash is %s, of\n%s", c.file, hash, times)
		}
		if withoutKey.UnusedTimestamps() != c.source || r.UnusedTimestamps() != "" {
			t.Errorf("%s: unused are %q without the key, and %q with it", c.file, withoutKey.UnusedTimestamps(), r.UnusedTimestamps())
		}
	}
}
