package retention_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldtape/moldtape/moldcast"
	"github.com/moldtape/moldtape/store"
	. "github.com/moldtape/moldtape/store/internal/storetest"
	"github.com/moldtape/moldtape/store/retention"
)

var (
	noLimits   = retention.Rules{Keep: -1, MaxBytes: -1}
	fewBytes   = retention.Rules{Keep: -1, MaxBytes: 500}
	sixMinutes = keep(6 * time.Minute)
)

func keep(age time.Duration) retention.Rules { return retention.Rules{Keep: age, MaxBytes: -1} }

// tenDays returns an archive whose segments are one to ten days old. It needs virtual time.
func tenDays() *Disk {
	d := NewDisk()
	for n := range Seq(10) {
		a := d.Writer()
		AddSegment(a, Day1, 100*n+1, 100*n+101)
		Check(a.Close())
		Pass(day)
	}
	return d
}

func TestOnlyDrasticNewLimitsWait(t *testing.T) {
	type start struct {
		after   time.Duration
		rules   retention.Rules
		removed int
		waits   bool
	}
	for name, starts := range map[string][]start{
		"mild limits":             {{0, keep(7 * day), 4, false}},
		"a size":                  {{0, fewBytes, 0, true}, {day - time.Minute, fewBytes, 0, true}, {time.Minute, fewBytes, 10, false}},
		"an age":                  {{0, keep(5 * day), 0, true}, {day, keep(5 * day), 7, false}},
		"another mistake":         {{0, fewBytes, 0, true}, {day, sixMinutes, 0, true}},
		"the same mistake again":  {{0, fewBytes, 0, true}, {0, noLimits, 0, false}, {day, fewBytes, 0, true}},
		"earlier limits continue": {{0, keep(11 * day), 0, false}, {day, sixMinutes, 1, true}},
		"looser limits":           {{0, keep(10 * day), 1, false}, {6 * day, keep(11 * day), 5, false}},
		"limits that had ended":   {{0, keep(11 * day), 0, false}, {0, noLimits, 0, false}, {6 * day, keep(11 * day), 0, true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := tenDays()
			for i, s := range starts {
				Pass(s.after)
				a := d.Reader()
				g := retention.Guard{Rules: s.rules}
				if r := Must(g.Apply(Ctx, a)); r.Removed != s.removed || (g.Waiting != nil) != s.waits {
					t.Errorf("%s, start %d: %d are removed; waiting: %v", name, i, r.Removed, g.Waiting)
				}
				Check(a.Close())
			}
		})
	}
}

func TestAHoldDoesNotEndTheWait(t *testing.T) {
	Virtual(t, NewDisk(), func(t *testing.T, a *store.Archive, r *store.Recording) {
		Fill(r, 1, 11)
		AddSegment(a, Day2, 1, 5001)
		g := retention.Guard{Rules: fewBytes}
		Must(g.Apply(Ctx, a))
		hold(a, Day2.String(), "case")
		Equal(t, "removed", Must(g.Apply(Ctx, a)).Removed, 0)
		Equal(t, "waiting", g.Waiting != nil, true)
	})
}

func TestLimitsWaitForWhatIsNotSealedYet(t *testing.T) {
	Virtual(t, NewDisk(), func(t *testing.T, a *store.Archive, r *store.Recording) {
		Fill(r, 1, 1001)
		Check(a.Flush(Ctx))
		g := retention.Guard{Rules: fewBytes}
		Must(g.Apply(Ctx, a))
		Check(a.Seal(Ctx, nil))
		Equal(t, "removed", Must(g.Apply(Ctx, a)).Removed, 0)
	})
}

func TestAShortKeepWaitsForYoungSegmentsUntilPruneConfirmsIt(t *testing.T) {
	Virtual(t, NewDisk(), func(t *testing.T, a *store.Archive, _ *store.Recording) {
		AddSegment(a, Day2, 1, 101)
		g := retention.Guard{Rules: sixMinutes}
		for _, rules := range []retention.Rules{noLimits, keep(day), sixMinutes} {
			Must(retention.Prune(Ctx, a, rules, false, "test"))
			Must(g.Apply(Ctx, a))
			Equal(t, "waiting", g.Waiting != nil, rules.Keep != sixMinutes.Keep)
		}
	})
}

type measuredFS struct {
	vfs.FS
	free uint64
}

func (fs *measuredFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 20e6, AvailBytes: fs.free}, nil
}

func TestWaitingLimitsYieldOnlyToAFullDiskAndToPrune(t *testing.T) {
	for _, rules := range []retention.Rules{fewBytes, sixMinutes} {
		synctest.Test(t, func(t *testing.T) {
			d := tenDays()
			fs := &measuredFS{d.Options.FS, 2.25e6} // The reserve is 1e6.
			var step time.Duration
			d.Options.FS = fs
			d.Options.Clock = func() time.Time { return time.Now().Add(step) }
			a := d.Reader()
			defer a.Close()
			g := retention.Guard{Rules: rules}
			Must(g.Apply(Ctx, a))
			step = 2 * day
			Equal(t, "after a step of the clock", Must(g.Apply(Ctx, a)).Removed, 0)
			Equal(t, "with room", Must(g.MakeRoom(Ctx, a)).Removed, 0)
			fs.free -= InMemory(a, Day1).Segments()[0].Occupied() + 1
			Equal(t, "without room", Must(g.MakeRoom(Ctx, a)).Removed, 2)
			Equal(t, "by prune", Must(retention.Prune(Ctx, a, rules, false, "test")).Removed, 8)
			Must(g.Apply(Ctx, a))
			Equal(t, "still waiting", g.Waiting != nil, false)
		})
	}
}

// addDay records a session of so many messages, which arrive now.
func addDay(d *Disk, session string, messages Seq) (bytes int64) {
	a := d.Writer()
	defer a.Close()
	ref := Named("itch", session)
	r := Must(a.Record(ref))
	for first := Seq(1); first <= messages; first += 10 {
		p := Packet(ref, first, first+10)
		p.Time = moldcast.StampOf(time.Now())
		Must(r.Append(p))
	}
	Check(errors.Join(r.Close(), a.Seal(Ctx, nil)))
	return r.View().Segments()[0].Size
}

func TestAFloodMakesMaxBytesWait(t *testing.T) {
	const usual = 1000
	for name, c := range map[string]struct {
		days, limitInDays int
		last              Seq // the messages of the last day
		waits             bool
	}{
		"a flood":                        {6, 8, 12 * usual, true},
		"a flood on the second day":      {1, 8, 12 * usual, true},
		"under half of the limit":        {19, 20, 8 * usual, false},
		"under five times the usual day": {3, 4, 4 * usual, false},
		"each day is near the limit":     {3, 1, usual, false},
		"the first recording":            {0, 1, 12 * usual, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			limit := int64(c.limitInDays) * addDay(NewDisk(), "SAMPLE", usual) * 21 / 20
			d := NewDisk()
			var g retention.Guard
			apply := func() retention.Report { // as a capture does after a restart
				a := d.Writer()
				defer a.Close()
				g = retention.Guard{Rules: retention.Rules{Keep: -1, MaxBytes: limit}}
				return Must(g.Apply(Ctx, a))
			}
			for n := range c.days {
				apply()
				addDay(d, fmt.Sprint("DAY", n), usual)
				Pass(day + time.Minute)
			}
			apply()
			addDay(d, "LAST", c.last)
			Equal(t, name+": keeps all", apply().Removed == 0, c.waits)
			Equal(t, name+": waits", g.Waiting != nil, c.waits)
			if c.waits {
				Pass(day - time.Minute)
				Equal(t, name+": removed before the day is over", apply().Removed, 0)
				Pass(time.Minute)
				Equal(t, name+": fits after the day", apply().BytesAfter <= uint64(limit), true)
				apply()
				Equal(t, name+": waits again", g.Waiting != nil, false)
			}
		})
	}
}

func TestARaisedLimitStillWaitsForTheSameFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := NewDisk()
		usual := addDay(d, "DAY", 1000)
		Pass(2 * day)
		for n, limitInDays := range []int64{8, 8, 16, 16} {
			if n%2 == 1 {
				addDay(d, fmt.Sprint("FLOOD", n), 12_000)
			}
			Pass(time.Minute)
			a := d.Reader()
			g := retention.Guard{Rules: retention.Rules{Keep: -1, MaxBytes: limitInDays * usual}}
			Equal(t, fmt.Sprint("removed in step ", n), Must(g.Apply(Ctx, a)).Removed, 0)
			Equal(t, fmt.Sprint("waiting in step ", n), strings.Contains(fmt.Sprint(g.Waiting), "itch/FLOOD"), n%2 == 1)
			Check(a.Close())
		}
	})
}
