package cli

import (
	"bytes"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/fields"
	"github.com/moldtape/moldtape/store"
)

// tableIn returns the files that pyarrow and Spark would read, by their names below dir.
func tableIn(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	noError(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.IndexAny(entry.Name(), "._") == 0 {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		files[name] = string(content)
		return err
	}))
	return files
}

func wantTable(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	if got := tableIn(t, dir); !maps.Equal(got, want) {
		t.Errorf("the table has other rows, in %v instead of %v", slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
	}
}

func TestARepeatedPartitionKeepsOneTable(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	pcap, config := plantFiles(t, 1)
	archive, dir := archiveDir(t), filepath.Join(t.TempDir(), "trades")
	mustExit(t, 0, archive, "import", pcap, "--config", config)
	args := func(line string) []string {
		return inUTC("export -o " + dir + " " + strings.NewReplacer("DAY", plantDay, "TRADES", "--partition --what trades").Replace(line))
	}
	mustExit(t, 0, archive, args("DAY 2026-01-27 TRADES")...)
	want := tableIn(t, dir)
	for line, code := range map[string]int{
		"DAY TRADES": 0, "itch/DAY TRADES": 0, "DAY TRADES --clock venue --format csv --allow-holes": 0, "DAY TRADES --tz Asia/Tokyo": 0,
		"DAY TRADES --symbol AAPL": 2, "2026-01-29 TRADES --symbol AAPL": 2, "DAY TRADES --from-time 15:00": 2, "DAY TRADES --to-seq 5": 2,
		"DAY TRADES --format parquet": 2, "DAY TRADES --clock arrival": 2, "DAY --partition --what quotes": 2, "DAY --what trades": 2,
	} {
		mustExit(t, code, archive, args(line)...)
		wantTable(t, dir, want)
	}

	var runs sync.WaitGroup
	noError(t, os.RemoveAll(dir))
	for _, name := range []string{"itch/DAY", "nyse/DAY", "cboe/DAY", "iex/DAY", "2026-01-27", "2026-01-27"} {
		runs.Go(func() {
			if code, _, notes := runCLI(t, archive, args(name+" TRADES")...); code != 0 {
				t.Errorf("%s: %s", name, notes)
			}
		})
	}
	runs.Wait()
	wantTable(t, dir, want)

	// Version 1.2 has written no records, and a killed export has left a second copy of a file.
	records, _ := filepath.Glob(dir + "/*/_moldtape.json")
	for _, record := range records {
		noError(t, os.Remove(record))
	}
	leftover := filepath.Join(dir, "date="+plantDay, "channel=itch", "moldtape-scratch-1")
	noError(t, os.Mkdir(leftover, 0o755))
	noError(t, os.WriteFile(filepath.Join(leftover, "finished"), []byte("x"), 0o644))
	mustExit(t, 2, archive, args("DAY --partition --what quotes")...)
	mustExit(t, 0, archive, args("DAY TRADES")...)
	wantTable(t, dir, want)

	dir = t.TempDir()
	_, notes := mustExit(t, 2, archive, args("DAY --partition --what messages --type add_order")...)
	wantMatch(t, notes, "its columns differ")
	wantTable(t, dir, nil)
}

// tradesOfDay returns a capture file with the trades of these numbers, one in each minute of plantDay.
func tradesOfDay(t *testing.T, symbol string, seqs ...int) string {
	var ds []dgram
	for _, seq := range seqs {
		k := tick{at: time.Date(2026, 1, 28, 10, seq, 0, 0, fields.NewYork()), seq: seq, symbol: symbol}
		packet, _ := itchTick(k)
		ds = append(ds, dgram{moldcast.StampOf(k.at), lineA, packet})
	}
	return captureFile(t, "day.pcap", ds...)
}

func TestAPartitionFollowsTheArchiveAndLosesNothing(t *testing.T) {
	t.Parallel()
	archive, dir := archiveDir(t), t.TempDir()
	add := func(archive, channel, symbol string, seqs ...int) {
		mustExit(t, 0, archive, "import", tradesOfDay(t, symbol, seqs...), "--channel", channel)
	}
	export := func(code int, archive, line string, rows int) (notes string) {
		t.Helper()
		_, notes = mustExit(t, code, archive, inUTC("export --what trades --symbol AAA --partition -o "+dir+" "+line)...)
		if n := strings.Count(strings.Join(slices.Collect(maps.Values(tableIn(t, dir))), ""), ",AAA,"); n != rows {
			t.Errorf("%s: the table has %d rows, want %d\n%s", line, n, rows, notes)
		}
		return notes
	}
	add(archive, "A", "AAA", 1, 2, 3)
	add(archive, "a", "AAA", 1, 3)
	export(1, archive, plantDay, 0) // The hole of one channel keeps the whole date out.
	wantMatch(t, export(0, archive, plantDay+" --allow-holes", 5), "a/2026-01-28 is incomplete")
	add(archive, "a", "AAA", 2, 4)
	export(0, archive, "a/"+plantDay, 7) // The channel keeps its folder, whose name was escaped because of the other one.
	wantMatch(t, export(2, archive, plantDay+" --tz Asia/Dubai", 7), "use --tz UTC")

	for symbol, seqs := range map[string][]int{"AAA": {3, 4, 5, 6, 7}, "BBB": {1, 2, 3, 4}} {
		other := archiveDir(t)
		add(other, "a", symbol, seqs...)
		wantMatch(t, export(1, other, plantDay, 7), "delete it first")
	}
	holed := archiveDir(t)
	add(holed, "a", "AAA", 1, 4)
	wantMatch(t, export(1, holed, plantDay+" --allow-holes", 7), "delete it first")
	wantMatch(t, export(2, archive, plantDay+" --market-depth 5", 7), "repeat those flags")
	mustExit(t, 2, archive, "export", "a/"+plantDay, "--what", "trades", "-o", dir+"/stray.csv")
	cut := tradesOfDay(t, "AAA", 1, 2, 3)
	info, err := os.Stat(cut)
	noError(t, err)
	noError(t, os.Truncate(cut, info.Size()-1))
	export(1, archive, cut+"/"+plantDay, 7)

	mustExit(t, 0, archive, "prune", "A/U0D0128", "--reason", "wrong file")
	wantMatch(t, export(0, archive, plantDay, 7), "KEEPS the rows of A on 2026-01-28")
}

func TestAPartitionNamesALiveDateUntilItIsWhole(t *testing.T) {
	t.Parallel()
	archive, dir := archiveDir(t), t.TempDir()
	mustExit(t, 0, archive, "import", tradesOfDay(t, "AAA", 1, 2), "--channel", "old")
	a, err := store.OpenWriter(archive, store.Options{MinFree: 1})
	noError(t, err)
	ref, _ := store.ParseRef("c/S@1")
	r, err := a.Record(ref)
	noError(t, err)
	at := moldcast.StampOf(time.Date(2200, 1, 28, 15, 0, 0, 0, time.UTC)) // This day is not over while the test runs.
	_, err = r.Append(moldcast.Piece{First: 1, Msgs: moldcast.MessagesOf(tradesAt(t, "10h"), 1), Time: at, Arrival: at})
	noError(t, err)
	noError(t, a.Flush(t.Context()))
	isNamed := func(date string) bool {
		_, notes := mustExit(t, 0, archive, inUTC("export --what trades --partition -o "+dir+" "+date)...)
		return strings.Contains(notes, "ONLY A PART of 2200-01-28")
	}
	if !isNamed("2200-01-28") || !isNamed(plantDay) {
		t.Error("the live date is not named")
	}
	noError(t, a.Close())
	if !isNamed("2200-01-28") {
		t.Error("the date is not named while its capture is down")
	}
	a, err = store.OpenWriter(archive, store.Options{MinFree: 1})
	noError(t, err)
	r, err = a.Record(ref)
	noError(t, err)
	r.Supersede("T")
	noError(t, a.Close())
	if !isNamed(plantDay) || isNamed("2200-01-28") {
		t.Error("want the note until the date is exported again")
	}
}

func TestExportRefusesWrongFlagsBeforeItReadsAFile(t *testing.T) {
	t.Parallel()
	trade := tradesAt(t, "10h")
	file := tempFile(t, "20200130.itch", bytes.Repeat(trade, 2*previewAfter))
	dir := t.TempDir()
	for flags, code := range map[string]int{
		"-o DIR/absent/x.pcap": 1, "-o FILE/x.pcap": 1, "-o FILE/folder/": 1, "-o DIR/ --what trades --partition": 2,
		"-o DIR/x.csv --what messages": 2, "-o DIR/x.csv --what messages --type nope": 2,
	} {
		_, notes := mustExit(t, code, archiveDir(t), strings.Fields(strings.NewReplacer("DIR", dir, "FILE", file).Replace("export FILE "+flags))...)
		if strings.Contains(notes, "Read ") {
			t.Errorf("%s: %s", flags, notes)
		}
	}
	mustExit(t, 0, archiveDir(t), "export", file, "-o", dir+"/new/folder/", "--what", "messages", "--type", "add_order")
}
