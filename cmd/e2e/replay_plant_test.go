package e2e

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
)

// A plant has the packets of several feeds, which begin at 10:00:00 UTC and are 10 ms apart.
type plant struct {
	t       *testing.T
	dir     string
	packets []plantPacket
}

type plantPacket struct {
	at      time.Time
	group   string
	payload []byte
}

var plantStart = time.Date(2026, 3, 10, 10, 0, 0, 0, time.UTC)

func newPlant(t *testing.T) *plant { return &plant{t: t, dir: t.TempDir()} }

// newGroup returns a group with a port that no other test uses.
func newGroup(t *testing.T, host int) string {
	return fmt.Sprintf("239.255.87.%d:%s", host, envtest.ReservePort(t))
}

// add sends a feed to some groups. The feeds that are added later lag by a microsecond.
func (p *plant) add(feed []string, groups ...string) {
	for _, group := range groups {
		lag := time.Duration(len(p.packets)) * time.Microsecond
		for i, payload := range feed {
			p.packets = append(p.packets, plantPacket{plantStart.Add(time.Duration(i)*10*time.Millisecond + lag), group, []byte(payload)})
		}
	}
}

// write writes a pcap file with the packets that were added since the last one.
func (p *plant) write(name string) {
	var file bytes.Buffer
	w, err := capfile.NewWriter(&file, capfile.Pcap)
	mustSucceed(p.t, err)
	slices.SortStableFunc(p.packets, func(a, b plantPacket) int { return a.at.Compare(b.at) })
	for _, x := range p.packets {
		mustSucceed(p.t, w.Write(moldcast.StampOf(x.at), netip.MustParseAddrPort(x.group), x.payload))
	}
	mustSucceed(p.t, w.Flush())
	writeFile(p.t, filepath.Join(p.dir, name), file.Bytes())
	p.packets = nil
}

// store imports one feed as a channel of the archive.
func (p *plant) store(channel, framing string, feed []string, groups ...string) {
	p.add(feed, groups...)
	p.write("feed.pcap")
	Run(p.t, p.dir, 0, "import", "feed.pcap", "--channel", channel, "--feed", framing)
}

func (p *plant) file(name, format string, args ...any) {
	writeFile(p.t, filepath.Join(p.dir, name), fmt.Appendf(nil, format, args...))
}

// orderFlow returns a generated day of a venue with real orders.
func orderFlow(venue string) (feed []string) {
	for _, d := range flowtest.Encode(flowtest.Venues[venue](), generatedFlow()[:200]) {
		feed = append(feed, string(d.Payload))
	}
	return feed
}

// cmeLoop returns the packets of a loop of one template. Each round has the numbers 1 to 5.
func cmeLoop(template uint16, packets int) (loop []string) {
	v := newVenue("cme-mdp3", 1)
	for i := range packets {
		loop = append(loop, string(v.packet(0, uint64(1+i%5), v.message(template))))
	}
	return loop
}

func cmeFeed(packets int) []string { return bytesOf(newVenue("cme-mdp3", 1).burst(packets)) }

// The dated recordings es and nq have the same name and the same numbers.
func TestOneReplayServesNasdaqCboeAndCMEToOneCapture(t *testing.T) {
	t.Parallel()
	p := newPlant(t)
	itchA, itchB, pitch, es, nq, loop := newGroup(t, 1), newGroup(t, 2), newGroup(t, 3), newGroup(t, 4), newGroup(t, 5), newGroup(t, 6)
	answers := newGroup(t, 9)
	p.store("itch", "moldudp64", orderFlow("ITCH"), itchA, itchB)
	p.store("pitch", "cboe-pitch", orderFlow("PITCH"), pitch)
	p.store("es", "cme-mdp3", cmeFeed(200), es)
	p.store("nq", "cme-mdp3", cmeFeed(150), nq)
	p.store("loop", "raw", cmeLoop(52, 100), loop)
	p.file("replay.yaml", `channels:
  - {name: itch, retransmit_listen: "127.0.0.1:0", snapshot_listen: ["127.0.0.1:0"]}
  - {name: pitch, retransmit_listen: "127.0.0.1:0,answers=%s", snapshot_listen: ["127.0.0.1:0"]}
  - {name: es, retransmit_listen: "127.0.0.1:0,channel=310"}
  - {name: nq, retransmit_listen: "127.0.0.1:0,channel=318"}
`, answers)
	Run(t, p.dir, 0, "config", "check", "replay.yaml")
	replay := Start(t, p.dir, strings.Fields(`replay yesterday --tz UTC --to-recorded-groups --interface lo --config replay.yaml
		--impair loss=0.2 --speed 10 --linger 1h --strict --set paused=true --http 127.0.0.1:0`)...)
	ready := replay.Event("ready")
	server := map[string]any{}
	for _, c := range ready["channels"].([]any) {
		c := c.(map[string]any)
		server[c["channel"].(string)] = c["retransmit"]
		if _, has := c["snapshot"]; has != (c["channel"] == "itch" || c["channel"] == "pitch") {
			t.Errorf("the ready event has %v", c)
		}
	}

	p.file("cboe.login", "0001:FIRM:secret\n")
	p.file("cme.login", "firm:secret\n")
	p.file("capture.yaml", `archive: copy
sync: 5ms
defaults: {interface: lo, gap_timeout: 1h, heartbeat_interval: 1m}
channels:
  - {name: itch, lines: ["%s", "%s"], request_server: ["%s"]}
  - {name: pitch, feed: cboe-pitch, lines: ["%s"], request_server: ["%s,answers=%s,login=cboe.login"]}
  - {name: es, feed: cme-mdp3, lines: ["%s"], request_server: ["%s,channel=310,login=cme.login"]}
  - {name: nq, feed: cme-mdp3, lines: ["%s"], request_server: ["%s,channel=318,login=cme.login"]}
  - {name: loop, feed: raw, lines: ["%s"]}
`, itchA, itchB, server["itch"], pitch, server["pitch"], answers, es, server["es"], nq, server["nq"], loop)
	capture := Start(t, p.dir, "capture", "--config", "capture.yaml", "--http", "127.0.0.1:0")
	http := capture.Event("ready")["http"].(string)
	control := &driven{t: t, http: ready["http"].(string)}
	control.post("resume")

	want := 0
	for _, s := range Status(t, control.http)["sessions"].([]any) {
		want += Number(t, s.(map[string]any), "end_seq") - Number(t, s.(map[string]any), "first_seq")
	}
	envtest.Eventually(t, "all messages", func() bool {
		got := 0
		for _, c := range Status(t, http)["channels"].([]any) {
			got += Number(t, c.(map[string]any), "messages")
		}
		return got == want
	})
	envtest.Eventually(t, "the end of the replay", func() bool {
		isPlaying := func(s any) bool { return s.(map[string]any)["state"] != "ended" }
		return !slices.ContainsFunc(Status(t, control.http)["sessions"].([]any), isPlaying)
	})
	capture.Signal(syscall.SIGTERM)
	capture.Exit(0)
	replay.Signal(syscall.SIGTERM)
	summary := Decoded[map[string]any](t, <-replay.Lines)
	replay.Exit(0)
	if Number(t, summary, "dropped_messages") == 0 || Number(t, summary, "requests_served") < 4 || len(summary["impaired"].([]any)) != 5 {
		t.Errorf("the summary is %v", summary)
	}
	for _, channel := range []string{"itch", "pitch", "es", "nq", "loop"} {
		name := channel + "/latest"
		if out := Run(t, p.dir, 0, "diff", name, name, "--with", "copy"); !strings.Contains(out, "same") {
			t.Errorf("%s: diff says %s", channel, out)
		}
	}
}

// sendTo returns a function that sends to a group on the loopback interface.
func sendTo(t *testing.T, group string) func(...string) {
	socket, err := mcast.Dial(mcast.SendConfig{Addr: netip.MustParseAddrPort(group), Interface: "lo"})
	mustSucceed(t, err)
	t.Cleanup(func() { socket.Close() })
	return func(payloads ...string) {
		for _, payload := range payloads {
			_, err := socket.Send([][]byte{[]byte(payload)})
			mustSucceed(t, err)
		}
	}
}

func TestReplayRefusesARecordedGroupWithTraffic(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	lineA, lineB, answers := newGroup(t, 11), newGroup(t, 12), newGroup(t, 13)
	p.store("pitch", "cboe-pitch", orderFlow("PITCH"), lineA, lineB)
	for _, busy := range []string{lineB, answers} {
		send := sendTo(t, busy)
		replay := Start(t, p.dir, "replay", "latest", "--to-recorded-groups", "--interface", "lo", "--retransmit-listen", "127.0.0.1:0,answers="+answers)
		envtest.Eventually(t, "the refusal", func() bool {
			send("production")
			return replay.HasExited()
		})
		if line, printed := <-replay.Lines; printed {
			t.Errorf("the replay has begun: %s", line)
		}
		replay.Exit(1)
		if text := replay.Stderr.String(); !strings.Contains(text, busy+" has traffic from 127.0.0.1:") {
			t.Errorf("the error is %s", text)
		}
	}
}

func TestReplayChecksARecordedGroupThatIsNamedByHand(t *testing.T) {
	envtest.LongOnly(t)
	if !envtest.InNamespace(t) {
		return
	}
	for _, command := range []string{"link add out type veth peer name far", "address add 10.9.0.1/24 dev out", "link set out up", "link set far up", "route add 239.0.0.0/8 dev out"} {
		envtest.IP(t, command)
	}
	const group = "239.255.9.1:26400"
	p := newPlant(t)
	p.store("pitch", "cboe-pitch", orderFlow("PITCH"), group)
	venue := must(mcast.Dial(mcast.SendConfig{Addr: netip.MustParseAddrPort(group), Interface: "far"}))
	defer venue.Close()
	replay := Start(t, p.dir, "replay", "latest", "--group", group, "--linger", "0s")
	envtest.Eventually(t, "the refusal", func() bool {
		must(venue.Send([][]byte{[]byte("production")}))
		return replay.HasExited()
	})
	replay.Exit(1)
	if text := replay.Stderr.String(); !strings.Contains(text, group+" has traffic") {
		t.Errorf("the error is %s", text)
	}
}

// A capture stores all lines of a channel with each of its recordings.
func TestEachUnitAndLineReturnsToItsOwnGroup(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	oneA, oneB, two, standby, loopA, loopB := newGroup(t, 21), newGroup(t, 22), newGroup(t, 23), newGroup(t, 24), newGroup(t, 25), newGroup(t, 26)
	p.file("capture.yaml", `sync: 5ms
defaults: {interface: lo}
channels:
  - {name: pitch, feed: cboe-pitch, lines: ["%s", "%s", "%s", "%s,standby", "127.0.0.1:0"], record_lines: true}
  - {name: loop, feed: raw, lines: ["%s", "%s"]}
`, oneA, oneB, two, standby, loopA, loopB)
	capture := Start(t, p.dir, "capture", "--config", "capture.yaml", "--http", "127.0.0.1:0")
	http := capture.Event("ready")["http"].(string)
	first, second := newVenue("cboe-pitch", 1), newVenue("cboe-pitch", 1)
	first.unit, second.unit = 1, 2
	ofFirst := bytesOf(first.burst(20))
	sent := map[string][]string{oneA: ofFirst, oneB: ofFirst, two: bytesOf(second.burst(20)), loopA: cmeLoop(52, 20), loopB: cmeLoop(53, 20)}
	for group, feed := range sent {
		sendTo(t, group)(feed...)
	}
	envtest.Eventually(t, "all packets", func() bool {
		packets := 0
		for _, c := range Status(t, http)["channels"].([]any) {
			for _, l := range c.(map[string]any)["lines"].([]any) {
				packets += Number(t, l.(map[string]any), "packets")
			}
		}
		return packets == 100
	})
	capture.Signal(syscall.SIGTERM)
	capture.Exit(0)

	for flag, want := range map[string]map[string]string{
		"--strict=false": {"pitch.1": oneA + " " + oneB, "pitch.2": two, "loop.A": loopA, "loop.B": loopB},
		"--as-received":  {"pitch.A": oneA, "pitch.B": oneB, "pitch.C": two, "loop.A": loopA, "loop.B": loopB},
	} {
		replay := Start(t, p.dir, "replay", "pitch/latest", "loop/latest", flag, "--to-recorded-groups", "--interface", "lo", "--set", "paused=true", "--http", "127.0.0.1:0")
		sessions := Status(t, replay.Event("ready")["http"].(string))["sessions"].([]any)
		for _, s := range sessions {
			s := s.(map[string]any)
			channel, _, _ := strings.Cut(s["session"].(string), "/")
			if got := fmt.Sprint(s["lines"]); got != "["+want[channel]+"]" || len(sessions) != len(want) {
				t.Errorf("%s: %s of %d goes to %s, want %s", flag, channel, len(sessions), got, want[channel])
			}
		}
	}
}

func TestReplayTakesNoAddressFromTheFileOfACapture(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	feed, production := cmeFeed(20), NewRawLine(t)
	p.store("es", "cme-mdp3", feed, newGroup(t, 31))
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	mustSucceed(t, err)
	defer taken.Close()
	p.file("capture.yaml", `archive: archive
http: %[1]s
retransmit_listen: %[1]s
defaults: {interface: none0}
channels:
  - {name: es, feed: cme-mdp3, lines: ["%[2]s"], retransmit_listen: "%[1]s", to: ["%[2]s"]}
  - {name: nq, to: ["%[2]s"]}
`, taken.Addr(), production.Addr())
	p.file("defaults.yaml", "defaults: {interface: lo}\n")
	Run(t, p.dir, 2, "replay", "latest", "--config", "capture.yaml")
	Run(t, p.dir, 2, "replay", "latest", "--config", "capture.yaml", "--to-recorded-groups")
	Run(t, p.dir, 2, "replay", "latest", "--config", "defaults.yaml", "--to-recorded-groups")
	wantDatagrams(t, "replay", replayTo(t, p.dir, NewRawLine(t), "latest", "--config", "capture.yaml"), feed)
	got, _ := production.Take(t)
	wantDatagrams(t, "the line of the capture", got, nil)
}

func TestFileOfAReplayNamesTheLinesOfEachChannel(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	es, nq := cmeFeed(20), cmeFeed(10)
	p.store("es", "cme-mdp3", es, newGroup(t, 41))
	p.store("nq", "cme-mdp3", nq, newGroup(t, 42))
	a, b, unused, other := NewRawLine(t), NewRawLine(t), NewRawLine(t), NewRawLine(t)
	p.file("replay.yaml", "channels:\n  - {name: es, to: [%q, %q]}\n  - {name: nq, to: [%q]}\n", a.Addr(), b.Addr(), unused.Addr())
	Run(t, p.dir, 0, "replay", "es", "nq", "--config", "replay.yaml", "--group", "nq="+other.Addr(), "--speed", "max")
	for line, want := range map[*RawLine][]string{a: es, b: es, unused: nil, other: nq} {
		got, _ := line.Take(t)
		wantDatagrams(t, line.Addr(), got, want)
	}
}

// All feeds go to one socket, which shows their order.
func TestLoopsOfACaptureFileAreReplayedInStep(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	p.add(cmeFeed(100), "224.0.31.1:14310")
	p.add(cmeLoop(52, 100), "224.0.31.22:14310")
	p.add(cmeLoop(54, 100), "224.0.31.43:14310")
	all := slices.Clone(p.packets)
	slices.SortFunc(all, func(a, b plantPacket) int { return cmp.Compare(a.at.UnixNano(), b.at.UnixNano()) })
	p.write("cme.pcap")
	var want []string
	for _, x := range all {
		want = append(want, string(x.payload))
	}
	wantDatagrams(t, "whole", replayTo(t, p.dir, NewRawLine(t), "cme.pcap"), want)
	wantDatagrams(t, "part", replayTo(t, p.dir, NewRawLine(t), "cme.pcap", "--tz", "UTC", "--from-time", "10:00:00.5"), want[150:])
}

// In its namespace the replay could send raw frames, which no receiver on the same host would get.
func TestALocalReceiverThatJoinsLateGetsAReplayOfRoot(t *testing.T) {
	if !envtest.InNamespace(t) {
		return
	}
	envtest.IP(t, "link set lo up")
	addCard(t, "feed", 1)
	dir, group := t.TempDir(), netip.MustParseAddrPort("239.255.0.1:7000")
	Run(t, dir, 0, ImportArgs(t, dir, 1, 10)...)
	replay := Start(t, dir, strings.Fields("replay latest --interface feed --set paused=true --http 127.0.0.1:0 --group "+group.String())...)
	control := replay.Event("ready")["http"].(string)
	receiver := must(net.ListenMulticastUDP("udp4", must(net.InterfaceByName("feed")), net.UDPAddrFromAddrPort(group)))
	defer receiver.Close()
	must(http.Post("http://"+control+"/resume", "", nil)).Body.Close()
	mustSucceed(t, receiver.SetReadDeadline(time.Now().Add(Hang)))
	for packet := make([]byte, moldcast.MaxDatagram); !bytes.Contains(packet, BigMessage(nil, 9)); {
		if _, err := receiver.Read(packet); err != nil {
			t.Fatal(err)
		}
	}
}
