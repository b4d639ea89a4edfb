package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/itchgen"
)

func TestImportStoresCheckpointsOfTheChannelsThatHaveTheKey(t *testing.T) {
	envtest.LongOnly(t)
	t.Parallel()
	dir := t.TempDir()
	var file []byte
	g := itchgen.Day{Messages: 1_010_000, Symbols: 10, Orders: 300}.Generator()
	for m, ok := g.Next(); ok; m, ok = g.Next() {
		file = moldcast.AppendMessage(file, m)
	}
	const plant = `defaults: {books: true}
channels:
  - {name: with, lines: ['239.1.2.1:26400']}
  - {name: without, lines: ['239.1.2.2:26400'], books: false}`
	mustSucceed(t, os.WriteFile(filepath.Join(dir, "01052026.itch"), file, 0o644))
	mustSucceed(t, os.WriteFile(filepath.Join(dir, "plant.yaml"), []byte(plant), 0o644))
	for channel, want := range map[string]int{"with": 2, "without": 0} { // a checkpoint and a survey
		Run(t, dir, 0, "import", "01052026.itch", "--config", "plant.yaml", "--channel", channel, "--archive", "a")
		if files, _ := filepath.Glob(filepath.Join(dir, "a/recordings", channel, "*/*.books")); len(files) != want {
			t.Errorf("channel %s has %v, want %d files", channel, files, want)
		}
	}
}
