package store_test

import (
	"testing"
	"time"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
)

func TestOnlyAnotherProcessExplainsAHoleByAnOutage(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	capture := func(started, first, next moldcast.Seq) {
		r := Must(a.Record(Day1))
		r.AddCaptureStats(Stamp(started), Stamp(first), Stamp(first), []byte("{}")) // Its last counters are lost.
		Fill(r, first, next)
		Check(r.Close())
		Check(a.Seal(Ctx, nil))
	}
	capture(1, 1000, 2000)
	capture(1, 3000, 4000) // The same process opens the recording again after a silence.
	capture(4500, 5000, 6000)
	v := Must(a.LoadOne(Day1, store.FilesOnly))
	holes := v.Holes()
	Equal(t, "outages of the first hole", len(v.Explain(holes[:1], nil)), 0)
	Equal(t, "outages of the second", v.Explain(holes[1:], nil), store.Outages{{From: Stamp(3995).Time(), To: Stamp(4500).Time()}})
	Equal(t, "time before the hole", holes[1].Before, Stamp(3995))
	Equal(t, "time after the hole", holes[1].After, Stamp(5000))
	discontinuity := moldcast.Doubt{Reason: moldcast.Skipped, Range: Between(3999, 5001)}
	Equal(t, "outages of a join", len(v.Explain(nil, []moldcast.Doubt{discontinuity})), 1)
	holes[1].Reason = moldcast.Damaged
	Equal(t, "outages of damage", len(v.Explain(holes[1:], nil)), 0)
}

// Each process has the times of its start and of its stop.
func TestAWrongClockOfOneProcessHidesNoOutageOfTheOthers(t *testing.T) {
	for name, wrong := range map[string][2]moldcast.Seq{
		"it jumps ahead":         {5000, 90_000},
		"it is ahead":            {80_000, 90_000},
		"it is behind":           {10, 20},
		"it is behind at first":  {10, 6000},
		"it is ahead at first":   {80_000, 6000},
		"it is only a bit ahead": {6500, 8500},
	} {
		a := NewDisk().Writer()
		for _, p := range [][2]moldcast.Seq{{1000, 2000}, {3000, 4000}, wrong, {7000, 8000}, {9000, 10_000}} {
			r := Must(a.Record(Day1))
			r.AddCaptureStats(Stamp(p[0]), Stamp(p[0]), Stamp(p[1]), []byte("{}"))
			Check(r.Close())
			Check(a.Seal(Ctx, nil))
		}
		watched := store.Watched(Must(a.LoadOne(Day1, store.FilesOnly)))
		for _, from := range []moldcast.Seq{1000, 7000} {
			got := watched.Missing(store.Times{From: Stamp(from), To: Stamp(from + 3000)})
			Equal(t, name, got, []store.Times{{From: Stamp(from + 1000), To: Stamp(from + 2000)}})
		}
		Check(a.Close())
	}
}

func TestARestartIsAnOutageAlthoughTheClockWasSetBack(t *testing.T) {
	a := NewDisk().Writer()
	defer a.Close()
	for _, p := range [][2]moldcast.Seq{{1000, 60_000}, {30_000, 90_000}} {
		r := Must(a.Record(Day1))
		r.AddCaptureStats(Stamp(p[0]), Stamp(p[0]), Stamp(p[1]), []byte("{}"))
		Check(r.Close())
		Check(a.Seal(Ctx, nil))
	}
	outages := store.OutagesOf(Must(a.LoadOne(Day1, store.FilesOnly)))
	Equal(t, "outages", len(outages), 1)
	Equal(t, "text", outages[0].Describe(time.UTC), "the capture was down for an unknown time at 2027-01-15 08:00:30 UTC")
}
