package cli

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/replay/inspect"
	"github.com/moldtape/moldtape/store"
)

// A tick is one packet of a generated channel. It has a trade of 100 shares at 10 dollars, if its feed has books.
type tick struct {
	at     time.Time // in New York
	seq    int
	symbol string
	unit   byte
}

func (k tick) sinceMidnight() time.Duration {
	return time.Duration(k.at.Hour()*60+k.at.Minute()) * time.Minute
}

func pack(order binary.ByteOrder, values ...any) (b []byte) {
	for _, v := range values {
		if text, isText := v.(string); isText {
			v = []byte(text)
		}
		b, _ = binary.Append(b, order, v)
	}
	return b
}

func packLE(values ...any) []byte { return pack(binary.LittleEndian, values...) }

func itchTick(k tick) (packet []byte, messages int) {
	trade := pack(binary.BigEndian, "P", uint16(1), k.sinceMidnight(), uint64(0), "B", uint32(100), fmt.Sprintf("%-8s", k.symbol), uint32(10e4), uint64(k.seq))
	session, _ := moldcast.ParseSession(fmt.Sprint("U", k.unit, k.at.Format("D0102")))
	return moldcast.AppendMessage(moldcast.AppendHeader(nil, session, moldcast.Seq(k.seq), 1), trade), 1
}

func iexTick(k tick) (packet []byte, messages int) {
	trade := packLE("T\x00", k.at.UnixNano(), fmt.Sprintf("%-8s", k.symbol), uint32(100), uint64(10e4), uint64(k.seq))
	return iexOf(uint32(k.at.YearDay())<<8|uint32(k.unit), moldcast.StampOf(k.at)-t0, k.seq, string(trade)).data, 1
}

func cboeTick(k tick) (packet []byte, messages int) {
	body := packLE("\x06\x20", uint32(k.sinceMidnight().Seconds()),
		"\x29\x2a", uint32(0), k.at.Unix(), "B", uint32(100), fmt.Sprintf("%-6s", k.symbol), uint64(10e4), uint64(k.seq))
	return packLE(uint16(8+len(body)), byte(2), k.unit, uint32(k.seq), body), 2
}

func nyseTick(k tick) (packet []byte, messages int) {
	message := func(code uint16, values ...any) []byte {
		return packLE(uint16(4+len(packLE(values...))), code, packLE(values...))
	}
	seconds, flag := uint32(k.at.Unix()), byte(11)
	var symbol [11]byte
	copy(symbol[:], k.symbol)
	all := [][]byte{
		message(3, uint32(7), symbol, byte(0), uint16(1), byte(1), "N", byte(4), "A", uint16(100), [9]byte{}, "Y", [6]byte{}),
		message(2, uint32(1), uint32(0), seconds),
		message(110, uint32(0), uint32(7), uint32(k.seq/3+1), uint32(k.seq), uint32(10e4), uint32(100), byte(1), "@   "),
	}
	if k.seq == 1 {
		all, flag = [][]byte{message(1, seconds, uint32(0), byte(11), k.unit)}, 12
	}
	body := slices.Concat(all...)
	return packLE(uint16(16+len(body)), flag, byte(len(all)), uint32(k.seq), seconds, uint32(0), body), len(all)
}

func cmeTick(k tick) (packet []byte, messages int) {
	return packLE(uint32(k.seq), k.at.UnixNano(), []uint16{18, 8, 46, 1, 9}, uint64(k.unit)), 1
}

const stockHours = "Mon-Fri 09:30-16:00 America/New_York"

var plantVenues = []struct {
	name, feed, hours string
	tick              func(tick) ([]byte, int)
}{
	{"itch", "moldudp64", stockHours, itchTick},
	{"iex", "iex-tp", stockHours, iexTick},
	{"cboe", "cboe-pitch", stockHours, cboeTick},
	{"nyse", "nyse-pillar", stockHours, nyseTick},
	{"cme", "cme-mdp3", "Sun-Fri 17:00-16:00 America/Chicago", cmeTick},
}

const plantDay = "2026-01-28"

// plantFiles returns a winter week of five venues, with a packet every ten minutes. The stocks trade from 04:00
// to 19:30 in New York, which is the next day in UTC. NYSE resets at noon. Only the first channel of a venue has AAPL.
func plantFiles(t testing.TB, channelsOfVenue int) (pcap, config string) {
	var all []dgram
	config = "channels:\n"
	sunday := time.Date(2026, 1, 25, 18, 0, 0, 0, fields.NewYork())
	for i := range len(plantVenues) * channelsOfVenue {
		venue, unit := plantVenues[i/channelsOfVenue], byte(i%channelsOfVenue+1)
		name, symbol := fmt.Sprint(venue.name, unit), fmt.Sprint("S", unit)
		if unit == 1 {
			name, symbol = venue.name, "AAPL"
		}
		group := netip.AddrPortFrom(netip.AddrFrom4([4]byte{239, 1, 2, byte(i + 1)}), 26400)
		config += fmt.Sprintf("  - {name: %s, feed: %s, hours: '%s', lines: ['%v']}\n", name, venue.feed, venue.hours, group)
		for k := (tick{sunday, 1, symbol, unit}); k.at.Sub(sunday) < 119*time.Hour; k.at = k.at.Add(10 * time.Minute) {
			clock := k.at.Format("15:04")
			isClosed := venue.name != "cme" && (clock < "04:00" || clock > "19:30" || k.at.Weekday() == time.Sunday)
			if isClosed || venue.name == "nyse" && clock == "12:00" {
				k.seq = 1
			}
			if !isClosed {
				packet, messages := venue.tick(k)
				all = append(all, dgram{moldcast.StampOf(k.at), group, packet})
				k.seq += messages
			}
		}
	}
	slices.SortStableFunc(all, func(a, b dgram) int { return int(a.at - b.at) })
	return captureFile(t, "week.pcap", all...), tempFile(t, "plant.yaml", []byte(config))
}

func importPlant(t *testing.T) (archive string) {
	archive = archiveDir(t)
	pcap, config := plantFiles(t, 4)
	mustExit(t, 0, archive, "import", pcap, "--config", config)
	return archive
}

// inUTC splits a command line, as on a host whose clock is UTC.
func inUTC(line string) []string {
	if !strings.Contains(line, "--tz") {
		line += " --tz UTC"
	}
	return strings.Fields(line)
}

func TestADateIsOneTradingDayOfThePlant(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	archive := importPlant(t)
	pcap, config := plantFiles(t, 1)
	dir := t.TempDir()
	words := strings.NewReplacer("DAY", plantDay, "NY", "--tz America/New_York", "DIR", dir, "FILE", pcap, "CONFIG", config, "ARCHIVE", archive)
	for _, c := range []struct {
		line  string
		lines int // of stdout; 0 is any number
		want  string
	}{
		{"cat cme/DAY --from-time 08:30 --tz America/Chicago", 45, `\A\d+ 2026-01-28T08:30`},
		{"cat cme/DAY --from-time 18:00 --to-time 02:00 --tz America/Chicago", 48, `\A\d+ 2026-01-27T18:00`},
		{"cat itch/DAY --from-time 00:10", 3, `\A92 2026-01-29T00:10`},
		{"cat DAY --to-time +1s", 4, `\Acme \d+ 2026-01-27T22:00`},
		{"cat DAY --from-time 16:50 --to-time 17:10 NY", 4 + 2*4*7, `(?m)^cme4 \d+ 2026-01-28T16:50`},
		{"cat DAY --type trade_long,hidden_trade --symbol AAPL", 0, `(?ms)^cboe.1 .*^nyse `},
		{"cat DAY --type sequence_reset --json", 8, `\A\{"channel":"nyse","seq":1,.*"channel_":1\}`},
		{"export cme/DAY -o DIR/cme.pcap", 0, "144 messages"},
		{"export DAY -o DIR/day.pcap", 0, `\A\S+: [\d,]+ messages of 24 recordings, pcap; .*\n\z`},
		{"export cme/DAY -o DIR/ --json", 1, `cme\+\d+\+2026-01-28.pcap`},
		{"replay itch/DAY --group 127.0.0.1:9 --speed max --linger 0s", 1, `"messages":94,`},
		{"book nyse/DAY --symbol AAPL --at 11:33 NY --json", 1, `\A\{"recording":"nyse/20260128",`},
		{"book nyse/DAY --symbol AAPL --at 15:33 NY --json", 1, `\A\{"recording":"nyse/20260128@2",.*\n\z`},
		{"book DAY --symbol S2 --json", 1, `\A\[(\{"recording":"(cboe2.2|iex2|itch2|nyse2)/[^\]]*\][^\]]*\][^\]]*\]\},?){4}\]`},
		{"book DAY", 19, `\A16 symbols`},
		{"show DAY --at 15:30 --symbol S3 NY", 0, `\A(recording +(cboe3.3|iex3|itch3|nyse3)/.*\n((?:[^r].*|r[^e].*|re[^c].*|)\n)+){4}\z`},
		{"export DAY --what bars --every 1d -o -", 17, `(?ms)\Achannel,time,.*^itch,2026-01-28T05:00:00.0+Z,AAPL,.*,94,degraded$.*^nyse,\S+,92,degraded$.*left out cme, cme2, cme3, cme4`},
		{"export itch/U1D0128 --what bars --every 1d -o -", 2, `\Atime,.*\n2026-01-28T05:00:00`},
		{"export itch/DAY --what bars --every 1h --from-time 09:30 NY -o -", 12, `\A.*\n2026-01-28T14:30:00\S+,6,degraded\n2026-01-28T15:30`},
		{"export DAY --what trades --symbol AAPL,NONE -o -", 1 + 3*94 + 92, "no message has named NONE\n"},
		{"export DAY --what orders -o -", 0, "left out iex, "},
		{"export DAY --what messages --type time -o -", 1 + 4*94 + 4*92, `\Achannel,seq,arrival,`},
		{"export DAY --what trades --symbol S4 -o DIR/t/ --partition --json", 1, `t/date=2026-01-28/channel=nyse4/trades.csv`},
		{"book itch/U1D0127 itch/U1D0128", 5, "U1D0127"},
		{"cat DAY --to-time 04:01 NY", 0, `(?m)^itch 1 \S+ P hidden_trade locate=`},
		{"cat FILE/cme/DAY --config CONFIG", 144, ""},
		{"book FILE/itch/DAY --config CONFIG", 4, "AAPL"},
		{"show FILE/itch/DAY --config CONFIG --at 15:30", 0, `moldtape export \S+week.pcap/itch/U1D0128@1 `},
		{"verify FILE/cme/DAY --config CONFIG --strict", 0, "\ncomplete: 138 messages"},
		{"diff FILE/cme/DAY --config CONFIG --with ARCHIVE", 0, "same: 144 equal"},
	} {
		out, errs := mustExit(t, 0, archive, inUTC(words.Replace(c.line))...)
		if n := strings.Count(out, "\n"); c.lines != 0 && n != c.lines || strings.Count(errs, "\n") > 16 {
			t.Errorf("%s: %d lines, and these notes:\n%s", c.line, n, errs)
		}
		wantMatch(t, out+errs, c.want)
	}
	for line, code := range map[string]int{
		"export cme/DAY --what trades -o -": 1, "export DAY --what trades --symbol NONE -o DIR/none/": 1, "book DAY --symbol NONE": 1,
		"cat DAY --type none": 2, "cat DAY --from-time 10:00 --to-time 09:00 NY": 2, "prune cme/DAY --reason week": 1,
		"export nyse/20260128@2 --what trades -o DIR/t/ --partition": 2,
	} {
		mustExit(t, code, archive, inUTC(words.Replace(line))...)
	}
}

func TestTheManualsExamplesReadAPlant(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	archive := importPlant(t)
	page, err := os.ReadFile("../../manual/09-read-data.md")
	noError(t, err)
	examples := regexp.MustCompile("(?m)(?:^ +|\\$ |`)moldtape (\\w+ \\S*(?:yesterday|2026-12-23)[^`|\n]*)").FindAllStringSubmatch(string(page), -1)
	words := strings.NewReplacer("yesterday", plantDay, "2026-12-23", plantDay, "ZAA", "AAPL", "-o -", "-o -", "-o ", "-o "+t.TempDir()+"/")
	for _, example := range examples {
		mustExit(t, 0, archive, inUTC(words.Replace(example[1]))...)
	}
	if len(examples) < 9 {
		t.Errorf("only %d examples were found", len(examples))
	}
}

func TestACutCaptureFileIsNeverWhole(t *testing.T) {
	t.Parallel()
	file := captureFile(t, "day.pcap", append(wholeSession("S", "m"), dataOf("T", lineA, 99*minute, 1, 1, "m"))...)
	info, err := os.Stat(file)
	noError(t, err)
	for code := range 2 {
		noError(t, os.Truncate(file, info.Size()-int64(code)))
		for _, args := range [][]string{{"cat"}, {"export", "-o", "-"}, {"verify"}, {"show"}} {
			archive := archiveDir(t)
			out, _ := mustExit(t, code, archive, append(args, file)...)
			isRefused := code == 1 && args[0] == "export"
			if _, err := os.Stat(archive); err == nil || (out == "") != isRefused || strings.Contains(out, "\ncomplete") {
				t.Errorf("%v has created the archive, or printed:\n%s", args, out)
			}
		}
	}
}

func TestNoCommandJudgesACutFileBetterThanVerify(t *testing.T) {
	t.Parallel()
	file := captureFile(t, "day.pcap", slices.Concat(wholeSession("S", "m"), wholeSession("T", "m"), wholeSession("U", "m"))...)
	whole := archiveDir(t)
	mustExit(t, 0, whole, "import", file, "--channel", "c")
	info, err := os.Stat(file)
	noError(t, err)
	noError(t, os.Truncate(file, info.Size()-1))
	better := regexp.MustCompile(`\b(complete|intact|unverified)\b`)
	ofOtherSite := regexp.MustCompile(`(?m)^there: .*|and \w+ there|"(days_)?there":.*`)
	for _, line := range []string{"show FILE", "show FILE/S", "show FILE/" + tuesday, "import FILE", "diff FILE/S --with " + whole} {
		for _, format := range []string{"", " --json"} {
			out, _ := mustExit(t, 1, archiveDir(t), inUTC(strings.Replace(line, "FILE", file, 1)+format)...)
			if line == "import FILE" && format != "" { // The verdict of each session describes the archive, as in `sessions`.
				out = regexp.MustCompile(`"sessions":\[.*?\}\]`).ReplaceAllString(out, "")
			}
			if out = ofOtherSite.ReplaceAllString(out, ""); better.MatchString(out) || !strings.Contains(out, "incomplete") {
				t.Errorf("%s%s:\n%s", line, format, out)
			}
		}
	}
}

// A randomChannel has an oracle for its dates, which works with the wall clock alone.
type randomChannel struct {
	zone  *time.Location
	close int // the hour, if the hours pass midnight; else 24
}

func (c randomChannel) dateOf(at moldcast.Stamp) string {
	local := at.Time().In(c.zone)
	return time.Date(local.Year(), local.Month(), local.Day(), local.Hour()+24-c.close, 0, 0, 0, time.UTC).Format(time.DateOnly)
}

func TestEachMessageBelongsToOneDateInAllCommands(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	rnd := envtest.Rand(80, 1)
	randomZone := func() *time.Location {
		names := []string{"UTC", "America/Chicago", "Europe/London", "Asia/Kolkata", "Pacific/Kiritimati", "Pacific/Pago_Pago", "Australia/Lord_Howe"}
		zone, _ := time.LoadLocation(names[rnd.IntN(len(names))])
		return zone
	}
	for range envtest.Size(8, 2) {
		archive, host := archiveDir(t), randomZone()
		start := time.Date(2026, 1, []int{5, 64, 85, 92, 295, 302}[rnd.IntN(6)], 0, 0, 0, 0, time.UTC) // Clocks change in most of these weeks.
		want := map[string][]string{}                                                                  // by date: the times
		for _, name := range []string{"a", "b", "c"} {
			c, flags := randomChannel{host, 24}, []string{"--channel", name}
			if open, close := 4+rnd.IntN(20), 4+rnd.IntN(20); rnd.IntN(4) > 0 {
				c.zone = randomZone()
				flags = append(flags, "--set", fmt.Sprintf("hours=Sun-Fri %d:00-%d:00 %v", open, close, c.zone))
				if close <= open {
					c.close = close
				}
			}
			var ds []dgram
			session := uint32(name[0]) << 8
			for k := (tick{at: start, seq: 1}); k.at.Sub(start) < 7*24*time.Hour; k.seq++ {
				k.at = k.at.Round(time.Minute).Add(time.Duration(1+rnd.IntN(3))*30*time.Minute - time.Duration(rnd.IntN(2)))
				if k.seq > 20 && k.at.Sub(start) < 6*24*time.Hour && rnd.IntN(60) == 0 {
					k.seq = 1
					session += rnd.Uint32N(2)
				}
				venueTime := k.at.Add(-time.Second) // It must not decide the date.
				trade := packLE("T\x00", venueTime.UnixNano(), "AAPL    ", uint32(100), uint64(10e4), uint64(k.seq))
				d := iexOf(session, moldcast.StampOf(k.at)-t0, k.seq, string(trade))
				ds = append(ds, d)
				want[c.dateOf(d.at)] = append(want[c.dateOf(d.at)], k.at.Format("2006-01-02T15:04:05.000000000Z"))
			}
			mustExit(t, 0, archive, append([]string{"import", captureFile(t, "week.pcap", ds...)}, flags...)...)
		}
		for date, times := range want {
			slices.Sort(times)
			wantDay(t, archive, times, date, "--tz", host.String())
		}
	}
}

// wantDay checks that each reading command selects the messages with these times.
func wantDay(t *testing.T, archive string, want []string, selection ...string) {
	t.Helper()
	find := func(line, pattern string) (found []string) {
		out, _ := mustExit(t, 0, archive, append(strings.Fields(line+" --allow-holes"), selection...)...) // A date may lack a channel.
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(out, -1) {
			found = append(found, match[1])
		}
		return found
	}
	pcap := filepath.Join(t.TempDir(), "day.pcap")
	find("export -o "+pcap, "(none)")
	for command, got := range map[string][]string{
		"cat":      find("cat --json", `"time":"(.*?)"`),
		"trades":   slices.Sorted(slices.Values(find("export --what trades -o -", `Z,(\S+Z),AAPL`))),
		"messages": slices.Sorted(slices.Values(find("export --what messages --type T -o -", `(?m)^\D*\d+,(.*?Z)`))),
	} {
		if !slices.Equal(got, want) {
			t.Errorf("%s %v: got %v, want %v", command, selection, got, want)
		}
	}
	for command, counts := range map[string][]string{
		"pcap":   {fmt.Sprint(len(readPackets(t, pcap)))},
		"replay": find("replay --group 127.0.0.1:9 --speed max --linger 0s", `\A.*?"messages":(\d+)`),
		"show":   find("show --json", `"day":\{.*?"messages":(\d+)`),
		"bars":   find("export --what bars --every 1d -o -", `,(\d+),\w+\n`),
		"diff":   find("diff --json --with "+copyOf(t, archive), `"equal":(\d+)`),
	} {
		sum := 0
		for _, count := range counts {
			var n int
			noError(t, json.Unmarshal([]byte(count), &n))
			sum += n
		}
		if sum != len(want) {
			t.Errorf("%s %v: got %v messages, want %d", command, selection, counts, len(want))
		}
	}
}

// Midnight lies between the messages 190 and 191.
func TestAHoleAtMidnightFailsEachDayThatMayHaveIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		beat  []dgram
		codes [2]int
	}{
		"unknown": {nil, [2]int{1, 1}},
		"before":  {controlOf("S", 189*minute, 195, 0), [2]int{1, 0}},
		"after":   {controlOf("S", 190*minute, 186, 0), [2]int{0, 1}},
	} {
		archive := importWithHours(t, slices.Concat(minutely("S", 0, 1, 185), c.beat, minutely("S", 0, 195, 200))...)
		for i, date := range []string{tuesday, "2016-09-14"} {
			if code, _, errs := runCLI(t, archive, "cat", date); code != c.codes[i] {
				t.Errorf("%s, %s: exit %d: %s", name, date, code, errs)
			}
		}
	}
}

func TestADateHasItsOwnHeartbeats(t *testing.T) {
	t.Parallel()
	ds := []dgram{iexOf(1, 0, 1, "a"), iexOf(1, minute, 2, "b"), iexOf(1, 189*minute, 3), iexOf(1, 190*minute, 3), iexOf(1, 200*minute, 3, "c")}
	archive, file := importWithHours(t, ds...), filepath.Join(t.TempDir(), "day.pcap")
	for date, want := range map[string]int{tuesday: 3, "2016-09-14": 2} {
		mustExit(t, 0, archive, "export", date, "-o", file, "--force", "--allow-holes") // Neither day has its hours.
		if got := len(readPackets(t, file)); got != want {
			t.Errorf("%s has %d packets, want %d", date, got, want)
		}
	}
}

func TestTheTakesOfADayAreReplayedInTurn(t *testing.T) {
	t.Parallel()
	ds := minutely("S", 0, 1, 9)
	for q := 1; q <= 5; q++ {
		ds = append(ds, dataOf("S", lineA, moldcast.Stamp(20+q)*minute, q, 1, "again"))
	}
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	noError(t, err)
	defer conn.Close()
	mustExit(t, 0, importWithHours(t, ds...), "replay", tuesday, "--group", conn.LocalAddr().String(), "--speed", "max", "--linger", "0s", "--set", "heartbeat_interval=1m")
	noError(t, conn.SetReadDeadline(time.Now().Add(time.Minute)))
	var got []moldcast.Seq
	for p, buf := (moldcast.Packet{}), make([]byte, 100); p.Kind != moldcast.End; got = append(got, p.First) {
		n, err := conn.Read(buf)
		noError(t, err)
		p, err = moldcast.Parse(buf[:n])
		noError(t, err)
	}
	wantMatch(t, fmt.Sprint(got), `^\[1 1 2 3 4 5 6 7 8 9 1 2 3 4 5 6\]`) // One heartbeat comes first.
}

func TestFollowMergesTheChannelsAndTakesThatBeginLater(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	archive := archiveDir(t)
	a, err := store.OpenWriter(archive, store.Options{MinFree: 1})
	noError(t, err)
	noError(t, a.LockChannel("a"))
	record := func(name string, seconds ...int) *store.Recording {
		ref, _ := store.ParseRef(name)
		r, err := a.Record(ref)
		noError(t, err)
		for i, s := range seconds {
			at := moldcast.StampOf(time.Date(2200, 1, 1, 0, 0, s, 0, time.UTC))
			_, err := r.Append(moldcast.Piece{First: moldcast.Seq(i + 1), Msgs: moldcast.MessagesOf([]byte{0, 1, 'm'}, 1), Time: at, Arrival: at})
			noError(t, err)
		}
		noError(t, a.Flush(t.Context()))
		return r
	}
	open := []*store.Recording{record("a/S@1", -1, 1, 4), record("b/S@1", 2, 3)}
	var out, errs watchedBuffer
	code := make(chan int, 1)
	go func() { code <- Main(inUTC("cat 2200-01-01 --follow --archive "+archive), nil, &out, &errs) }()
	envtest.Eventually(t, "the stored messages", func() bool { return strings.Count(out.String(), "\n") == 4 })
	for _, r := range open {
		noError(t, r.Close())
	}
	noError(t, record("a/S@2", 5).Close())
	envtest.Eventually(t, "the next take", func() bool { return strings.Count(out.String(), "\n") == 5 })
	noError(t, record("c/S@1", 6, 7, 86400, 86401).Close())
	noError(t, a.Close())
	if got := <-code; got != 1 || !strings.Contains(errs.String(), "has stopped before the end") {
		t.Errorf("exit %d: %v", got, &errs)
	}
	wantMatch(t, out.String(), `\Aa 2 .*\nb 1 .*\nb 2 .*\na 3 .*\na 1 .*\nc 1 .*\nc 2 .*\n\z`)
}

func TestFollowKeepsTheOrderOfTimeAcrossANewTakeAndAGap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		archive := archiveDir(t)
		a, err := store.OpenWriter(archive, store.Options{MinFree: 1})
		noError(t, err)
		defer a.Close()
		recordings := map[string]*store.Recording{}
		found := make(chan store.Ref, 3)
		add := func(channel string, seq moldcast.Seq, second moldcast.Stamp) {
			if recordings[channel] == nil {
				ref, _ := store.ParseRef(channel + "/S@1")
				recordings[channel], err = a.Record(ref)
				noError(t, err)
				defer func() { found <- ref }()
			}
			at := t0 + second*1e9
			_, err := recordings[channel].Append(moldcast.Piece{First: seq, Msgs: moldcast.MessagesOf([]byte{0, 1, 'm'}, 1), Time: at, Arrival: at})
			noError(t, err)
			noError(t, a.Flush(t.Context()))
		}
		add("a", 1, 1)
		go func() {
			time.Sleep(1100 * time.Millisecond)
			add("b", 1, 2)
			add("a", 2, 3)
			add("b", 3, 5)
			add("a", 3, 6)
			time.Sleep(5 * time.Second)
			add("b", 2, 4)
		}()
		var out bytes.Buffer
		merged, end := inspect.NewCat(a, &out), time.Now().Add(10*time.Second)
		noError(t, merged.Follow(t.Context(), func() (bool, error) {
			for len(found) > 0 {
				ref := <-found
				cfg := inspect.CatConfig{Range: moldcast.Range{First: 1, Next: 10}, Channel: ref.Channel, Zone: time.UTC, Notef: t.Logf, Remarkf: t.Logf}
				v, err := a.LoadOne(ref, store.FilesOnly)
				noError(t, err)
				noError(t, merged.Add(t.Context(), v, cfg))
			}
			return time.Now().Before(end), nil
		}))
		wantMatch(t, out.String(), `\Aa 1 .*\nb 1 .*\na 2 .*\nb 2 .*\nb 3 .*\na 3 .*\n\z`)
	})
}
