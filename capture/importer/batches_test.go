package importer_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/moldtape/moldtape/capture/importer"
	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/report"
)

// lossyLines returns the lines A and B of a sender that may restart. No two datagrams have the same time.
func lossyLines(random *rand.Rand) (lines [2][]dgram) {
	pace := []time.Duration{time.Millisecond, 100 * time.Millisecond, 2 * time.Second}[random.IntN(3)]
	lag := []time.Duration{0, 0, 2 * time.Second}[random.IntN(3)]
	loss := random.IntN(3) * 5 // percent
	isCboe := random.IntN(2) == 0
	var now time.Duration
	for take := range 1 + random.IntN(3) {
		now += []time.Duration{time.Second, time.Minute, 24 * time.Hour}[random.IntN(3)]
		for q := range 100 + random.IntN(300) {
			now += pace
			for i, to := range filter(lineA, lineB) {
				at := now + time.Duration(2*random.IntN(1e5)) + time.Duration(i)*(lag+1)
				d := dataOf("S", to, moldcast.Stamp(at), q+1, 1, fmt.Sprint(take, "-"))
				beat := control(to, moldcast.Stamp(at+2), q+2, 0)
				if isCboe {
					d = cboeOf(to, at, 3, uint32(q+1), fmt.Sprint(take, "-", q))
					beat = cboeOf(to, at+2, 3, uint32(q+2))
				}
				if random.IntN(100) >= loss {
					lines[i] = append(lines[i], d)
				}
				if q%50 == 49 {
					lines[i] = append(lines[i], beat)
				}
			}
		}
	}
	return lines
}

// shown describes the recordings of an archive, and counts the messages that each file has added.
// It also returns the time of each message.
func shown(t *testing.T, dir string) (lines []string, added map[string]uint64, times []moldcast.Stamp) {
	a := openArchive(t, dir)
	defer a.Close()
	added = map[string]uint64{}
	for _, ref := range must(a.Refs("")) {
		d, v := must(report.Show(a, ref)), must(a.LoadOne(ref, store.FilesOnly))
		for _, part := range []any{ref.String(), v.Summary().Verdict, d.Groups, d.Lines, d.LineQuality, d.GapList, d.Rates} {
			lines = append(lines, string(must(json.Marshal(part))))
		}
		for _, f := range d.ImportList {
			added[f.Source] += f.Imported
		}
		for _, r := range v.Coverage() {
			for cursor := v.Cursor(r.First); cursor.Seq() < r.Next; {
				p := must(cursor.Next())
				lines = append(lines, fmt.Sprint(p.First, p.Time, p.Line))
				times = append(times, p.Time)
			}
		}
	}
	return lines, added, times
}

func TestLinesInSeparateFilesEqualOneMergedFile(t *testing.T) {
	envtest.NotWithRace(t)
	for seed := range uint64(envtest.Size(300, 8)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			random := envtest.Rand(seed, 33)
			lines := lossyLines(random)
			var files []string
			fileAt := map[moldcast.Stamp]string{}
			for _, line := range lines {
				for part := range slices.Chunk(line, []int{len(line), 100, 20 + random.IntN(200)}[random.IntN(3)]) {
					name := captureFile(t, "x.pcap", part...)
					files = append(files, name)
					for _, d := range part {
						fileAt[d.at] = name
					}
				}
			}
			random.Shuffle(len(files), func(i, j int) { files[i], files[j] = files[j], files[i] })
			merged, separate := archiveDir(t), archiveDir(t)
			one := tryImport(t, merged, config{}, captureFile(t, "x.pcap", byTime(lines[:]...)...))
			if many := tryImport(t, separate, config{}, files...); many.Faults != one.Faults {
				t.Errorf("the faults are %q, want %q", faultsOf(many), faultsOf(one))
			}
			want, _, _ := shown(t, merged)
			got, added, times := shown(t, separate)
			if diff := cmp.Diff(want, got); diff != "" {
				t.Error(diff)
			}
			supplied := map[string]uint64{}
			for _, at := range times {
				supplied[fileAt[at]]++
			}
			if diff := cmp.Diff(supplied, added); diff != "" {
				t.Errorf("messages of each file: %s", diff)
			}
		})
	}
}

func TestNeitherACopyNorAWrongTimeKeepsLinesApart(t *testing.T) {
	a := captureFile(t, "a.pcap", dataTo(lineA, 10, 1, 1), dataTo(lineA, 22, 2, 1), dataTo(lineA, 30, 3, 1), dataTo(lineA, 42, 4, 1))
	b := captureFile(t, "b.pcap", dataTo(lineB, 12, 1, 1), dataTo(lineB, 20, 2, 1), dataTo(lineB, 1e15, 2, 1), dataTo(lineB, 40, 4, 1))
	dir := archiveDir(t)
	mustImport(t, dir, config{}, b, a, a)
	if got := exported(t, dir, "S"); !slices.Equal(got, []string{"1 +10 m1", "2 +20 line 1 m2", "3 +30 m3", "4 +40 line 1 m4"}) {
		t.Error(got)
	}
}

func TestOnlyTheRunningFilesOfOneSessionAreOpen(t *testing.T) {
	var files []string
	for line := range 20 {
		to := netip.AddrPortFrom(lineA.Addr(), uint16(30000+line))
		for q := 1; q < 20; q += 2 {
			name, at := fmt.Sprint(line/2), moldcast.Stamp(q)
			files = append(files, captureFile(t, "x.pcap", dataOf(name, to, at, q, 1, "m"), dataOf(name, to, at+1, q+1, 1, "m")))
		}
	}
	open := func() int { return len(must(os.ReadDir("/dev/fd"))) }
	before, most := open(), 0
	cfg := config{DryRun: true, Channel: "c", Progress: func(_, _ uint64) { most = max(most, open()) }}
	must(importer.Import(t.Context(), cfg, files))
	if most > before+2 || open() > before {
		t.Errorf("open files: %d before, at most %d, %d afterwards", before, most, open())
	}
}
