package importer_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
)

var lineC, lineD = netip.MustParseAddrPort("239.1.1.3:26402"), netip.MustParseAddrPort("239.1.1.4:26403")

func byTime(parts ...[]dgram) []dgram {
	all := slices.Concat(parts...)
	slices.SortStableFunc(all, func(a, b dgram) int { return int(a.at - b.at) })
	return all
}

func TestLinesWithoutSecondCopiesAreOneRecording(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for name, isOnB := range map[string]func(q uint32) bool{
		"one packet": func(q uint32) bool { return q == 777 },
		"half":       func(uint32) bool { return random.IntN(2) == 0 },
		"failover":   func(q uint32) bool { return q > 1000 },
	} {
		for _, feed := range []string{"moldudp64", "cme-mdp3", "nyse-pillar"} {
			var all []dgram
			for q := uint32(1); q <= 3000; q++ {
				to := lineA
				if isOnB(q) {
					to = lineB
				}
				all = append(all, packetMakers[feed](to, time.Duration(q)*time.Millisecond, q))
			}
			r := mustImport(t, archiveDir(t), config{Feed: feedNamed(feed)}, captureFile(t, "x.pcap", all...))
			if len(r.Sessions) != 1 || r.Messages != 3000 || r.Verdict != store.Intact {
				t.Errorf("%s, %s: %q, %s", name, feed, describeTakes(r), r.Verdict)
			}
		}
	}
}

func TestChannelsWithSimilarNumbersStayApart(t *testing.T) {
	stream := func(to netip.AddrPort, tag string, start time.Duration, first, step int) (all []dgram) {
		for i := range 50 {
			q := first + i*step
			all = append(all, dataOf("S", to, moldcast.Stamp(start+time.Duration(i*step)*time.Millisecond), q, 1, tag))
		}
		return all
	}
	const ms = time.Millisecond
	x := stream(lineA, "x", 0, 1, 1)
	for name, parts := range map[string][][]dgram{
		"adjacent numbers at the same time": {x, stream(lineB, "y", 0, 51, 1)},
		"after an End of Session":           {x, {control(lineA, 55e6, 51, moldcast.EndCount)}, stream(lineB, "y", 60*ms, 51, 1)},
		"beside heartbeats":                 {x, {control(lineA, 5e9, 51, 0)}, stream(lineB, "y", 60*ms, 51, 1)},
		"fitting numbers a minute later":    {stream(lineA, "x", 0, 1, 2), stream(lineB, "y", time.Minute, 2, 2)},
		"few messages that touch":           {stream(lineA, "x", 0, 1, 20), stream(lineB, "y", ms, 2, 20)},
		"two pairs that fit either way": {
			stream(lineA, "x", 0, 1, 2), stream(lineB, "y", ms, 2, 2), stream(lineC, "y", 0, 1, 2), stream(lineD, "x", ms, 2, 2),
		},
	} {
		r := mustImport(t, archiveDir(t), config{}, captureFile(t, "x.pcap", byTime(parts...)...))
		if len(r.Sessions) != len(r.Streams) || len(r.Notes) == 0 {
			t.Errorf("%s: %q, notes: %q", name, describeTakes(r), r.Notes)
		}
	}
}

func TestTheGivenChannelJoinsAFailoverWithLoss(t *testing.T) {
	file := captureFile(t, "x.pcap", cmeOf(lineA, 1, 1), cmeOf(lineA, 2, 2), cmeOf(lineB, 3, 5), cmeOf(lineB, 4, 6))
	wantTakes(t, mustImport(t, archiveDir(t), config{Channel: "c"}, file), "c/20160913@1 1..6")
}

// loopOf returns rounds of five CME packets, one every millisecond.
func loopOf(to netip.AddrPort, rounds int, template byte) (all []dgram) {
	for i := range rounds * 5 {
		d := cmeOf(to, time.Duration(i)*time.Millisecond, uint32(i%5+1))
		d.data[16] = template
		all = append(all, d)
	}
	return all
}

func TestALoopInAFolderIsOneRawRecording(t *testing.T) {
	var line []dgram
	for i := range 200 {
		line = append(line, cmeOf(lineB, time.Duration(i)*time.Millisecond, uint32(i+1)))
	}
	all, dir := byTime(line, loopOf(lineA, 40, 54)), t.TempDir()
	for i, part := range slices.Collect(slices.Chunk(all, 100)) {
		if err := os.Rename(captureFile(t, "x.pcap", part...), filepath.Join(dir, fmt.Sprint(9-i))); err != nil {
			t.Fatal(err)
		}
	}
	ar := archiveDir(t)
	r := mustImport(t, ar, config{Channel: "c"}, dir)
	wantTakes(t, r, "239.1.1.1:26400/20160913@1 1..200", "c/20160913@1 1..200")
	got := datagramsOf(t, tempFile(t, "out.pcap", []byte(exportAs(t, ar, "239.1.1.1:26400/20160913", "pcap"))))
	wantDatagrams(t, got, loopOf(lineA, 40, 54))
	for _, name := range []string{dir, filepath.Join(dir, "8")} {
		if again := mustImport(t, ar, config{Channel: "c"}, name); again.Messages != 0 {
			t.Errorf("%s again: %q", name, describeTakes(again))
		}
	}
}

func TestRestartsAreNoLoop(t *testing.T) {
	var days, settles []dgram
	for i := range 50 {
		days = append(days, cmeOf(lineA, time.Duration(i/5)*24*time.Hour+time.Duration(i), uint32(i%5+1)))
		settles = append(settles, cmeOf(lineA, time.Second+time.Duration(i), uint32(i+1)))
	}
	for _, c := range []struct {
		name, want string
		all        []dgram
	}{
		{"one round of snapshots", "cme-mdp3/loop", loopOf(lineA, 1, 52)},
		{"two restarts", "cme-mdp3", loopOf(lineA, 3, 46)},
		{"many restarts", "cme-mdp3", loopOf(lineA, 40, 46)},
		{"a restart each day", "cme-mdp3", days},
		{"restarts before a long run", "cme-mdp3", append(loopOf(lineA, 8, 46), settles...)},
	} {
		r := mustImport(t, archiveDir(t), config{DryRun: true}, captureFile(t, "x.pcap", c.all...))
		if got := r.Streams[0].Feed; got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestAMessageIsStoredFromTheEarlierLine(t *testing.T) {
	ar := archiveDir(t)
	mustImport(t, ar, config{}, captureFile(t, "x.pcap",
		dataTo(lineA, 12, 1, 1), dataTo(lineA, 20, 2, 1), dataTo(lineB, 10, 1, 1), dataTo(lineB, 22, 2, 1)))
	if got := exported(t, ar, "S"); !slices.Equal(got, []string{"1 +10 line 1 m1", "2 +20 m2"}) {
		t.Error(got)
	}
}

func TestCorpusTheFasterLineOfArcaIsB(t *testing.T) {
	ar := archiveDir(t)
	mustImport(t, ar, config{}, filepath.Join(envtest.Corpus(t), "..", "feeds", "real", "nyse-arca-ab.pcap.zst"))
	if n := strings.Count(exportAs(t, ar, "20140822", "ndjson"), `"line":1`); n != 15513 {
		t.Errorf("%d messages are from line B", n)
	}
}

func TestAGroupWithOneCutPacketIsAFault(t *testing.T) {
	other := netip.AddrPortFrom(lineB.Addr(), 30000)
	whole, err := os.ReadFile(captureFile(t, "x.pcap", dataTo(lineA, 1, 1, 1), dgram{t0, other, []byte("no feed")}, dataTo(lineB, 2, 1, 1)))
	if err != nil {
		t.Fatal(err)
	}
	last := readPackets(t, tempFile(t, "x.pcap", whole))[2].Pos
	for size := atUDP; size < atUDP+12; size++ {
		cut := bytes.Clone(whole[:int(last)+size])
		binary.LittleEndian.PutUint32(cut[last+atCaptured:], uint32(size-16))
		if _, faults := importFaulty(t, archiveDir(t), config{DryRun: true}, tempFile(t, "x.pcap", cut)); !strings.Contains(faults, "239.1.1.2") {
			t.Errorf("%d bytes: %s", size, faults)
		}
	}
}

func TestAnInterruptedPipeIsStored(t *testing.T) {
	content, err := os.ReadFile(part(t, packetMakers["moldudp64"], 1, 100, lineA))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	pipe, writer := io.Pipe()
	defer writer.Close()
	go func() {
		_, _ = writer.Write(content[:len(content)-3])
		cancel()
	}()
	r, err := importer.Import(ctx, config{
		Stdin: pipe, Progress: func(_, _ uint64) {}, Log: slog.New(slog.DiscardHandler),
		Open: func() (*store.Archive, error) { return store.OpenWriter(archiveDir(t), store.Options{Batch: true}) },
		Seal: func(*store.Archive, []store.Ref) error { return nil },
	}, []string{"-"})
	if !errors.Is(err, context.Canceled) || !r.Interrupted || r.Messages != 99 || r.Faults != 0 {
		t.Errorf("%v: %+v", err, r)
	}
}
