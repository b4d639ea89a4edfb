package importer_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/testenv"
)

// openJoins lists the doubts of all recordings.
func openJoins(t *testing.T, dir string) string {
	t.Helper()
	a := openArchive(t, dir)
	defer a.Close()
	infos, err := a.Sessions()
	if err != nil {
		t.Fatal(err)
	}
	var joins []string
	for _, info := range infos {
		for _, d := range info.Doubts {
			joins = append(joins, d.String())
		}
	}
	return strings.Join(joins, ", ")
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

func TestPartsInAnyOrderLeaveNoJoin(t *testing.T) {
	var parts []string
	for _, steps := range []string{"/1s, AB a1..500", "@1m, /1s, AB a501..1000", "@1h, /1s, AB a1001..1500", "@2h, /1s, AB a1501..2000"} {
		parts = append(parts, captureFile(t, "x.pcap", timeline(t, steps)...))
	}
	for _, order := range []string{"1234", "1324", "4321", "1432", "1423", "2413", "3142", "4123", "4213"} {
		t.Run(order, func(t *testing.T) {
			t.Parallel()
			var files []string
			for _, digit := range order {
				files = append(files, parts[digit-'1'])
			}
			dir := importTwice(t, files...)
			checkTakes(t, dir, "a1..2000")
			if joins := openJoins(t, dir); joins != "" {
				t.Error(joins)
			}
		})
	}
}

// Both lines lose packets of a slow feed, but never the same one. Their hosts may have different clocks.
func TestOtherLineEndsTheJoinsOfALossyFile(t *testing.T) {
	for seed := range uint64(testenv.Size(200, 9)) {
		random := testenv.Rand(seed, 1)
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
		if joins := openJoins(t, dir); joins != "" {
			t.Errorf("seed %d: %s", seed, joins)
		}
	}
}

func TestFileThatFillsAHoleLaterLeavesAJoin(t *testing.T) {
	withHole := captureFile(t, "1.pcap", timeline(t, "A a1..1000, A a2001..3000")...)
	later := captureFile(t, "2.pcap", timeline(t, "@1m, A b1001..2000")...)
	if joins := openJoins(t, importTwice(t, withHole, later)); joins != "1001..2001 (late)" {
		t.Errorf("the joins are %q", joins)
	}
}
