package e2e

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/mcast"
	"github.com/moldtape/moldtape/store"
)

// Reload returns the next ready event.
func (p *Process) Reload() map[string]any {
	p.T.Helper()
	p.Signal(syscall.SIGHUP)
	return p.Event("ready")
}

// A plainClient reads a recovery stream, and never connects again.
type plainClient struct {
	t    *testing.T
	conn net.Conn
	next moldcast.Seq
}

// connectFrom connects from 127.0.0.HOST.
func connectFrom(t *testing.T, host byte, addr any) net.Conn {
	t.Helper()
	conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, host)}}).Dial("tcp", addr.(string))
	mustSucceed(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

func newPlainClient(t *testing.T, conn net.Conn, user string) *plainClient {
	fmt.Fprintf(conn, "\x00\x2fL%-6s%-10s%-10s%20s", user, "secret", Session, "1")
	go func() {
		for mcast.Sleep(t.Context(), time.Second) == nil {
			_, _ = conn.Write([]byte("\x00\x01R")) // A failure shows in readUntil.
		}
	}()
	return &plainClient{t, conn, 1}
}

func (c *plainClient) readUntil(next moldcast.Seq) error {
	_ = c.conn.SetReadDeadline(time.Now().Add(Hang))
	for c.next < next {
		var size uint16
		if err := binary.Read(c.conn, binary.BigEndian, &size); err != nil {
			return err
		}
		frame := make([]byte, size)
		if _, err := io.ReadFull(c.conn, frame); err != nil {
			return err
		}
		if frame[0] == 'S' {
			if !bytes.Equal(frame[1:], Message(nil, c.next)) {
				c.t.Fatalf("message %d differs", c.next)
			}
			c.next++
		}
	}
	return nil
}

func usersFile(names ...string) (text string) {
	for _, name := range names {
		text += fmt.Sprintf("%s:salt:%x\n", name, sha256.Sum256([]byte("saltsecret")))
	}
	return text
}

// plantOfRound returns a node whose other channels, and whose keys for the whole node, differ in each round.
func plantOfRound(round int) string {
	text := fmt.Sprintf(`http: 127.0.0.1:0
retransmit_listen: 127.0.0.1:0
recovery_listen: 127.0.0.1:0
allow: [127.0.0.0/8, 10.%[1]d.0.0/16]
keep: 1%[1]dd
sync: %[2]dms
defaults: {interface: lo, heartbeat_interval: 1m}
channels:
  - {name: default, lines: [239.255.58.1:0, 239.255.58.2:0]}
`, round, 20+round)
	for i := range round * 5 % 12 {
		text += fmt.Sprintf("  - {name: c%d, lines: [239.255.59.%d:0], gap_timeout: %ds, recovery_listen: 127.0.0.1:0}\n", i, i+round/2, 1+round%3)
	}
	return text
}

func TestAStreamClientAndALossyReceiverDoNotNoticeFiftyReloads(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	p.file("node.yaml", "%s", plantOfRound(0))
	node := Start(t, p.dir, "capture", "--config", "node.yaml", "--strict")
	ready := node.Event("ready")
	http, f := ready["http"].(string), newSteadyFeed(t, ready, true)
	f.send(10, 1e4)
	envtest.Eventually(t, "the first messages", func() bool { return DurableAt(t, http) == 11 })
	client := newPlainClient(t, connectFrom(t, 1, ready["recovery"]), "")
	receiverDir := t.TempDir()
	receiver := Start(t, receiverDir, "capture", "--line", "127.0.0.1:0", "--request-server", ready["retransmit"].(string), "--gap-timeout", "1h", "--until-end")
	lossy := DialLines(t, receiver.Event("ready"))[0]
	for round := range 50 {
		first := f.next
		var sending sync.WaitGroup
		sending.Go(func() { f.send(100, 1e4) })
		p.file("node.yaml", "%s", plantOfRound(round+1))
		after := node.Reload()
		sending.Wait()
		for _, server := range []string{"http", "retransmit", "recovery"} {
			if after[server] != ready[server] { // A new socket would have another port.
				t.Fatalf("reload %d has replaced the server %s", round, server)
			}
		}
		mustSucceed(t, client.readUntil(f.next))
		SendAll(lossy, Packet, first+20, f.next-1)
	}
	receiver.Ended(f.next, lossy)
	WantComplete(t, receiverDir, f.next)
	WaitStatus(t, http, func(c map[string]any) bool { return Number(t, c, "messages") == int(f.next-1) })
	_, _ = f.lines[0].Send([][]byte{Control(f.next, 0xffff)})
	node.Signal(syscall.SIGTERM)
	node.Exit(0)
	WantComplete(t, p.dir, f.next)
}

// No server could repair a loss, and each line lacks one packet in five.
func TestAChangedChannelLosesNoPacket(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	for _, rx := range []string{"udp", "auto"} {
		p := newPlant(t)
		describe := func(round int) {
			p.file("node.yaml", "rx: %s\nchannels: [{name: default, interface: lo, lines: [239.255.58.3:0, 239.255.58.4:0], gap_timeout: %dm}]", rx, 1+round)
		}
		describe(0)
		node := Start(t, p.dir, "capture", "--config", "node.yaml", "--strict")
		f := newSteadyFeed(t, node.Event("ready"), true)
		for round := range 5 {
			var sending sync.WaitGroup
			sending.Go(func() { f.send(100, 5000) })
			describe(round + 1)
			node.Reload()
			sending.Wait()
		}
		_, _ = f.lines[0].Send([][]byte{Control(f.next, 0xffff)})
		node.Signal(syscall.SIGTERM)
		if stopped := node.Event("stopped"); Number(t, stopped, "messages") != int(f.next-1) {
			t.Errorf("%d messages were sent, but the summary is %v", f.next-1, stopped)
		}
		node.Exit(0)
		WantComplete(t, p.dir, f.next)
	}
}

func TestAReloadClosesExactlyTheClientsThatHaveLostTheirAccess(t *testing.T) {
	t.Parallel()
	p := newPlant(t)
	const file = "http: 127.0.0.1:0\nrecovery_listen: 127.0.0.1:0\nrecovery_users: users\nallow: [%s]\nchannels: [{name: default, lines: [127.0.0.1:0]}]"
	p.file("node.yaml", file, "127.0.0.0/8")
	p.file("users", "%s", usersFile("ann", "bob"))
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	ready := node.Event("ready")
	line := DialLines(t, ready)[0]
	SendAll(line, Packet, 1, 10)
	envtest.Eventually(t, "the messages", func() bool { return DurableAt(t, ready["http"].(string)) == 11 })
	logIn := func(host byte, user string) *plainClient {
		c := newPlainClient(t, connectFrom(t, host, ready["recovery"]), user)
		mustSucceed(t, c.readUntil(11))
		return c
	}
	stays, lostUser, lostNetwork := logIn(1, "ann"), logIn(1, "bob"), logIn(2, "ann")
	viewer := connectFrom(t, 2, ready["http"])
	fmt.Fprint(viewer, "GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n")
	var version, code string
	if fmt.Fscan(viewer, &version, &code); code != "200" {
		t.Fatalf("the events have the code %s", code)
	}

	p.file("node.yaml", file, "127.0.0.1/32")
	p.file("users", "%s", usersFile("ann", "eve"))
	node.Reload()
	SendAll(line, Packet, 11, 20)
	mustSucceed(t, stays.readUntil(21))
	for _, c := range []*plainClient{lostUser, lostNetwork} {
		if err := c.readUntil(12); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the client at %v is still connected: %v", c.conn.LocalAddr(), err)
		}
	}
	_ = viewer.SetReadDeadline(time.Now().Add(Hang))
	if _, err := io.Copy(io.Discard, viewer); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the viewer is still connected")
	}
}

// awaitProblems waits until the problems of a node name all texts, or none of them.
func awaitProblems(t *testing.T, http string, isNamed bool, texts ...string) {
	t.Helper()
	for _, text := range texts {
		envtest.Eventually(t, fmt.Sprint("status names ", text, ": ", isNamed), func() bool {
			return strings.Contains(fmt.Sprint(Status(t, http)["health"]), text) == isNamed
		})
	}
}

func TestAReloadThatWouldBreakWhatWorksChangesNothing(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	const right = "http: 127.0.0.1:0\nrecovery_listen: localhost:0\nchannels:\n  - {name: default, lines: [127.0.0.2:0]}\n"
	p.file("node.yaml", right)
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	ready := node.Event("ready")
	http, line := ready["http"].(string), DialLines(t, ready)[0]
	SendAll(line, Packet, 1, 10)
	envtest.Eventually(t, "the messages", func() bool { return DurableAt(t, http) == 11 })
	client := newPlainClient(t, connectFrom(t, 1, ready["recovery"]), "")
	mustSucceed(t, client.readUntil(11))
	for want, change := range map[string][2]string{
		"192.0.2.1": {"localhost", "192.0.2.1"},
		"nosuch0":   {"[127.0.0.2:0]", "[239.255.58.6:0], interface: nosuch0"},
		"no.users":  {"http:", "recovery_users: no.users\nhttp:"},
	} {
		wrong := strings.Replace(right, change[0], change[1], 1)
		p.file("node.yaml", "%s", strings.Replace(wrong, "channels:", "allow: []\nchannels:\n  - {name: new, lines: [127.0.0.1:0]}", 1))
		node.Signal(syscall.SIGHUP)
		awaitProblems(t, http, true, want, "the reload has failed")
		SendAll(line, Packet, client.next, client.next)
		mustSucceed(t, client.readUntil(client.next+1))
	}
	Start(t, p.dir, "capture", "--channel", "new", "--line", "127.0.0.1:0").Event("ready") // The name has not stayed locked.
}

const plantWithFaults = `http: 127.0.0.1:7000
retransmit_listen: 127.0.0.1:7001
recovery_listen: 127.0.0.1:7002
recovery_users: late.users
ack_key: late.key
defaults: {heartbeat_interval: 1m}
channels:
  - name: default
    lines: [127.0.0.1:7003, 127.0.0.1:7004, "239.255.0.1:7005,interface=late0"]
    ack: [127.0.0.1:7006]
  - {name: es, feed: cme-mdp3, lines: [127.0.0.1:0], schema: [late.xml], recovery: [127.0.0.1:7002], recovery_login: late.login}
  - name: bzx
    feed: cboe-pitch
    lines: ["239.255.0.2:7007,interface=late0", 127.0.0.1:0]
    request_server: ["127.0.0.1:7008,login=cboe.login,answers=239.255.0.3:7009"]
`

// The node gets no signal between its start and its recovery.
func TestANodeStartsWithWhatWorksAndAddsTheRest(t *testing.T) {
	envtest.LongOnly(t)
	if !envtest.InNamespace(t) {
		return
	}
	envtest.IP(t, "link set lo up")
	p := newPlant(t)
	p.file("node.yaml", plantWithFaults)
	p.file("cboe.login", "0001:FIRM:secret\n")
	hold := func(port uint16) *mcast.Conn {
		conn, err := mcast.Listen(mcast.ListenConfig{Addr: netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port)})
		mustSucceed(t, err)
		return conn
	}
	ofServer, ofLine := hold(7001), hold(7004)
	causes := []string{"late.users", "ack_key", "late.xml", "late.login", "late0", ":7001", ":7004"}
	checked := Decoded[map[string]any](t, Run(t, p.dir, 0, "config", "check", "node.yaml", "--json"))
	for _, cause := range append(causes, "answers cannot be received") {
		if !strings.Contains(fmt.Sprint(checked["warnings"]), cause) {
			t.Errorf("config check does not warn of %s: %v", cause, checked["warnings"])
		}
	}
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	http := node.Event("ready")["http"].(string)
	SendAll(Dial(t, "127.0.0.1:7003"), Packet, 1, 10)
	envtest.Eventually(t, "the messages of line A", func() bool { return DurableAt(t, http) == 11 })
	awaitProblems(t, http, true, causes...)
	awaitProblems(t, http, false, "answers cannot be received") // The missing interface is one problem.
	if _, err := net.Dial("tcp", "127.0.0.1:7002"); err == nil {
		t.Error("the server without its passwords is open")
	}

	ofServer.Close()
	ofLine.Close()
	p.file("late.users", "%s", usersFile("ann"))
	p.file("late.login", "ann:secret\n")
	p.file("late.key", "0123456789abcdef")
	p.file("late.xml", "%s", schemaWith("Yield"))
	envtest.IP(t, "link add late0 type veth peer name venue")
	envtest.IP(t, "link set late0 up")
	envtest.IP(t, "link set venue up")
	awaitProblems(t, http, false, causes...)
	for _, group := range []string{"239.255.0.1", "239.255.0.2", "239.255.0.3"} {
		envtest.Eventually(t, group, func() bool { return mcast.JoinedHere("late0", netip.MustParseAddr(group)) })
	}
	SendAll(Dial(t, "127.0.0.1:7004"), Packet, 11, 20)
	mustSucceed(t, newPlainClient(t, connectFrom(t, 1, "127.0.0.1:7002"), "ann").readUntil(21))
	CheckAnswers(t, "127.0.0.1:7001", 5, 21)
	WaitStatus(t, http, func(c map[string]any) bool { return Number(t, c["acks"].(map[string]any), "sent") > 0 })
	if out := Run(t, p.dir, 0, "config", "check", "node.yaml"); !strings.Contains(out, "no fault") {
		t.Errorf("config check warns beside a healthy node: %s", out)
	}
}

// The recording of the predecessor cannot be closed until the disk has room again.
func TestAChannelThatIsReplacedOnAFullDiskRecovers(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	disk, ok := tmpfs(t, 64<<20)
	if !ok {
		return
	}
	p, source := newPlant(t), NewSource(t, 1000, 0)
	const file = "archive: %s/archive\nhttp: 127.0.0.1:0\n%s\nchannels: [{name: default, lines: [127.0.0.1:0], request_server: [%s], gap_timeout: %s}]"
	p.file("node.yaml", file, disk, "", source.Addr(), "1h")
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	ready := node.Event("ready")
	http, line, next := ready["http"].(string), DialLines(t, ready)[0], moldcast.Seq(1)
	send := func() {
		source.Published(next + 10)
		SendAll(line, Packet, next, next+9)
		next += 10
	}
	awaitStored := func() {
		envtest.Eventually(t, "the messages", func() bool {
			_, _ = line.Write(Control(next, 0))
			return DurableAt(t, http) == int(next)
		})
	}
	send()
	awaitStored()
	filler := filepath.Join(disk, "filler")
	_ = os.WriteFile(filler, make([]byte, 64<<20), 0o644) // It takes all that is free.
	send()
	awaitProblems(t, http, true, "not_storing")
	p.file("node.yaml", file, disk, "min_free: 1GiB", source.Addr(), "2h")
	node.Reload()
	send()
	mustSucceed(t, os.Remove(filler))
	envtest.Eventually(t, "the new reserve", func() bool { return strings.Contains(fmt.Sprint(Status(t, http)["disk"]), fmt.Sprint(float64(1<<30))) })
	p.file("node.yaml", file, disk, "", source.Addr(), "2h")
	node.Reload()
	send()
	awaitStored()
	_, _ = line.Write(Control(next, 0xffff))
	node.Signal(syscall.SIGTERM)
	node.Exit(0)
	WantComplete(t, disk, next)
}

// Cboe allows one connection for each login, so a second one would disturb the unchanged channel.
func TestAChangedChannelSharesTheVenueLoginOfItsNeighbour(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	venue := must(net.Listen("tcp", "127.0.0.1:0"))
	defer venue.Close()
	var logins, ends atomic.Int32
	go func() {
		for conn, err := venue.Accept(); err == nil; conn, err = venue.Accept() {
			go func() {
				defer ends.Add(1)
				defer conn.Close()
				_, _ = conn.Write([]byte{11, 0, 1, 0, 0, 0, 0, 0, 3, 2, 'A'})
				logins.Add(1)
				for _, err := conn.Read(make([]byte, 100)); err == nil; _, err = conn.Read(make([]byte, 100)) {
					_, _ = conn.Write([]byte{8, 0, 0, 0, 0, 0, 0, 0}) // a heartbeat
				}
			}()
		}
	}()
	p, answers := newPlant(t), newGroup(t, 14)
	p.file("login", "0001:FIRM:secret\n")
	describe := func(round int) {
		const file = `defaults: {feed: cboe-pitch, interface: lo, request_server: ["%v,login=login,answers=%s"]}
channels: [{name: a, lines: [127.0.0.1:0], gap_timeout: %dm}, {name: b, lines: [127.0.0.1:0], gap_timeout: %dm}]`
		p.file("node.yaml", file, venue.Addr(), answers, 1+round/2, 1+(round+1)/2)
	}
	describe(0)
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	node.Event("ready")
	envtest.Eventually(t, "the login", func() bool { return logins.Load() == 1 })
	for round := range 6 {
		describe(round + 1)
		node.Reload()
	}
	if logins.Load() != 1 || ends.Load() != 0 {
		t.Errorf("the venue has seen %d logins and %d ends", logins.Load(), ends.Load())
	}
}

func TestAcknowledgementsWithoutARouteAreAProblem(t *testing.T) {
	envtest.LongOnly(t)
	if !envtest.InNamespace(t) {
		return
	}
	envtest.IP(t, "link set lo up")
	envtest.IP(t, "route add unreachable 127.0.0.9 table local")
	ready := Start(t, t.TempDir(), "capture", "--line", "127.0.0.1:0", "--http", "127.0.0.1:0", "--set", "ack=127.0.0.9:9").Event("ready")
	SendAll(DialLines(t, ready)[0], Packet, 1, 10)
	awaitProblems(t, ready["http"].(string), true, "acknowledgements are not sent")
}

// sendAround sends messages for some time before and after a change. It returns the flags for a period that they enclose.
func sendAround(f *steadyFeed, change func()) []string {
	f.send(10, 100)
	from := time.Now()
	f.send(150, 100)
	change()
	f.send(10, 100)
	to := time.Now()
	f.send(10, 100)
	return []string{"--from-time", from.Format(time.RFC3339Nano), "--to-time", to.Format(time.RFC3339Nano)}
}

func TestAnAddedLineDoesNotLookLikeAClockThatWasSetBack(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	const file = "channels: [{name: default, lines: [127.0.0.1:0, 127.0.0.2:0%s]}]"
	p.file("node.yaml", file, "")
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	period := sendAround(newSteadyFeed(t, node.Event("ready"), false), func() {
		p.file("node.yaml", file, ", 127.0.0.3:0")
		node.Reload()
	})
	node.Signal(syscall.SIGTERM)
	node.Exit(0)
	Run(t, p.dir, 0, append([]string{"verify", "latest", "--strict"}, period...)...)
}

func TestNewHoursApplyToAChannelThatKeepsRunning(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p := newPlant(t)
	const file = "http: 127.0.0.1:0\nchannels: [{name: default, lines: [127.0.0.1:0], heartbeat_interval: 10ms, %s}]"
	p.file("node.yaml", file, "")
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	ready := node.Event("ready")
	http := ready["http"].(string)
	SendAll(DialLines(t, ready)[0], Packet, 1, 10)
	awaitProblems(t, http, true, "no_packets")
	p.file("node.yaml", file, "hours: "+time.Now().AddDate(0, 0, 3).Format("Mon")+" 09:00-10:00 UTC")
	node.Reload()
	awaitProblems(t, http, false, "no_packets")
	WaitStatus(t, http, func(c map[string]any) bool { return Number(t, c, "messages") == 10 })
}

func TestACaptureIsNotCompleteIfAChannelNeverHadALine(t *testing.T) {
	t.Parallel()
	p := newPlant(t)
	p.file("node.yaml", "channels: [{name: default, lines: [127.0.0.1:0]}, {name: blind, interface: nosuch0, lines: [239.255.58.5:9]}]")
	node := Start(t, p.dir, "capture", "--config", "node.yaml", "--strict")
	line := DialLines(t, node.Event("ready"))[0]
	SendAll(line, Packet, 1, 10)
	_, _ = line.Write(Control(11, 0xffff))
	node.Signal(syscall.SIGTERM)
	if stopped := node.Event("stopped"); stopped["verdict"] != "unverified" || fmt.Sprint(stopped["never_opened"]) != "[blind]" {
		t.Errorf("the summary is %v", stopped)
	}
	node.Exit(1)
}

func TestTheTimeBeforeALineOpensIsAnOutage(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p, addr := newPlant(t), "127.0.0.1:"+envtest.ReservePort(t)
	other := must(mcast.Listen(mcast.ListenConfig{Addr: netip.MustParseAddrPort(addr)}))
	defer other.Close()
	p.file("node.yaml", "http: 127.0.0.1:0\nchannels: [{name: default, lines: [%s]}, {name: open, lines: [127.0.0.1:0]}]", addr)
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	http, wasClosed := node.Event("ready")["http"].(string), time.Now()
	awaitProblems(t, http, true, "line_closed")
	other.Close()
	awaitProblems(t, http, false, "line_closed")
	SendAll(Dial(t, addr), Packet, 1, 10)
	node.Signal(syscall.SIGTERM)
	node.Exit(0)
	a := must(store.Open(filepath.Join(p.dir, "archive"), store.Options{}))
	defer a.Close()
	mustSucceed(t, a.Resident().Update())
	if all := store.ProcessesOf(a.Resident().Views()...); !all[len(all)-1].From.Time().After(wasClosed) {
		t.Errorf("the line was closed at %v, but the archive shows a watch: %+v", wasClosed, all)
	}
}

// Without its hours, a channel that records nothing would not fail any day.
func TestHoursThatAFullDiskRefusesAreStoredWhenItHasRoom(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	disk, ok := tmpfs(t, 64<<20)
	if !ok {
		return
	}
	p := newPlant(t)
	file := "archive: " + disk + "/archive\nhttp: 127.0.0.1:0\ndefaults: {hours: Mon-Sun 09:00-10:00 UTC}\nchannels:\n  - {name: default, lines: [127.0.0.1:0]}\n"
	p.file("node.yaml", "%s", file)
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	node.Event("ready")
	node.Reload() // The first hours are stored now.
	filler := filepath.Join(disk, "filler")
	_ = os.WriteFile(filler, make([]byte, 64<<20), 0o644) // It takes all that is free.
	const added = 40                                      // Their entries exceed the last page of the audit log.
	for i := range added {
		file += fmt.Sprintf("  - {name: c%d, lines: [127.0.0.1:0]}\n", i)
	}
	p.file("node.yaml", "%s", file)
	node.Reload()
	mustSucceed(t, os.Remove(filler))
	a := must(store.Open(filepath.Join(disk, "archive"), store.Options{}))
	defer a.Close()
	envtest.Eventually(t, "the hours of all channels", func() bool {
		return len(must(a.Calendars(time.Now(), store.OwnLines)).Channels("")) == 1+added
	})
	node.Signal(syscall.SIGTERM)
	node.Exit(0)
	if _, breaks, err := a.AuditLog(); len(breaks) > 0 || err != nil {
		t.Errorf("the audit log has the breaks %v: %v", breaks, err)
	}
	if log := node.Stderr.String(); strings.Count(log, "part=hours") != 2 {
		t.Errorf("want one line each for the fault and its end: %s", log)
	}
}

func TestAnUnreadableAuditLogIsAProblemOfRetentionAndOfTheHours(t *testing.T) {
	t.Parallel()
	p := newPlant(t)
	const file = "http: 127.0.0.1:0\nkeep: %dd\nchannels: [{name: default, lines: [127.0.0.1:0]}]"
	p.file("node.yaml", file, 10)
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	http, log := node.Event("ready")["http"].(string), filepath.Join(p.dir, "archive", "audit.log")
	envtest.Eventually(t, "the first run of retention", func() bool {
		text, _ := os.ReadFile(log)
		return bytes.Contains(text, []byte("limits"))
	})
	mustSucceed(t, os.Rename(log, log+".away"))
	mustSucceed(t, os.Mkdir(log, 0o755))
	p.file("node.yaml", file, 11)
	node.Reload()
	awaitProblems(t, http, true, "retention fails", "no_hours")
	mustSucceed(t, os.Remove(log))
	mustSucceed(t, os.Rename(log+".away", log))
	p.file("node.yaml", file, 12) // Retention would wait for a minute otherwise.
	node.Reload()
	awaitProblems(t, http, false, "retention fails", "no_hours")
}

func TestANewLoginThatAReloadCannotReadIsUsedOnceItCan(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	peer, p := newPlant(t), newPlant(t)
	peer.file("users", "%s", usersFile("bob"))
	Run(t, peer.dir, 0, ImportArgs(t, peer.dir, 1, 10)...)
	addr := Start(t, peer.dir, "retransmit", "--recovery-listen", "127.0.0.1:0", "--set", "recovery_users=users").Event("ready")["recovery"]
	p.file("node.yaml", "http: 127.0.0.1:0\nchannels: [{name: default, lines: [127.0.0.1:0], recovery: [%s], recovery_login: login}]", addr)
	p.file("login", "ann:secret\n")
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	http := node.Event("ready")["http"].(string)
	awaitProblems(t, http, true, "refuses our password")
	mustSucceed(t, os.Remove(filepath.Join(p.dir, "login")))
	node.Reload()
	awaitProblems(t, http, true, "not_in_use")
	p.file("login", "bob:secret\n")
	awaitProblems(t, http, false, "not_in_use", "refuses our password")
}

func TestAProgramThatHoldsThePortOfTheAnswersFailsNoStart(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	p, answers := newPlant(t), netip.MustParseAddrPort(newGroup(t, 15))
	fd := must(syscall.Socket(syscall.AF_INET, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0))
	other := os.NewFile(uintptr(fd), "other") // Package net would share the port of a group.
	defer other.Close()
	mustSucceed(t, syscall.Bind(fd, &syscall.SockaddrInet4{Addr: answers.Addr().As4(), Port: int(answers.Port())}))
	p.file("login", "0001:FIRM:secret\n")
	p.file("node.yaml", `http: 127.0.0.1:0
channels: [{name: a, feed: cboe-pitch, interface: lo, lines: [127.0.0.1:0], request_server: ["127.0.0.1:9,login=login,answers=%v"]}]`, answers)
	http := Start(t, p.dir, "capture", "--config", "node.yaml").Event("ready")["http"].(string)
	awaitProblems(t, http, true, "not_in_use", "already in use")
	other.Close()
	awaitProblems(t, http, false, "not_in_use")
}

// addCard creates a pair of interfaces. This host has the address 10.NETWORK.0.1 on the first one.
func addCard(t *testing.T, name string, network int) {
	envtest.IP(t, fmt.Sprintf("link add %s type veth peer name %[1]s-far", name))
	envtest.IP(t, fmt.Sprintf("addr add 10.%d.0.1/24 dev %s", network, name))
	envtest.IP(t, "link set "+name+" up")
	envtest.IP(t, "link set "+name+"-far up")
}

func TestALineWithoutAnInterfaceFindsACardThatAppearsLater(t *testing.T) {
	envtest.LongOnly(t)
	if !envtest.InNamespace(t) {
		return
	}
	envtest.IP(t, "link set lo up")
	p, group := newPlant(t), netip.MustParseAddrPort("239.255.0.1:7000")
	p.file("node.yaml", "http: 127.0.0.1:0\nchannels: [{name: default, lines: [%v]}, {name: open, lines: [127.0.0.1:0]}]", group)
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	http := node.Event("ready")["http"].(string)
	awaitJoin := func(card, other string) {
		t.Helper()
		envtest.Eventually(t, "the line uses "+card, func() bool {
			return mcast.JoinedHere(card, group.Addr()) && !mcast.JoinedHere(other, group.Addr())
		})
	}
	addCard(t, "office", 1)
	envtest.IP(t, "route add default dev office")
	awaitJoin("office", "feed")
	addCard(t, "feed", 2)
	envtest.IP(t, "route add 224.0.0.0/4 dev feed")
	awaitJoin("feed", "office")
	sender := must(mcast.Dial(mcast.SendConfig{Addr: group, Interface: "feed"}))
	defer sender.Close()
	envtest.Eventually(t, "a packet", func() bool {
		_, _ = sender.Send([][]byte{Control(1, 0)})
		return strings.Contains(fmt.Sprint(Status(t, http)["channels"]), Session.String())
	})

	// The line has found its feed, so it waits for that card although only the default route is left.
	envtest.IP(t, "link del feed")
	awaitProblems(t, http, true, "interface feed")
	addCard(t, "feed", 2)
	awaitJoin("feed", "office")
	node.Reload()
	awaitJoin("office", "feed")
}

func TestAReloadDoesNotTakeTheLastWorkingLine(t *testing.T) {
	envtest.LongOnly(t)
	if !envtest.InNamespace(t) {
		return
	}
	envtest.IP(t, "link set lo up")
	addCard(t, "unplugged", 1)
	envtest.IP(t, "link set unplugged-far down")
	p := newPlant(t)
	const file = `http: 127.0.0.1:0
channels: [{name: %s, lines: ["239.255.0.1:7000,interface=%s", "239.255.0.2:7000,interface=%s"]}]`
	p.file("node.yaml", file, "default", "unplugged", "lo")
	node := Start(t, p.dir, "capture", "--config", "node.yaml")
	http := node.Event("ready")["http"].(string)
	for _, wrong := range [][]any{{"default", "unplugged", "typo1"}, {"renamed", "typo2", "typo2"}} {
		p.file("node.yaml", file, wrong...)
		node.Signal(syscall.SIGHUP)
		awaitProblems(t, http, true, wrong[2].(string), "the reload has failed")
		if !mcast.JoinedHere("lo", netip.MustParseAddr("239.255.0.2")) {
			t.Errorf("%v has closed line B", wrong)
		}
	}
}
