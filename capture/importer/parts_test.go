package importer_test

import (
	"encoding/binary"
	"fmt"
	"maps"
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
	"github.com/moldtape/moldtape/moldcast/venue/feed"
	"github.com/moldtape/moldtape/store"
)

// A packetMaker returns a packet with one message, which depends only on its number.
type packetMaker func(to netip.AddrPort, at time.Duration, seq uint32) dgram

var packetMakers = map[string]packetMaker{
	"moldudp64": func(to netip.AddrPort, at time.Duration, seq uint32) dgram {
		return dataTo(to, moldcast.Stamp(at), int(seq), 1)
	},
	"cboe-pitch": func(to netip.AddrPort, at time.Duration, seq uint32) dgram {
		return cboeOf(to, at, 3, seq, fmt.Sprint(seq))
	},
	"cme-mdp3": cmeOf,
	"nyse-pillar": func(to netip.AddrPort, at time.Duration, seq uint32) dgram {
		le := binary.LittleEndian
		b := le.AppendUint64(le.AppendUint32([]byte{24, 0, 11, 1}, seq), uint64(seq))
		return dgram{t0 + moldcast.Stamp(at), to, le.AppendUint32(append(b, 8, 0, 100, 0), seq)}
	},
	"cta": func(to netip.AddrPort, at time.Duration, seq uint32) dgram {
		var p feed.Packet
		p.Kind = moldcast.Data
		p.First = moldcast.Seq(seq)
		p.Msgs = moldcast.MessagesOf(binaryFile(binary.BigEndian.AppendUint32([]byte{0, 8, 'T', 'T'}, seq)), 1)
		return dgram{t0 + moldcast.Stamp(at), to, feed.CTA{}.Append(nil, &p)}
	},
}

// part returns the messages first..last on the lines, one every 10 ms. The count continues after a roll-over.
func part(t *testing.T, packet packetMaker, first, last moldcast.Seq, lines ...netip.AddrPort) string {
	var all []dgram
	for q := first; q <= last; q++ {
		at := time.Duration((q+1000)%feed.Lap) * 10 * time.Millisecond
		for _, to := range lines {
			all = append(all, packet(to, at, uint32(feed.OnWire(q))))
		}
	}
	return captureFile(t, "part.pcap", all...)
}

// importEach imports each file with a command of its own, and returns all notes.
func importEach(t *testing.T, ar string, cfg config, files ...string) (notes string) {
	t.Helper()
	for _, file := range files {
		notes += notesOf(mustImport(t, ar, cfg, file))
	}
	return notes
}

func notesOf(r *importer.Report) (notes string) {
	for _, note := range r.Notes {
		notes += note + "\n"
	}
	return notes
}

func recordingsIn(t *testing.T, ar string) []store.Info {
	t.Helper()
	a := openArchive(t, ar)
	defer a.Close()
	loaded, err := a.Load(store.Query{})
	infos := loaded.Infos()
	if err != nil {
		t.Fatal(err)
	}
	return infos
}

// Parts are one recording if their groups show it. Otherwise a note reports the split.
func TestPartsWithAnyLinesInAnyOrderAreOneRecordingOrNoted(t *testing.T) {
	selects := envtest.Sampler(7)
	choices := [][]netip.AddrPort{{lineA, lineB}, {lineB, lineA}, {lineA}, {lineB}}
	for _, name := range []string{"cboe-pitch", "moldudp64", "cme-mdp3"}[:envtest.Size(3, 1)] {
		for i := range 16 {
			one, three := choices[i/4], choices[i%4]
			if !selects() {
				continue
			}
			t.Run(fmt.Sprint(name, one, three), func(t *testing.T) {
				t.Parallel()
				files := []string{part(t, packetMakers[name], 1, 30, one...), part(t, packetMakers[name], 61, 90, three...)}
				knowable := slices.Contains(one, three[0]) || slices.Contains(three, one[0])
				for how, notes := range importInEveryWay(t, config{}, files) {
					all := recordingsIn(t, how)
					whole := len(all) == 1 && all[0].Messages == 60 && all[0].Missing == 30
					if knowable && (!whole || notes != "") || !knowable && !strings.Contains(notes, "--channel") {
						t.Errorf("%s: %+v, notes: %s", filepath.Base(how), all, notes)
					}
				}
			})
		}
	}
}

// importInEveryWay imports files forwards, backwards and together. It returns the notes by archive.
func importInEveryWay(t *testing.T, cfg config, files []string) map[string]string {
	dir := t.TempDir()
	forwards, backwards, together := filepath.Join(dir, "forwards"), filepath.Join(dir, "backwards"), filepath.Join(dir, "together")
	reversed := slices.Clone(files)
	slices.Reverse(reversed)
	return map[string]string{
		forwards:  importEach(t, forwards, cfg, files...),
		backwards: importEach(t, backwards, cfg, reversed...),
		together:  notesOf(mustImport(t, together, cfg, reversed...)),
	}
}

// Each line loses packets, so the two may have nothing in common at the edge of a file.
func TestLossyPartsInAnyOrderAreOneRecording(t *testing.T) {
	envtest.NotWithRace(t)
	for seed := range uint64(envtest.Size(60, 3)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(seed, 1))
			name := []string{"moldudp64", "cboe-pitch", "nyse-pillar"}[seed%3]
			size := []uint32{20, 200, 2000}[random.IntN(3)]
			ar := archiveDir(t)
			sent := map[uint32]bool{}
			for _, number := range random.Perm(5)[:4] {
				var all []dgram
				for i := range size {
					seq := uint32(number)*size + i + 1
					for _, line := range random.Perm(2) {
						if random.IntN(10) > 0 {
							all = append(all, packetMakers[name](filter(lineA, lineB)[line], time.Duration(seq)*20*time.Millisecond, seq))
							sent[seq] = true
						}
					}
				}
				importEach(t, ar, config{Feed: feedNamed(name)}, captureFile(t, "x.pcap", all...))
			}
			all := recordingsIn(t, ar)
			numbers := slices.Sorted(maps.Keys(sent))
			missing := int(numbers[len(sent)-1]-numbers[0]) + 1 - len(sent)
			if len(all) != 1 || int(all[0].Messages) != len(sent) || int(all[0].Missing) != missing {
				t.Errorf("%d messages were sent: %+v", len(sent), all)
			}
		})
	}
}

func TestOneFileForEachLineIsOneRecording(t *testing.T) {
	t.Parallel()
	for _, name := range slices.Sorted(maps.Keys(packetMakers))[:envtest.Size(len(packetMakers), 2)] {
		packet := packetMakers[name]
		files := []string{part(t, packet, 1, 100, lineA), part(t, packet, 40, 150, lineB)}
		for how, notes := range importInEveryWay(t, config{Feed: feedNamed(name)}, files) {
			if all := recordingsIn(t, how); len(all) != 1 || all[0].Messages != 150 || notes != "" {
				t.Errorf("%s, %s: %+v, notes: %s", name, filepath.Base(how), all, notes)
			}
		}
	}
}

func TestTheArchiveRemembersLinesUntilTheyDiffer(t *testing.T) {
	ar := archiveDir(t)
	file := func(ds ...dgram) string { return captureFile(t, "x.pcap", ds...) }
	importEach(t, ar, config{}, file(dataOf("1", lineB, 0, 1, 1, "m"), dataOf("1", lineA, 0, 1, 1, "m")))
	nextSession := mustImport(t, ar, config{}, file(dataOf("2", lineB, 1, 1, 1, "m")))
	wantTakes(t, nextSession, "239.1.1.1:26400/2@1 1..1")
	reassigned := mustImport(t, ar, config{}, file(dataOf("3", lineB, 2, 1, 1, "b"), dataOf("3", lineA, 2, 1, 1, "a")))
	wantTakes(t, reassigned, "239.1.1.1:26400/3@1 1..1", "239.1.1.2:26401/3@1 1..1")
	stillApart := mustImport(t, ar, config{}, file(dataOf("3", lineB, 3, 2, 1, "b")))
	wantTakes(t, stillApart, "239.1.1.2:26401/3@1 1..2")
}

func TestAFileWithBothLinesReportsAnEarlierSplit(t *testing.T) {
	ar, packet := archiveDir(t), packetMakers["moldudp64"]
	importEach(t, ar, config{}, part(t, packet, 1, 10, lineA), part(t, packet, 21, 30, lineB))
	notes := importEach(t, ar, config{}, part(t, packet, 41, 50, lineB, lineA))
	if !strings.Contains(notes, "239.1.1.2:26401/S may hold another line") {
		t.Error(notes)
	}
}

func TestALineOfASessionThatBeganYesterdayIsNoted(t *testing.T) {
	before := captureFile(t, "x.pcap", cmeOf(lineA, 0, 1), cmeOf(lineA, 1, 2))
	after := captureFile(t, "x.pcap", cmeOf(lineB, 5*time.Hour, 8), cmeOf(lineB, 5*time.Hour+1, 9))
	for how, notes := range importInEveryWay(t, config{}, []string{before, after}) {
		if !strings.Contains(notes, "--channel") {
			t.Errorf("%s: notes: %s", filepath.Base(how), notes)
		}
	}
}

func TestTheGivenChannelDoesNotDependOnTheFirstPacket(t *testing.T) {
	a, b := dataOf("S", lineA, 0, 1, 1, "a"), dataOf("S", lineB, 0, 1, 2, "b")
	for _, all := range [][]dgram{{a, b}, {b, a}} {
		r := mustImport(t, archiveDir(t), config{Channel: "c"}, captureFile(t, "x.pcap", all...))
		wantTakes(t, r, "239.1.1.2:26401/S@1 1..2", "c/S@1 1..1")
	}
}

// damagedFlow writes whole packets to line A, and edits all records to another destination.
func damagedFlow(t *testing.T, to netip.AddrPort, edit func(record []byte) []byte) string {
	path := part(t, packetMakers["moldudp64"], 1, 20, lineA, to)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	packets := readPackets(t, path)
	out := slices.Clone(b[:packets[0].Pos])
	for _, p := range packets {
		record := slices.Clone(b[p.Pos:][:16+binary.LittleEndian.Uint32(b[p.Pos+atCaptured:])])
		// The damage stays rare, so that wrong checksums do not look like offload.
		if p.Dst == lineA {
			out = append(out, slices.Repeat(record, 20)...)
		} else {
			out = append(out, edit(record)...)
		}
	}
	return tempFile(t, "damaged.pcap", out)
}

// withoutIPSums returns a file as it is captured where the network card computes these checksums.
func withoutIPSums(t *testing.T, path string) string {
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	const fileHeader = 24
	for record := b[fileHeader:]; len(record) > 0; record = record[16+binary.LittleEndian.Uint32(record[atCaptured:]):] {
		clear(record[atIP+10:][:2])
	}
	return tempFile(t, "offloaded.pcap", b)
}

func TestAGroupThatCannotBeExaminedIsAFault(t *testing.T) {
	cutAt := func(size int) func([]byte) []byte {
		return func(record []byte) []byte {
			binary.LittleEndian.PutUint32(record[atCaptured:], uint32(size-16))
			return record[:size]
		}
	}
	// The identification makes up for the changed flags in the IP checksum.
	fragment := func(flags uint16) func([]byte) []byte {
		return func(record []byte) []byte {
			be := binary.BigEndian
			sum := uint32(be.Uint16(record[atIP+4:])) + uint32(be.Uint16(record[atIP+6:])) + uint32(^flags)
			be.PutUint16(record[atIP+4:], uint16(sum+sum>>16))
			be.PutUint16(record[atIP+6:], flags)
			return record
		}
	}
	for name, edit := range map[string]func([]byte) []byte{
		"cut in the payload":    cutAt(atUDP + 20),
		"cut in the UDP header": cutAt(atUDP + 2),
		"only last fragments":   fragment(100),
		"only first fragments":  fragment(0x2000),
		"wrong IP checksums":    func(record []byte) []byte { return patched(record, atIP+8, 99) },
		"wrong UDP lengths":     func(record []byte) []byte { return patched(record, atUDP+4, 9, 9) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, faults := importFaulty(t, archiveDir(t), config{}, damagedFlow(t, lineB, edit))
			if r.Messages != 20 || !strings.Contains(faults, lineB.Addr().String()) {
				t.Errorf("%d messages, faults: %s", r.Messages, faults)
			}
			mustImport(t, archiveDir(t), config{Filter: filter(lineA)}, damagedFlow(t, lineB, edit))
			mustImport(t, archiveDir(t), config{}, damagedFlow(t, client, edit))
		})
	}
	importFaulty(t, archiveDir(t), config{}, withoutIPSums(t, damagedFlow(t, lineB, cutAt(atUDP+20))))
	for _, service := range []string{"10.0.0.1:53", "224.0.0.251:5353", "224.0.1.129:319"} {
		file := damagedFlow(t, netip.MustParseAddrPort(service), cutAt(atUDP+20))
		if notes := importEach(t, archiveDir(t), config{}, file); notes != "" {
			t.Errorf("%s: %s", service, notes)
		}
	}
	file := damagedFlow(t, client, cutAt(atUDP+20))
	importFaulty(t, archiveDir(t), config{Filter: filter(lineA, client)}, file)
	if notes := importEach(t, archiveDir(t), config{}, file); !strings.Contains(notes, client.String()) {
		t.Error(notes)
	}
}

func TestGroupsOfAnUnknownFeedGetOneNote(t *testing.T) {
	file := filepath.Join(envtest.Corpus(t), "..", "feeds", "real", "nasdaq-many-groups.pcap.zst")
	notes := importEach(t, archiveDir(t), config{}, file)
	if strings.Count(notes, "--feed raw") != 1 || !strings.Contains(notes, "and 21 more") {
		t.Error(notes)
	}
}

func TestFilesOfHeartbeatsAreExportedInTheOrderOfTime(t *testing.T) {
	for seed := range uint64(envtest.Size(48, 2)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(seed, 0))
			var all []dgram
			var files []string
			next := uint32(1)
			for i := range 4 {
				began, at := len(all), time.Duration(i)*10*time.Minute
				all = append(all, cboeOf(lineA, at, 3, next))
				if random.IntN(2) == 0 {
					all = append(all, cboeOf(lineA, at+1, 3, next, fmt.Sprint(i)), cboeOf(lineA, at+2, 3, next+1, "x"))
					next += 2
				}
				all = append(all, cboeOf(lineA, at+time.Second, 3, next))
				files = append(files, captureFile(t, "x.pcap", all[began:]...))
			}
			random.Shuffle(len(files), func(i, j int) { files[i], files[j] = files[j], files[i] })
			cfg := config{Feed: feedNamed("cboe-pitch")}
			_, r := roundTrip(t, all, cfg, files...)
			separately := archiveDir(t)
			importEach(t, separately, cfg, files...)
			wantDatagrams(t, exportAll(t, separately, r), all)
		})
	}
}

func TestPartsAroundARollOverLeaveNoFalseHole(t *testing.T) {
	envtest.NotWithRace(t)
	selects := envtest.Sampler(5)
	const lap = feed.Lap
	for _, framing := range feed.Detectable {
		props := framing.Properties()
		if !props.RollsOver {
			continue
		}
		for _, bounds := range [][]moldcast.Seq{
			{lap - 99, lap + 1, lap + 101},           // between files
			{lap - 99, lap + 21, lap + 101},          // in the old file
			{lap - 99, lap - 9, lap + 21, lap + 101}, // in a middle file
			{lap - 99, lap - 49, lap + 1, lap + 101}, // after two files
		} {
			if !selects() {
				continue
			}
			t.Run(fmt.Sprint(props.Name, bounds), func(t *testing.T) {
				t.Parallel()
				var files []string
				for i, next := range bounds[1:] {
					files = append(files, part(t, packetMakers[props.Name], bounds[i], next-1, lineA, lineB))
				}
				for how, notes := range importInEveryWay(t, config{Feed: framing}, files) {
					all := recordingsIn(t, how)
					var messages, missing uint64
					for _, info := range all {
						messages += info.Messages
						missing += info.Missing
					}
					split := filepath.Base(how) == "backwards"
					if messages != 200 || missing != 0 || split != (len(all) > 1) || split != strings.Contains(notes, "oldest file first") {
						t.Errorf("%s: %d messages in %d takes, %d missing, notes: %s", filepath.Base(how), messages, len(all), missing, notes)
					}
				}
			})
		}
	}
}

func TestPartsAroundARollOverInAnyOrderAreStoredOnce(t *testing.T) {
	for seed := range uint64(envtest.Size(60, 2)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(seed, 2))
			name := []string{"cboe-pitch", "cme-mdp3", "nyse-pillar", "cta"}[seed%4]
			start := feed.Lap - 40 - moldcast.Seq(random.IntN(8))*10 + 1
			var files []string
			for _, number := range random.Perm(5) {
				first := start + moldcast.Seq(number)*40
				files = append(files, part(t, packetMakers[name], first, first+39, lineA, lineB))
			}
			ar := archiveDir(t)
			importEach(t, ar, config{Feed: feedNamed(name)}, slices.Repeat(files, 2)...)
			var messages, missing uint64
			for _, info := range recordingsIn(t, ar) {
				messages += info.Messages
				missing += info.Missing
			}
			if messages != 200 || missing != 0 {
				t.Errorf("%d messages, %d missing: %+v", messages, missing, recordingsIn(t, ar))
			}
		})
	}
}

func TestHeartbeatsAroundARollOverLeaveNoFalseHole(t *testing.T) {
	packet := packetMakers["cboe-pitch"]
	early := captureFile(t, "x.pcap", cboeOf(lineA, 0, 3, uint32(feed.Lap-9)))
	late := captureFile(t, "x.pcap", cboeOf(lineA, time.Minute, 3, 11))
	for _, files := range [][]string{{late, part(t, packet, feed.Lap-9, feed.Lap, lineA)}, {part(t, packet, 1, 10, lineA), early}} {
		ar := archiveDir(t)
		importEach(t, ar, config{Feed: feedNamed("cboe-pitch")}, files...)
		for _, info := range recordingsIn(t, ar) {
			if info.Missing > 0 {
				t.Errorf("%+v", info)
			}
		}
	}
}

func TestAnEarlierDateOfAStoredSessionIsNoted(t *testing.T) {
	before := captureFile(t, "x.pcap", cmeOf(lineA, 0, 1), cmeOf(lineA, 1, 2))
	after := captureFile(t, "x.pcap", cmeOf(lineA, 5*time.Hour, 8), cmeOf(lineA, 5*time.Hour+1, 9))
	if notes := importEach(t, archiveDir(t), config{}, after, before); !strings.Contains(notes, "oldest file first") {
		t.Error(notes)
	}
}
