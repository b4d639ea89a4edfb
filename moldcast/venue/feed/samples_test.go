package feed_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"github.com/google/gopacket/pcapgo"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
)

// A sample is a file of real packets.
type sample struct {
	name      string
	feed      string // the name of its framing; empty if only raw can record it
	holds     string // what an independent decoder has read
	datagrams [][]byte
}

// samples returns the files that the README of the sample packets lists.
func samples(t *testing.T) (all []sample) {
	dir := filepath.Join(envtest.Corpus(t), "..", "feeds")
	readme, err := os.ReadFile(filepath.Join(dir, "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	feeds := map[string]string{
		"iextp": "iex-tp", "memx": "memx", "cboe": "cboe-pitch", "nyse": "nyse-pillar", "cme": "cme-mdp3", "cta": "cta",
		"asx": "moldudp64", "utp": "moldudp64",
		"b3": "b3-umdf", "eurex": "eurex-eobi", "ice": "ice-impact", "miax": "miax-mach", "opra": "opra",
	}
	for _, spec := range regexp.MustCompile(`(?m)^\| (\S+\.pcap) \|.*\| (.*) \|$`).FindAllStringSubmatch(string(readme), -1) {
		s := sample{spec[1], feeds[path.Dir(spec[1])], spec[2], payloads(t, filepath.Join(dir, spec[1]))}
		if strings.HasPrefix(s.holds, "not memx: a MoldUDP64 packet") {
			s.feed, s.holds = "moldudp64", "data, session 000010059B, unit -, first 29632, count 1"
		}
		all = append(all, s)
	}
	if files, _ := filepath.Glob(filepath.Join(dir, "*", "*.pcap")); len(all) == 0 || len(all) != len(files) {
		t.Fatalf("the README lists %d of %d files", len(all), len(files))
	}
	return all
}

// payloads returns the UDP payloads in a pcap file.
func payloads(t *testing.T, name string) (all [][]byte) {
	file, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	r, err := pcapgo.NewReader(bytes.NewReader(file))
	for err == nil {
		var frame []byte
		if frame, _, err = r.ReadPacketData(); err == nil {
			if udp := gopacket.NewPacket(frame, r.LinkType(), gopacket.Default).Layer(layers.LayerTypeUDP); udp != nil {
				all = append(all, udp.LayerPayload())
			}
		}
	}
	if err != io.EOF || len(all) == 0 {
		t.Fatalf("%s: %d datagrams, then %v", name, len(all), err)
	}
	return all
}

// facts are the fields of a packet that the README states.
type facts struct {
	kind        moldcast.Kind
	session     string
	unit        uint32
	first       moldcast.Seq
	count       int
	reset, last bool
}

func factsOf(p *feed.Packet) facts {
	return facts{p.Kind, strings.TrimRight(string(p.Session[:]), " \x00"), p.Unit, p.First, p.Msgs.Len(), p.Reset, p.Last}
}

var statement = regexp.MustCompile(`(\w+), session (\S+), unit (?:\d+/)?(\S+), first (\d+), count (\d+)`)

// stated converts the fields of a statement, which are those of the wire, to the terms of feed.Packet.
func stated(name string, fields []string) facts {
	number := func(i int) uint64 {
		n, _ := strconv.ParseUint(fields[i], 10, 64) // A field that the feed lacks is 0.
		return n
	}
	f := facts{session: strings.Trim(fields[2], "-"), unit: uint32(number(3)), first: moldcast.Seq(number(4)), count: int(number(5))}
	switch fields[1] {
	case "heartbeat", "start":
		f.kind, f.count, f.reset = moldcast.Heartbeat, 0, fields[1] == "start"
		if slices.Contains([]string{"memx", "cta", "miax-mach", "opra"}, name) {
			f.first++
		}
	case "unsequenced", "refresh":
		f.kind, f.first, f.count = moldcast.Unsequenced, 0, 0
	default:
		f.reset, f.last = fields[1] == "reset", fields[1] == "end"
	}
	switch name {
	case "iex-tp":
		f.session = fmt.Sprintf("%08x", number(2))
	case "memx":
		f.session = strings.TrimRight(string(binary.BigEndian.AppendUint64(nil, number(2))), " \x00")
	case "cme-mdp3":
		f.count = 1
	case "eurex-eobi": // Its heartbeat is a message, and the README takes the product for the unit.
		f = facts{first: f.first, count: 1}
	case "opra":
		f.session = ""
	case "b3-umdf":
		if f.kind == moldcast.Heartbeat { // The README states the header. The NextSeqNo of the sample is 1.
			f.first = 1
		}
		if f.reset { // It has no number. The next sequence version begins the new session.
			f = facts{kind: moldcast.Unsequenced, session: f.session, unit: f.unit}
		}
	}
	return f
}

func TestCorpusSamplesHaveTheStatedFields(t *testing.T) {
	for _, s := range samples(t) {
		statements := statement.FindAllStringSubmatch(s.holds, -1)
		if s.feed == "" || s.name == iexRun {
			continue
		}
		if len(statements) != len(s.datagrams) {
			t.Fatalf("%s: %d statements for %d datagrams", s.name, len(statements), len(s.datagrams))
		}
		for i, d := range s.datagrams {
			if got, want := factsOf(parse(t, s.feed, d)), stated(s.feed, statements[i]); got != want {
				t.Errorf("%s: got %+v, want %+v", s.name, got, want)
			}
		}
	}
}

const iexRun = "iextp/run-tops16.pcap"

func TestCorpusRunOfIEXHasConsecutiveNumbersAndOffsets(t *testing.T) {
	next, offset, heartbeats := moldcast.Seq(1), uint64(0), 0
	for _, d := range payloads(t, filepath.Join(envtest.Corpus(t), "..", "feeds", iexRun)) {
		p := parse(t, "iex-tp", d)
		if p.Kind == moldcast.Heartbeat {
			heartbeats++
		}
		if p.First != next || p.Kind == moldcast.Data && p.Header.Offset != offset {
			t.Fatalf("got %d at the offset %d, want %d at %d", p.First, p.Header.Offset, next, offset)
		}
		next, offset = p.Range().Next, offset+uint64(len(p.Msgs.Framed()))
	}
	if next != 1102 || heartbeats != 20 {
		t.Errorf("the run ends at %d and has %d heartbeats, want 1102 and 20", next, heartbeats)
	}
}

func TestCorpusSamplesAreWrittenAgainByteForByte(t *testing.T) {
	for _, s := range samples(t) {
		for _, d := range s.datagrams {
			wantWrittenAgain(t, "raw", d)
			if s.feed != "" {
				wantWrittenAgain(t, s.feed, d)
			}
		}
	}
}

func TestCorpusSamplesOfOtherFeedsAreRefused(t *testing.T) {
	for _, s := range samples(t) {
		for _, d := range s.datagrams {
			for _, f := range append(slices.Clone(feed.Detectable), feed.Raw{}) {
				name := f.Properties().Name
				// MEMX's data packets are MoldUDP64 packets, bit for bit.
				want := name == s.feed || name == "raw" || name == "moldudp64" && s.feed == "memx" && d[0] == 2
				if err := f.Parse(d, new(feed.Packet)); (err == nil) != want {
					t.Errorf("%s as %s: the error is %v", s.name, name, err)
				}
			}
		}
	}
}
