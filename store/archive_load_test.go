package store_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/moldcast/support/envtest"
	"github.com/moldtape/moldtape/store"
	"github.com/moldtape/moldtape/store/internal/disk"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func ExampleArchive_Load() {
	dir := Must(os.MkdirTemp("", "archive"))
	defer os.RemoveAll(dir)
	Plant{Channels: 2, Days: 3, Segments: 1}.Write(dir)

	a := Must(store.Open(dir, store.Options{}))
	defer a.Close()
	lastDay := PlantEnd.AddDate(0, 0, -1)
	found := Must(a.Load(store.Query{From: moldcast.StampOf(lastDay), To: moldcast.StampOf(PlantEnd)}))
	for _, v := range found.Views {
		messages := 0
		for c := v.Scan(0); ; {
			packet, err := c.Next()
			if err == io.EOF {
				break
			}
			Check(err) // A hole is an error too, after which the cursor would continue.
			messages += packet.Msgs.Len()
		}
		fmt.Println(v.Ref(), v.Info().Verdict, messages)
	}
	// Output:
	// feed0/D2 complete 1
	// feed1/D2 complete 1
}

// A large archive answers from its caches, and a small one does not. Neither may show in the result, nor may an earlier query.
func TestAQuerySelectsTheSameWithEachCheckAndAfterEachOtherQuery(t *testing.T) {
	envtest.NotWithRace(t)
	for _, plant := range []Plant{{Channels: 3, Days: 5, Segments: 2}, smallPlant} {
		dir := writePlant(t, plant)
		used := Must(store.Open(dir, afterPlant))
		defer used.Close()
		rapid.Check(t, func(t *rapid.T) {
			channel := rapid.IntRange(0, plant.Channels-1).Draw(t, "channel")
			first := rapid.IntRange(0, plant.Days-1).Draw(t, "first day")
			last := rapid.IntRange(first, min(first+2, plant.Days-1)).Draw(t, "last day")
			q := store.Query{
				Channel: plant.Ref(channel, 0).Channel,
				From:    moldcast.StampOf(plant.TimeOf(first, 1)), To: moldcast.StampOf(plant.TimeOf(last, 1)),
				Check: rapid.SampledFrom([]store.Check{store.WholeLog, store.OwnLines, store.FilesOnly}).Draw(t, "check"),
			}
			var want []store.Ref
			for day := first; day <= last; day++ {
				want = append(want, plant.Ref(channel, day))
			}
			slices.SortFunc(want, store.Ref.Compare)
			Equal(t, "after other queries", store.RefsOf(Must(used.Load(q)).Views), want)
			ask(dir, afterPlant, func(a *store.Archive) { Equal(t, "as the first query", store.RefsOf(Must(a.Load(q)).Views), want) })
		})
	}
}

// The manifest cannot show that its last line is lost together with that segment.
func TestOneQueryIsEnoughToNoticeADeletedSegment(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	AddSegment(a, Day1, 1, 11)
	manifest := d.Read(Day1.File(disk.ManifestFile))
	AddSegment(a, Day1, 11, 21)
	Check(errors.Join(a.Close(), d.Remove("/a/"+Day1.File(disk.SegmentName(2)))))
	d.Write(Day1.File(disk.ManifestFile), manifest)
	for name, q := range map[string]store.Query{
		"all":                  {},
		"by name":              {Refs: []store.Ref{Day1}},
		"by channel":           {Channel: Day1.Channel},
		"in the lost part":     {From: Stamp(15), To: Stamp(15) + moldcast.Stamp(time.Hour)},
		"by name, own lines":   {Refs: []store.Ref{Day1}, Check: store.OwnLines},
		"lost part, own lines": {From: Stamp(15), Check: store.OwnLines},
		"with neighbours":      {From: Stamp(15), WithNeighbours: true, Check: store.OwnLines},
		"without views":        {NeedsView: store.NeedsNoView},
	} {
		a := d.Reader()
		infos := Must(a.Load(q)).Infos()
		Equal(t, name+": recordings", len(infos), 1)
		Equal(t, name+": verdict", infos[0].Verdict, store.Incomplete)
		Equal(t, name+": missing", infos[0].Missing, 10)
		Check(a.Close())
	}
}

func TestAQueryForUnsealedRecordingsIncludesThoseOfAStoppedCapture(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	AddSegment(a, Day1, 1, 11)
	Fill(Must(a.Record(Day2)), 1, 11)
	Check(a.Close())
	a = d.Reader()
	defer a.Close()
	Must(a.Load(store.Query{}))
	Equal(t, "recordings", store.RefsOf(Must(a.Load(store.Query{OnlyUnsealed: true})).Views), []store.Ref{Day2})
}

func TestAQueryForAChannelReportsTheFaultsOfTheWholeArchive(t *testing.T) {
	d := NewDisk()
	a := d.Writer()
	AddSegment(a, Day1, 1, 11)
	Check(a.Close())
	d.Flip(disk.AuditFile, 80)
	a = d.Reader()
	defer a.Close()
	want := Must(a.Load(store.Query{})).Shared
	Equal(t, "has a fault", len(want.Unassigned)+len(want.Faults)+len(want.Notes) > 0, true)
	Equal(t, "shared", Must(a.Load(store.Query{Channel: Day1.Channel})).Shared, want)
}
