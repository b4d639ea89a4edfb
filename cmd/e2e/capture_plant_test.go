package e2e

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// A servedVenue is a feed with the keys of its servers. ANSWERS and SNAPSHOTS stand for groups.
type servedVenue struct{ feed, protocol, options, snapshots string }

var servedVenues = []servedVenue{
	{"moldudp64", "ITCH", "", `, snapshot_listen: ["127.0.0.1:0,login=moldudp64.login"]`},
	{"cboe-pitch", "PITCH", ",login=cboe-pitch.login,answers=ANSWERS", `, snapshot_listen: ["1@127.0.0.1:0"]`},
	{"nyse-pillar", "Pillar", ",login=nyse-pillar.login,answers=ANSWERS,product=11,channel=1", `, snapshot_group: "SNAPSHOTS"`},
	{"cme-mdp3", "", ",login=cme-mdp3.login,channel=310", `, snapshot_group: "SNAPSHOTS"`},
	{"iex-tp", "", "", ""},
}

type servedChannel struct {
	servedVenue
	name, line, snapshotGroup string
	packets                   []string
	send                      func(...string)
}

func newServedChannel(t *testing.T, i int) *servedChannel {
	c := &servedChannel{servedVenue: servedVenues[i%len(servedVenues)], name: fmt.Sprint("c", i), line: newGroup(t, 100+i), snapshotGroup: newGroup(t, 130+i)}
	c.options = strings.Replace(c.options, "ANSWERS", newGroup(t, 160+i), 1)
	c.snapshots = strings.Replace(c.snapshots, "SNAPSHOTS", c.snapshotGroup, 1)
	c.send = sendTo(t, c.line)
	if c.protocol != "" {
		c.packets = orderFlow(c.protocol)
	} else {
		c.packets = bytesOf(newVenue(c.feed, 1).burst(100))
	}
	return c
}

// messages returns those of all packets.
func (c *servedChannel) messages(t *testing.T) (all [][]byte) {
	framing, _ := feed.ByName(c.feed)
	for _, payload := range c.packets {
		var p feed.Packet
		mustSucceed(t, framing.Parse([]byte(payload), &p))
		for range p.Msgs.Len() {
			all = append(all, p.Msgs.Next())
		}
	}
	return all
}

func (p *plant) describe(password string, channels []*servedChannel) {
	text := "serve: true\nhttp: 127.0.0.1:0\ndefaults: {interface: lo, heartbeat_interval: 1m}\nchannels:\n"
	for _, c := range channels {
		const entry = "  - {name: %s, feed: %s, lines: [%q], recovery_listen: 127.0.0.1:0, retransmit_listen: \"127.0.0.1:0%s\"%s}\n"
		text += fmt.Sprintf(entry, c.name, c.feed, c.line, c.options, c.snapshots)
	}
	p.file("plant.yaml", "%s", text)
	p.file("moldudp64.login", "user:%s\n", password)
	p.file("cboe-pitch.login", "0001:FIRM:%s\n", password)
	p.file("nyse-pillar.login", "FIRM\n")
	p.file("cme-mdp3.login", "firm:%s\n", password)
}

// awaitDurable waits until a capture holds all messages of the channels.
func awaitDurable(t *testing.T, ready map[string]any, channels []*servedChannel) {
	for i, c := range channels {
		next := float64(len(c.messages(t)) + 1)
		envtest.Eventually(t, "the messages of "+c.name, func() bool {
			return ofSession(channelOf(Status(t, ready["http"].(string)), i), "durable_seq") == next
		})
	}
}

func channelOf(document map[string]any, i int) map[string]any {
	return document["channels"].([]any)[i].(map[string]any)
}

// wantServed takes each snapshot, and lets a second capture request a gap of each channel.
func (p *plant) wantServed(ready map[string]any, password string, channels []*servedChannel) {
	t := p.t
	text := fmt.Sprintf("archive: %s\nhttp: 127.0.0.1:0\ndefaults: {interface: lo, gap_timeout: 1h, heartbeat_interval: 1m}\nchannels:\n", t.TempDir())
	for i, c := range channels {
		server := strings.Replace(channelOf(ready, i)["retransmit"].(string), "127.0.0.1", "localhost", 1)
		text += fmt.Sprintf("  - {name: %s, feed: %s, lines: [127.0.0.1:0], request_server: [%q]}\n", c.name, c.feed, server+c.options)
		if c.protocol == "" {
			continue
		}
		day := snapshotDay{t: t, protocol: c.protocol, messages: c.messages(t), password: password, refreshes: c.snapshotGroup}
		if next := day.join(channelOf(ready, i)); int(next) != len(day.messages)+1 {
			t.Errorf("%s: the snapshot lacks message %d of %d", c.name, next, len(day.messages))
		}
	}
	p.file("client.yaml", "%s", text)
	client := Start(t, p.dir, "capture", "--config", "client.yaml")
	ofClient := client.Event("ready")
	for i, c := range channels {
		send := sendTo(t, channelOf(ofClient, i)["lines"].([]any)[0].(string))
		send(slices.Delete(slices.Clone(c.packets), 10, 12)...)
	}
	awaitDurable(t, ofClient, channels)
	client.Signal(syscall.SIGTERM)
	client.Exit(0)
}

func TestWholeNodeRecordsAndServesAPlantThroughAReload(t *testing.T) {
	t.Parallel()
	p := newPlant(t)
	var all []*servedChannel
	for i := range envtest.Size(20, 5) + 1 {
		all = append(all, newServedChannel(t, i))
	}
	before, after, untouched := all[1:], all[:len(all)-1], all[1:len(all)-1]
	p.describe("first", before)
	capture := Start(t, p.dir, "capture", "--config", "plant.yaml")
	capture.Event("ready")
	var sending sync.WaitGroup
	for _, c := range before {
		c.send(c.packets[0])
		sending.Go(func() {
			pace := Pacer{Rate: float64(len(c.packets))}
			for i, packet := range c.packets[1 : len(c.packets)-1] {
				c.send(packet)
				pace.Wait(moldcast.Seq(i))
			}
		})
	}
	p.describe("second", after)
	capture.Signal(syscall.SIGHUP)
	ready := capture.Event("ready")
	sending.Wait()
	for _, c := range untouched {
		c.send(c.packets[len(c.packets)-1])
	}
	after[0].send(after[0].packets...)
	awaitDurable(t, ready, after)
	p.describe("third", after) // A login file needs no reload.
	p.wantServed(ready, "third", after)
	if Status(t, ready["http"].(string))["live"] == nil {
		t.Error("the capture serves no live books")
	}
	capture.Signal(syscall.SIGTERM)
	capture.Exit(0)
	for _, r := range Decoded[[]store.Info](t, Run(t, p.dir, 0, "sessions", "--json")) {
		if !r.Verdict.Sound() || r.Take != 1 {
			t.Errorf("%v is %s", r.Ref(), r.Verdict)
		}
	}

	p.describe("third", untouched)
	server := Start(t, p.dir, "retransmit", "--config", "plant.yaml")
	server.Event("ready")
	p.describe("fourth", after)
	text, err := os.ReadFile(filepath.Join(p.dir, "plant.yaml"))
	mustSucceed(t, err)
	p.file("plant.yaml", "%s", regexp.MustCompile(`serve: true|feed: \S+ lines: \S+`).ReplaceAll(text, nil)) // as for a replay
	server.Signal(syscall.SIGHUP)
	p.wantServed(server.Event("ready"), "fourth", after)
}

// No server could repair a loss, and each line lacks one packet in five.
func TestReloadsUnderLoadLoseAndLeakNothing(t *testing.T) {
	envtest.LongOnly(t)
	for _, rx := range []string{"udp", "auto"} {
		t.Run(rx, func(t *testing.T) {
			p := newPlant(t)
			a, b, other, http := newGroup(t, 51), newGroup(t, 52), newGroup(t, 53), freeAddress(t)
			describe := func(round int) {
				p.file("node.yaml", `rx: %s
http: %s
defaults: {interface: lo, heartbeat_interval: 1m}
channels:
  - {name: default, lines: [%q, %q], retransmit_listen: %[2]q}
  - {name: other%[5]d, lines: ["%s,source=127.0.0.%[5]d"], recovery_listen: "127.0.0.1:0"}
`, rx, http, a, b, round+2, other)
			}
			describe(0)
			capture := Start(t, p.dir, "capture", "--config", "node.yaml", "--strict")
			f := newSteadyFeed(t, capture.Event("ready"), true)
			sockets := socketsOf(t, capture)
			for round := range 4 {
				var sending sync.WaitGroup
				sending.Go(func() { f.send(30_000, 30_000) })
				describe(round + 1)
				capture.Signal(syscall.SIGHUP)
				capture.Event("ready")
				sending.Wait()
			}
			// The two sockets for repairs may have opened after the first count.
			envtest.Eventually(t, "no further sockets", func() bool { return socketsOf(t, capture) <= sockets+2 })
			_, _ = f.lines[0].Send([][]byte{Control(f.next, 0xffff)})
			capture.Signal(syscall.SIGTERM)
			if stopped := capture.Event("stopped"); Number(t, stopped, "messages") != int(f.next-1) || stopped["verdict"] != "complete" {
				t.Errorf("%d messages were sent, but the summary is %v", f.next-1, stopped)
			}
			capture.Exit(0)
			WantComplete(t, p.dir, f.next)
		})
	}
}

// wantHealthy checks that a capture has no urgent problem, except that the disk of this host may be almost full.
func wantHealthy(t *testing.T, dir, http string) {
	t.Helper()
	envtest.Eventually(t, "the disk is measured", func() bool { return Status(t, http)["disk"] != nil })
	code := 0
	for _, problem := range Status(t, http)["health"].(map[string]any)["problems"].([]any) {
		if p := problem.(map[string]any); p["kind"] == "disk_low" {
			code = 1
		} else if p["severity"] != "notice" {
			t.Errorf("the node has the problem %v", p)
		}
	}
	Run(t, dir, code, "status", http)
}

func socketsOf(t *testing.T, p *Process) (count int) {
	for _, fd := range Glob(t, fmt.Sprint("/proc/", p.Cmd.Process.Pid), "fd/*") {
		if target, _ := os.Readlink(fd); strings.HasPrefix(target, "socket:") {
			count++
		}
	}
	return count
}

func TestAFaultInAReloadStopsNothingAndShowsInTheStatus(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	other := Start(t, p.dir, "capture", "--channel", "taken", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0").Event("ready")
	http := freeAddress(t)
	right := fmt.Sprintf("http: %s\nserve: true\nchannels:\n  - {name: default, lines: [%[1]q], heartbeat_interval: 1m}\n", http)
	p.file("node.yaml", "%s", right)
	capture := Start(t, p.dir, "capture", "--config", "node.yaml")
	line, next := DialLines(t, capture.Event("ready"))[0], moldcast.Seq(1)
	const added = "  - {name: new, lines: [127.0.0.1:0], "
	for want, wrong := range map[string]string{
		"this is not YAML":       "  - {",
		"there is no key":        "kep: 90d",
		"restart the node":       "archive: other",
		"nothing.yaml":           "http_config: nothing.yaml",
		"none0":                  `  - {name: new, lines: ["239.255.0.1:0,interface=none0"]}`,
		"captured already":       "  - {name: taken, lines: [127.0.0.1:0]}",
		"address already in use": fmt.Sprintf("  - {name: new, lines: %q}", channelOf(other, 0)["lines"]),
		"cannot serve recovery":  added + fmt.Sprintf("recovery_listen: %q}", other["http"]),
		"cannot answer requests": added + "retransmit_listen: 192.0.2.1:0}",
		"nothing.login":          added + `snapshot_listen: ["127.0.0.1:0,login=nothing.login"]}`,
	} {
		p.file("node.yaml", "%s%s\n", right, wrong)
		capture.Signal(syscall.SIGHUP)
		SendAll(line, Packet, next, next+9)
		next += 10
		envtest.Eventually(t, want, func() bool { return strings.Contains(fmt.Sprint(Status(t, http)["health"]), want) })
		if out := Run(t, p.dir, 1, "status", http); !strings.Contains(out, want) {
			t.Errorf("status does not show %q: %s", want, out)
		}
		if isApplied := strings.Contains(wrong, "name: new"); isApplied { // What is new and cannot open stops nothing else.
			capture.Event("ready")
		}
		p.file("node.yaml", "%s", right)
		capture.Reload()
		awaitProblems(t, http, false, want)
	}
	p.file("node.yaml", "%skep: 90d\n", right)
	capture.Signal(syscall.SIGHUP)
	awaitProblems(t, http, true, "there is no key")
	Run(t, p.dir, 1, "status", "--config", "node.yaml")
	// A restart of the channel would have reset the counter.
	WaitStatus(t, http, func(c map[string]any) bool { return Number(t, c, "messages") == int(next-1) })
	p.file("node.yaml", "%s", right)
	capture.Signal(syscall.SIGHUP)
	capture.Event("ready")
	awaitProblems(t, http, false, "there is no key")
	wantHealthy(t, p.dir, http)
	capture.Signal(syscall.SIGTERM)
	capture.Exit(0)
	WantComplete(t, p.dir, next)
}

// A name with an empty label fails without a query.
func TestNoNameKeepsTheRecordingFromStarting(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	p.file("login", "firm:secret\n")
	p.file("node.yaml", `http: 127.0.0.1:0
recovery_listen: streams..invalid:0
channels:
  - {name: default, lines: [127.0.0.1:0], request_server: [mold..invalid:1], retransmit_listen: own..invalid:0}
  - {name: acked, lines: [127.0.0.1:0], ack: [publisher..invalid:1]}
  - {name: es, feed: cme-mdp3, lines: [127.0.0.1:0], request_server: ["cme..invalid:1,login=login,channel=1"], recovery: [peer..invalid:1]}
`)
	ready := Start(t, p.dir, "capture", "--config", "node.yaml").Event("ready")
	http := ready["http"].(string)
	SendAll(DialLines(t, ready)[0], Packet, 1, 10)
	envtest.Eventually(t, "the messages", func() bool { return DurableAt(t, http) == 11 })
	for _, name := range []string{"mold", "publisher", "own", "cme"} {
		envtest.Eventually(t, name, func() bool { return strings.Contains(fmt.Sprint(Status(t, http)), "lookup "+name) })
	}
}

func TestAFileWithoutServeOpensNothingNew(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	p.file("node.yaml", `http: 127.0.0.1:0
channels:
  - {name: itch, lines: [127.0.0.1:0], snapshot_listen: [127.0.0.1:0]}
  - {name: es, feed: cme-mdp3, lines: [127.0.0.1:0], retransmit_listen: %q}
`, freeAddress(t))
	capture := Start(t, p.dir, "capture", "--config", "node.yaml")
	ready := capture.Event("ready")
	_, err := net.Dial("tcp", channelOf(ready, 1)["retransmit"].(string))
	if err == nil || channelOf(ready, 0)["snapshot"] != nil || Status(t, ready["http"].(string))["live"] != nil {
		t.Errorf("the capture serves more than MoldUDP64: %v", ready)
	}
	if beside := Start(t, p.dir, "retransmit", "--config", "node.yaml", "--http", "127.0.0.1:0").Event("ready"); beside["channels"] != nil {
		t.Errorf("retransmit has taken the servers of the capture: %v", beside)
	}
	capture.Signal(syscall.SIGTERM)
	capture.Exit(0)
	if log := capture.Stderr.String(); !strings.Contains(log, "snapshot_listen is ignored") {
		t.Errorf("the log has no warning: %s", log)
	}
}

func TestASilenceAroundAReloadIsNoOutage(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	p.file("node.yaml", "http: 127.0.0.1:0\nchannels: [{name: default, lines: [127.0.0.1:0]}]\n")
	capture := Start(t, p.dir, "capture", "--config", "node.yaml")
	line := DialLines(t, capture.Event("ready"))[0]
	reload := func() (http string) {
		capture.Signal(syscall.SIGHUP)
		return capture.Event("ready")["http"].(string)
	}
	watch := store.Times{From: moldcast.StampOf(time.Now())}
	http := reload()
	SendAll(line, Packet, 1, 10)
	WaitStatus(t, http, func(c map[string]any) bool {
		_, _ = line.Write(Control(11, 0xffff))
		return c["state"] == "ended"
	})
	WaitStatus(t, reload(), func(c map[string]any) bool { return c["state"] == "ended" })
	watch.To = moldcast.StampOf(time.Now())
	capture.Signal(syscall.SIGTERM)
	capture.Exit(0)
	a, err := store.Open(filepath.Join(p.dir, "archive"), store.Options{})
	mustSucceed(t, err)
	defer a.Close()
	mustSucceed(t, a.Resident().Update())
	if missing := store.Watched(a.Resident().Views()...).Missing(watch); len(missing) > 0 {
		t.Errorf("the capture seems to have been down during %v", missing)
	}
	WantComplete(t, p.dir, 11)
}
