package reader_test

import (
	"archive/zip"
	"iter"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/reader"
)

var sourceDir = Must(os.Getwd())

// The tests and the example run beside a copy of the golden archive.
func TestMain(m *testing.M) {
	dir := Must(os.MkdirTemp("", "reader"))
	defer os.RemoveAll(dir)
	Check(os.CopyFS(dir, Must(zip.OpenReader("../testdata/format4.zip"))))
	Check(os.Chdir(dir))
	m.Run()
}

// result is the outcome of a loop over messages.
type result struct {
	seen    []string // sequence numbers and the texts of errors
	verdict string
}

// read stops the loop after four messages or errors.
func read(archive, name string, from uint64) result {
	r := Must(reader.Open(archive, name))
	defer r.Close()
	var seen []string
	for m, err := range r.Messages(from) {
		if err != nil {
			seen = append(seen, err.Error())
		} else {
			seen = append(seen, strconv.FormatUint(m.Seq, 10))
		}
		if len(seen) == 4 {
			break
		}
	}
	return result{seen: seen, verdict: r.Verdict()}
}

func TestALoopSeesEveryLoss(t *testing.T) {
	Equal(t, "holes", read("archive", "HOLES", 0), result{
		seen:    []string{"1", "hole 2..2 (not_captured)", "3", "4"},
		verdict: "incomplete",
	})
	Equal(t, "after a prune", read("archive", "PRUNED", 0), result{seen: []string{"101", "102", "103", "104"}, verdict: "intact"})
	Equal(t, "in a prune", read("archive", "PRUNED", 7), result{
		seen:    []string{"hole 7..100 (pruned)", "101", "102", "103"},
		verdict: "intact",
	})
	Equal(t, "join", read("archive", "JOIN", 399), result{seen: []string{"399", "400"}, verdict: "unverified"})
	Equal(t, "journal", read("archive", "KILLED", 199), result{seen: []string{"199", "200"}, verdict: "intact"})

	dir := t.TempDir()
	a := Must(store.OpenWriter(dir, store.Options{}))
	AddSegment(a, Day1, 11, 13)
	AddSegment(a, Day1, 13, 21)
	Check(a.Close())
	Check(os.Remove(filepath.Join(dir, Day1.File("000002.sst"))))
	Check(os.Remove(filepath.Join(dir, Day1.File("manifest.jsonl"))))
	Equal(t, "both ends", read(dir, Day1.String(), 1), result{
		seen:    []string{"hole 1..10 (not_captured)", "11", "12", "hole 13..20 (damaged); run `moldtape verify`, and then `moldtape repair`"},
		verdict: "incomplete",
	})
}

func TestTheGuideShowsTheExample(t *testing.T) {
	examples := string(Must(os.ReadFile(sourceDir + "/example_test.go")))
	guide := string(Must(os.ReadFile(sourceDir + "/../../cmd/manual/09-read-data.md")))
	for _, name := range []string{"Example", "ExampleRecording_Follow"} {
		_, body, _ := strings.Cut(examples, "func "+name+"() {")
		body, _, _ = strings.Cut(body, "\n}\n")
		body, _, _ = strings.Cut(body, "\t// Output:")
		if !strings.Contains(guide, strings.ReplaceAll(body, "\n\t", "\n")) {
			t.Errorf("the guide lacks %s", name)
		}
	}
}

func TestEachListedRecordingCanBeOpened(t *testing.T) {
	for _, archive := range []string{"archive", twoDays(t)} {
		list := Must(reader.List(archive))
		Equal(t, "it lists several", len(list) > 1, true)
		for _, info := range list {
			r := Must(reader.Open(archive, info.Name))
			Equal(t, info.Name, r.Info(), info)
			Check(r.Close())
		}
	}
}

// twoDays returns an archive in which Day1 lacks 11..20, and Day2 is a day later.
func twoDays(t *testing.T) string {
	dir := t.TempDir()
	a := Must(store.OpenWriter(dir, store.Options{}))
	defer a.Close()
	AddSegment(a, Day1, 1, 11)
	AddSegment(a, Day1, 21, 31)
	AddSegment(a, Day2, 86_400_001, 86_400_011)
	return dir
}

func TestListDescribesARecording(t *testing.T) {
	Equal(t, "info", Must(reader.List(twoDays(t)))[0], reader.Info{
		Name: "itch/DAY1", Channel: "itch", Session: "DAY1", Take: 1, Feed: "moldudp64", State: "stopped", Verdict: "incomplete",
		FirstTime: Stamp(1).Time(), LastTime: Stamp(26).Time(), FirstSeq: 1, HeadSeq: 31, Messages: 20, Missing: 10,
	})
}

func TestOpenAcceptsTheNamesOfTheCommands(t *testing.T) {
	dir := twoDays(t)
	date := Stamp(1).Time().Local().Format(time.DateOnly)
	for name, want := range map[string]store.Ref{"latest": Day2, "itch/latest": Day1, date: Day1, "itch/" + date: Day1, "other": Day2} {
		r := Must(reader.Open(dir, name))
		Equal(t, name, r.Info().Name, want.String())
		Check(r.Close())
	}
	_, err := reader.Open(dir, "other/"+date)
	WantError(t, err, reader.ErrNotFound)

	a := Must(store.OpenWriter(dir, store.Options{}))
	defer a.Close()
	AddSegment(a, Named("itch", "AGAIN"), 1, 11)
	_, err = reader.Open(dir, date)
	WantError(t, err, reader.ErrAmbiguous)
}

func TestSeqAtNeverSkipsAMessageOrAHole(t *testing.T) {
	r := Must(reader.Open(twoDays(t), "DAY1"))
	defer r.Close()
	for at, want := range map[time.Time]uint64{
		{}: 1, Stamp(2).Time(): 6, Stamp(6).Time(): 6, Stamp(15).Time(): 11, Stamp(21).Time(): 21, Stamp(27).Time(): 31,
		time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC): 31,
	} {
		Equal(t, at.String(), Must(r.SeqAt(at)), want)
	}
}

func TestADateYieldsOnlyThatDay(t *testing.T) {
	dir := t.TempDir()
	a := Must(store.OpenWriter(dir, store.Options{MinFree: 1}))
	w := Must(a.Record(Day1))
	for i := range 72 {
		at := moldcast.StampOf(time.Date(2026, 1, 5, i, 0, 0, 0, time.Local))
		Must(w.Append(moldcast.Piece{First: moldcast.Seq(i + 1), Msgs: moldcast.MessagesOf([]byte{0, 0}, 1), Time: at}))
	}
	Check(w.Close())
	Check(a.Close())
	r := Must(reader.Open(dir, "2026-01-06"))
	defer r.Close()
	for _, messages := range []iter.Seq2[reader.Message, error]{r.Messages(0), r.Follow(t.Context(), 1)} {
		var seqs []uint64
		for m, err := range messages {
			seqs = append(seqs, Must(m, err).Seq)
		}
		Equal(t, "first", seqs[0], 25)
		Equal(t, "last", seqs[len(seqs)-1], 48)
	}
}
