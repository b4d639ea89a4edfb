package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/moldcast/venue/feed/flowtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/evidence/tsatest"
)

// withWrongArrivals copies the recording of dir, as a capture stores it if switches have wrong clocks.
func withWrongArrivals(t *testing.T, dir string) (copied string) {
	copied = t.TempDir()
	from, err := store.Open(filepath.Join(dir, "archive"), store.Options{})
	mustSucceed(t, err)
	defer from.Close()
	to, err := store.OpenWriter(filepath.Join(copied, "archive"), store.Options{Batch: true})
	mustSucceed(t, err)
	defer to.Close()
	refs, err := from.Refs("")
	mustSucceed(t, err)
	v, err := from.LoadOne(refs[0], store.FilesOnly)
	mustSucceed(t, err)
	r, err := to.Record(refs[0])
	mustSucceed(t, err)
	r.SetFeed(v.Feed())
	r.SetTimestamps(moldcast.Timestamps{Source: moldcast.FromHPT, Offset: -37 * time.Second})
	for block, err := range v.Cursor(0).HeldBelow(t.Context(), v.Extent().Next) {
		mustSucceed(t, err)
		for _, p := range block {
			const hour = moldcast.Stamp(time.Hour)
			arrivals := []moldcast.Stamp{p.Time, p.Time + 5*hour, p.Time - 5*hour, -37e9, p.Time * 2}
			p.Arrival = arrivals[int(p.First)%len(arrivals)]
			p.IsExact = p.Arrival == p.Time
			_, err := r.Append(p)
			mustSucceed(t, err)
		}
	}
	mustSucceed(t, r.Close())
	mustSucceed(t, to.Seal(t.Context(), nil))
	return copied
}

func TestReadersIgnoreAWrongArrivalTimeAndStateItsSource(t *testing.T) {
	envtest.LongOnly(t)
	forEachVenue(t, func(t *testing.T, events []flowtest.Event, day []flowtest.Datagram) {
		right := importDatagrams(t, day)
		wrong := withWrongArrivals(t, right)
		at := events[len(events)/2].Time.Format(time.RFC3339Nano)
		arrival := regexp.MustCompile(`,"arrival":"[^"]*"`)
		for _, command := range []string{
			"cat latest --json --from-time " + at,
			"export latest -o - --format binaryfile --from-time " + at,
			"export latest -o - --what bars --every 1s --clock arrival",
			"book latest --clock arrival --json --at " + at,
		} {
			got, want := Run(t, wrong, 0, strings.Fields(command)...), Run(t, right, 0, strings.Fields(command)...)
			if got = arrival.ReplaceAllString(got, ""); got != want {
				t.Errorf("%s prints\n%.1000s\nwant\n%.1000s", command, got, want)
			}
		}
		for _, command := range []string{
			"verify", "show latest --at " + at, "export latest -o day.parquet --what trades", "export latest -o again.pcapng",
			"diff latest --with " + filepath.Join(right, "archive"), "replay latest --group 127.0.0.1:9 --speed 1000",
		} {
			Run(t, wrong, 0, strings.Fields(command)...)
		}

		Run(t, wrong, 0, "evidence", "sign", "--key", tsatest.NewKey(t))
		statement, err := os.ReadFile(filepath.Join(wrong, "archive/evidence/000001.txt"))
		mustSucceed(t, err)
		stated := regexp.MustCompile(`times from +a switch \(hpt\) with the offset -37s, except for [\d,]+ packets`)
		for _, text := range []string{string(statement), Run(t, wrong, 0, "show", "latest")} {
			if !stated.MatchString(text) {
				t.Errorf("the source of the times is missing in\n%s", text)
			}
		}
	})
}
