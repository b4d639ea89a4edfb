package e2e

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/gopacket/pcapgo"
	"github.com/klauspost/compress/zstd"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

// A specVenue describes the sender of a feed that is a spec.
type specVenue struct {
	channel                  string
	countsPackets, has64Bits bool
}

var specVenues = map[string]specVenue{
	"miax-mach":      {channel: "default", has64Bits: true},
	"ice-impact":     {channel: "default"},
	"eurex-eobi":     {channel: "default", countsPackets: true},
	"opra":           {channel: "default"},
	"b3-umdf":        {channel: "default.17", countsPackets: true},
	"coinbase":       {channel: "default.1017", has64Bits: true},
	"lse-gtp":        {channel: "default.17"},
	"lse-mitch":      {channel: "default.17"},
	"hkex-omd":       {channel: "default"},
	"euronext-optiq": {channel: "default.10017", countsPackets: true},
	"acme":           {channel: "default", has64Bits: true},
}

// acmeConfig describes a feed that does not exist. Only a capture and an import get this file.
const acmeConfig = `feeds:
  - name: acme
    order: big
    header: 26
    session: 1:6
    size: 7:2+9
    sequence: 10:6
    time: 16:8
    time_unit: 1us
    length: 1:1+2
    heartbeat: 0:1 = 0x48, 0x45
    heartbeat_has: last
    end: 0:1=0x45
`

// withAcme returns the flags that make the feed acme known.
func withAcme(t *testing.T) []string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "feeds.yaml")
	if err := os.WriteFile(file, []byte(acmeConfig), 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"--config", file}
}

// specMessage is venue.message for a spec. The packet of MIAX adds the header of each message.
func (v *venue) specMessage(typ uint16, body []byte) []byte {
	n := uint16(len(body))
	switch v.feed {
	case "miax-mach":
		return body
	case "ice-impact":
		return fields(be, byte(typ), n, body)
	case "opra":
		return fields(be, byte('O'), typ, body)
	case "b3-umdf":
		return fields(le, n+12, uint16(0xeb50), n, typ, uint16(2), uint16(9), body)
	case "euronext-optiq":
		return fields(le, n+10, n, typ, uint16(0), uint16(325), body)
	case "lse-mitch":
		return fields(le, byte(n+2), byte(typ), body)
	case "acme":
		return fields(be, byte(typ), byte(n), body)
	}
	return fields(le, n+4, typ, body)
}

// specPacket is venue.packet for a spec. The flag is the packet type of MIAX and of acme.
func (v *venue) specPacket(flag byte, seq, sent uint64, messages [][]byte) (b []byte) {
	body, count := bytes.Join(messages, nil), len(messages)
	switch v.feed {
	case "miax-mach":
		if count == 0 {
			messages = [][]byte{{}}
		}
		for i, m := range messages {
			b = append(b, fields(le, seq+uint64(i), uint16(12+len(m)), flag, byte(1), m)...)
		}
		return b
	case "ice-impact":
		return fields(be, uint16(v.session), uint32(seq), uint16(count), sent/1e6, body)
	case "eurex-eobi":
		return fields(le, uint16(32), uint16(13002), int32(-1), uint32(seq), uint32(589), uint64(0x0101), sent, body)
	case "opra":
		body = append(body, make([]byte, 1-len(body)%2)...)
		return fields(be, byte(6), uint16(21+len(body)), []byte("O \x00"), uint32(seq), byte(count), uint32(sent/1e9), uint32(sent%1e9), uint16(v.clock), body)
	case "b3-umdf":
		return fields(le, v.unit, byte(0), uint16(v.session), uint32(seq), sent, body)
	case "coinbase":
		return fields(le, sent, seq, 1000+uint16(v.unit), byte(1), byte(count), uint32(v.clock*2654435761), body)
	case "hkex-omd":
		return fields(le, uint16(16+len(body)), byte(count), byte(0), uint32(seq), sent, body)
	case "euronext-optiq":
		return fields(le, sent, uint32(seq), uint16(0), 10000+uint16(v.unit), body)
	case "acme":
		session := fmt.Appendf(nil, "DAY%03d", v.session%1000)
		return fields(be, flag, session, uint16(17+len(body)), byte(v.clock), uint16(seq>>32), uint32(seq), sent/1e3, uint16(v.clock), body)
	}
	return fields(le, uint16(8+len(body)), byte(count), v.unit, uint32(seq), body) // LSE
}

func (v *venue) rowHeartbeat() datagram {
	switch v.feed {
	case "miax-mach", "hkex-omd":
		return datagram{bytes: v.packet(0, v.last)}
	case "acme":
		return datagram{bytes: v.packet('H', v.last)}
	case "opra":
		return datagram{bytes: v.packet(0, v.last, v.message('H'<<8|'N'))}
	case "b3-umdf":
		v.clock++
		return datagram{bytes: v.packet(0, 0, v.specMessage(2, fields(le, uint32(v.next))))}
	case "eurex-eobi", "euronext-optiq":
		return v.numbered(0, v.message(13001))
	}
	return datagram{bytes: v.packet(0, v.next)}
}

// rowStart returns the packet that announces the number 1, if the feed has one.
func (v *venue) rowStart() []datagram {
	switch v.feed {
	case "miax-mach":
		return []datagram{{bytes: v.packet(1, 0)}}
	case "opra":
		return []datagram{{bytes: v.packet(0, 0, v.message('H'<<8|'C'))}}
	case "hkex-omd":
		return []datagram{{bytes: v.packet(0, 77, v.message(100))}}
	}
	return nil
}

// Each line loses packets that the other one has, but in other places than the other's packets begin.
func TestLinesOfARowMayPackDifferently(t *testing.T) {
	envtest.LongOnly(t)
	forFeeds(t, []string{"miax-mach", "ice-impact", "coinbase", "acme"}, func(t *testing.T, feed string) {
		const rounds, perRound = 4, 21
		c, whole := captureTwoLines(t, t.TempDir(), feed), captureTwoLines(t, t.TempDir(), feed)
		venues, sizes := []*venue{newVenue(feed, 1), newVenue(feed, 1)}, []int{3, 7}
		for round := range rounds {
			for _, line := range []int{round % 2, 1 - round%2} {
				for i := range perRound / sizes[line] {
					if d := venues[line].data(sizes[line]); line != round%2 || i != 1 {
						c.send(line, d)
					}
				}
				c.await()
			}
		}
		c.stop()
		// The parts of packets must be valid datagrams, with the same messages as those of one line.
		again := captureTwoLines(t, t.TempDir(), feed)
		name := Recordings(t, c.dir, c.channel, 1)[0].Ref().String()
		for _, d := range replayTo(t, c.dir, NewRawLine(t), name) {
			again.send(0, datagram{bytes: []byte(d)})
		}
		for v := newVenue(feed, 1); v.last < rounds*perRound; {
			whole.send(0, v.data(4))
		}
		for _, site := range []*twoLines{again, whole} {
			site.await()
			site.stop()
			if got := Exported(t, site.dir, "latest"); len(got) == 0 || !bytes.Equal(got, Exported(t, c.dir, name)) {
				t.Error("the messages differ")
			}
		}
	})
}

// A site that has lost packets on both lines gets them from another one, and can then prove and replay the day.
func TestRowIsRepairedFromAnotherSite(t *testing.T) {
	envtest.LongOnly(t)
	forFeeds(t, []string{"opra", "eurex-eobi", "acme"}, func(t *testing.T, feed string) {
		v := newVenue(feed, 1)
		day := slices.Concat(v.startOfDay(), v.burst(60), v.endOfDay())
		ours, theirs := captureTwoLines(t, t.TempDir(), feed, "--gap-timeout", "1ms"), captureTwoLines(t, t.TempDir(), feed)
		ours.both(slices.Concat(day[:30], day[33:])...)
		theirs.both(day...)
		for _, site := range []*twoLines{ours, theirs} {
			site.await()
			site.stop()
		}
		Run(t, ours.dir, 1, "verify")
		server := Start(t, theirs.dir, "retransmit", "--recovery-listen", "127.0.0.1:0")
		Run(t, ours.dir, 0, "repair", "latest", "--from", "tcp://"+server.Event("ready")["recovery"].(string))
		wantRecorded(t, ours.dir, ours.channel, day)
		wantSame(t, ours.dir, theirs.dir)
		if got := Recordings(t, ours.dir, ours.channel, 1)[0].Verdict; (got == "complete") != (feed != "eurex-eobi") {
			t.Errorf("the verdict is %s, but only a feed with an end can be complete", got)
		}
	})
}

// Units of B3 have the same session name.
func TestRecoveryStreamRepairsTwoUnitsAtOnce(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	one, two := newVenue("b3-umdf", 1), newVenue("b3-umdf", 1)
	two.unit, two.clock = 18, 1000
	a, b := one.burst(60), two.burst(60)
	peer := captureTwoLines(t, t.TempDir(), "b3-umdf")
	peer.both(slices.Concat(a, b)...)
	peer.await()
	peer.stop()
	server := Start(t, peer.dir, "retransmit", "--recovery-listen", "127.0.0.1:0")
	c := captureTwoLines(t, t.TempDir(), "b3-umdf", "--recovery", server.Event("ready")["recovery"].(string))
	c.both(slices.Concat(a[:20], b[:20], a[23:], b[23:])...)
	WaitStatus(t, c.http, func(s map[string]any) bool { return Number(t, s, "messages") == len(a)+len(b) })
	c.stop()
	wantRecorded(t, c.dir, "default.17", a)
	wantRecorded(t, c.dir, "default.18", b)
}

func wantSame(t *testing.T, dir, other string) {
	t.Helper()
	if out := Run(t, dir, 0, "diff", "latest", "--with", filepath.Join(other, "archive")); !strings.Contains(out, "same") {
		t.Errorf("diff says %s", out)
	}
}

// OPRA's datagrams are stored whole, so a range cannot begin within one.
func TestRangeOfWholeDatagramsBeginsWithTheNextOne(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	c, v := captureTwoLines(t, t.TempDir(), "opra"), newVenue("opra", 1)
	sent := c.both(v.burst(20)...) // The third packet has the messages 4 to 6.
	c.await()
	c.stop()
	wantDatagrams(t, "replay", replayTo(t, c.dir, NewRawLine(t), "latest", "--from-seq", "5"), bytesOf(sent[3:]))
	Run(t, c.dir, 0, "export", "latest", "--from-seq", "5", "-o", "part.pcap")
	Run(t, c.dir, 0, "import", "part.pcap", "--feed", "opra", "--archive", "part", "--strict")
}

// The stored messages could not be read with the other spec.
func TestChangedRowBeginsAnotherTake(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	c, v := captureTwoLines(t, t.TempDir(), "acme"), newVenue("acme", 1)
	before := c.both(v.burst(20)...)
	c.await()
	c.stop()
	config := withAcme(t)
	if err := os.WriteFile(config[1], []byte(strings.Replace(acmeConfig, "time_unit: 1us", "time_unit: 1ns", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	c = captureTwoLines(t, c.dir, "acme", config...)
	after := c.both(v.burst(20)...)
	c.await()
	c.stop()
	wantRecorded(t, c.dir, c.channel, before, after)
	Run(t, c.dir, 0, append([]string{"import", "out.pcap", "--feed", "acme", "--archive", "imported"}, withAcme(t)...)...)
	Run(t, c.dir, 0, append([]string{"import", "out.pcap", "--feed", "acme", "--archive", "imported"}, config...)...)
	if takes := Decoded[[]store.Info](t, Run(t, c.dir, 0, "sessions", "--archive", "imported", "--json")); len(takes) != 2 {
		t.Errorf("two rows have imported %d takes", len(takes))
	}
}

func TestDryRunSaysWhereARowFails(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	c, v := captureTwoLines(t, t.TempDir(), "acme"), newVenue("acme", 1)
	c.both(slices.Concat(v.burst(20), v.quiet(), v.burst(20))...)
	c.await()
	c.stop()
	Run(t, c.dir, 0, "export", "latest", "-o", "day.pcap")
	for _, change := range []struct {
		old, new string
		code     int
		want     string
	}{
		{"", "", 0, "the framing acme fits"},
		{"7:2+9", "7:2", 1, "`size` does not give the size of the datagram in frame 1, whose"},
		{"1:1+2", "1:1+3", 1, "(check `length`, `header` and `order`) in frame 1, whose"},
		{"10:6", "9:7", 1, "the framing acme does not fit: 42 of 43 packets do not continue"},
		{"10:6", "1:4\n    numbers: packets", 1, "does not fit: 39 of 43 packets do not continue the numbers of their line; the first is frame 2"},
		{"has: last", "has: next", 0, "2 of 43 packets do not continue the numbers of their line; the first is frame 21, with 50 in place of 51"},
	} {
		config := withAcme(t)
		if err := os.WriteFile(config[1], []byte(strings.Replace(acmeConfig, change.old, change.new, 1)), 0o600); err != nil {
			t.Fatal(err)
		}
		stdout, stderr, code := outputs(t, c.dir, append([]string{"import", "day.pcap", "--feed", "acme", "--dry-run"}, config...)...)
		if code != change.code || !strings.Contains(stdout+stderr, change.want) {
			t.Errorf("with %q, the exit code is %d, and the output %s%s", change.new, code, stdout, stderr)
		}
	}
}

// copyFrames writes a compressed pcap file without compression, and without the frame with an index. -1 omits none.
func copyFrames(t *testing.T, from, to string, omitted int) {
	t.Helper()
	compressed, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	in, err := zstd.NewReader(bytes.NewReader(compressed))
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	r, err := pcapgo.NewReader(in)
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	w := pcapgo.NewWriterNanos(&out)
	r.SetSnaplen(1 << 16) // One file does not state it.
	err = w.WriteFileHeader(r.Snaplen(), r.LinkType())
	for i := 0; err == nil; i++ {
		frame, info, readErr := r.ReadPacketData()
		if err = readErr; err == nil && i != omitted {
			err = w.WritePacket(info, frame)
		}
	}
	if err != io.EOF {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, out.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestCorpusOfARowIsImportedReplayedAndCapturedAgain(t *testing.T) {
	rows := filepath.Join(envtest.Corpus(t), "..", "feeds", "rows")
	files := map[string]struct {
		name     string
		messages uint64
		numbers  func(datagram []byte) moldcast.Range
	}{
		"ice-impact": {"ice.pcap.zst", 31_893, func(b []byte) moldcast.Range {
			first := moldcast.Seq(be.Uint32(b[2:]))
			return moldcast.Range{First: first, Next: first + moldcast.Seq(be.Uint16(b[6:]))}
		}},
		"miax-mach": {"miax-tom.pcap.zst", 50_892, func(b []byte) moldcast.Range {
			r := moldcast.Range{First: moldcast.Seq(le.Uint64(b))}
			for ; len(b) > 0 && b[10] == 3; b = b[le.Uint16(b[8:]):] {
				r.Next = moldcast.Seq(le.Uint64(b)) + 1
			}
			return r
		}},
	}
	forFeeds(t, []string{"ice-impact", "miax-mach"}, func(t *testing.T, feed string) {
		file, dir := files[feed], t.TempDir()
		copyFrames(t, filepath.Join(rows, file.name), filepath.Join(dir, "whole.pcap"), -1)
		datagrams := datagramsOf(t, filepath.Join(dir, "whole.pcap"))
		Run(t, dir, 0, "import", filepath.Join(rows, file.name), "--feed", feed, "--channel", "default", "--strict")
		if info := Recordings(t, dir, "default", 1)[0]; info.Messages != file.messages || info.Verdict != "intact" {
			t.Errorf("the import has %d messages, and is %s", info.Messages, info.Verdict)
		}
		wantDatagrams(t, "export", exportedDatagrams(t, dir, "latest"), datagrams)

		// The import's own archive supplies what both lines lose.
		server := Start(t, dir, "retransmit", "--recovery-listen", "127.0.0.1:0")
		source := "tcp://" + server.Event("ready")["recovery"].(string)
		c := captureTwoLines(t, t.TempDir(), feed, "--gap-timeout", "1ms")
		Run(t, dir, 0, "replay", "latest", "--group", c.lines[0].RemoteAddr().String(), "--line-b", c.lines[1].RemoteAddr().String(),
			"--rate", "20000", "--impair", "loss=0.05", "--linger", "0s", "--set", "heartbeat_interval=1m")
		c.Signal(syscall.SIGTERM)
		c.Exit(0)
		if info := Recordings(t, c.dir, "default", 1)[0]; info.Missing == 0 || info.Messages < file.messages/2 {
			t.Errorf("the capture has %d messages, and lacks %d", info.Messages, info.Missing)
		}
		Run(t, c.dir, 0, "repair", "latest", "--from", source)
		wantSame(t, c.dir, dir)

		omitted := 4000 + slices.IndexFunc(datagrams[4000:], func(d string) bool { return file.numbers([]byte(d)).Len() > 1 })
		copyFrames(t, filepath.Join(rows, file.name), filepath.Join(dir, "cut.pcap"), omitted)
		Run(t, dir, 1, "import", "cut.pcap", "--feed", feed, "--archive", "cut", "--strict")
		holes := Decoded[report.Detail](t, Run(t, dir, 0, "show", "latest", "--archive", "cut", "--json")).HoleList
		if want := file.numbers([]byte(datagrams[omitted])); len(holes) != 1 || holes[0].Range != want {
			t.Errorf("the holes are %v, want %v", holes, want)
		}
	})
}

func TestCorpusSamplesOfRowsComeBackByteForByte(t *testing.T) {
	shared := filepath.Join(envtest.Corpus(t), "..", "feeds")
	folders := map[string]string{"b3-umdf": "b3", "eurex-eobi": "eurex", "ice-impact": "ice", "miax-mach": "miax", "opra": "opra"}
	forFeeds(t, []string{"b3-umdf", "eurex-eobi", "ice-impact", "miax-mach", "opra"}, func(t *testing.T, feed string) {
		for _, file := range Glob(t, shared, folders[feed]+"/*.pcap") {
			dir := t.TempDir()
			Run(t, dir, 0, "import", file, "--feed", feed)
			name := Decoded[[]store.Info](t, Run(t, dir, 0, "sessions", "--json"))[0].Ref().String()
			wantDatagrams(t, "export of "+file, exportedDatagrams(t, dir, name), datagramsOf(t, file))
			wantDatagrams(t, "replay of "+file, replayTo(t, dir, NewRawLine(t), name), datagramsOf(t, file))
		}
	})
}
