package importer_test

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// A tapped is a datagram with the time of a switch, which is 0 if its frame has no trailer.
type tapped struct {
	dgram
	exact moldcast.Stamp
}

// tapFile writes frames from a venue's address, with the trailers of Metamako.
func tapFile(t testing.TB, all []tapped) string {
	le, be := binary.LittleEndian, binary.BigEndian
	b := []byte("\x4d\x3c\xb2\xa1\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\xff\xff\x00\x00\x01\x00\x00\x00")
	for _, d := range all {
		frame := be.AppendUint16(append(make([]byte, 12), 8, 0, 0x45, 0), uint16(28+len(d.data)))
		frame = append(append(frame, 0, 0, 0, 0, 9, 17, 0, 0, 10, 0, 0, 1), d.to.Addr().AsSlice()...)
		frame = be.AppendUint16(be.AppendUint16(append(frame, 9, 9), d.to.Port()), uint16(8+len(d.data)))
		frame = append(append(frame, 0, 0), d.data...)
		if d.exact != 0 {
			frame = be.AppendUint32(be.AppendUint32(append(frame, "FCS."...), uint32(d.exact/1e9)), uint32(d.exact%1e9))
			frame = append(frame, 1, 0, 0, 1)
		}
		b = le.AppendUint32(le.AppendUint32(b, uint32(d.at/1e9)), uint32(d.at%1e9))
		b = append(le.AppendUint32(le.AppendUint32(b, uint32(len(frame))), uint32(len(frame))), frame...)
	}
	return tempFile(t, "tap.pcap", b)
}

// storedPieces returns the pieces of each recording, and describes all but their times and lines.
func storedPieces(t *testing.T, dir string) (pieces []moldcast.Piece, description string) {
	a := openArchive(t, dir)
	defer a.Close()
	loaded, _ := a.Load(store.Query{})
	infos := loaded.Infos()
	for _, info := range infos {
		v, _ := a.LoadOne(info.Ref(), store.FilesOnly)
		var content bytes.Buffer
		for _, r := range v.Coverage() {
			for c := v.Cursor(r.First); c.Seq() < r.Next; {
				p, err := c.Next()
				if err != nil {
					t.Fatal(err)
				}
				content.Write(p.Msgs.Framed())
				pieces = append(pieces, p)
			}
		}
		description += fmt.Sprintf("%v %v %v %08x\n", info.Ref(), v.Summary().Verdict, v.Coverage(), crc32.ChecksumIEEE(content.Bytes()))
	}
	return pieces, description
}

// A clockFault describes a capture of two lossy lines, one of which has a wrong clock.
type clockFault struct {
	feed, layout string
	line         netip.AddrPort
	shift        time.Duration
	stands       bool
	inTrailers   bool
	takes        int
	period       time.Duration // between their beginnings
	packets      int           // of a take
}

const clockStep = 100 * time.Millisecond

// packetOf returns a packet that differs from those of other takes.
func (c clockFault) packetOf(to netip.AddrPort, at time.Duration, seq uint32) dgram {
	take := byte(at / c.period)
	d := packetMakers[c.feed](to, at, seq)
	if c.feed == "nyse-pillar" {
		binary.LittleEndian.PutUint32(d.data[8:], uint32(d.at/1e9))
	}
	if c.feed == "cme-mdp3" {
		d.data = append(d.data, byte(seq), 0)
		d.data[12] += 2
	}
	d.data[len(d.data)-1] += 16 * take
	return d
}

func (c clockFault) traffic(random *rand.Rand) (all []tapped) {
	for take := range c.takes {
		for i := range c.packets {
			at := time.Duration(take)*c.period + time.Duration(i)*clockStep
			lost := random.IntN(20)
			for n, to := range []netip.AddrPort{lineA, lineB} {
				if lostOnBoth := i == 77 && lost < 10; lost != n && !lostOnBoth {
					d := c.packetOf(to, at, uint32(i+1))
					d.at += moldcast.Stamp(random.IntN(1000))
					all = append(all, tapped{d, d.at})
				}
				if c.feed == "cboe-pitch" && i%50 == 49 {
					d := cboeOf(to, at+2000, 3, uint32(i+2))
					all = append(all, tapped{d, d.at})
				}
			}
		}
	}
	return all
}

func (c clockFault) wrongTime(at moldcast.Stamp) moldcast.Stamp {
	if c.stands {
		at = t0
	}
	return at + moldcast.Stamp(c.shift)
}

func (c clockFault) files(t *testing.T, all []tapped, isWrong bool) []string {
	all = slices.Clone(all)
	for i := range all {
		d := &all[i]
		if isWrong && d.to == c.line {
			d.exact = c.wrongTime(d.at)
		}
		if !c.inTrailers {
			d.at = d.exact
			d.exact = 0
		}
	}
	switch c.layout {
	case "sorted":
		slices.SortStableFunc(all, func(a, b tapped) int { return cmp.Compare(a.at, b.at) })
	case "two files":
		a := slices.DeleteFunc(slices.Clone(all), func(d tapped) bool { return d.to != lineA })
		b := slices.DeleteFunc(all, func(d tapped) bool { return d.to != lineB })
		return []string{tapFile(t, b), tapFile(t, a)}
	}
	return []string{tapFile(t, all)}
}

func pick[T any](random *rand.Rand, all ...T) T { return all[random.IntN(len(all))] }

func TestAWrongClockOfOneLineChangesNoRecording(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	const year, to1970 = 365 * 24 * time.Hour, -time.Duration(t0)
	for seed := range uint64(envtest.Size(300, 6)) {
		random := envtest.Rand(seed, 62)
		c := clockFault{
			feed:       pick(random, "moldudp64", "cboe-pitch", "nyse-pillar", "cme-mdp3"),
			layout:     pick(random, "true order", "sorted", "two files"),
			line:       pick(random, lineA, lineB),
			shift:      pick(random, 2*time.Minute, -3*time.Minute, 5*time.Hour, -5*time.Hour, 24*time.Hour, -13*time.Hour, 60*year, -20*year, to1970+time.Second),
			stands:     random.IntN(3) == 0,
			inTrailers: random.IntN(3) == 0,
			takes:      pick(random, 1, 2),
			period:     pick(random, 24*time.Hour, 24*time.Hour, time.Hour),
			packets:    pick(random, 100, 100, 5000),
		}
		name := fmt.Sprint(seed, " ", c.feed, " ", c.layout, " ", c.line, c.shift, c.stands, c.inTrailers, c.takes, c.period, c.packets)
		t.Run(name, func(t *testing.T) { c.check(t, c.traffic(random)) })
	}
}

func (c clockFault) check(t *testing.T, all []tapped) {
	var cfg config
	if c.inTrailers {
		cfg.Timestamps.Source = moldcast.FromMetamako
	}
	hasSendTimes := c.feed == "nyse-pillar" || c.feed == "cme-mdp3"
	isImpossible := c.stands || !c.wrongTime(t0).IsSet() || c.wrongTime(t0).Time().After(time.Now())
	if showsWrongLine := hasSendTimes || isImpossible || c.inTrailers; !showsWrongLine && c.line == lineA {
		cfg.Filter = filter(lineB, lineA)
	}
	right, wrong := archiveDir(t), archiveDir(t)
	if notes := notesOf(mustImport(t, right, cfg, c.files(t, all, false)...)); strings.Contains(notes, "clock") {
		t.Errorf("right clocks have the notes %s", notes)
	}
	files := c.files(t, all, true)
	if c.stands && c.takes > 1 { // Such a clock cannot show on which side of a pause a packet lies.
		tryImport(t, wrong, cfg, files...)
		wantNoMixedTake(t, right, wrong)
		return
	}
	notes := notesOf(mustImport(t, wrong, cfg, files...))
	ofLines, ofSwitch := strings.Count(notes, "the clock of "+c.line.String()), strings.Count(notes, "switch's clock for "+c.line.String())
	if max(ofLines, ofSwitch) != 1 || strings.Contains(notes, "wrong time") {
		t.Errorf("the notes are %s", notes)
	}
	wantPieces, want := storedPieces(t, right)
	pieces, got := storedPieces(t, wrong)
	if got != want || strings.Count(got, "\n") != c.takes {
		t.Fatalf("got\n%swant\n%s", got, want)
	}
	tolerance := 2 * time.Microsecond
	if c.stands {
		tolerance = 32 * clockStep
	}
	for i, p := range pieces {
		if off := time.Duration(p.Time - wantPieces[i].Time); off.Abs() > tolerance {
			t.Fatalf("the time of message %d is wrong by %v", p.First, off)
		}
		isOwn := time.Duration(p.Arrival-c.wrongTime(p.Time)).Abs() <= tolerance
		if p.Arrival != p.Time && !isOwn {
			t.Fatalf("message %d has the arrival time %v", p.First, p.Arrival.Time())
		}
	}
	hasOwn := slices.ContainsFunc(pieces, func(p moldcast.Piece) bool { return p.Arrival != p.Time })
	if isSet := c.wrongTime(t0).IsSet(); hasOwn != isSet && c.packets > 100 {
		t.Errorf("a message has the time of the wrong clock as its arrival time: %v, want %v", hasOwn, isSet)
	}
	if again := mustImport(t, wrong, cfg, files...); again.Messages > 0 {
		t.Errorf("a second import has added %d messages", again.Messages)
	}
}

// wantNoMixedTake checks that each sound recording of one archive is a part of one recording of the right one.
func wantNoMixedTake(t *testing.T, right, wrong string) {
	type message struct {
		seq  moldcast.Seq
		data string
	}
	messagesOf := func(v *store.View) map[message]bool {
		all := map[message]bool{}
		cursor := v.Cursor(0)
		for p, err := cursor.NextHeld(); err == nil; p, err = cursor.NextHeld() {
			for q := p.First; p.Msgs.Len() > 0; q++ {
				all[message{q, string(p.Msgs.Next())}] = true
			}
		}
		return all
	}
	takesOf := func(dir string, onlySound bool) (takes []map[message]bool) {
		a := openArchive(t, dir)
		defer a.Close()
		loaded, _ := a.Load(store.Query{})
		infos := loaded.Infos()
		for _, info := range infos {
			if v, _ := a.LoadOne(info.Ref(), store.FilesOnly); !onlySound || v.Summary().Verdict.Sound() {
				takes = append(takes, messagesOf(v))
			}
		}
		return takes
	}
	truth := takesOf(right, false)
	for _, got := range takesOf(wrong, true) {
		holdsAll := func(take map[message]bool) bool {
			return !slices.ContainsFunc(slices.Collect(maps.Keys(got)), func(m message) bool { return !take[m] })
		}
		if !slices.ContainsFunc(truth, holdsAll) {
			t.Errorf("a sound recording with %d messages mixes two takes", len(got))
		}
	}
}

func TestALineWithoutTimesGetsThoseOfTheOther(t *testing.T) {
	c := clockFault{feed: "cboe-pitch", line: lineA, shift: -time.Duration(t0), stands: true, takes: 1, period: time.Hour, packets: 100}
	all := c.traffic(envtest.Rand(0, 62))
	for _, c.layout = range []string{"sorted", "two files"} {
		right, wrong := archiveDir(t), archiveDir(t)
		mustImport(t, right, config{}, c.files(t, all, false)...)
		mustImport(t, wrong, config{}, c.files(t, all, true)...)
		_, want := storedPieces(t, right)
		if _, got := storedPieces(t, wrong); got != want {
			t.Errorf("%s: got %s, want %s", c.layout, got, want)
		}
	}
}

func TestLinesOfTwoDaysHaveNoWrongClock(t *testing.T) {
	ar := archiveDir(t)
	r := mustImport(t, ar, config{}, captureFile(t, "x.pcap", timeline(t, "A a1..1000, @24h, B a1..300, B b301..1400")...))
	checkTakes(t, ar, "a1..1000 | a1..300 b301..1400")
	if strings.Contains(notesOf(r), "clock") {
		t.Error(notesOf(r))
	}
}

func TestAClockThatIsSetDuringTheCaptureSplitsNothing(t *testing.T) {
	ds := timeline(t, "/1s, AB a1..400, A a401..410, B a411..420, AB a421..2000, B a2001..2010")
	for i := range ds[:120] {
		if ds[i].to == lineB {
			ds[i].at -= t0 - 1e9
		}
	}
	ar := archiveDir(t)
	mustImport(t, ar, config{}, captureFile(t, "x.pcap", ds...))
	checkTakes(t, ar, "a1..2010")
	got := exported(t, ar, "S")
	if !strings.HasPrefix(got[410], "411 +40999999999 line ") || !strings.HasPrefix(got[2000], "2001 +199999999999 arrival +200000000000 ") {
		t.Errorf("%s\n%s", got[410], got[2000])
	}
}

func TestImportUsesTheTimesOfASwitch(t *testing.T) {
	const tai = 37 * time.Second
	metamako := moldcast.Timestamps{Source: moldcast.FromMetamako, Offset: -tai}
	for name, c := range map[string]struct {
		timestamps moldcast.Timestamps
		recorded   moldcast.Stamp // is added to the times of the records
		third      time.Duration  // is added to the third time of the switch
		want, note string
	}{
		"switch":       {metamako, 5, 0, "1 +0 m1, 2 +1 m2, 3 +2 m3", ""},
		"no trailer":   {metamako, 5, -tai - time.Duration(t0) - 2, "1 +0 m1, 2 +1 m2, 3 +7 m3", "the switch's time is missing, so that of the record is used (frame 3)"},
		"skewed":       {metamako, 5, time.Hour, "1 +0 m1, 2 +1 m2, 3 +7 arrival +3600000000002 m3", "239.1.1.1:26400 differs by 1h0m0s"},
		"switch 1970":  {metamako, 5, -time.Duration(t0), "1 +0 m1, 2 +1 m2, 3 +7 m3", "239.1.1.1:26400 differs by -"},
		"TAI":          {moldcast.Timestamps{Source: moldcast.FromMetamako}, 5, 0, "1 +37000000000 m1, 2 +37000000001 m2, 3 +37000000002 m3", "differs by 37s"},
		"records 1970": {metamako, -t0, 0, "1 +0 m1, 2 +1 m2, 3 +2 m3", ""},
		"no key":       {moldcast.Timestamps{}, 5, 0, "1 +5 m1, 2 +6 m2, 3 +7 m3", "--set timestamps=metamako"},
		"card":         {moldcast.Timestamps{Source: moldcast.FromNIC, Offset: -time.Hour}, 3600e9, 0, "1 +0 m1, 2 +1 m2, 3 +2 m3", ""},
	} {
		var all []tapped
		for i := range moldcast.Stamp(3) {
			all = append(all, tapped{dataTo(lineA, c.recorded+i, int(i+1), 1), t0 + i + moldcast.Stamp(tai)})
		}
		all[2].exact += moldcast.Stamp(c.third)
		ar := archiveDir(t)
		r := mustImport(t, ar, config{Timestamps: c.timestamps}, tapFile(t, all))
		r.Notes = slices.DeleteFunc(r.Notes, func(n string) bool { return strings.Contains(n, "checksum") })
		if notes := notesOf(r); !strings.Contains(notes, c.note) || len(r.Notes) != min(len(c.note), 1) {
			t.Errorf("%s: the notes are %s", name, notes)
		}
		if got := strings.Join(exported(t, ar, "S"), ", "); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// Each day begins with the same reference data, and only the second one has line B.
func TestMessagesThatEachDayRepeatsShowNoWrongClock(t *testing.T) {
	ar := archiveDir(t)
	r := mustImport(t, ar, config{}, captureFile(t, "x.pcap", timeline(t, "A a1..400, @24h, AB a1..30, B a31..33, AB a34..90, AB b91..400")...))
	checkTakes(t, ar, "a1..400 | a1..90 b91..400")
	if strings.Contains(notesOf(r), "clock") {
		t.Error(notesOf(r))
	}
}

// The right line has few messages of the second day, whose numbers it has had on the first.
func TestAWrongClockIsFoundAlthoughNumbersAreUsedAgain(t *testing.T) {
	ds := timeline(t, "AB a1..400, @24h, AB b1..20, B b21..400")
	for i := range ds {
		if ds[i].to == lineB {
			ds[i].at -= t0 - 1e9
		}
	}
	ar := archiveDir(t)
	r := mustImport(t, ar, config{}, captureFile(t, "x.pcap", ds...))
	checkTakes(t, ar, "a1..400 | b1..400")
	pieces, _ := storedPieces(t, ar)
	if slices.ContainsFunc(pieces, func(p moldcast.Piece) bool { return p.Time < t0 }) {
		t.Errorf("a message has a time in 1970; the notes are %s", notesOf(r))
	}
}

// The wrong line is read last. Only it has the packet that announces the number 1.
func TestTheStartOnAWrongLineBeginsNoTake(t *testing.T) {
	miax := func(to netip.AddrPort, q int, packetType byte) dgram {
		d := dataTo(to, moldcast.Stamp(q)*100e6, 1, 1)
		d.data = append(binary.LittleEndian.AppendUint64(nil, uint64(q)), 12, 0, packetType, 1)
		if to == lineB {
			d.at += moldcast.Stamp(3 * time.Hour)
		}
		return d
	}
	const start, data = 1, 3
	ds := []dgram{miax(lineB, 0, start)}
	for q := 1; q <= 500; q++ {
		if q > 20 {
			ds = append(ds, miax(lineA, q, data))
		}
		ds = append(ds, miax(lineB, q, data))
	}
	row, _ := feed.ByName("miax-mach")
	r := mustImport(t, archiveDir(t), config{Feed: row}, captureFile(t, "x.pcap", ds...))
	if len(r.Sessions) != 1 || r.Messages != 500 {
		t.Errorf("%d recordings have %d messages", len(r.Sessions), r.Messages)
	}
}

// The first messages that the lines have for most numbers are of different takes.
func TestLinesStayOneChannelIfOneFailsBeforeARestart(t *testing.T) {
	ar := archiveDir(t)
	mustImport(t, ar, config{}, captureFile(t, "x.pcap", timeline(t, "AB a1..50, B a51..400, @1m, AB b1..400")...))
	checkTakes(t, ar, "a1..400 | b1..400")
}

// Only the wrong line shows the restart. It lies beside the other one in the file, so it is read in its place.
func TestARestartOnAWrongLineSplitsNothing(t *testing.T) {
	ds := timeline(t, "AB a1..100, B a101..400, @1m, B b1..150, AB b151..900")
	for i := range ds {
		if ds[i].to == lineB {
			ds[i].at -= t0 - 1e9
		}
	}
	ar := archiveDir(t)
	mustImport(t, ar, config{}, captureFile(t, "x.pcap", ds...))
	checkTakes(t, ar, "a1..400 | b1..900")
}
