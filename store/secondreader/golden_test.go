package secondreader

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2/sstable"
)

// The versions 1.0.0, 1.1.0, 1.2.0 and 1.3.0 have written these files.
const (
	zip10 = "format4.zip"
	zip11 = "format4-1.1.zip"
	zip12 = "format4-1.2.zip"
	zip13 = "format4-1.3.zip"
)

// golden returns a folder of a golden zip.
func golden(file, dir string) fs.FS {
	b := must(os.ReadFile("../testdata/" + file))
	files := must(zip.NewReader(bytes.NewReader(b), int64(len(b))))
	return must(fs.Sub(files, dir))
}

type result struct {
	Recording, Verdict           string
	Held                         bool
	Count                        int
	Messages, Details, Datagrams string
}

func describe(name string, r *recording) result {
	var messages, details []byte
	for _, seq := range r.sequences() {
		p := r.packets[seq]
		messages = frame(messages, r.message(seq))
		details = fmt.Appendln(details, seq, p.time, p.arrival, p.line, p.repaired, seq+1 < p.next())
	}
	return result{name, r.verdict(), r.held, len(r.packets), hash(messages), hash(details), ""}
}

func TestRecordings(t *testing.T) {
	expected := parse[map[string][]result](read(golden(zip10, "."), "expected.json"))
	checkRecordings(t, "archive", readArchive(golden(zip10, "archive")), expected["archive"])
	checkRecordings(t, "bucket", readBucket(golden(zip10, "bucket")), expected["bucket"])
	expected = parse[map[string][]result](read(golden(zip11, "."), "expected.json"))
	checkRecordings(t, "archive of 1.1", readArchive(golden(zip11, "archive")), append(expected["archive"], expected["deleted"]...))
	expected = parse[map[string][]result](read(golden(zip12, "."), "expected.json"))
	all := append(expected["archive"], expected["redundant"]...)
	checkRecordings(t, "archive of 1.2", readArchive(golden(zip12, "archive")), all)
	checkRecordings(t, "backup of 1.2", readArchive(withIncoming(golden(zip12, "backup"))), all)
	expected = parse[map[string][]result](read(golden(zip13, "."), "expected.json"))
	checkRecordings(t, "archive of 1.3", readArchive(golden(zip13, "archive")), expected["archive"])
	checkRecordings(t, "backup of 1.3", readArchive(golden(zip13, "backup")), expected["archive"])
	checkRecordings(t, "restored node of 1.3", readArchive(golden(zip13, "restored")), expected["restored"])
	checkRecordings(t, "bucket of 1.3", readBucket(golden(zip13, "bucket")), expected["restored"])
}

func checkRecordings(t *testing.T, place string, all map[string]*recording, expected []result) {
	if len(all) != len(expected) {
		t.Errorf("the %s has %d recordings, want %d", place, len(all), len(expected))
	}
	for _, want := range expected {
		r := all[withTake(want.Recording)]
		if r == nil {
			t.Fatalf("the %s lacks %s", place, want.Recording)
		}
		got := describe(want.Recording, r)
		if feed := r.facts.Feed.Name; feed == "memx" || feed == "cta" {
			want.Datagrams = "" // This reader lacks the layouts of these venues.
		} else if want.Datagrams != "" {
			got.Datagrams = hash(r.datagrams(want.Recording, r.venue()))
		}
		if got != want {
			t.Errorf("%s:\n got %+v\nwant %+v", place, got, want)
		}
	}
}

func readWithPebble(file []byte) (records []record, index, seal []byte) {
	table := must(sstable.NewMemReader(file, sstable.ReaderOptions{}))
	defer table.Close()
	check(must(table.TableFormat()) == sstable.TableFormatPebblev6, "wrong table format")
	it := must(table.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles))
	defer it.Close()
	for kv := it.First(); kv != nil; kv = it.Next() {
		value, _, err := kv.Value(nil)
		value = bytes.Clone(must(value, err))
		switch kv.K.UserKey[0] {
		case 'b', 'm', 'o':
			records = append(records, value)
		case 'r':
			index = value
		case 's':
			seal = must(gunzip(value))
		}
	}
	return must(records, it.Error()), index, seal
}

func TestPebbleAgreesWithSearch(t *testing.T) {
	compareWithPebble(t, golden(zip10, "."))
	compareWithPebble(t, golden(zip11, "."))
	compareWithPebble(t, golden(zip12, "."))
	compareWithPebble(t, golden(zip13, "."))
}

func compareWithPebble(t *testing.T, fsys fs.FS) {
	names := append(glob(fsys, "archive/*/*/*/*.sst"), glob(fsys, "bucket/*/*/*/*.sst")...)
	check(len(names) > 0, "no segments")
	for _, name := range names {
		file := read(fsys, name)
		want, wantIndex, seal := readWithPebble(file)
		got, rest := findRecords(file, parse[summary](seal).Magic)
		var index []byte
		for _, rec := range got {
			index = append(index, rec.kind())
			index = append(index, rec[19:bodyOffset]...)
		}
		if !reflect.DeepEqual(got, want) || !bytes.Equal(index, wantIndex) {
			t.Errorf("%s: the records differ", name)
		}
		if !bytes.Equal(findSeal(rest), seal) {
			t.Errorf("%s: the seals differ", name)
		}
	}
}

func TestSnapshot(t *testing.T) {
	fsys := golden(zip10, "archive")
	snapshots := map[int]*snapshot{}
	for _, line := range readManifest(fsys, "itch/DAY1@1") {
		delete(snapshots, line.SnapshotRemoved)
		if s := line.Snapshot; s != nil {
			snapshots[s.Seq] = s
		}
	}
	s := snapshots[4001]
	records, _ := findRecords(read(fsys, "recordings/itch/DAY1@1/snapshots/4001"), s.Magic)
	var got, want []byte
	for _, rec := range records {
		check(rec.kind() == kindState && rec.first() == uint64(len(got)), "wrong record in a snapshot")
		got = append(got, rec.body()...)
	}
	for i := range 7000 {
		want = fmt.Appendln(want, i+1)
	}
	if !bytes.Equal(got, want) || len(got) != s.Bytes || hash(got) != s.SHA256 {
		t.Error("the snapshot differs")
	}
}

func TestGoldenExercisesFormat(t *testing.T) {
	fsys := golden(zip10, "archive")
	var onlyRows, columns, parts, unsealed bool
	for _, name := range glob(fsys, "recordings/*/*/*.sst") {
		records, _, _ := readWithPebble(read(fsys, name))
		for _, rec := range records {
			if rec.kind() == kindBlock {
				b := decodeBlock(rec.body())
				onlyRows = onlyRows || !b.hasColumns
				columns = columns || b.hasColumns
				parts = parts || b.version == 3
			}
		}
	}
	for name, r := range readArchive(fsys) {
		unsealed = unsealed || len(r.packets) > 0 && readManifest(fsys, name) == nil
	}
	if !onlyRows || !columns || !parts || !unsealed {
		t.Errorf("only rows: %t, columns: %t, version 3: %t, unsealed journal: %t", onlyRows, columns, parts, unsealed)
	}
}
