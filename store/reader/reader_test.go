package reader_test

import (
	"archive/zip"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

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

// read returns the first four results of a loop, and the verdict.
func read(archive, name string, from uint64) string {
	r := Must(reader.Open(archive, name))
	defer r.Close()
	var seen []any
	for m, err := range r.Messages(from) {
		if err != nil {
			seen = append(seen, err)
		} else {
			seen = append(seen, m.Seq)
		}
		if len(seen) == 4 {
			break
		}
	}
	return fmt.Sprintf("%v %s", seen, r.Verdict())
}

func TestALoopSeesEveryLoss(t *testing.T) {
	Equal(t, "holes", read("archive", "HOLES", 0), "[1 hole 2..2 (not_captured) 3 4] incomplete")
	Equal(t, "after a prune", read("archive", "PRUNED", 0), "[101 102 103 104] intact")
	Equal(t, "in a prune", read("archive", "PRUNED", 7), "[hole 7..100 (pruned) 101 102 103] intact")
	Equal(t, "join", read("archive", "JOIN", 399), "[399 400] unverified")
	Equal(t, "journal", read("archive", "KILLED", 199), "[199 200] intact")

	dir := t.TempDir()
	a := Must(store.OpenWriter(dir, store.Options{}))
	AddSegment(a, Day1, 11, 13)
	AddSegment(a, Day1, 13, 21)
	Check(a.Close())
	Check(os.Remove(filepath.Join(dir, Day1.File("000002.sst"))))
	Check(os.Remove(filepath.Join(dir, Day1.File("manifest.jsonl"))))
	Equal(t, "both ends", read(dir, Day1.String(), 1), "[hole 1..10 (not_captured) 11 12 hole 13..20 (damaged)] incomplete")
}

func TestTheGuideShowsTheExample(t *testing.T) {
	_, body, _ := strings.Cut(string(Must(os.ReadFile(sourceDir+"/example_test.go"))), "func Example() {")
	body, _, _ = strings.Cut(body, "\t// Output:")
	guide := string(Must(os.ReadFile(sourceDir + "/../../replay/export/README.md")))
	if !strings.Contains(guide, strings.ReplaceAll(body, "\n\t", "\n")) {
		t.Error("the guide has another example")
	}
}
