package e2e

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
)

// importDayWithHole imports 300,000 ITCH messages without the 50,001st to 60,000th.
func importDayWithHole(t *testing.T, dir string) {
	g := itchgen.NewGenerator(300_000, 1)
	first := 1
	for part, count := range []int{50_000, 10_000, 240_000} {
		var file []byte
		for range count {
			message, _ := g.Next()
			file = moldcast.AppendMessage(file, message)
		}
		if err := os.WriteFile(filepath.Join(dir, "20260105.itch"), file, 0o644); err != nil {
			t.Fatal(err)
		}
		if part != 1 {
			Run(t, dir, 0, "import", "20260105.itch", "--itch", "--session", "DAY", "--first-seq", fmt.Sprint(first))
		}
		first += count
	}
}

func damageMiddle(t *testing.T, path string) {
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	content[len(content)/2]++
	if err := os.WriteFile(path, content, 0o644); err != nil {
		t.Fatal(err)
	}
}

var logTime = regexp.MustCompile(`(?m)^time=\S+`)

// outputWith runs a command on a copy of dir, because it may store damage and checkpoints.
func outputWith(t *testing.T, dir, command string, workers int) string {
	own := t.TempDir()
	if err := os.CopyFS(own, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	p := Prepare(t, own, strings.Fields(command)...)
	p.Cmd.Env = append(os.Environ(), fmt.Sprint("GOMAXPROCS=", workers))
	out, err := p.Cmd.Output()
	if len(out) == 0 {
		t.Fatalf("%s has no output: %v: %s", command, err, &p.Stderr)
	}
	return fmt.Sprintf("%x, %v, %s", sha256.Sum256(out), err, logTime.ReplaceAll(p.Stderr.Bytes(), nil))
}

func TestOutputDoesNotDependOnTheCores(t *testing.T) {
	envtest.LongOnly(t)
	dir := t.TempDir()
	importDayWithHole(t, dir)
	if err := os.CopyFS(filepath.Join(dir, "other"), os.DirFS(filepath.Join(dir, "archive"))); err != nil {
		t.Fatal(err)
	}
	damageMiddle(t, SegmentFiles(t, dir)[1])
	for _, command := range []string{
		"verify --hash",
		"diff DAY --with other",
		"export DAY -o - --format binaryfile",
		"export DAY -o - --format pcap --allow-holes --from-seq 777 --to-seq 250000",
		"export DAY -o - --what trades --allow-holes",
		"export DAY -o - --what bars --every 1ms --allow-holes",
		"export DAY -o - --what orders --allow-holes",
		"export DAY -o - --what quotes --allow-holes --format parquet",
		"book DAY",
		"cat DAY",
		"show DAY --bursts",
	} {
		want := outputWith(t, dir, command, 1)
		for _, workers := range []int{8, 2}[:envtest.Size(2, 1)] {
			if got := outputWith(t, dir, command, workers); got != want {
				t.Errorf("%s with %d cores:\n%s\nwith one:\n%s", command, workers, got, want)
			}
		}
	}
}
