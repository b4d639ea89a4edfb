package e2e

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"github.com/google/gopacket/pcapgo"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/dissect"
	"github.com/moldtape/moldtape/moldcast/transport/mcast/taptest"
	"github.com/moldtape/moldtape/store"
)

// dump writes feeds.pcap. Unlike an export, it has a sender for each group: 10.9.X.Y sends to A.B.X.Y.
func (p *plant) dump() string {
	var file bytes.Buffer
	w := pcapgo.NewWriter(&file)
	mustSucceed(p.t, w.WriteFileHeader(1<<16, layers.LinkTypeEthernet))
	slices.SortStableFunc(p.packets, func(a, b plantPacket) int { return a.at.Compare(b.at) })
	for _, x := range p.packets {
		group := netip.MustParseAddrPort(x.group)
		ip := group.Addr().As4()
		frame := taptest.UDPFrame(netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 9, ip[2], ip[3]}), 4000), group, x.payload)
		mustSucceed(p.t, w.WritePacket(gopacket.CaptureInfo{Timestamp: x.at, CaptureLength: len(frame), Length: len(frame)}, frame))
	}
	name := filepath.Join(p.dir, "feeds.pcap")
	writeFile(p.t, name, file.Bytes())
	return name
}

// distinctFeed returns 50 messages in 20 packets. All channels of a feed have the same session and the same numbers.
func distinctFeed(feed string, channel int) (packets []string) {
	if feed != "moldudp64" {
		v := newVenue(feed, 1)
		v.clock = uint64(channel) * 1000
		return bytesOf(v.burst(20))
	}
	own := func(b []byte, q moldcast.Seq) []byte { return Message(b, q+moldcast.Seq(channel)*1000) }
	for i := range moldcast.Seq(20) {
		packets = append(packets, string(PacketOf(own, 1+i*5/2, 1+(i+1)*5/2)))
	}
	return packets
}

// recordGenerated runs the two commands, sends the files again from their own senders, and returns the configuration.
// The node must store so many messages.
func recordGenerated(t *testing.T, messages int, files ...string) (yaml string, recordings []store.Info) {
	m, p := taptest.NewMirror(t), newPlant(t)
	envtest.IP(t, "address add 10.250.0.1/24 dev tap")
	envtest.IP(t, "route add default dev tap")
	yaml = Run(t, p.dir, 0, append([]string{"config", "generate"}, files...)...)
	p.file("node.yaml", "%s", yaml)
	node := Start(t, p.dir, "capture", "--config", "node.yaml", "--http", "127.0.0.1:0", "--gap-timeout", "1h", "--set", "heartbeat_interval=1m")
	http := node.Event("ready")["http"].(string)
	await := func(counter string, want int) {
		envtest.Eventually(t, fmt.Sprint(want, " ", counter), func() bool {
			_, status := MustGet(t, http, "/status?all")
			sum := 0
			for _, c := range status["channels"].([]any) {
				sum += Number(t, c.(map[string]any), counter)
			}
			return sum == want
		})
	}
	sent, unawaited := 0, map[netip.AddrPort]int{}
	for _, file := range files {
		r := must(capfile.NewReader(bytes.NewReader(must(os.ReadFile(file))), dissect.Options{}))
		defer r.Close()
		for packet := new(dissect.Packet); r.Read(packet) == nil; {
			if !strings.Contains(yaml, "- "+packet.Dst.String()) {
				continue
			}
			frame, ip := taptest.UDPFrame(packet.Src, packet.Dst, packet.Payload), packet.Dst.Addr().As4()
			copy(frame, []byte{1, 0, 0x5e, ip[1] & 0x7f, ip[2], ip[3]})
			m.Send(frame)
			sent++
			unawaited[packet.Dst]++
			if unawaited[packet.Dst] == 200 { // UDP has no other flow control.
				await("packets", sent)
				clear(unawaited)
			}
		}
	}
	await("packets", sent)
	await("messages", messages)
	node.Signal(syscall.SIGTERM)
	node.Exit(0)
	recordings = Decoded[[]store.Info](t, Run(t, p.dir, 0, "sessions", "--json"))
	portable := regexp.MustCompile(`^[a-z][a-z0-9-]{1,19}(\.\d+)?$`)
	for _, r := range recordings {
		if !r.Verdict.Sound() || !portable.MatchString(r.Channel) {
			t.Errorf("%v is %s, or has a bad name", r.Ref(), r.Verdict)
		}
	}
	return yaml, recordings
}

// Each line lacks a packet, so only the right pairs give all messages.
func TestAGeneratedFileRecords200ChannelsOfFiveVenues(t *testing.T) {
	envtest.LongOnly(t)
	if !envtest.InNamespace(t) {
		return
	}
	p := newPlant(t)
	for i := range 200 {
		packets := distinctFeed(servedVenues[i%5].feed, i)
		p.add(slices.Delete(slices.Clone(packets), 5, 6), fmt.Sprintf("239.255.1.%d:%d", i+1, 20000+i))
		p.add(slices.Delete(packets, 9, 10), fmt.Sprintf("239.255.2.%d:21000", 200-i))
	}
	const messages = 160*50 + 40*20 // CME numbers its packets.
	yaml, recordings := recordGenerated(t, messages, p.dump())
	if len(recordings) != 200 || strings.Count(yaml, " # sent by 10.9.") != 400 {
		t.Errorf("%d recordings of\n%s", len(recordings), yaml)
	}
}

func TestAGeneratedFileRecordsTheRealLinesAAndB(t *testing.T) {
	envtest.LongOnly(t)
	files := must(filepath.Glob(envtest.Corpus(t) + "/../feeds/real/*-ab.pcap.zst"))
	if !envtest.InNamespace(t) {
		return
	}
	yaml, recordings := recordGenerated(t, 18_380+5_000+15_580, files...)
	if len(recordings) != 3 || strings.Count(yaml, " # sent by ") != 6 {
		t.Errorf("%d recordings of\n%s", len(recordings), yaml)
	}
}

func TestAGeneratedFileNamesWhatItFindsAndWhatItCannotKnow(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	p.add(distinctFeed("moldudp64", 1), "239.255.2.1:2000", "239.255.1.1:2000", "10.0.0.7:40000")
	p.add(distinctFeed("moldudp64", 2), "239.255.1.1:2001")
	p.add(distinctFeed("moldudp64", 3), "239.254.1.1:2001")
	p.add(distinctFeed("cboe-pitch", 4), "239.255.1.4:2000")
	p.add(cmeLoop(52, 30), "239.255.1.5:2000")
	p.add(slices.Repeat([]string{"no known feed"}, 20), "239.255.1.6:2000")
	p.add(distinctFeed("iex-tp", 7), "239.255.1.7:2000", "239.255.1.8:2000", "239.255.1.9:2000")
	idle := moldcast.AppendHeader(nil, must(moldcast.ParseSession("IDLE")), 1, 0)
	p.add(slices.Repeat([]string{string(idle)}, 12), "239.255.3.1:2000", "239.255.3.2:2000")
	for i := range 17 {
		p.add(distinctFeed("nyse-pillar", 8), fmt.Sprintf("239.255.4.%d:2000", i))
	}
	yaml := Run(t, p.dir, 0, "config", "generate", p.dump(), "--interface", "lo", "--archive", "my: tape")
	for _, want := range []string{
		`archive: "my: tape"`, `defaults: {interface: "lo"}`,
		`name: mold-1-1-2000 <<: *moldudp64 lines: - 239.255.1.1:2000 # sent by 10.9.1.1 - 239.255.2.1:2000 # sent by 10.9.2.1 # request_server: ["10.9.0.7:PORT"]`,
		"name: mold-239-255-1-1-2001", "name: mold-239-254-1-1-2001",
		`name: cboe-1-4 <<: *cboe-pitch units: 17 lines: - 239.255.1.4:2000 # sent by 10.9.1.4 # request_server: ["HOST:PORT,answers=GROUP:PORT,login=FILE"]`,
		"name: cme-loop-1-5 <<: *cme-mdp3 feed: cme-mdp3/loop", "# 239.255.1.6:2000,source=10.9.1.6 (datagrams: 20)",
		"- 239.255.1.9:2000 # sent by 10.9.1.9 # These groups had the same messages",
		"name: mold-3-1", "whether 239.255.3.1:2000 is another line", "name: nyse-4-16",
	} {
		if !strings.Contains(strings.Join(strings.Fields(yaml), " "), want) {
			t.Errorf("want %s in\n%s", want, yaml)
		}
	}
	filled := regexp.MustCompile(`(?m)^( *)# (\w+: )`).ReplaceAllString(yaml, "$1$2")
	filled = strings.NewReplacer("HOST", "10.1.1.1", "GROUP", "239.9.9.9", "PORT", "9").Replace(filled)
	for _, text := range []string{yaml, filled} {
		p.file("node.yaml", "%s", text)
		Run(t, p.dir, 0, "config", "check", "node.yaml")
	}
	Run(t, p.dir, 1, "config", "generate", "feeds.pcap", "--filter", "239.255.1.6:2000")
	Run(t, p.dir, 2, "config", "generate", "node.yaml")
}

// An export has an invented sender, with which a node would receive nothing.
func TestAGeneratedFileKeepsADescribedFeedAndNoInventedSender(t *testing.T) {
	t.Parallel()
	p := newPlant(t)
	p.add(distinctFeed("acme", 1), "239.255.1.1:2000")
	p.write("export.pcap")
	yaml := Run(t, p.dir, 0, append([]string{"config", "generate", "export.pcap", "--feed", "acme"}, withAcme(t)...)...)
	if !strings.Contains(yaml, "- 239.255.1.1:2000\n") {
		t.Error(yaml)
	}
	p.file("node.yaml", "%s", yaml)
	Run(t, p.dir, 0, "import", "export.pcap", "--config", "node.yaml", "--strict")
}
