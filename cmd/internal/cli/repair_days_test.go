package cli

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
)

func TestRepairFetchesTheDayOfAPlant(t *testing.T) {
	t.Parallel()
	ours, peer, monday := archiveDir(t), archiveDir(t), filepath.Join(t.TempDir(), "monday.pcap")
	pcap, config := plantFiles(t, 1)
	mustExit(t, 0, peer, "import", pcap, "--config", config)
	mustExit(t, 0, peer, inUTC("export 2026-01-26 -o "+monday)...)
	mustExit(t, 0, ours, "import", monday, "--config", config)
	for range 2 {
		mustExit(t, 0, ours, inUTC("repair "+plantDay+" --from "+peer)...)
		for _, command := range []string{"cat", "verify"} {
			_, want, _ := runCLI(t, peer, inUTC(command+" "+plantDay)...)
			if _, got, _ := runCLI(t, ours, inUTC(command+" "+plantDay)...); got != want {
				t.Errorf("%s prints\n%.2000s\nwant\n%.2000s", command, got, want)
			}
		}
	}
	mustExit(t, 1, ours, inUTC("cat itch/2026-01-27")...)
}

func TestRepairFetchesASecondSessionButNothingPruned(t *testing.T) {
	t.Parallel()
	first := slices.Concat(minutely("S", 0, 1, 60), controlOf("S", 59*minute+second, 61, moldcast.EndCount))
	ours := importWithHours(t, first...)
	peer := importWithHours(t, slices.Concat(first, minutely("T", 59*minute+3*second, 1, 120))...)
	mustExit(t, 0, ours, inUTC("repair 2016-09-13 --from "+peer)...)
	mustExit(t, 0, ours, inUTC("verify 2016-09-13 --strict")...)

	mustExit(t, 0, ours, "prune", "--before", time.Now().Format(time.RFC3339Nano))
	mustExit(t, 0, ours, inUTC("repair 2016-09-13 --from "+peer)...)
	_, out, _ := runCLI(t, ours, "verify")
	wantMatch(t, out, "0 messages in 2 recordings")
}
