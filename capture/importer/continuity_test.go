package importer_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/transport/capfile"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/verify"
)

// openDiscontinuities lists the doubts of all recordings.
func openDiscontinuities(t *testing.T, dir string) string {
	t.Helper()
	a := openArchive(t, dir)
	defer a.Close()
	loaded, err := a.Load(store.Query{})
	infos := loaded.Infos()
	if err != nil {
		t.Fatal(err)
	}
	var discontinuities []string
	for _, info := range infos {
		for _, d := range info.Doubts {
			discontinuities = append(discontinuities, d.String())
		}
	}
	return strings.Join(discontinuities, ", ")
}

// importTwice imports the files one by one. A repetition must change nothing.
func importTwice(t *testing.T, files ...string) (dir string) {
	t.Helper()
	dir = archiveDir(t)
	var states []string
	for range 2 {
		for _, file := range files {
			mustImport(t, dir, config{Channel: "c"}, file)
		}
		states = append(states, archiveState(t, dir))
	}
	if states[0] != states[1] {
		t.Errorf("a repetition has changed\n%s\nto\n%s", states[0], states[1])
	}
	return dir
}

func TestWrongTimeDoesNotJoinTwoDays(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	const day = moldcast.Stamp(24 * time.Hour)
	for _, outlier := range []int{0, 50, 99} {
		t.Run(fmt.Sprint("packet ", outlier), func(t *testing.T) {
			first, second := timeline(t, "A a1..1000"), timeline(t, "@24h, A b1001..2000")
			early, late := slices.Clone(first), slices.Clone(second)
			early[outlier].at += day
			late[outlier].at -= day
			checkTakes(t, importTwice(t, captureFile(t, "1.pcap", early...), captureFile(t, "2.pcap", second...)), "a1..1000 | b1001..2000")
			checkTakes(t, importTwice(t, captureFile(t, "2.pcap", late...), captureFile(t, "1.pcap", first...)), "b1001..2000 | a1..1000")
		})
	}
}

func TestPartsInAnyOrderLeaveNoDiscontinuity(t *testing.T) {
	selects := envtest.Sampler(5)
	var parts []string
	for _, steps := range []string{"/1s, AB a1..500", "@1m, /1s, AB a501..1000", "@1h, /1s, AB a1001..1500", "@2h, /1s, AB a1501..2000"} {
		parts = append(parts, captureFile(t, "x.pcap", timeline(t, steps)...))
	}
	for _, order := range []string{"1234", "1324", "4321", "1432", "1423", "2413", "3142", "4123", "4213"} {
		if !selects() {
			continue
		}
		t.Run(order, func(t *testing.T) {
			t.Parallel()
			var files []string
			for _, digit := range order {
				files = append(files, parts[digit-'1'])
			}
			dir := importTwice(t, files...)
			checkTakes(t, dir, "a1..2000")
			if discontinuities := openDiscontinuities(t, dir); discontinuities != "" {
				t.Error(discontinuities)
			}
		})
	}
}

// The first messages are announced, and arrive only later. They are of a restart if their own line has announced them before.
func TestARestartCannotFillTheHoleOfAnEmptyTake(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, parts, doubts string }{
		{"one packet covers the hole", "/1s, AB beat 1, AB beat 9, AB b1..20", "1..8 (replaced)"},
		{"after a pause", "/1s, A beat 1, A beat 9, @50s, A b1..20", "1..8 (replaced)"},
		{"two packets cover the hole", "/1s, A beat 1, A beat 19, A b1..40", "1..18 (replaced)"},
		{"overtaken", "/1s, A beat 1, /1ms, A beat 9, A a1..8, A a9..30", ""},
		{"slow line", "/1s, AB beat 1, /1ms, A beat 9, @21s, B a1..8, AB a9..30", ""},
		{"earlier part", "/1s, A beat 1, @1m, A beat 9; @25s, A beat 1, @30s, A a1..8", ""},
	} {
		var files []string
		for part := range strings.SplitSeq(c.parts, "; ") {
			files = append(files, captureFile(t, "x.pcap", timeline(t, part)...))
		}
		if got := openDiscontinuities(t, importTwice(t, files...)); got != c.doubts {
			t.Errorf("%s: the doubts are %q, want %q", c.name, got, c.doubts)
		}
	}
}

// Both lines lose packets of a slow feed, but never the same one. Their hosts may have different clocks.
func TestOtherLineEndsTheDiscontinuitiesOfALossyFile(t *testing.T) {
	t.Parallel()
	for seed := range uint64(envtest.Size(200, 3)) {
		random := envtest.Rand(seed, 1)
		offset := []time.Duration{0, -3 * time.Second, 3 * time.Second}[seed%3]
		var a, b []dgram
		for i, d := range timeline(t, "/2s, A a1..2000") {
			lostOn := random.IntN(10)
			if lostOn != 0 {
				a = append(a, d)
			}
			// With another clock, nothing can prove a fill that line B delivers between two of its losses.
			if lostOn != 1 || offset != 0 && i%8 != 0 {
				b = append(b, dgram{d.at + moldcast.Stamp(offset), lineB, d.data})
			}
		}
		dir := importTwice(t, captureFile(t, "a.pcap", a...), captureFile(t, "b.pcap", b...))
		checkTakes(t, dir, "a1..2000")
		if discontinuities := openDiscontinuities(t, dir); discontinuities != "" {
			t.Errorf("seed %d: %s", seed, discontinuities)
		}
	}
}

func TestFileThatFillsAHoleLaterLeavesADiscontinuity(t *testing.T) {
	withHole := captureFile(t, "1.pcap", timeline(t, "A a1..1000, A a2001..3000")...)
	later := captureFile(t, "2.pcap", timeline(t, "@1m, A b1001..2000")...)
	if discontinuities := openDiscontinuities(t, importTwice(t, withHole, later)); discontinuities != "1001..2001 (late)" {
		t.Errorf("the discontinuities are %q", discontinuities)
	}
}

// The sender lacks the last message. One file ends with its heartbeats, and the next one lacks its first packet.
func TestLowHeartbeatCountsInTheNextFile(t *testing.T) {
	for _, files := range [][2]string{
		{"A a1..1000, @1s, A beat 1000", "@2s, A b1001..2000"},
		{"A a1..1000, B a1..1000, @1s, B beat 1000", "@2s, B b1001..2000"}, // Line B is the first line of the second file.
	} {
		first := captureFile(t, "1.pcap", timeline(t, files[0])...)
		second := captureFile(t, "2.pcap", timeline(t, files[1])...)
		if discontinuities := openDiscontinuities(t, importTwice(t, first, second)); discontinuities != "1000..1001 (skipped)" {
			t.Errorf("%q: the discontinuities are %q", files, discontinuities)
		}
	}
}

// An export repeats both sides of each discontinuity with equal bytes, whoever has sent them.
func TestOwnExportProvesNoDiscontinuity(t *testing.T) {
	selects := envtest.Sampler(5)
	recordings := map[string][]string{
		"skip":        {"A a1..1000, @1m, A b1501..3000"},
		"late fill":   {"A a1..1000, A a2001..3000", "@1m, A b1001..2000"},
		"early fill":  {"@1m, A a1..1000, A a2001..3000", "A b1001..2000"},
		"other holes": {"A a1..500, A a511..1000, A a2001..2500, A a2511..3000", "@1m, A b1001..2000"},
	}
	for _, name := range slices.Sorted(maps.Keys(recordings)) {
		for _, format := range []capfile.Format{capfile.Pcap, capfile.Pcapng, capfile.NDJSON, capfile.BinaryFile} {
			if !selects() {
				continue
			}
			t.Run(fmt.Sprint(name, " ", format), func(t *testing.T) {
				t.Parallel()
				dir := archiveDir(t)
				for _, steps := range recordings[name] {
					mustImport(t, dir, config{Channel: "c"}, captureFile(t, "x.pcap", timeline(t, steps)...))
				}
				before := openDiscontinuities(t, dir)
				if before == "" {
					t.Fatal("the recording has no discontinuity")
				}
				own := tempFile(t, "own."+string(format), []byte(exportAs(t, dir, "S", format)))
				tryImport(t, dir, config{Channel: "c", Session: session("S"), Format: format}, own)
				if after := openDiscontinuities(t, dir); !strings.Contains(after, before) {
					t.Errorf("the discontinuities were %q, and are %q", before, after)
				}
			})
		}
	}
}

// The export then adds messages again, but they are still the recording's own.
func TestOwnExportProvesNoDiscontinuityAfterDamage(t *testing.T) {
	envtest.NotWithRace(t)
	t.Parallel()
	withHole := captureFile(t, "1.pcap", timeline(t, "A a1..10000, A a20001..30000")...)
	later := captureFile(t, "2.pcap", timeline(t, "@1m, A b10001..20000")...)
	for seed := range uint64(envtest.Size(60, 2)) {
		dir := archiveDir(t)
		mustImport(t, dir, config{Channel: "c"}, withHole)
		mustImport(t, dir, config{Channel: "c"}, later)
		own := tempFile(t, "own.pcap", []byte(exportAs(t, dir, "S", capfile.Pcap)))
		flipBitOfASegment(t, dir, seed)
		if isKnown := seed%2 == 0; isKnown {
			findDamage(t, dir)
		}
		tryImport(t, dir, config{Channel: "c"}, own)
		if openDiscontinuities(t, dir) == "" {
			t.Errorf("seed %d: the discontinuity has ended", seed)
		}
	}
}

func flipBitOfASegment(t *testing.T, dir string, seed uint64) {
	random := envtest.Rand(seed, 1)
	var segments []string
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".sst" {
			segments = append(segments, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	path := segments[random.IntN(len(segments))]
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	content[random.IntN(len(content))] ^= 1
	if err := errors.Join(os.Remove(path), os.WriteFile(path, content, 0o644)); err != nil {
		t.Fatal(err)
	}
}

func findDamage(t *testing.T, dir string) {
	a := openArchive(t, dir)
	defer a.Close()
	refs, err := a.Refs("")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := verify.Run(t.Context(), a, refs, nil); err != nil {
		t.Fatal(err)
	}
}

func TestCaptureOfTheLineProvesAFilledDiscontinuity(t *testing.T) {
	dir := importTwice(t,
		captureFile(t, "1.pcap", timeline(t, "A a1..1000, A a2001..3000")...),
		captureFile(t, "2.pcap", timeline(t, "@1m, A a1001..2000")...))
	whole := captureFile(t, "whole.pcap", timeline(t, "B a1..3000")...)
	report := mustImport(t, dir, config{Channel: "c"}, whole)
	if notes := strings.Join(report.Notes, "\n"); !strings.Contains(notes, "does not rule out the possible restart 1001..2001") {
		t.Errorf("the notes on a file with the sender of an export are %q", notes)
	}

	// The checksums stay valid if the two halves of the sender's address are swapped.
	content, err := os.ReadFile(whole)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range readPackets(t, whole) {
		sender := content[p.Pos+atIP+12:][:4]
		copy(sender, slices.Concat(sender[2:], sender[:2]))
	}
	mustImport(t, dir, config{Channel: "c"}, tempFile(t, "line.pcap", content))
	if discontinuities := openDiscontinuities(t, dir); discontinuities != "" {
		t.Errorf("the discontinuities are %q", discontinuities)
	}
}

func TestImportSplitsARecordingThatMixesTwoTakes(t *testing.T) {
	for seed := range uint64(envtest.Size(100, 4)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			random := envtest.Rand(seed, 85)
			alike := random.IntN(2) * random.IntN(60) // packets with which both takes begin
			var day []dgram
			for i := range 300 { // The numbers begin again after 100 packets.
				take := min(i/100, 1)
				at, q, tag := time.Duration(i+10*take)*time.Second, i-100*take, "ab"[take:take+1]
				if q < alike {
					tag = "*"
				}
				d := dataOf("S", lineA, moldcast.Stamp(at), 1+10*q, 10, tag)
				if seed%2 == 1 {
					d = cboeOf(lineA, at, 3, uint32(1+q), fmt.Sprint(tag, q))
				}
				day = append(day, d)
			}
			stop := 5 + random.IntN(95)
			restart := 101 + stop + random.IntN(190-stop) // below or above the end of the first take
			if seed%4 >= 2 {
				restart = 200 // Exactly the next number leaves no doubt once the hole is filled.
			}
			cfg, vendor := config{Channel: []string{"", "c"}[random.IntN(2)]}, vendorFile(t, day)
			clean, dir := archiveDir(t), archiveDir(t)
			want := mustImport(t, clean, cfg, vendor)
			mustImport(t, dir, cfg, vendorFile(t, slices.Concat(day[:stop], day[restart:])))
			for range 2 {
				got := tryImport(t, dir, cfg, vendor)
				isSame := slices.Equal(judgedTakes(t, dir), judgedTakes(t, clean))
				if !isSame || got.Verdict != want.Verdict || got.Faults > 0 || got.Holes > 0 || got.Files[0].Packets != 300 {
					t.Errorf("alike %d, stop %d, restart %d: same %v, %s, %d faults, %.200s %q %v",
						alike, stop, restart, isSame, got.Verdict, got.Faults, faultsOf(got), got.Notes, got.Sessions)
				}
			}
		})
	}
}

// vendorFile returns a pcap that is no export. It swaps the halves of the sender's address, which keeps the checksums.
func vendorFile(t *testing.T, all []dgram) string {
	export := must(os.ReadFile(captureFile(t, "x.pcap", all...)))
	return tempFile(t, "vendor.pcap", bytes.ReplaceAll(export, []byte{192, 0, 2, 123}, []byte{2, 123, 192, 0}))
}

// judgedTakes returns the messages of each recording that counts.
func judgedTakes(t *testing.T, dir string) (takes []string) {
	a := openArchive(t, dir)
	defer a.Close()
	for _, info := range must(a.Load(store.Query{})).Infos() {
		if !info.IsVoid() {
			var text []byte
			for block, err := range must(a.LoadOne(info.Ref(), store.FilesOnly)).Scan(0).HeldBelow(t.Context(), info.HeadSeq) {
				for _, p := range must(block, err) {
					text = fmt.Appendln(text, p.First, p.Time, p.Msgs.Framed())
				}
			}
			takes = append(takes, string(text))
		}
	}
	slices.Sort(takes)
	return takes
}
