package e2e

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/gopacket"
	"github.com/google/gopacket/layers"
	"github.com/google/gopacket/pcapgo"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store/report"
)

var venueFeeds = slices.AppendSeq([]string{"iex-tp", "memx", "cboe-pitch", "nyse-pillar", "cme-mdp3", "cta"}, maps.Keys(specVenues))

// forFeeds runs a test for all feeds at once. These tests mostly wait, so they need not
// count against the limit of parallel tests.
func forFeeds(t *testing.T, feeds []string, test func(t *testing.T, feed string)) {
	t.Parallel()
	var all sync.WaitGroup
	for _, feed := range feeds {
		all.Go(func() { t.Run(feed, func(t *testing.T) { test(t, feed) }) })
	}
	all.Wait()
}

// A twoLines is a capture, and the network that leads to its lines A and B.
type twoLines struct {
	*Process
	dir, http string
	channel   string // of the packets of newVenue
	lines     []*net.UDPConn
	sent      [2][]datagram // on each line
}

// captureTwoLines starts a capture whose timeouts are longer than any stall of a busy machine.
func captureTwoLines(t *testing.T, dir, feed string, args ...string) *twoLines {
	t.Helper()
	if feed == "acme" {
		args = Override(withAcme(t), args...)
	}
	p := Start(t, dir, Override([]string{"capture", "--feed", feed, "--line", "127.0.0.1:0", "--line", "127.0.0.2:0",
		"--http", "127.0.0.1:0", "--sync", "5ms", "--gap-timeout", "1h", "--set", "heartbeat_interval=1m"}, args...)...)
	ready := p.Event("ready")
	c := &twoLines{Process: p, dir: dir, http: ready["http"].(string), channel: cmp.Or(specVenues[feed].channel, "default"), lines: DialLines(t, ready)}
	if feed == "cboe-pitch" {
		c.channel = "default.17"
	}
	return c
}

func (c *twoLines) send(line int, all ...datagram) {
	for _, d := range all {
		if _, err := c.lines[line].Write(d.bytes); err != nil {
			c.T.Fatal(err)
		}
		c.sent[line] = append(c.sent[line], d)
	}
}

// await waits until the capture has judged all datagrams, and returns its status. UDP has
// no other flow control. After a reset, a decision needs 16 packets on each line.
func (c *twoLines) await() (status map[string]any) {
	c.T.Helper()
	WaitStatus(c.T, c.http, func(s map[string]any) bool {
		status = s
		return Number(c.T, s, "packets")+Number(c.T, s, "malformed")+Number(c.T, s, "implausible") >= len(c.sent[0])+len(c.sent[1])
	})
	return status
}

// both sends datagrams on both lines, and returns them.
func (c *twoLines) both(all ...datagram) []datagram {
	for _, d := range all {
		c.send(0, d)
		c.send(1, d)
	}
	return all
}

// lossy sends datagrams on both lines, awaits them and returns them. Each line loses one
// packet in five, but never the same. The lines take turns to be up to three packets ahead.
// Line A loses the first packet, and line B the last.
func (c *twoLines) lossy(all []datagram) []datagram {
	c.T.Helper()
	lostBy := func(i int) int {
		const a, b, neither = 0, 1, -1
		if i == len(all)-1 {
			return b
		}
		return []int{a, neither, neither, b, neither}[i%5]
	}
	for start := 0; start < len(all); start += 3 {
		for _, line := range []int{start % 2, 1 - start%2} {
			for i := start; i < min(start+3, len(all)); i++ {
				if line != lostBy(i) {
					c.send(line, all[i])
				}
			}
		}
	}
	c.await()
	return all
}

// quiet sends heartbeats, and then an unsequenced packet on B, on both lines and on A. Without
// the common one between them, their order would depend on the delay of the lines.
// None of them may open a gap. It returns the datagrams.
func (c *twoLines) quiet(v *venue) []datagram {
	c.T.Helper()
	before := Number(c.T, c.await(), "gaps_opened")
	all := c.both(v.quiet()...)
	for _, lines := range [][]int{{1}, {0, 1}, {0}} {
		packets := v.unsequenced()
		c.await()
		for _, line := range lines {
			c.send(line, packets...)
		}
		all = append(all, packets...)
	}
	if after := Number(c.T, c.await(), "gaps_opened"); after != before {
		c.T.Errorf("%d gaps opened in a quiet period", after-before)
	}
	return all
}

// stop ends the capture, which must have accepted every packet.
func (c *twoLines) stop() {
	c.T.Helper()
	c.Signal(syscall.SIGTERM)
	stopped := c.Event("stopped")
	c.Exit(0)
	for _, counter := range []string{"implausible", "conflicts", "wrong_session", "queue_dropped", "kernel_dropped"} {
		if n := Number(c.T, stopped, counter); n != 0 {
			c.T.Errorf("%s is %d", counter, n)
		}
	}
}

// replayTo replays at full speed, and adds no heartbeats.
func replayTo(t *testing.T, dir string, to *RawLine, args ...string) []string {
	t.Helper()
	Run(t, dir, 0, Override([]string{"replay", "--group", to.Addr(), "--speed", "max", "--linger", "0s", "--set", "heartbeat_interval=1m"}, args...)...)
	got, _ := to.Take(t)
	return got
}

// exportedDatagrams returns the UDP payloads of a recording's pcap file.
func exportedDatagrams(t *testing.T, dir, name string) []string {
	t.Helper()
	Run(t, dir, 0, "export", name, "-o", "out.pcap", "--force")
	return datagramsOf(t, filepath.Join(dir, "out.pcap"))
}

// datagramsOf returns the UDP payloads of a pcap file.
func datagramsOf(t *testing.T, name string) (all []string) {
	t.Helper()
	file, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	r, err := pcapgo.NewReader(bytes.NewReader(file))
	var udp []byte
	for err == nil {
		var frame []byte
		if frame, _, err = r.ReadPacketData(); err == nil {
			ip := gopacket.NewPacket(frame, r.LinkType(), gopacket.Default).NetworkLayer().(*layers.IPv4)
			if udp = append(udp, ip.Payload...); ip.Flags&layers.IPv4MoreFragments == 0 {
				all, udp = append(all, string(udp[8:])), nil
			}
		}
	}
	if err != io.EOF {
		t.Fatal(err)
	}
	return all
}

func bytesOf(all []datagram) (out []string) {
	for _, d := range all {
		out = append(out, string(d.bytes))
	}
	return out
}

func numbersIn(all []datagram) (n int) {
	for _, d := range all {
		n += d.numbers
	}
	return n
}

func wantDatagrams(t *testing.T, what string, got, want []string) {
	t.Helper()
	i := 0
	for i < min(len(got), len(want)) && got[i] == want[i] {
		i++
	}
	if i < max(len(got), len(want)) {
		t.Errorf("%s: %d datagrams, want %d; from index %d on:\ngot  %.44x\nwant %.44x",
			what, len(got), len(want), i, got[i:min(i+3, len(got))], want[i:min(i+3, len(want))])
	}
}

// wantRecorded checks that a channel has one complete recording for each list of datagrams,
// and that replay and export give these datagrams again.
func wantRecorded(t *testing.T, dir, channel string, takes ...[]datagram) {
	t.Helper()
	for i, info := range Recordings(t, dir, channel, len(takes)) {
		name := info.Ref().String()
		if info.Messages != uint64(numbersIn(takes[i])) || info.Holes != 0 {
			t.Errorf("%s has %d messages and %d holes, want %d messages", name, info.Messages, info.Holes, numbersIn(takes[i]))
		}
		wantDatagrams(t, "replay "+name, replayTo(t, dir, NewRawLine(t), name), bytesOf(takes[i]))
		wantDatagrams(t, "export "+name, exportedDatagrams(t, dir, name), bytesOf(takes[i]))
	}
	Run(t, dir, 0, "verify")
}

func TestVenueDayWithAResetIsRecordedAndReplayedByteForByte(t *testing.T) {
	envtest.LongOnly(t)
	forFeeds(t, venueFeeds, func(t *testing.T, feed string) {
		c, v := captureTwoLines(t, t.TempDir(), feed), newVenue(feed, 1)
		takes := [][]datagram{slices.Concat(c.both(v.startOfDay()...), c.lossy(v.burst(40)), c.quiet(v), c.lossy(v.burst(40)), c.quiet(v))}
		firsts := []uint64{1}
		if feed == "cta" || feed == "opra" {
			firsts = []uint64{2_000_000_000, 1, 5000}
		}
		for _, first := range firsts {
			takes = append(takes, slices.Concat(c.lossy(append(v.reset(first), v.burst(40)...)), c.quiet(v), c.lossy(v.burst(10))))
		}
		takes[len(takes)-1] = append(takes[len(takes)-1], c.both(v.endOfDay()...)...)
		c.await()
		c.stop()
		wantRecorded(t, c.dir, c.channel, takes...)
	})
}

// Packets without a number may belong to either day, so the two replays are compared as one.
func TestNextDayBeginsAnotherRecording(t *testing.T) {
	envtest.LongOnly(t)
	forFeeds(t, venueFeeds, func(t *testing.T, feed string) {
		c, v := captureTwoLines(t, t.TempDir(), feed), newVenue(feed, 1)
		var sent []datagram
		for range 2 {
			sent = slices.Concat(sent, c.both(v.startOfDay()...), c.lossy(v.burst(40)), c.both(v.endOfDay()...))
			if feed != "memx" {
				sent = append(sent, c.quiet(v)...)
			}
			c.await()
		}
		c.stop()
		var got []string
		for _, info := range Recordings(t, c.dir, c.channel, 2) {
			got = append(got, replayTo(t, c.dir, NewRawLine(t), info.Ref().String())...)
		}
		wantDatagrams(t, "replay", got, bytesOf(sent))
	})
}

// datedFeeds also have 32-bit numbers. There is one row for each way to store a datagram.
var datedFeeds = []string{"cboe-pitch", "nyse-pillar", "cme-mdp3", "cta", "hkex-omd", "opra", "euronext-optiq"}

// The reset follows so soon that its numbers are also those after the roll-over.
func TestRollOverContinuesARecordingAndAResetBeginsAnother(t *testing.T) {
	envtest.LongOnly(t)
	forFeeds(t, datedFeeds, func(t *testing.T, feed string) {
		// The roll-over lies within a packet, or in a quiet period.
		for _, below := range []int{26, numbersIn(newVenue(feed, 1).burst(30))} {
			c, v := captureTwoLines(t, t.TempDir(), feed), newVenue(feed, highest32+1-uint64(below))
			first := slices.Concat(c.lossy(v.burst(30)), c.quiet(v), c.lossy(v.burst(30)), c.quiet(v))
			second := slices.Concat(c.lossy(append(v.reset(1), v.burst(40)...)), c.lossy(v.burst(40)), c.quiet(v))
			c.stop()
			wantRecorded(t, c.dir, c.channel, first, second)
		}
	})
}

func TestUntilEndNamesAUnitThatItDoesNotWaitFor(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	c := captureTwoLines(t, t.TempDir(), "cboe-pitch", "--until-end", "--set", "heartbeat_interval=1s")
	busy, idle := newVenue("cboe-pitch", 1), newVenue("cboe-pitch", 1)
	idle.unit = 2
	c.both(slices.Concat(busy.burst(20), idle.quiet(), busy.burst(20))...)
	c.send(0, busy.endOfDay()...)
	c.Exit(0)
	if log := c.Stderr.String(); strings.Count(log, "does not wait for a session without messages") != 1 {
		t.Errorf("the log is %s", log)
	}
}

func TestCboeUnitsOnOneGroupAreSeparateChannels(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	c := captureTwoLines(t, t.TempDir(), "cboe-pitch", "--channel", "bzx")
	one, two := newVenue("cboe-pitch", 1), newVenue("cboe-pitch", 1)
	one.unit, two.unit, two.clock = 1, 2, 1000
	mixed := func(a, b []datagram) (all []datagram) {
		for i := range a {
			all = append(all, a[i], b[i])
		}
		return all
	}
	a, b := one.burst(80), two.burst(40)
	c.lossy(mixed(a[:40], b))
	b = append(b, c.quiet(two)...)
	two.reset(1)
	afterReset := two.burst(40)
	c.lossy(mixed(a[40:], afterReset))
	a = append(a, c.quiet(one)...)
	c.stop()
	wantRecorded(t, c.dir, "bzx.1", a)
	wantRecorded(t, c.dir, "bzx.2", b, afterReset)
}

// Only heartbeats reveal the second loss, so its range shows how their number is understood.
func TestPacketThatBothLinesLoseIsAHoleWithoutRetransmission(t *testing.T) {
	envtest.LongOnly(t)
	forFeeds(t, venueFeeds, func(t *testing.T, feed string) {
		c, v := captureTwoLines(t, t.TempDir(), feed, "--gap-timeout", "1ms"), newVenue(feed, 1)
		var want []moldcast.Hole
		var received []datagram
		for range 2 {
			received = append(received, c.both(v.burst(20)...)...)
			first := v.next
			v.data(3)
			want = append(want, moldcast.Hole{Range: moldcast.Range{First: moldcast.Seq(first), Next: moldcast.Seq(v.last) + 1}, Reason: "no_retransmission"})
		}
		received = append(received, c.both(v.quiet()...)...)
		if feed == "b3-umdf" { // Its heartbeats have no number.
			received = append(received, c.both(v.data(1))...)
		}
		c.await()
		WaitStatus(t, c.http, func(s map[string]any) bool {
			return Number(t, s, "messages_lost") >= int(v.last)-numbersIn(received)
		})
		c.stop()
		name := Recordings(t, c.dir, c.channel, 1)[0].Ref().String()
		got := Decoded[report.Detail](t, Run(t, c.dir, 0, "show", name, "--json")).HoleList
		for i := range got {
			got[i].Time = 0
		}
		if !slices.Equal(got, want) {
			t.Errorf("the holes are %+v, want %+v", got, want)
		}
		Run(t, c.dir, 1, "verify")
		wantDatagrams(t, "replay", replayTo(t, c.dir, NewRawLine(t), name), bytesOf(received))
	})
}

// A replay has packets of both lines, and parts of them. Each must have the right stream offset.
func TestIEXLinesMayPackDifferently(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	const messages = 4 * 21 // In a round of 21 messages, both lines end with a whole packet.
	c := captureTwoLines(t, t.TempDir(), "iex-tp")
	venues, sizes := []*venue{newVenue("iex-tp", 1), newVenue("iex-tp", 1)}, []int{3, 7}
	for round := range messages / 21 {
		for _, line := range []int{round % 2, 1 - round%2} {
			for i := range 21 / sizes[line] {
				// The line that is ahead loses a packet.
				if d := venues[line].data(sizes[line]); line != round%2 || i != 1 {
					c.send(line, d)
				}
			}
			c.await()
		}
	}
	c.stop()
	v := newVenue("iex-tp", 1)
	for _, got := range replayTo(t, c.dir, NewRawLine(t), Recordings(t, c.dir, c.channel, 1)[0].Ref().String()) {
		if len(got) < 40 {
			t.Fatalf("got %x", got)
		}
		want := v.data(int(le.Uint16([]byte(got[14:])))).bytes
		if copy(want[32:40], got[32:]); got != string(want) { // A part has the send time of its whole packet.
			t.Fatalf("got  %x\nwant %x", got, want)
		}
	}
	if v.last != messages {
		t.Errorf("the replay has %d messages, want %d", v.last, messages)
	}
}

func TestKilledCaptureContinuesADatedRecordingAfterItsRollOver(t *testing.T) {
	envtest.LongOnly(t)
	forFeeds(t, datedFeeds, func(t *testing.T, feed string) {
		const first = highest32 - 20
		c, v := captureTwoLines(t, t.TempDir(), feed), newVenue(feed, first)
		sent := slices.Concat(c.lossy(v.burst(30)), c.quiet(v), c.lossy(v.burst(10)))
		envtest.Eventually(t, "all messages are durable", func() bool { return DurableAt(t, c.http) == first+numbersIn(sent) })
		c.Signal(syscall.SIGKILL)
		c.Exit(-1)
		c = captureTwoLines(t, c.dir, feed)
		sent = slices.Concat(sent, c.lossy(v.burst(40)), c.quiet(v))
		c.stop()
		wantRecorded(t, c.dir, c.channel, sent)
	})
}

func TestListenReceivesAVenueRecordingAsMoldUDP64(t *testing.T) {
	envtest.LongOnly(t)
	forFeeds(t, venueFeeds, func(t *testing.T, feed string) {
		c, v := captureTwoLines(t, t.TempDir(), feed), newVenue(feed, 1)
		c.both(v.startOfDay()...)
		c.lossy(v.burst(30))
		c.quiet(v)
		c.stop()
		name, group := Recordings(t, c.dir, c.channel, 1)[0].Ref().String(), "239.255.69.1:"+envtest.ReservePort(t)
		listen := Start(t, c.dir, "listen", "--group", group, "--interface", "lo", "--count", fmt.Sprint(v.last), "-o", "got.bin", "--strict", "--json")
		listen.Event("ready")
		Run(t, c.dir, 0, "replay", name, "--as", "moldudp64", "--group", group, "--interface", "lo", "--speed", "max", "--linger", "0s")
		if summary := Decoded[map[string]any](t, <-listen.Lines); Number(t, summary, "malformed") != 0 || Number(t, summary, "gaps") != 0 {
			t.Errorf("listen reports %v", summary)
		}
		listen.Exit(0)
		if got, _ := os.ReadFile(filepath.Join(c.dir, "got.bin")); len(got) == 0 || !bytes.Equal(got, Exported(t, c.dir, name)) {
			t.Error("the received messages differ from the recorded ones")
		}
	})
}

// sameDay calls record again if it has crossed midnight UTC, when a raw feed begins new takes.
func sameDay(record func()) {
	for {
		day := time.Now().UTC().YearDay()
		if record(); time.Now().UTC().YearDay() == day {
			return
		}
	}
}

func TestRawRecordsAnyDatagramsOfEachLine(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	var c *twoLines
	sameDay(func() {
		c = captureTwoLines(t, t.TempDir(), "raw")
		for i, b := range [][]byte{{}, {}, {0}, Packet(7, 9), Packet(7, 9), bytes.Repeat([]byte{1}, moldcast.MaxDatagram), {0}, Control(9, moldcast.EndCount), {}} {
			c.send(0, datagram{b, 1})
			c.send(1, datagram{b[:len(b)/(1+i%2)], 1})
			c.await()
		}
		c.send(1, datagram{[]byte("only on B"), 1})
		c.stop()
	})
	wantRecorded(t, c.dir, "default.A", c.sent[0])
	wantRecorded(t, c.dir, "default.B", c.sent[1])
}

func TestLinesAreReplayedAsReceived(t *testing.T) {
	envtest.LongOnly(t)
	forFeeds(t, []string{"moldudp64", "cboe-pitch"}, func(t *testing.T, feed string) {
		all := newVenue("cboe-pitch", 1).burst(60)
		for i := range all {
			if q := moldcast.Seq(1 + i); feed == "moldudp64" {
				all[i] = datagram{Packet(q, q+1), 1}
			}
		}
		var c *twoLines
		sameDay(func() {
			c = captureTwoLines(t, t.TempDir(), feed, "--set", "record_lines=true")
			c.lossy(all[:30])
			c.send(0, all[29], datagram{bytes: []byte("garbage")}, all[31], all[30])
			c.send(1, datagram{}, all[30], all[30])
			c.lossy(all[32:])
			c.stop()
		})
		info := Recordings(t, c.dir, c.channel, 1)[0]
		if info.Messages != uint64(numbersIn(all)) {
			t.Errorf("the repaired recording has %d messages, want %d", info.Messages, numbersIn(all))
		}
		b := NewRawLine(t)
		wantDatagrams(t, "line A", replayTo(t, c.dir, NewRawLine(t), info.Ref().String(), "--as-received", "--line-b", b.Addr()), bytesOf(c.sent[0]))
		got, _ := b.Take(t)
		wantDatagrams(t, "line B", got, bytesOf(c.sent[1]))
	})
}

func TestCorpusIEXCapturedFromAReplayEqualsItsImport(t *testing.T) {
	t.Parallel()
	imported := t.TempDir()
	Run(t, imported, 0, "import", filepath.Join(envtest.Corpus(t), "iex-tops-2017", "TOPS16.pcap.gz"), "--channel", "default")
	name := Recordings(t, imported, "default", 1)[0].Ref().String()
	// A replay has no flow control. It is repeated more slowly if the kernel has dropped a packet.
	var live string
	for rate, dropped := 100_000, 1; dropped > 0; rate /= 2 {
		c := captureTwoLines(t, t.TempDir(), "iex-tp")
		Run(t, imported, 0, "replay", name, "--group", c.lines[0].RemoteAddr().String(), "--rate", fmt.Sprint(rate), "--linger", "0s", "--set", "heartbeat_interval=1m")
		c.Signal(syscall.SIGTERM)
		live, dropped = c.dir, Number(t, c.Event("stopped"), "kernel_dropped")
		c.Exit(0)
	}
	root := func(dir string) string {
		hash, _, _ := strings.Cut(Run(t, dir, 0, "verify", "--hash"), "\n")
		return hash
	}
	if got, want := root(live), root(imported); got != want || !strings.HasPrefix(got, "1..") {
		t.Errorf("the live capture has the hash %s, and the import %s", got, want)
	}
	wantDatagrams(t, "export", exportedDatagrams(t, live, name), exportedDatagrams(t, imported, name))
}
